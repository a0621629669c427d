/** Reads the files of applications. The configuration needs them at once, so nothing here is asynchronous. */
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { hasCode, messageOf } from '../../../base/tools/index.ts'
import { type ReleaseSet, releasesOf } from '../release-set.ts'
import { NO_VOLUMES, withDeploy } from '../volumes.ts'
import {
  APPLICATION_NAME,
  applicationsFolderOf,
  pathsOf,
  PublicIps,
  publicIpsFileOf,
  Release,
  SavedApplication,
  VolumeTable,
  workersFileOf,
} from '../schema.ts'

const NOTHING_SAVED: SavedApplication = { complete: [], offers: [] }

/** Returns the names of the applications that have a folder on this host. */
export function applicationsIn(stateDir: string): string[] {
  const folder = applicationsFolderOf(stateDir)
  return existsSync(folder) ? readdirSync(folder).filter(name => APPLICATION_NAME.test(name)) : []
}

/** @throws an error that names the file */
export function readSaved(stateDir: string, application: string): SavedApplication {
  return readJson(pathsOf(stateDir, application).state, SavedApplication) ?? NOTHING_SAVED
}

/** @throws an error that names the file */
export function readRelease(stateDir: string, application: string, id: string): Release {
  const path = pathsOf(stateDir, application).release(id)
  const release = readJson(path, Release)
  if (release === undefined) throw new Error(`${path} is missing`)
  return release
}

/** With a damaged file, the application waits for its next deploy. The configuration warns of that. */
export function savedOrNothing(stateDir: string, name: string): SavedApplication {
  try {
    return readSaved(stateDir, name)
  } catch {
    return NOTHING_SAVED
  }
}

/** A release whose file is damaged must not block the next one. */
export function readReleaseIfAny(
  stateDir: string,
  application: string,
  id: string,
): Release | undefined {
  try {
    return readRelease(stateDir, application, id)
  } catch {
    return undefined
  }
}

/** Returns the complete release, with the databases that run. Undefined if there is none, or if a file is damaged. */
export function readRunning(stateDir: string, application: string): Release | undefined {
  try {
    const saved = readSaved(stateDir, application)
    const complete = saved.complete[0]?.release
    return complete
      ? releasesOf({ ...saved, complete }, id => readRelease(stateDir, application, id)).old
      : undefined
  } catch {
    return undefined
  }
}

/** Returns the releases of the complete deploys, the newest first. A damaged one is undefined. */
export function readCompleteReleases(stateDir: string, application: string): (Release | undefined)[] {
  return savedOrNothing(stateDir, application).complete.map(({ release }) =>
    readReleaseIfAny(stateDir, application, release),
  )
}

/** Returns the volumes that this host remembers. If the file is damaged, the releases and the other hosts still tell them. */
export function readVolumes(stateDir: string, application: string): VolumeTable {
  let saved: VolumeTable | undefined
  try {
    saved = readJson(pathsOf(stateDir, application).volumes, VolumeTable)
  } catch {
    // the next deploy writes it anew
  }
  return savedOrNothing(stateDir, application).complete.reduceRight(
    (table, { number, release }) =>
      number > table.deploy
        ? withDeploy(table, number, readReleaseIfAny(stateDir, application, release))
        : table,
    saved ?? NO_VOLUMES,
  )
}

/** Returns the release set with which an agent starts. @throws the errors of `readSaved` */
export function savedReleaseSetOf(
  stateDir: string,
  runDir: string,
  application: string,
): ReleaseSet | undefined {
  const { complete, databases } = readSaved(stateDir, application)
  const hasWorkers = existsSync(workersFileOf(runDir, application))
  return (
    complete[0] && {
      complete: complete[0].release,
      tried: undefined,
      databases,
      hasWorkers,
      ...(hasFence(stateDir, application, complete[0]) && { isFenced: true }),
    }
  )
}

/** True if `muster restore` has stopped this deploy's services here. */
export function hasFence(
  stateDir: string,
  application: string,
  deploy: { number: number } | undefined,
): boolean {
  const { fence } = pathsOf(stateDir, application)
  return existsSync(fence) && Number(readFileSync(fence, 'utf8')) === deploy?.number
}

/** @throws the system's error */
export function noteWorkers(runDir: string, application: string, mayRun: boolean): void {
  const path = workersFileOf(runDir, application)
  if (mayRun) writeFileSync(path, '')
  else rmSync(path, { force: true })
}

/** The error does not quote the file, because that has secrets. */
function readJson<T>(path: string, schema: { parse(json: unknown): T }): T | undefined {
  try {
    return schema.parse(JSON.parse(readFileSync(path, 'utf8')))
  } catch (cause) {
    if (hasCode(cause, 'ENOENT')) return undefined
    const isSystemError = cause instanceof Error && 'errno' in cause
    throw new Error(isSystemError ? messageOf(cause) : `${path} is damaged`, { cause })
  }
}

/** Returns undefined if the file is missing or damaged. The addresses in the release count then. */
export function readPublicIps(stateDir: string): PublicIps | undefined {
  try {
    return PublicIps.parse(JSON.parse(readFileSync(publicIpsFileOf(stateDir), 'utf8')))
  } catch {
    return undefined
  }
}
