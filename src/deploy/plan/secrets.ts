/**
 * Decides which hosts receive which of an application's secrets and data. The decision depends only on
 * `muster.yaml`, the command line and the load balancers' records of earlier deploys, so a host can't obtain
 * anything by reporting false information (docs/decisions/0080). Hosts are identified by their labels.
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
import { isRunningBalancer, listDesiredBalancers } from './balancers.ts'
import type { Site } from './site.ts'

type Service = ApplicationSpec['services'][number]

/** A group of secrets that a host gets either completely or not at all. */
export type Secret =
  | `the service ${string}`
  | `the volume ${string}`
  | 'the build'
  | 'backup.repository'
  | 'the load balancers'

/**
 * A tuple of an operation's name and its request, so that checking the name narrows the type of the
 * request.
 */
export type Request = { [Name in Operation]: [Name, RequestFor<Name>] }[Operation]

/**
 * Returns true if a host may receive a secret or a volume's contents.
 * @param application the name of the application that they belong to. Another application's release is
 *   only copied to the hosts that a load balancer lists for it.
 */
export function mayReceiveSecret(
  site: Pick<Site, 'intent' | 'hosts' | 'members' | 'history' | 'volumes'>,
  host: string,
  secret: Secret,
  application = site.intent.application.name,
): boolean {
  const { kind, application: file, skipped } = site.intent
  const isOwn = application === file.name
  // `checkBalancerClaims` has verified a running load balancer. It already has the TLS keys, and it would
  // answer the application's requests with errors if it didn't get the routes.
  if (secret === 'the load balancers')
    return (
      site.hosts.some(each => each.label === host && isRunningBalancer(each)) ||
      (kind === 'deploy' && isOwn && listDesiredBalancers(file).map(toHostLabel).includes(host))
    )
  if (!isOwn) {
    const ip = site.members.find(({ label }) => label === host)?.agent.ip ?? ''
    const records = site.members.flatMap(({ agent }) => (agent.isBalancer ? agent.applications : []))
    return (
      secret.startsWith('the service ') &&
      records.some(
        ({ name, hosts }) =>
          name === application && (Object.hasOwn(hosts, host) || Object.values(hosts).includes(ip)),
      )
    )
  }
  if (secret === 'the build') return kind === 'deploy' && listBuildHosts(file, skipped).includes(host)
  if (secret === 'backup.repository')
    return kind === 'deploy' && listHostsWithOffsiteCredentials(file).includes(host)
  const name = secret.replace(/^the \w+ /, '')
  if (secret.startsWith('the service ')) return listEntitledHosts(site, name).includes(host)
  const known =
    kind === 'deploy' ? [] : site.volumes.flatMap(each => (each.name === name ? each.users : []))
  const users = [
    ...file.services.flatMap(service =>
      listVolumeUses([service]).some(use => use.name === name) ? service.name : [],
    ),
    ...known.map(({ service }) => service),
  ]
  return users.some(service => listEntitledHosts(site, service).includes(host))
}

/**
 * Lists the hosts that may have a service's secrets. A rollback or a restore must also work with a file
 * that was edited since the last deploy, so it may use the hosts that that deploy chose.
 */
export function listEntitledHosts(
  { intent: { kind, application }, history, volumes }: Pick<Site, 'intent' | 'history' | 'volumes'>,
  service: string,
): string[] {
  const inFile = withBackupHosts(application).services.find(({ name }) => name === service)?.hosts ?? []
  const confirmed = kind === 'deploy' ? [] : history.listConfirmedHosts(service)
  const [only = '', ...others] = confirmed
  const hasData = others.length === 0 && volumes.some(({ host }) => host === only)
  const standby = hasData ? chooseBackupHost(application, only) : undefined
  return [inFile.map(toHostLabel), confirmed, standby ?? []].flat()
}

/** Lists the secrets that a request contains. */
export function findSecrets(...[name, request]: Request): Secret[] {
  const ifAny = (secret: Secret, value: unknown) => (value ? [secret] : [])
  switch (name) {
    case 'store':
      return findReleaseSecrets(request.release)
    case 'build':
      return ifAny('the build', request.commands.length > 0)
    case 'beginWrite':
      return [`the volume ${request.volume}`]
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
