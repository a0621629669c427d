import { accessSync, constants, existsSync, lstatSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'

interface Dirs {
  readonly state: string
  readonly run: string
}

/**
 * The run directory of an agent that runs in a container without root. Commands look for its socket
 * here.
 */
const OWN_RUN_DIR = '/tmp/muster'

/**
 * Returns fallback directories in /tmp if this user cannot write to the standard directories. Otherwise
 * returns undefined.
 */
export function dirsForContainer(): Dirs | undefined {
  const isStandard = ensureWritable('/run/muster') && ensureWritable('/var/lib/muster')
  return isStandard ? undefined : { state: join(OWN_RUN_DIR, 'state'), run: OWN_RUN_DIR }
}

/** Returns MUSTER_API_SOCKET if it is not empty, else the socket in the run directory. */
export function defaultSocket(env: Readonly<Record<string, string | undefined>>): string {
  return env['MUSTER_API_SOCKET'] || `${env['MUSTER_RUN_DIR'] || defaultRunDir()}/agent.sock`
}

/**
 * Returns the directory in which to look for the agent's socket. Prefers `standard`.
 * @param own the fallback of an agent that cannot write to /run, as in a container. It is returned if
 * only this directory has a socket. It must belong to this user, because anybody could have created it
 */
export function defaultRunDir(standard = '/run/muster', own = OWN_RUN_DIR): string {
  const isOwn = lstatSync(own, { throwIfNoEntry: false })?.uid === process.getuid?.()
  const hasSocket = (directory: string) => existsSync(`${directory}/agent.sock`)
  return isOwn && hasSocket(own) && !hasSocket(standard) ? own : standard
}

function ensureWritable(path: string): boolean {
  try {
    mkdirSync(path, { recursive: true, mode: 0o700 })
    accessSync(path, constants.W_OK)
    return true
  } catch {
    return false
  }
}
