/**
 * Says which hosts get which of an application's secrets. It reads only `muster.yaml` and the command line, so nothing
 * that a host reports can get it a secret (docs/decisions/0080). All hosts are labels.
 */
import { type ApplicationSpec, labelOf } from '../../application/index.ts'
import { isDatabase, usesOf } from '../../replicas/applications/index.ts'
import { isBackedUp } from '../../replicas/backups/index.ts'

type Service = ApplicationSpec['services'][number]

/** Returns the host that keeps the backups of a host's volumes: `backup.host`, or else the first other host. */
export function backupHostOf({ hosts, backup }: ApplicationSpec, dataHost: string): string | undefined {
  const all = [backup.host ?? [], hosts.map(({ destination }) => destination)].flat()
  return all.map(labelOf).find(host => host !== dataHost)
}

/** Returns the hosts that have volumes with backups. */
export function dataHostsOf({ services, backup }: ApplicationSpec): string[] {
  const backedUp = usesOf(services).filter(({ name }) => isBackedUp(name, backup))
  return [...new Set(backedUp.map(({ host }) => labelOf(host)))]
}

/** Returns the hosts that get the credentials of `backup.repository`: those with data, and then their backup hosts. */
export function offsiteHostsOf(application: ApplicationSpec): string[] {
  const dataHosts = dataHostsOf(application)
  return [
    ...new Set([...dataHosts, ...dataHosts.flatMap(host => backupHostOf(application, host) ?? [])]),
  ]
}

/**
 * Returns the application with each service on all hosts that get its settings, secrets and files. Those are the hosts
 * that run it and, if it runs only on a host with data, that host's backup host, which can then take over in a restore.
 */
export function withStandbys(application: ApplicationSpec): ApplicationSpec {
  const dataHosts = dataHostsOf(application)
  const services = application.services.map(service => {
    const [only = '', ...others] = service.hosts.map(labelOf)
    const standby = others.length === 0 && dataHosts.includes(only) && backupHostOf(application, only)
    const added = application.hosts.flatMap(({ destination }) =>
      labelOf(destination) === standby ? destination : [],
    )
    return { ...service, hosts: [...service.hosts, ...added] }
  })
  return { ...application, services }
}

/**
 * Returns the hosts that may run the build commands, which get the environment variables of their services. Those are
 * the hosts that have all of those variables anyway or, if no host does, the one that lacks the fewest.
 */
export function buildHostsOf(application: ApplicationSpec, skipped: readonly string[]): string[] {
  const runsOn = (host: string) => (service: Service) => service.hosts.map(labelOf).includes(host)
  const built = withStandbys(application).services.filter(({ build }) => typeof build === 'string')
  const hosts = application.hosts
    .map(({ destination }) => labelOf(destination))
    .filter(host => !skipped.includes(host))
    .map(host => ({
      host,
      lacking: built.length - built.filter(runsOn(host)).length,
      databases: application.services.filter(isDatabase).filter(runsOn(host)).length,
    }))
    .sort((a, b) => a.lacking - b.lacking || a.databases - b.databases)
  return hosts.filter(({ lacking }, index) => lacking === 0 || index === 0).map(({ host }) => host)
}
