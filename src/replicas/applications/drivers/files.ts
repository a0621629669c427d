/** Reads the files of applications. The configuration needs them at once, so nothing here is asynchronous. */
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { hasCode, messageOf } from '../../../base/tools/index.ts'
import type { ReleaseSet } from '../release-set.ts'
import {
  APPLICATION_NAME,
  applicationsFolderOf,
  pathsOf,
  Release,
  SavedApplication,
  workersFileOf,
} from '../schema.ts'

export const NOTHING_SAVED: SavedApplication = { complete: [], offers: [] }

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

/** Returns the release set with which an agent starts. @throws the errors of `readSaved` */
export function savedReleaseSetOf(
  stateDir: string,
  runDir: string,
  application: string,
): ReleaseSet | undefined {
  const { complete, databases } = readSaved(stateDir, application)
  const hasWorkers = existsSync(workersFileOf(runDir, application))
  return complete[0] && { complete: complete[0].release, tried: undefined, databases, hasWorkers }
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
