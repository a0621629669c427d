/** Reads what a migration needs to know about a host, without changing anything. */
import { randomBytes } from 'node:crypto'
import { existsSync, lstatSync, readdirSync, readFileSync } from 'node:fs'
import { isBindMount } from '../../../host/volumes/index.ts'
import { createApplicationStorage } from '../../applications/index.ts'
import { applicationPaths } from '../../applications/schema.ts'
import {
  type ApplicationFiles,
  type FoundDirectory,
  type InterruptedSwap,
  listVolumeNames,
} from '../application.ts'

export function readApplicationFiles(stateDir: string, name: string): ApplicationFiles {
  const { directory } = applicationPaths(stateDir, name)
  const listIn = (parent: string) =>
    existsSync(`${directory}/${parent}`)
      ? readdirSync(`${directory}/${parent}`).map(entry => `${parent}/${entry}`)
      : []
  const files = new Map<string, unknown>()
  const directories = new Map<string, FoundDirectory>()
  const fixed = ['state.json', 'volumes.json', 'volumes/records.json', 'backups/catalog.json']
  for (const path of [...fixed, ...listIn('releases'), ...listIn('databases')]) {
    const json = path.endsWith('.json') ? readJsonIfAny(`${directory}/${path}`) : undefined
    if (json !== undefined) files.set(path, json)
  }
  for (const path of [...listIn('aside'), ...listIn('databases')]) {
    const found = findDirectory(`${directory}/${path}`)
    if (found !== undefined) directories.set(path, found)
  }
  return { stateDir, name, files, directories }
}

/** Finds the interrupted restores of format 0. A volume that Docker doesn't report is skipped. */
export async function findInterruptedSwaps(
  application: ApplicationFiles,
  dockerSocket: string | undefined,
): Promise<InterruptedSwap[]> {
  const { volumes } = createApplicationStorage(application.stateDir, application.name, dockerSocket)
  const swaps: InterruptedSwap[] = []
  for (const volume of listVolumeNames(application)) {
    const path = await volumes.findPath(volume).catch(() => undefined)
    const staging = `${path}.muster-staging`
    const found = path === undefined ? undefined : findDirectory(`${staging}/old`)
    if (path === undefined || found === undefined) continue
    if (isBindMount(volume) && (await volumes.hasUnsafeParent(path).catch(() => true))) continue
    const [snapshots = ''] = volumes.listSnapshotPlaces(volume, path)
    swaps.push({ ...found, volume, snapshots, note: readJsonIfAny(`${staging}/swap.json`) })
  }
  return swaps
}

/** Returns undefined if the file is missing or isn't JSON. */
export function readJsonIfAny(path: string): unknown {
  try {
    return JSON.parse(readFileSync(path, 'utf8'))
  } catch {
    return undefined
  }
}

function findDirectory(path: string): FoundDirectory | undefined {
  const stats = lstatSync(path, { throwIfNoEntry: false })
  if (!stats?.isDirectory()) return undefined
  return { path, modifiedMs: stats.mtimeMs, id: randomBytes(32).toString('hex') }
}
