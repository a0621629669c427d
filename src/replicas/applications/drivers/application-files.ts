/**
 * Reads the state and release files of applications. All functions are synchronous, because the
 * configuration needs the results immediately.
 */
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { hasCode, messageOf } from '../../../base/tools/index.ts'
import { type ReleaseSet, readOldAndNextReleases } from '../release-set.ts'
import { parseStoredRelease } from '../stored-release.ts'
import { NO_VOLUMES, addDeployToVolumeTable } from '../volume-usage.ts'
import {
  APPLICATION_NAME,
  applicationsDirectory,
  applicationPaths,
  PublicIps,
  publicIpsPath,
  type Release,
  SavedApplication,
  VolumeTable,
  workersMarkerPath,
} from '../schema.ts'

const EMPTY_STATE: SavedApplication = { complete: [], offers: [] }

/** Returns the names of the applications that have a directory on this host. */
export function listApplications(stateDir: string): string[] {
  const directory = applicationsDirectory(stateDir)
  return existsSync(directory) ? readdirSync(directory).filter(name => APPLICATION_NAME.test(name)) : []
}

/**
 * Reads an application's saved state. Returns an empty state if the file doesn't exist.
 * @throws if the file is unreadable or damaged. The message names the file.
 */
export function readSavedApplication(stateDir: string, application: string): SavedApplication {
  return readJson(applicationPaths(stateDir, application).state, SavedApplication) ?? EMPTY_STATE
}

/**
 * Reads the file of one of an application's releases.
 * @throws if the file is missing, unreadable or damaged. The message names the file.
 */
export function readRelease(stateDir: string, application: string, id: string): Release {
  const path = applicationPaths(stateDir, application).release(id)
  const release = readJson(path, { parse: parseStoredRelease })
  if (release === undefined) throw new Error(`${path} is missing`)
  return release
}

/**
 * Reads an application's saved state, or returns an empty state if the file is damaged. The application
 * then waits for its next deploy, and the agent raises an alert.
 */
export function readSavedApplicationOrEmpty(stateDir: string, name: string): SavedApplication {
  try {
    return readSavedApplication(stateDir, name)
  } catch {
    return EMPTY_STATE
  }
}

/**
 * Reads a release, or returns undefined if its file is missing or damaged, so that a damaged release
 * can't block the next deploy.
 */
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

/**
 * Returns the release of the last completed deploy, combined with the databases that are currently
 * running. Returns undefined if no deploy has completed, or if a file is damaged.
 */
export function readRunningRelease(stateDir: string, application: string): Release | undefined {
  try {
    return requireRunningRelease(stateDir, application)
  } catch {
    return undefined
  }
}

/**
 * Returns why the files that say what an application runs can't be read, or undefined if they can.
 * Until they can, nobody knows which of its volumes the application needs.
 */
export function findReadProblem(stateDir: string, application: string): string | undefined {
  try {
    requireRunningRelease(stateDir, application)
    return undefined
  } catch (failure) {
    return messageOf(failure)
  }
}

function requireRunningRelease(stateDir: string, application: string): Release | undefined {
  const saved = readSavedApplication(stateDir, application)
  const complete = saved.complete[0]?.release
  return complete
    ? readOldAndNextReleases({ ...saved, complete }, id => readRelease(stateDir, application, id)).old
    : undefined
}

/**
 * Returns the releases of the completed deploys, newest first. The entry for a damaged release is
 * undefined.
 */
export function readReleasesOfCompletedDeploys(
  stateDir: string,
  application: string,
): (Release | undefined)[] {
  return readSavedApplicationOrEmpty(stateDir, application).complete.map(({ release }) =>
    readReleaseIfAny(stateDir, application, release),
  )
}

/**
 * Returns this host's table of the application's volumes. A damaged file is ignored, because the
 * volumes can still be derived from the releases and from the other hosts.
 */
export function readVolumes(stateDir: string, application: string): VolumeTable {
  let saved: VolumeTable | undefined
  try {
    saved = readJson(applicationPaths(stateDir, application).volumes, VolumeTable)
  } catch {
    // the next deploy rewrites the file
  }
  return readSavedApplicationOrEmpty(stateDir, application).complete.reduceRight(
    (table, { number, release }) =>
      number > table.deploy
        ? addDeployToVolumeTable(table, number, readReleaseIfAny(stateDir, application, release))
        : table,
    saved ?? NO_VOLUMES,
  )
}

/**
 * Reads the release set that the agent starts with. Returns undefined if no deploy has completed.
 * @throws any error from `readSavedApplication`
 */
export function readSavedReleaseSet(
  stateDir: string,
  runDir: string,
  application: string,
): ReleaseSet | undefined {
  const { complete, databases } = readSavedApplication(stateDir, application)
  const hasWorkers = existsSync(workersMarkerPath(runDir, application))
  return (
    complete[0] && {
      complete: complete[0].release,
      tried: undefined,
      databases,
      hasWorkers,
      ...(isDeployFenced(stateDir, application, complete[0]) && { isFenced: true }),
    }
  )
}

/** Returns true if `muster restore` has stopped this deploy's services on this host. */
export function isDeployFenced(
  stateDir: string,
  application: string,
  deploy: { number: number } | undefined,
): boolean {
  const { fence } = applicationPaths(stateDir, application)
  return existsSync(fence) && Number(readFileSync(fence, 'utf8')) === deploy?.number
}

/**
 * Creates or removes the marker file that lets the application's workers start immediately after the
 * agent restarts.
 * @throws the system error if the file can't be changed
 */
export function setWorkersMarker(runDir: string, application: string, mayRun: boolean): void {
  const path = workersMarkerPath(runDir, application)
  if (mayRun) writeFileSync(path, '')
  else rmSync(path, { force: true })
}

/**
 * Reads and validates a JSON file, or returns undefined if it doesn't exist. Error messages never quote
 * the file's contents, because they include secrets.
 */
function readJson<T>(path: string, schema: { parse(json: unknown): T }): T | undefined {
  try {
    return schema.parse(JSON.parse(readFileSync(path, 'utf8')))
  } catch (cause) {
    if (hasCode(cause, 'ENOENT')) return undefined
    const isSystemError = cause instanceof Error && 'errno' in cause
    throw new Error(isSystemError ? messageOf(cause) : `${path} is damaged`, { cause })
  }
}

/**
 * Reads the saved public IP addresses. Returns undefined if the file is missing or damaged, in which
 * case the addresses in the release are used.
 */
export function readPublicIps(stateDir: string): PublicIps | undefined {
  try {
    return PublicIps.parse(JSON.parse(readFileSync(publicIpsPath(stateDir), 'utf8')))
  } catch {
    return undefined
  }
}
