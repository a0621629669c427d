/**
 * Carries out migrations. The journal is written first and `format.json` last, so an interrupted
 * migration is recognized, undone and started again. The caller must hold the run directory's lock, so
 * that no agent uses the state in the meantime.
 */
import { hash } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, rmSync } from 'node:fs'
import { dirname, relative } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { FORMAT, syncDirectory, writeFileAtomic } from '../../../base/tools/index.ts'
import { AppDirectory, measureMissingSpace, renameOrDelete } from '../../../host/volumes/index.ts'
import { createApplicationStorage, listApplications } from '../../applications/index.ts'
import { applicationPaths } from '../../applications/schema.ts'
import { type Changes, isDamaged, planApplication } from '../application.ts'
import { renameAlerts, renameStandby } from '../renamed-words.ts'
import { formatPath, Journal, journalPath } from '../schema.ts'
import { adopt, undoAdoption } from './adoption.ts'
import { assertKnownFormat, recordFormat } from './format-file.ts'
import { findInterruptedSwaps, readApplicationFiles, readJsonIfAny } from './observe.ts'

export interface StateLocation {
  readonly stateDir: string
  readonly runDir: string
  readonly dockerSocket?: string | undefined
}

/**
 * Converts a state directory to today's format, unless it has that format.
 * @throws FormatError if the format is newer, in which case nothing is changed
 * @throws the system's error. The next call then starts again
 */
export async function migrateState(location: StateLocation): Promise<void> {
  const { stateDir, dockerSocket } = location
  if (assertKnownFormat(stateDir)?.number === FORMAT.number) return
  // An older agent may have run since an attempt was interrupted, so keep the files that it changed.
  await undoMigration(stateDir, ({ path, digest }) => digestOf(readJsonIfAny(path)) === digest)
  const { writes, adoptions, obsolete } = await planMigration(location)
  const files = [...writes, [formatPath(stateDir), FORMAT] as const].map(([path, json]) => ({
    path,
    original: existsSync(path) ? readFileSync(path, 'utf8') : undefined,
    digest: digestOf(json),
  }))
  try {
    await writeJson(journalPath(stateDir), { files, adoptions, obsolete } satisfies Journal)
    for (const [path, json] of writes) await writeJson(path, json)
    for (const adoption of adoptions) await adopt(adoption)
    await recordFormat(stateDir)
  } catch (failure) {
    // A host with nothing to convert must also start if its disk is full or read-only.
    if (writes.size + adoptions.length > 0) throw failure
  }
  for (const name of listApplications(stateDir))
    await createApplicationStorage(stateDir, name, dockerSocket).volumes.identifyDirectories()
}

/**
 * Brings back the state from before the last migration, unless that migration was committed. It is safe
 * to call again after a crash.
 */
export async function undoMigration(
  stateDir: string,
  mayRestore: (file: Journal['files'][number]) => boolean = () => true,
): Promise<void> {
  const journal = readJournal(stateDir)
  if (journal === undefined) return
  // `format.json` comes first, so that a half-undone migration doesn't look complete.
  for (const { path, original } of journal.files.filter(mayRestore).toReversed()) {
    if (!existsSync(dirname(path))) continue
    if (original === undefined) rmSync(path, { force: true })
    else await writeFileAtomic(path, original)
    await syncDirectory(dirname(path))
  }
  for (const adoption of journal.adoptions) await undoAdoption(adoption)
  await deleteJournal(stateDir)
}

/** Makes a complete migration final, by deleting what only an older version needs. */
export async function commitMigration(stateDir: string): Promise<void> {
  const journal = readJournal(stateDir)
  if (journal === undefined || assertKnownFormat(stateDir)?.number !== FORMAT.number) return
  // Give up the way back first, because it would lead to a state without the obsolete directories.
  await writeJson(journalPath(stateDir), { ...journal, files: [], adoptions: [] } satisfies Journal)
  for (const path of journal.obsolete) await renameOrDelete({ delete: new AppDirectory(path) })
  await deleteJournal(stateDir)
}

/**
 * Writes each application's releases and state to another directory, as a migration would leave them.
 * Changes nothing in the state directory, and needs no lock. An application with damaged files is left
 * out, because it must not stop the upgrade with which the deploy that repairs it begins.
 * @returns how many more bytes of disk space the migration needs
 * @throws FormatError if the format is newer
 */
export async function copyMigratedReleases(stateDir: string, to: string): Promise<number> {
  const isCurrent = assertKnownFormat(stateDir)?.number === FORMAT.number
  let missingBytes = 0
  for (const name of listApplications(stateDir)) {
    const found = readApplicationFiles(stateDir, name)
    const { writes, adoptions } = isCurrent ? NO_CHANGES : planApplication(found)
    const { directory } = applicationPaths(stateDir, name)
    const unchanged = [...found.files].map(([path, json]) => [`${directory}/${path}`, json] as const)
    for (const [path, json] of isDamaged(found) ? [] : new Map([...unchanged, ...writes]))
      await writeJson(`${to}/${relative(stateDir, path)}`, json)
    for (const { from } of adoptions.filter(({ isCopied }) => isCopied))
      missingBytes += await measureMissingSpace(new AppDirectory(from), directory)
  }
  return missingBytes
}

const NO_CHANGES: Changes = { writes: new Map(), adoptions: [], obsolete: [] }

async function planMigration({ stateDir, runDir, dockerSocket }: StateLocation): Promise<Changes> {
  const all: Changes[] = []
  for (const name of listApplications(stateDir)) {
    const found = readApplicationFiles(stateDir, name)
    all.push(planApplication(found, await findInterruptedSwaps(found, dockerSocket)))
  }
  const writes = new Map(all.flatMap(changes => [...changes.writes]))
  const conversions = [
    [`${stateDir}/notified.json`, renameAlerts],
    [`${runDir}/vip/state.json`, renameStandby],
  ] as const
  for (const [path, convert] of conversions) {
    const json = readJsonIfAny(path)
    if (!isDeepStrictEqual(convert(json), json)) writes.set(path, convert(json))
  }
  return {
    writes,
    adoptions: all.flatMap(({ adoptions }) => adoptions),
    obsolete: all.flatMap(({ obsolete }) => obsolete),
  }
}

function readJournal(stateDir: string): Journal | undefined {
  const path = journalPath(stateDir)
  return existsSync(path) ? Journal.parse(JSON.parse(readFileSync(path, 'utf8'))) : undefined
}

async function deleteJournal(stateDir: string): Promise<void> {
  rmSync(journalPath(stateDir))
  await syncDirectory(stateDir)
}

async function writeJson(path: string, json: unknown): Promise<void> {
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
  await writeFileAtomic(path, JSON.stringify(json))
}

function digestOf(json: unknown): string {
  return hash('sha256', JSON.stringify(json) ?? '')
}
