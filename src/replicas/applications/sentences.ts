/** The alerts about the applications of this host, and their messages. */
import { type AlertTypes, say, shell, USUAL_START_MS } from '../../base/tools/index.ts'

export type ApplicationAlert =
  /** The cluster has completed a deploy that this host does not have. */
  | { readonly code: 'release-outdated'; readonly application: string; readonly release: string }
  /** Another host has the newer generation of a volume. `fenced`: a restore has stopped the writers here first. */
  | { readonly code: 'fenced' | 'copies-differ'; readonly application: string }
  /** The release that should run cannot be activated. */
  | { readonly code: 'release-not-applied'; readonly application: string; readonly problem: string }

export const APPLICATION_ALERTS: AlertTypes<ApplicationAlert> = {
  'release-outdated': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node, application }) => say`${node} missed a deploy of ${application}`,
    description: ({ node, application, release }) =>
      say`${node} missed a deploy of ${application}, and still has release ${release}. Its servers get requests only if no other server is available, and its workers are on hold`,
    next: ({ application }) => deployAgain(application),
  },
  fenced: {
    topic: 'host',
    severity: 'warning',
    subject: ({ application }) => application,
    summary: ({ node, application }) => say`A restore stopped ${application} on ${node}`,
    description: ({ node, application }) =>
      say`a restore stopped ${application} on ${node}. Its files are still on that host`,
    next: ({ application }) => say`Deploy ${application} from its directory`,
  },
  'copies-differ': {
    topic: 'host',
    severity: 'warning',
    subject: ({ application }) => application,
    summary: ({ node, application }) => say`${node} has a diverged copy of ${application}'s data`,
    description: ({ node, application }) =>
      say`${application} ran on another host while ${node} was unreachable, so the two copies of its data differ. ${node} stopped the application but kept its files, which may contain changes that the other copy lacks`,
    next: ({ application }) => [
      say`Deploy ${application} from its directory. Muster cannot merge the copies, so the deploy asks which copy to keep, unless a restore has already selected one. To find the diverged copy's files`,
      shell`muster volumes ${application}`,
    ],
  },
  'release-not-applied': {
    topic: 'host',
    severity: 'warning',
    forMs: USUAL_START_MS,
    summary: ({ node, application }) =>
      say`${node} cannot switch ${application} to the correct release`,
    description: ({ application, problem }) =>
      say`this host cannot switch ${application} to the release that should be running, so the application's services are unchanged: ${problem}`,
    next: 'Fix the cause. The agent retries every second',
  },
}

/**
 * Says how a host gets the deploy that it has missed. It has no command to copy: a host does not know
 * whether that needs `-f staging.yaml`, and the command without it would deploy to production.
 */
export function deployAgain(application: string): string {
  return say`Repeat the last deploy of ${application}, without --skip`
}
