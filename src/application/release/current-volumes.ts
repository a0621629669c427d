/**
 * Adapts an earlier release so that it uses the application's current volumes. This file does no I/O.
 */
import { posix } from 'node:path'
import { DATA_DIR, formatMount, isWithin, parseMount } from '../../host/volumes/index.ts'
import { listDataPaths, isContainer, listVolumeUses } from '../../replicas/applications/index.ts'
import type { DeclaredService, Volume } from '../../replicas/applications/schema.ts'
import type { ApplicationSpec } from '../file/file.ts'

/**
 * Returns the current volumes that belong to a service of an earlier release. If the service has since
 * been renamed, the volumes are found by the volume names in its settings.
 */
export function findCurrentVolumes(service: DeclaredService, volumes: readonly Volume[]): Volume[] {
  const fitting = volumes.filter(({ name }) => (name === DATA_DIR) !== isContainer(service))
  const own = fitting.filter(({ users }) => users.some(user => user.service === service.name))
  const names = listVolumeUses([{ ...service, hosts: [''] }]).map(({ name }) => name)
  return own.length > 0 ? own : fitting.filter(({ name }) => names.includes(name))
}

/**
 * Returns an earlier release's application, with its services changed to use the given current volumes.
 */
export function withCurrentVolumes(
  application: ApplicationSpec,
  volumes: readonly Volume[],
): ApplicationSpec {
  const services = application.services.map(service => {
    const serviceVolumes = findCurrentVolumes(service, volumes)
    if (serviceVolumes.length === 0) return service
    const { scale: _, ...single } = service.settings
    const hadVolumes = listVolumeUses([{ ...service, hosts: [''] }]).length > 0
    const settings = hadVolumes || service.hosts.length > 1 ? service.settings : single
    return isContainer(service)
      ? { ...service, settings: { ...settings, volumes: buildVolumeMounts(service, serviceVolumes) } }
      : { ...service, settings, ...buildDataSettings(service, serviceVolumes) }
  })
  return { ...application, services }
}

/**
 * Returns a container's `volumes` setting, changed so that each path mounts the volume that is
 * currently mounted there.
 */
function buildVolumeMounts({ name, settings }: DeclaredService, volumes: readonly Volume[]): string[] {
  const sources = new Map(
    volumes.flatMap(volume =>
      (volume.users.find(({ service }) => service === name)?.paths ?? []).map(path => [
        path,
        volume.name,
      ]),
    ),
  )
  const written = (settings.volumes ?? []).map(line => {
    const mount = parseMount(line)
    const currentVolume = sources.get(mount.target) ?? mount.volume
    sources.delete(mount.target)
    return currentVolume === mount.volume ? line : formatMount({ ...mount, volume: currentVolume })
  })
  // If a service runs a pulled image and already mounts a volume, don't mount that volume at a second
  // path. A database may still read its data from the path that the earlier release used. The deploy
  // planner must notice that, and the extra mount would hide it.
  const added = [...sources].filter(
    ([, source]) =>
      settings.image === undefined || !written.some(line => parseMount(line).volume === source),
  )
  return [...written, ...added.map(([target, source]) => `${source}:${target}`)]
}

/**
 * Returns the `data` settings that let a service from an earlier release use the current volumes. All
 * processes on a host see the same symlinks to the data, so the result also includes the data paths of
 * services that were added after that release.
 */
function buildDataSettings(service: DeclaredService, volumes: readonly Volume[]) {
  const users = volumes.flatMap(volume => volume.users)
  const own = typeof service.data === 'object' ? service.data : []
  const added = [...new Set(users.flatMap(({ paths }) => paths))]
    .filter(path => !listDataPaths(service).some(kept => isWithin(kept, path)))
    .map(path =>
      path.startsWith('~') ? path : posix.relative(`/${service.settings.cwd ?? ''}`, `/${path}`),
    )
  const { publicData, executableData } = users.find(user => user.service === service.name) ?? service
  return { data: [...own, ...added], publicData, executableData }
}
