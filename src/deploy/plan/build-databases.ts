/**
 * Decides which databases have to be started for a build, because no release is running them yet
 * (docs/decisions/0071).
 */
import { type ApplicationSpec, hasAddress, saltedHash } from '../../application/index.ts'
import { fullNameOf } from '../../cluster/tags/tags.ts'
import { writable } from '../../host/volumes/index.ts'
import { isSameVolume, serviceOfReplica, writableMountsOf } from '../../replicas/applications/index.ts'
import { type Origin, releaseNameOf, type Volume } from '../../replicas/applications/schema.ts'
import type { Member } from './facts.ts'
import type { Site } from './site.ts'
import type { BuildDatabases } from './steps.ts'
import { nextNumber } from './switch.ts'
import { targetOf } from './targets.ts'
import { findLeftovers, transferOf, usesIn } from './volumes.ts'
import { keepsPath } from './written-files.ts'

type Service = ApplicationSpec['services'][number]

/**
 * Returns, for each host, the databases to start before the build and the temporary release that runs
 * them.
 * @param origin the origin of the next release
 * @param volumes the volumes of the next release
 */
export function buildDatabasesOf(site: Site, origin: Origin, volumes: Volume[]): BuildDatabases[] {
  const { application, members, intent, facts } = site
  const name = releaseNameOf(saltedHash(facts.fresh.salt, 'build'))
  return members.flatMap(host => {
    const own = application.services.filter(service => mayStart(site, host, service, volumes))
    if (own.length === 0) return []
    const others = application.services.flatMap(service => (own.includes(service) ? [] : service.name))
    const { id, partOf } = targetOf(site, name, {}, origin, volumes, others)
    const { release } = partOf(host)
    const known = site.volumes.filter(volume => volume.host === host.label)
    const newVolumes = usesIn(own)
      .map(use => use.name)
      .filter(volume => !host.agent.found[volume]?.hasFiles)
      .filter(volume => !known.some(old => old.name === volume && old.isCurrent))
    return {
      host: host.label,
      services: own.map(service => service.name),
      delivery: {
        id,
        release: { ...release, settings: { services: release.settings.services } },
        assets: [],
        keepsDatabases: false,
        acceptsLoss: newVolumes,
        leftovers: findLeftovers(site, host),
        salt: origin.salt,
        isClean: intent.kind === 'deploy' && intent.isClean,
      },
      request: {
        release: id,
        number: nextNumber(members),
        user: intent.user,
        node: host.agent.node,
        newVolumes,
      },
    }
  })
}

/**
 * Returns true if a service is a database that may start on this host before the build. It has to wait
 * for the switch to the new release if its volume is in use, is about to receive other data, or needs
 * the operator's consent.
 */
function mayStart(
  site: Pick<Site, 'application' | 'volumes' | 'transfers'>,
  { destination, agent }: Member,
  service: Service,
  next: readonly Volume[],
): boolean {
  const { application, volumes } = site
  const { name, settings, hosts } = service
  const running = agent.running?.settings.services ?? {}
  if (settings.image === undefined || !hasAddress(service) || hosts[0] !== destination) return false
  if (fullNameOf(application.name, name) in running) return false
  const hasWrittenFiles = agent.written.some(
    ({ replica, paths }) =>
      serviceOfReplica(replica) === name ||
      paths.some(path => writableMountsOf(service).some(({ target }) => keepsPath(target, path))),
  )
  const inUse = Object.values(running).flatMap(({ mounts }) =>
    writable(mounts).map(({ volume }) => volume),
  )
  return (
    !hasWrittenFiles &&
    usesIn([service]).every(use => {
      const current = volumes.find(old => old.isCurrent && isSameVolume(old, use))
      const { generation } = next.find(volume => isSameVolume(volume, use)) ?? {}
      return (
        !inUse.includes(use.name) &&
        !transferOf(site, use) &&
        (current === undefined || current.generation === generation)
      )
    })
  )
}
