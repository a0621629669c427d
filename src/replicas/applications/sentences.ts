/** The alerts about the applications of this host, and their messages. */
import { type AlertTypes, say, USUAL_START_MS } from '../../base/tools/index.ts'

export type ApplicationAlert =
  /** The cluster has completed a deploy that this host does not have. */
  | { readonly code: 'release-outdated'; readonly application: string; readonly release: string }
  /** The release that should run cannot be activated. */
  | { readonly code: 'release-not-applied'; readonly application: string; readonly problem: string }

export const APPLICATION_ALERTS: AlertTypes<ApplicationAlert> = {
  'release-outdated': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node, application }) => say`${node} has missed a deploy of ${application}`,
    description: ({ node, application, release }) =>
      say`${node} has missed a deploy of ${application}, and still has release ${release}. Its servers get requests only if no other can, and its workers wait`,
    next: ({ application }) => deployAgain(application),
  },
  'release-not-applied': {
    topic: 'host',
    severity: 'warning',
    forMs: USUAL_START_MS,
    summary: ({ node, application }) => say`${node} cannot switch ${application} to its release`,
    description: ({ application, problem }) =>
      say`this host cannot switch ${application} to the release that should run, so its services stay as they are. The reason: ${problem}`,
    next: 'Remove that reason. The agent tries again each second',
  },
}

/**
 * Says how a host gets the deploy that it has missed. It has no command to copy: a host does not know
 * whether that needs `-f staging.yaml`, and the command without it would deploy to production.
 */
export function deployAgain(application: string): string {
  return say`Repeat the last deploy of ${application}, without --skip`
}
