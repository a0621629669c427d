/** The alerts about the applications of this host, and their messages. */
import { type AlertTypes, say, shell, NORMAL_START_MS } from '../../base/tools/index.ts'

export type ApplicationAlert =
  /** The cluster completed a deploy that this host missed. */
  | { readonly code: 'release-outdated'; readonly application: string; readonly release: string }
  /**
   * Another host has a newer generation of one of this host's volumes. The code is `fenced` if a
   * restore has stopped this host's services that write to the volume, and `copies-differ` otherwise.
   */
  | { readonly code: 'fenced' | 'copies-differ'; readonly application: string }
  /** The release that should run cannot be activated, or its files cannot even be read. */
  | {
      readonly code: 'release-not-applied' | 'release-unreadable'
      readonly application: string
      readonly problem: string
    }

export const APPLICATION_ALERTS: AlertTypes<ApplicationAlert> = {
  'release-outdated': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node, application }) => say`${node} missed a deploy of ${application}`,
    description: ({ node, application, release }) =>
      say`${node} missed a deploy of ${application}, and still has release ${release}. Its servers get requests only if no other server is available, and its workers are on hold`,
    next: ({ application }) => deployAgainText(application),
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
    forMs: NORMAL_START_MS,
    summary: ({ node, application }) =>
      say`${node} cannot switch ${application} to the correct release`,
    description: ({ application, problem }) =>
      say`this host cannot switch ${application} to the release that should be running, so the application's services are unchanged: ${problem}`,
    next: 'Fix the cause, or deploy a release that works. The agent retries every second',
  },
  'release-unreadable': {
    topic: 'host',
    severity: 'critical',
    subject: ({ application }) => application,
    summary: ({ node, application }) => say`${node} cannot read the release of ${application}`,
    description: ({ node, application, problem }) =>
      say`${node} cannot read the release of ${application}: ${problem}. The agent can't start that application's services or back up its volumes. Its data is kept, and other applications are not affected`,
    next: ({ application }) =>
      say`Deploy ${application} from its directory, which replaces the release`,
  },
}

/**
 * Returns advice on how to bring a host that missed a deploy up to date. It deliberately has no command
 * to copy, because the host doesn't know whether the command needs an option such as `-f staging.yaml`,
 * and without that option it would deploy to production.
 */
export function deployAgainText(application: string): string {
  return say`Repeat the last deploy of ${application}, without --skip`
}
