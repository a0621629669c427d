/**
 * Decides where the files that an application wrote outside its volumes are backed up. They can contain
 * secrets, such as a cached configuration, so they only go to hosts that have the secrets of their service.
 * A host that copies another host's snapshots can read that host's whole repository.
 */
import { type ApplicationSpec, toHostLabel } from '../../application/index.ts'
import { isContainer, PROCESSES } from '../../replicas/applications/index.ts'
import { byNewest, originalIdOf, WRITTEN_FILES } from '../../replicas/backups/index.ts'
import type { BackupSettings, Snapshot } from '../../replicas/backups/schema.ts'
import { chooseBackupHost, listHostsWithOffsiteCredentials, withBackupHosts } from './secrets.ts'
import { findHostIpsInReleases, type Site } from './site.ts'

type Service = ApplicationSpec['services'][number]

/**
 * Returns the host that copies a host's snapshots, or undefined if there is none.
 * @param dataHosts the hosts that back up a volume
 */
export function chooseCopyHost(
  application: ApplicationSpec,
  dataHosts: readonly string[],
  host: string,
): string | undefined {
  if (dataHosts.includes(host)) return chooseBackupHost(application, host)
  if (listWriters(application, host).length === 0) return undefined
  const held = withBackupHosts(application).services.filter(runsOn(host))
  const pulled = dataHosts.filter(each => chooseBackupHost(application, each) === host)
  const all = [application.backup.host ?? [], application.hosts.map(({ destination }) => destination)]
  return all
    .flat()
    .map(toHostLabel)
    .filter(other => other !== host && pulled.every(each => each === other))
    .find(other =>
      listReaders(application, dataHosts, other).every(reader => held.every(runsOn(reader))),
    )
}

/** Returns the `written` backup setting of a host. */
export function planWrittenFilesBackup(
  application: ApplicationSpec,
  dataHosts: readonly string[],
  host: string,
): BackupSettings['written'] {
  const readers = listReaders(application, dataHosts, chooseCopyHost(application, dataHosts, host))
  const groupOf = (service: Service) => (isContainer(service) ? service.name : PROCESSES)
  const writers = listWriters(application, host).map(({ name }) => name)
  const listUnshared = (hosts: readonly string[]) =>
    withBackupHosts(application)
      .services.filter(
        service => writers.includes(service.name) && !hosts.every(each => runsOn(each)(service)),
      )
      .map(groupOf)
  const excluded = [...new Set(listUnshared(readers))].sort()
  const isUploaded = listUnshared(listHostsWithOffsiteCredentials(application)).every(each =>
    excluded.includes(each),
  )
  return { excluded, isUploaded }
}

/**
 * Finds the last snapshots of the written files of hosts that are lost or were reinstalled. A snapshot is
 * only found until it is pinned.
 */
export function findWrittenFilesOfLostHosts(
  site: Pick<Site, 'intent' | 'facts' | 'application' | 'members' | 'trustedMembers'>,
): Snapshot[] {
  const { intent, facts, members } = site
  const skipped = intent.skipped
    .filter(host => intent.kind !== 'restore' || host !== intent.from)
    .flatMap(host => findHostIpsInReleases(site, host))
  const all = [
    ...members.flatMap(({ agent }) => agent.backups.snapshots),
    ...(facts.offsite?.snapshots ?? []),
  ]
  const written = all.filter(({ volume, ip }) => volume === WRITTEN_FILES && !skipped.includes(ip))
  return [...Map.groupBy(written.sort(byNewest), ({ ip }) => ip).values()].flatMap(same => {
    const [latest] = same as [Snapshot]
    const copies = same.filter(each => originalIdOf(each) === originalIdOf(latest))
    const own = members.find(({ agent }) => agent.ip === latest.ip)?.agent.backups
    const hasThem = [...(own?.snapshots ?? []), ...(own?.direct ?? [])].some(
      ({ volume, ip, sequence }) =>
        volume === WRITTEN_FILES && ip === latest.ip && sequence >= latest.sequence,
    )
    const isOffered = intent.kind !== 'restore' && copies.some(({ isPinned }) => isPinned)
    return hasThem || isOffered || latest.bytes === 0 ? [] : { ...latest, id: originalIdOf(latest) }
  })
}

/** Lists a host and, as far as they have volumes, the hosts that can read what it has copied. */
function listReaders(
  application: ApplicationSpec,
  dataHosts: readonly string[],
  first: string | undefined,
): string[] {
  const readers: string[] = []
  for (let host = first; host !== undefined && !readers.includes(host);) {
    readers.push(host)
    host = dataHosts.includes(host) ? chooseBackupHost(application, host) : undefined
  }
  return readers
}

/** Lists the services on a host that run the application's code. */
function listWriters({ services }: ApplicationSpec, host: string): Service[] {
  return services.filter(service => !service.static && runsOn(host)(service))
}

function runsOn(host: string): (service: Service) => boolean {
  return ({ hosts }) => hosts.map(toHostLabel).includes(host)
}
