/** Plans to take back the secrets that `muster.yaml` no longer assigns to a host. */
import { toHostLabel, type Withdrawal, withoutWithdrawnSecrets } from '../../application/index.ts'
import { isRunningBalancer } from './balancers.ts'
import { withBackupHosts } from './secrets.ts'
import type { Site } from './site.ts'
import type { RuleResults } from './steps.ts'

/**
 * A service that is no longer in the file keeps its secrets for as long as a rollback can bring it back.
 * @param demoted the hosts that are about to lose their load balancer role
 */
export function* planWithdrawals(
  { intent, application, members }: Pick<Site, 'intent' | 'application' | 'members'>,
  demoted: readonly string[] = [],
): RuleResults {
  const { services } = withBackupHosts(application)
  for (const member of members) {
    const { label: host, agent } = member
    const input: Withdrawal = {
      services: services.flatMap(({ name, hosts }) =>
        hosts.map(toHostLabel).includes(host) ? [] : name,
      ),
      routes: !isRunningBalancer(member) || demoted.includes(host),
      everything: intent.kind === 'remove',
    }
    const rest = agent.releases.map(release => release && withoutWithdrawnSecrets(release, input))
    const hasLeftovers =
      agent.backups.settings?.offsite ||
      agent.trees.some(tree => rest.every(each => !each?.trees?.includes(tree)))
    if (
      rest.some((each, index) => each !== agent.releases[index]) ||
      (input.everything && hasLeftovers)
    )
      yield { kind: 'withdraw', host, input }
  }
}
