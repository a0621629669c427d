/** Gives an earlier release the volumes of today. Pure. */
import { posix } from 'node:path'
import { DATA_DIR, formatMount, isWithin, parseMount } from '../../host/volumes/index.ts'
import { dataPathsOf, isContainer, usesOf } from '../../replicas/applications/index.ts'
import type { DeclaredService, Volume } from '../../replicas/applications/schema.ts'
import type { ApplicationSpec } from '../file/file.ts'

/** Returns the volumes that a service has today. One that was renamed since is known by the volumes that it names. */
export function volumesToday(service: DeclaredService, volumes: readonly Volume[]): Volume[] {
  const fitting = volumes.filter(({ name }) => (name === DATA_DIR) !== isContainer(service))
  const own = fitting.filter(({ users }) => users.some(user => user.service === service.name))
  const names = usesOf([{ ...service, hosts: [''] }]).map(({ name }) => name)
  return own.length > 0 ? own : fitting.filter(({ name }) => names.includes(name))
}

export function withVolumes(application: ApplicationSpec, volumes: readonly Volume[]): ApplicationSpec {
  const services = application.services.map(service => {
    const own = volumesToday(service, volumes)
    if (own.length === 0) return service
    const { scale: _, ...single } = service.settings
    const hadVolumes = usesOf([{ ...service, hosts: [''] }]).length > 0
    const settings = hadVolumes || service.hosts.length > 1 ? service.settings : single
    return isContainer(service)
      ? { ...service, settings: { ...settings, volumes: mountsFor(service, own) } }
      : { ...service, settings, ...dataFor(service, own) }
  })
  return { ...application, services }
}

function mountsFor({ name, settings }: DeclaredService, volumes: readonly Volume[]): string[] {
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
    const today = sources.get(mount.target) ?? mount.volume
    sources.delete(mount.target)
    return today === mount.volume ? line : formatMount({ ...mount, volume: today })
  })
  // A second path would hide from the planner that a database looks at its former one.
  const added = [...sources].filter(
    ([, source]) =>
      settings.image === undefined || !written.some(line => parseMount(line).volume === source),
  )
  return [...written, ...added.map(([target, source]) => `${source}:${target}`)]
}

/** All processes of a host see the same links. So a service also keeps the paths of one that the release lacks. */
function dataFor(service: DeclaredService, volumes: readonly Volume[]) {
  const users = volumes.flatMap(volume => volume.users)
  const own = typeof service.data === 'object' ? service.data : []
  const added = [...new Set(users.flatMap(({ paths }) => paths))]
    .filter(path => !dataPathsOf(service).some(kept => isWithin(kept, path)))
    .map(path =>
      path.startsWith('~') ? path : posix.relative(`/${service.settings.cwd ?? ''}`, `/${path}`),
    )
  const { publicData, executableData } = users.find(user => user.service === service.name) ?? service
  return { data: [...own, ...added], publicData, executableData }
}
