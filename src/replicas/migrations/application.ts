/** Plans the migration of one application's files from format 0 or 1. This file does no I/O. */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { FORMAT } from '../../base/tools/index.ts'
import { filterWritableMounts } from '../../host/volumes/index.ts'
import { type DirectorySnapshot, Records, type VolumeRecord } from '../../host/volumes/schema.ts'
import { StoredRelease } from '../applications/index.ts'
import { applicationPaths, VolumeTable } from '../applications/schema.ts'
import { mergeUpgradedDatabases, migrateRelease, OldSavedApplication } from './releases.ts'
import type { Adoption } from './schema.ts'
import { describeSetAside, type SetAside, toNotesName } from './set-aside.ts'
import { withSequenceNumber } from './snapshots.ts'
import { DatabaseNotes, migrateVolumeRecord } from './volume-records.ts'

export interface FoundDirectory {
  readonly path: string
  readonly modifiedMs: number
  /** A new random ID, in case the directory becomes a snapshot. */
  readonly id: string
}

export interface ApplicationFiles {
  readonly stateDir: string
  readonly name: string
  /** The JSON files that could be parsed, by their paths in the application's directory. */
  readonly files: ReadonlyMap<string, unknown>
  /** The directories in `aside` and `databases`, by their paths in the application's directory. */
  readonly directories: ReadonlyMap<string, FoundDirectory>
}

/** A volume's earlier contents, which an interrupted restore of format 0 left next to the volume. */
export interface InterruptedSwap extends FoundDirectory {
  readonly volume: string
  /** The directory on the same disk in which to keep the snapshot. */
  readonly snapshots: string
  /** The contents of `swap.json`. */
  readonly note: unknown
}

export interface Changes {
  /** The new contents of JSON files, by path. */
  readonly writes: ReadonlyMap<string, unknown>
  readonly adoptions: readonly Adoption[]
  readonly obsolete: readonly string[]
}

/** `stop` is the deploy before the swap. `isCurrent` is true if the earlier contents were in use. */
const SwapNote = z.object({ stop: z.int(), isCurrent: z.boolean() })
const OldCatalog = z.looseObject({ snapshots: z.array(z.looseObject({})) })

/**
 * Plans the changes to an application's files. Each file is recognized by its shape, because a host can
 * have files of both formats. A file that has no known shape is left as it is.
 */
export function planApplication(
  found: ApplicationFiles,
  swaps: readonly InterruptedSwap[] = [],
): Changes {
  const { directory } = applicationPaths(found.stateDir, found.name)
  const migrated = new Map([...found.files, ...migrateReleases(found)])
  const catalog = OldCatalog.safeParse(found.files.get('backups/catalog.json')).data
  if (catalog)
    migrated.set('backups/catalog.json', {
      ...catalog,
      snapshots: catalog.snapshots.map(withSequenceNumber),
    })
  const { records, adoptions, obsolete } = planVolumes({ ...found, files: migrated }, swaps)
  if (records.volumes.length > 0) migrated.set('volumes/records.json', records)
  const changed = [...migrated].filter(
    ([path, json]) => !isDeepStrictEqual(json, found.files.get(path)),
  )
  return {
    writes: new Map(changed.map(([path, json]) => [`${directory}/${path}`, json])),
    adoptions,
    obsolete: [...obsolete, `${directory}/databases`],
  }
}

/** Lists the names of all volumes that an application's files mention. */
export function listVolumeNames(found: ApplicationFiles): string[] {
  const table = VolumeTable.safeParse(found.files.get('volumes.json')).data
  const inReleases = [...parseReleases(found).values()].flatMap(({ volumes = [] }) => volumes)
  return [...new Set([...(table?.volumes ?? []), ...inReleases].map(({ name }) => name))]
}

/** Returns true if a file that the application needs to run is missing or isn't JSON. */
export function isDamaged({ files }: ApplicationFiles): boolean {
  const saved = OldSavedApplication.safeParse(files.get('state.json')).data
  const needed = [saved?.complete[0]?.release, saved?.databases].filter(id => id !== undefined)
  return saved === undefined || needed.some(id => !files.has(`releases/${id}.json`))
}

/** Returns the new contents of the release files and of `state.json`. */
function migrateReleases(found: ApplicationFiles): Map<string, unknown> {
  const releases = parseReleases(found)
  const files = new Map<string, unknown>()
  const saved = OldSavedApplication.safeParse(found.files.get('state.json')).data
  const merged = saved && mergeUpgradedDatabases(saved, releases)
  if (merged) releases.set(merged.id, merged.release)
  for (const [id, release] of releases) files.set(`releases/${id}.json`, release)
  if (merged) files.set('state.json', { ...saved, upgraded: undefined, databases: merged.id })
  return files
}

