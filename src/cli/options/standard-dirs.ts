import { accessSync, constants, existsSync, lstatSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'

interface Dirs {
  readonly state: string
  readonly run: string
}

/**
 * The fallback run directory for an agent that runs in a container as a user other than root. Commands
 * also look for the agent's socket here.
 */
const FALLBACK_RUN_DIR = '/tmp/muster'

/**
 * Returns fallback directories in /tmp if this user cannot write to the standard directories. Otherwise
 * returns undefined.
 */
export function chooseFallbackDirs(): Dirs | undefined {
  const isStandard =
    tryCreateWritableDirectory('/run/muster') && tryCreateWritableDirectory('/var/lib/muster')
  return isStandard ? undefined : { state: join(FALLBACK_RUN_DIR, 'state'), run: FALLBACK_RUN_DIR }
}

/**
 * Returns the value of `MUSTER_API_SOCKET`, or the path of the socket in the run directory if that
 * variable is unset or empty.
 */
export function findDefaultSocket(env: Readonly<Record<string, string | undefined>>): string {
  return env['MUSTER_API_SOCKET'] || `${env['MUSTER_RUN_DIR'] || findDefaultRunDir()}/agent.sock`
}

/**
 * Returns the directory in which to look for the agent's socket, which is normally `standard`.
 * @param fallback the directory that an agent uses if it can't write to /run, for example in a
 *   container. This directory is only returned if it contains a socket and `standard` doesn't. It must
 *   also belong to the current user, because any user could have created it in /tmp.
 */
export function findDefaultRunDir(standard = '/run/muster', fallback = FALLBACK_RUN_DIR): string {
  const isOwn = lstatSync(fallback, { throwIfNoEntry: false })?.uid === process.getuid?.()
  const hasSocket = (directory: string) => existsSync(`${directory}/agent.sock`)
  return isOwn && hasSocket(fallback) && !hasSocket(standard) ? fallback : standard
}

function tryCreateWritableDirectory(path: string): boolean {
  try {
    mkdirSync(path, { recursive: true, mode: 0o700 })
    accessSync(path, constants.W_OK)
    return true
  } catch {
    return false
  }
}
