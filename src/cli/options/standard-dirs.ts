import { accessSync, constants, existsSync, lstatSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'

type Env = Readonly<Record<string, string | undefined>>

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
 * Returns the directories for a user who isn't root. Each is the standard one if this user can write to
 * it, and otherwise follows the XDG Base Directory Specification.
 */
export function chooseUserDirs(env: Env): Dirs | undefined {
  if (process.getuid?.() === 0) return undefined
  const [userRunDir = ''] = listUserRunDirs(env)
  const home = env['HOME'] && isOwn(env['HOME']) ? `${env['HOME']}/.local/state` : undefined
  const stateHome = env['XDG_STATE_HOME'] || home
  const userStateDir = stateHome ? `${stateHome}/muster` : `${userRunDir}/state`
  return {
    run: tryCreateWritableDirectory('/run/muster') ? '/run/muster' : userRunDir,
    state: tryCreateWritableDirectory('/var/lib/muster') ? '/var/lib/muster' : userStateDir,
  }
}

/**
 * Returns the value of `MUSTER_API_SOCKET`, or the path of the socket in the run directory if that
 * variable is unset or empty.
 */
export function findDefaultSocket(env: Env): string {
  return env['MUSTER_API_SOCKET'] || `${env['MUSTER_RUN_DIR'] || findDefaultRunDir()}/agent.sock`
}

/**
 * Returns the directory in which to look for the agent's socket, which is normally `standard`.
 * @param fallbacks the directories that an agent uses if it can't write to /run. One of them is only
 *   returned if it contains a socket and `standard` doesn't. It must also belong to the current user,
 *   because any user could have created it in /tmp.
 */
export function findDefaultRunDir(
  standard = '/run/muster',
  fallbacks = [...listUserRunDirs(process.env), FALLBACK_RUN_DIR],
): string {
  const hasSocket = (directory: string) => existsSync(`${directory}/agent.sock`)
  if (hasSocket(standard)) return standard
  return fallbacks.find(directory => hasSocket(directory) && isOwn(directory)) ?? standard
}

function listUserRunDirs({ XDG_RUNTIME_DIR: runtime }: Env): string[] {
  // After `su`, the variable can still name the directory of the previous user.
  return [
    ...(runtime && isOwn(runtime) ? [`${runtime}/muster`] : []),
    `/tmp/muster-${process.getuid?.()}`,
  ]
}

function isOwn(path: string): boolean {
  return existsSync(path) && lstatSync(path).uid === process.getuid?.()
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
