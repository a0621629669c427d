/** Lists the volumes of an application that this host really has. It changes nothing. */
import { existsSync, readdirSync } from 'node:fs'
import * as z from 'zod'
import { InspectedVolume } from '../../../base/docker/index.ts'
import { fullNameOf, shortNameOf } from '../../../cluster/tags/tags.ts'
import { envOf, hasFiles, isWithin, volumesOf } from '../../../host/supervisor/index.ts'
import type { StoredVolume } from '../responses.ts'
import { pathsOf, type Release } from '../schema.ts'
import { DATA_DIR, sourceOf } from '../volumes.ts'
import { readRunning, readVolumes } from './files.ts'
import type { DataPlace } from './written-files.ts'

const EngineVolumes = z.object({ Volumes: z.array(InspectedVolume).nullish() })

/**
 * Also lists the folders that are set aside, and the volumes that the table does not know. It counts no sizes.
 * @param ip this host's address in the cluster
 * @param signal ends the wait for the engine
 */
export async function findStoredVolumes(
  place: DataPlace,
  ip: string,
  signal: AbortSignal,
): Promise<StoredVolume[]> {
  const { stateDir, application } = place
  const { data, aside, repository } = pathsOf(stateDir, application)
  const known = readVolumes(stateDir, application).volumes.filter(volume => volume.ip === ip)
  const running = readRunning(stateDir, application)
  const [inEngine, hasData] = await Promise.all([engineFoldersOf(place, signal), hasFiles(data)])
  const names = [
    ...known.map(({ name }) => name),
    ...(inEngine?.keys() ?? []),
    ...(hasData ? [DATA_DIR] : []),
  ]
  const volumes = [...new Set(names)].sort().flatMap((name): StoredVolume[] => {
    const source = sourceOf(stateDir, application, name)
    const isPath = source.startsWith('/')
    const exists = isPath ? existsSync(source) : inEngine?.has(name)
    const generation = known.find(volume => volume.name === name)?.generation
    const volume = { name, generation, folder: isPath ? source : inEngine?.get(name) }
    const usedBy = servicesOn(volume, place, running)
    if (usedBy.length > 0) return [{ ...volume, usedBy, state: exists === false ? 'missing' : 'used' }]
    return exists === false || (name === DATA_DIR && !hasData)
      ? []
      : [{ ...volume, usedBy, state: 'unused' }]
  })
  for (const name of existsSync(aside) ? readdirSync(aside).sort() : [])
    volumes.push({ name: `aside/${name}`, folder: `${aside}/${name}`, usedBy: [], state: 'aside' })
  if (existsSync(repository))
    volumes.push({ name: 'backups/restic', folder: repository, usedBy: [], state: 'backups' })
  return volumes
}

/** Returns the services of a release that write to a volume, or read it. */
export function servicesOn(
  { name, generation, folder }: Pick<StoredVolume, 'name' | 'generation' | 'folder'>,
  { stateDir, application }: DataPlace,
  release: Release | undefined,
): string[] {
  const source = sourceOf(stateDir, application, name)
  const isIt = (each = '') => each === source || (folder !== undefined && isWithin(folder, each))
  return Object.entries(release?.settings.services ?? {}).flatMap(([fullName, service]) => {
    const mounted = (service.volumes ?? []).map(volume => volume.replace(/:.*/, ''))
    // Each process has that folder. If none has ever had `data` here, any of them may have written the files.
    const undeclared = generation === undefined ? [envOf(service)[DATA_DIR]] : []
    return [...volumesOf(service), ...mounted, ...undeclared].some(isIt) ? shortNameOf(fullName) : []
  })
}

/** Maps each volume of the engine to its folder. One of another driver has none. Undefined if no engine answers. */
async function engineFoldersOf({ engine, application }: DataPlace, signal: AbortSignal) {
  const prefix = fullNameOf(application, '')
  const list = await engine.ask('GET', '/volumes', EngineVolumes, { signal }).catch(() => undefined)
  if (list === undefined) return undefined
  const own = (list.Volumes ?? []).filter(({ Name }) => Name.startsWith(prefix))
  return new Map(
    own.map(({ Name, Driver, Options, Mountpoint }) => [
      Name.slice(prefix.length),
      Driver === 'local' && Object.keys(Options ?? {}).length === 0 ? Mountpoint : undefined,
    ]),
  )
}