/** Returns the readable releases in today's format, by ID. */
function parseReleases({ name, files }: ApplicationFiles): Map<string, StoredRelease> {
  const releases = new Map<string, StoredRelease>()
  for (const [path, json] of files) {
    const [, id] = /^releases\/(\w+)\.json$/.exec(path) ?? []
    const release = id && (migrateRelease(name, json) ?? StoredRelease.safeParse(json).data)
    if (id && release) releases.set(id, release)
  }
  return releases
}

function planVolumes(found: ApplicationFiles, swaps: readonly InterruptedSwap[]) {
  const { stateDir, name: application, files, directories } = found
  const { directory } = applicationPaths(stateDir, application)
  const { complete, services, table } = readDeploys(found)
  const names = listVolumeNames(found)
  const notesOf = (volume: string) =>
    DatabaseNotes.safeParse(files.get(`databases/${toNotesName(application, volume)}.json`)).data
  const before = Records.safeParse(files.get('volumes/records.json')).data ?? { volumes: [] }
  const records = new Map(before.volumes.map(record => [record.name, record]))
  const adoptions: Adoption[] = []
  const obsolete: string[] = []
  const adopt = (from: FoundDirectory, described: SetAside, home?: string) => {
    const snapshot = toSnapshot(from, described)
    const listed = `${directory}/volumes/snapshots/${from.id}`
    const isCopied = described.reason === 'removed'
    // The copy that the last removal made is newer than all of the volume's backups.
    const record = described.removal === complete[0]?.number ? records.get(described.volume) : undefined
    if (record) {
      snapshot.generation = table.find(({ name }) => name === record.name)?.generation ?? 0
      snapshot.sequence = record.sequence + 1
      records.set(record.name, { ...record, sequence: snapshot.sequence })
    }
    adoptions.push({
      from: from.path,
      listed,
      directory: home ? `${home}/${from.id}` : listed,
      isCopied,
      snapshot,
    })
    if (isCopied) obsolete.push(from.path)
  }

  const written = Object.values(services).flatMap(({ mounts }) => filterWritableMounts(mounts))
  for (const name of names) {
    const notes = notesOf(name)
    const swap = swaps.find(({ volume }) => volume === name)
    const note = SwapNote.safeParse(swap?.note).data
    const isHalfSwapped =
      note?.isCurrent === true && complete.every(({ number }) => number <= note.stop)
    const copy = directories.get(`databases/${toNotesName(application, name)}.copy`)
    const isHalfTested = copy !== undefined && notes?.mustRestore === true
    const volume = {
      name,
      notes,
      record: records.get(name),
      isHalfReplaced: isHalfSwapped || isHalfTested,
    }
    if (notes || swap || written.some(mount => mount.volume === name))
      records.set(name, migrateVolumeRecord(volume, services))
    if (swap) adopt(swap, { volume: name, reason: 'replaced' }, swap.snapshots)
    if (copy) adopt(copy, { volume: name, reason: 'replaced' })
  }
  for (const [path, from] of directories) {
    if (!path.startsWith('aside/')) continue
    const described = describeSetAside(path.slice('aside/'.length), application, names)
    if (described === undefined) obsolete.push(from.path)
    else adopt(from, described)
  }
  const volumes: VolumeRecord[] = [...records.values()]
  return { records: { ...before, volumes }, adoptions, obsolete }
}

/** Returns the completed deploys, the services that last ran here, and their volumes. */
function readDeploys(found: ApplicationFiles) {
  const releases = parseReleases(found)
  const { complete = [], databases = '' } =
    OldSavedApplication.safeParse(found.files.get('state.json')).data ?? {}
  // A removed application has a release without an origin.
  const last = complete.map(({ release }) => releases.get(release)).find(release => release?.origin)
  const { services: newer = {}, databases: names = [] } = releases.get(databases) ?? {}
  const running = Object.entries(newer).filter(([name]) => names.includes(name))
  return {
    complete,
    services: { ...last?.services, ...Object.fromEntries(running) },
    table: last?.volumes ?? [],
  }
}

function toSnapshot({ id, modifiedMs }: FoundDirectory, described: SetAside): DirectorySnapshot {
  const defaults = { generation: 0, sequence: 0, atMs: Math.floor(modifiedMs), bytes: 0 }
  return { id, format: FORMAT.number, ...defaults, ...described }
}
