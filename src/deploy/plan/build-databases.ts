/**
 * Decides which databases have to be started for a build, because no release is running them yet
 * (docs/decisions/0071).
 */
import { type ApplicationSpec, hasAddress, saltedHash } from '../../application/index.ts'
import { toFullName } from '../../cluster/tags/tags.ts'
import { filterWritableMounts } from '../../host/volumes/index.ts'
import {
  isSameVolume,
  serviceOfReplica,
  listWritableMounts,
} from '../../replicas/applications/index.ts'
import { type Origin, releaseNameOf, type Volume } from '../../replicas/applications/schema.ts'
import type { Member } from './facts.ts'
import type { Site } from './site.ts'
import type { BuildDatabases } from './steps.ts'
import { computeNextDeployNumber } from './switch.ts'
import { buildTarget } from './targets.ts'
import { findLeftoverVolumes, findTransfer, listUsedVolumes } from './volume-rules.ts'
import { coversWrittenPath } from './files-outside-volumes.ts'

type Service = ApplicationSpec['services'][number]

/**
 * Returns, for each host, the databases to start before the build and the temporary release that runs
 * them.
 * @param origin the origin of the next release
 * @param volumes the volumes of the next release
 */
export function planBuildDatabases(site: Site, origin: Origin, volumes: Volume[]): BuildDatabases[] {
  const { application, members, intent, facts } = site
  const name = releaseNameOf(saltedHash(facts.fresh.salt, 'build'))
  return members.flatMap(host => {
    const databases = application.services.filter(service =>
      canStartBeforeBuild(site, host, service, volumes),
    )
    if (databases.length === 0) return []
    const others = application.services.flatMap(service =>
      databases.includes(service) ? [] : service.name,
    )
    const { id, partOf } = buildTarget(site, name, {}, origin, volumes, others)
    const { release } = partOf(host)
    const hostVolumes = site.volumes.filter(volume => volume.host === host.label)
    const unusedVolumes = listUsedVolumes(databases)
      .map(use => use.name)
      .filter(volume => !hostVolumes.some(old => old.name === volume && old.isCurrent))
    const newVolumes = unusedVolumes.filter(volume => !host.agent.found[volume]?.hasFiles)
    return {
      host: host.label,
      services: databases.map(service => service.name),
      delivery: {
        id,
        release: { ...release, settings: { services: release.settings.services } },
        assets: [],
        keepsDatabases: false,
        // `planVolumes` has already asked about each of these volumes that a release once used.
        acceptsLoss: unusedVolumes,
        leftovers: findLeftoverVolumes(site, host),
        salt: origin.salt,
        isClean: intent.kind === 'deploy' && intent.isClean,
      },
      request: {
        release: id,
        number: computeNextDeployNumber(members),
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
function canStartBeforeBuild(
  site: Pick<Site, 'application' | 'volumes' | 'transfers'>,
  { destination, agent }: Member,
  service: Service,
  next: readonly Volume[],
): boolean {
  const { application, volumes } = site
  const { name, settings, hosts } = service
  const running = agent.running?.settings.services ?? {}
  if (settings.image === undefined || !hasAddress(service) || hosts[0] !== destination) return false
  if (toFullName(application.name, name) in running) return false
  const hasWrittenFiles = agent.written.some(
    ({ replica, paths }) =>
      serviceOfReplica(replica) === name ||
      paths.some(path =>
        listWritableMounts(service).some(({ target }) => coversWrittenPath(target, path)),
      ),
  )
  const inUse = Object.values(running).flatMap(({ mounts }) =>
    filterWritableMounts(mounts).map(({ volume }) => volume),
  )
  return (
    !hasWrittenFiles &&
    listUsedVolumes([service]).every(use => {
      const current = volumes.find(old => old.isCurrent && isSameVolume(old, use))
      const { generation } = next.find(volume => isSameVolume(volume, use)) ?? {}
      return (
        !inUse.includes(use.name) &&
        !findTransfer(site, use) &&
        (current === undefined || current.generation === generation)
      )
    })
  )
}
