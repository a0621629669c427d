/**
 * Decides which hosts receive which of an application's secrets. The decision depends only on
 * `muster.yaml` and the command line, so a host can't obtain a secret by reporting false information
 * (docs/decisions/0080). Hosts are identified by their labels.
 */
import {
  type ApplicationSpec,
  BALANCER_SECTIONS,
  toHostLabel,
  chooseReleasePartForSecrets,
} from '../../application/index.ts'
import { toShortName } from '../../cluster/tags/tags.ts'
import { isDatabase, listVolumeUses } from '../../replicas/applications/index.ts'
import { isBackedUp } from '../../replicas/backups/index.ts'
import type { Release } from '../../replicas/applications/schema.ts'
import type { Operation, RequestFor } from '../protocol/operations.ts'
import { listDesiredBalancers } from './balancers.ts'
import type { Intent } from './facts.ts'

type Service = ApplicationSpec['services'][number]

/** A group of secrets that a host gets either completely or not at all. */
export type Secret = `the service ${string}` | 'the build' | 'backup.repository' | 'the load balancers'

/**
 * A tuple of an operation's name and its request, so that checking the name narrows the type of the
 * request.
 */
export type Request = { [Name in Operation]: [Name, RequestFor<Name>] }[Operation]

/**
 * Returns true if a host may receive a secret. A rollback, restore or removal sends no new secrets from
 * the user's machine. It only passes on the services' secrets that are already stored on the hosts.
 * @param hasBalancerKey true if `checkBalancerClaims` accepted the host as a load balancer. Such a host
 *   always receives the load balancers' secrets. It already has the TLS keys, and it would answer this
 *   application's requests with errors if it didn't get the application's routes.
 */
export function mayReceiveSecret(
  { kind, application, skipped }: Pick<Intent, 'kind' | 'application' | 'skipped'>,
  host: string,
  secret: Secret,
  hasBalancerKey: boolean,
): boolean {
  if (secret === 'the load balancers')
    return (
      hasBalancerKey ||
      (kind === 'deploy' && listDesiredBalancers(application).map(toHostLabel).includes(host))
    )
  if (kind !== 'deploy') return secret.startsWith('the service ')
  if (secret === 'the build') return listBuildHosts(application, skipped).includes(host)
  if (secret === 'backup.repository') return listHostsWithOffsiteCredentials(application).includes(host)
  return withBackupHosts(application).services.some(
    ({ name, hosts }) => secret === `the service ${name}` && hosts.map(toHostLabel).includes(host),
  )
}

/** Lists the secrets that a request contains. */
export function findSecrets(...[name, request]: Request): Secret[] {
  const ifAny = (secret: Secret, value: unknown) => (value ? [secret] : [])
  switch (name) {
    case 'store':
      return findReleaseSecrets(request.release)
    case 'build':
      return ifAny('the build', request.commands.length > 0)
    case 'setBackups':
      return ifAny('backup.repository', request.settings.offsite)
    case 'listOffsite':
      return ifAny('backup.repository', request.offsite)
    case 'init':
    case 'promote':
      return ifAny('the load balancers', request.balancerKey)
    case 'beginTree': {
      const [part = ''] = request.tree.split('.')
      if (part.startsWith('settings-')) return [`the service ${part.slice('settings-'.length)}`]
      return ifAny('the load balancers', part === chooseReleasePartForSecrets('balancer'))
    }
    default:
      return []
  }
}

function findReleaseSecrets({ settings, origin }: Release): Secret[] {
  const described = (origin?.services ?? []).flatMap(({ name, written }) =>
    written.settings.env || written.secrets ? name : [],
  )
  const services = new Set([...Object.keys(settings.services).map(toShortName), ...described])
  const hasRoutes = BALANCER_SECTIONS.some(key => settings[key] ?? origin?.sections[key])
  return [
    ...[...services].map(name => `the service ${name}` as const),
    ...(hasRoutes ? (['the load balancers'] as const) : []),
  ]
}

/**
 * Returns the host that keeps a copy of `dataHost`'s backups: `backup.host`, or by default the first
 * other host. Returns undefined if there is no other host.
 */
export function chooseBackupHost(
  { hosts, backup }: ApplicationSpec,
  dataHost: string,
): string | undefined {
  const all = [backup.host ?? [], hosts.map(({ destination }) => destination)].flat()
  return all.map(toHostLabel).find(host => host !== dataHost)
}

/** Returns the labels of the hosts that have a volume that is backed up. */
export function listDataHosts({ services, backup }: ApplicationSpec): string[] {
  const backedUp = listVolumeUses(services).filter(({ name }) => isBackedUp(name, backup))
  return [...new Set(backedUp.map(({ host }) => toHostLabel(host)))]
}

/** Returns the hosts with data, followed by their backup hosts. */
export function listDataAndBackupHosts(application: ApplicationSpec): string[] {
  const dataHosts = listDataHosts(application)
  return [
    ...new Set([...dataHosts, ...dataHosts.flatMap(host => chooseBackupHost(application, host) ?? [])]),
  ]
}

/**
 * Returns the hosts that receive the credentials of `backup.repository`. If no host has a volume, that is the
 * first host, for the files that it writes.
 */
export function listHostsWithOffsiteCredentials(application: ApplicationSpec): string[] {
  const hosts = listDataAndBackupHosts(application)
  return hosts.length > 0
    ? hosts
    : application.hosts.slice(0, 1).map(({ destination }) => toHostLabel(destination))
}

/**
 * Returns a copy of the application in which each service's `hosts` lists every host that receives the
 * service's settings, secrets and files. For a service that runs on a single host with data, this adds
 * that host's backup host, so that the backup host can take over the service in a restore.
 */
export function withBackupHosts(application: ApplicationSpec): ApplicationSpec {
  const dataHosts = listDataHosts(application)
  const services = application.services.map(service => {
    const [only = '', ...others] = service.hosts.map(toHostLabel)
    const standby =
      others.length === 0 && dataHosts.includes(only) && chooseBackupHost(application, only)
    const added = application.hosts.flatMap(({ destination }) =>
      toHostLabel(destination) === standby ? destination : [],
    )
    return { ...service, hosts: [...service.hosts, ...added] }
  })
  return { ...application, services }
}

/**
 * Returns the hosts that may run the build commands. A build receives the environment variables of all
 * the services that it builds, so it may only run on a host that already has all of those variables. If
 * there is no such host, the host that has the variables of the most services is used.
 */
export function listBuildHosts(application: ApplicationSpec, skipped: readonly string[]): string[] {
  const runsOn = (host: string) => (service: Service) => service.hosts.map(toHostLabel).includes(host)
  const built = withBackupHosts(application).services.filter(({ build }) => typeof build === 'string')
  const hosts = application.hosts
    .map(({ destination }) => toHostLabel(destination))
    .filter(host => !skipped.includes(host))
    .map(host => ({
      host,
      lacking: built.length - built.filter(runsOn(host)).length,
      databases: application.services.filter(isDatabase).filter(runsOn(host)).length,
    }))
    .sort((a, b) => a.lacking - b.lacking || a.databases - b.databases)
  return hosts.filter(({ lacking }, index) => lacking === 0 || index === 0).map(({ host }) => host)
}
