import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { appendFile, rename, rm, writeFile } from 'node:fs/promises'

const SYSLOG_MS_MAX = 10_000
/** The group may read, as it may read the logs of other web servers. */
const FILE_MODE = 0o640

/**
 * Stores how much of the access log was copied, so that the next agent continues there. Does not
 * sync the disk, so a power failure can repeat lines.
 * @param position undefined deletes the file
 * @throws the system's error
 */
export async function savePosition(path: string, position: string | undefined): Promise<void> {
  if (position === undefined) return await rm(path, { force: true })
  await writeFile(`${path}.new`, position, { mode: 0o600 })
  await rename(`${path}.new`, path)
}

/** Opens the file each time, so that logrotate can move it. @throws the system's error */
export function appendToFile(path: string, lines: string): Promise<void> {
  return appendFile(path, lines, { mode: FILE_MODE })
}

/**
 * Sends lines to the host's syslog by `logger`, because Node has no unix datagram sockets.
 * @param facility for example `local0`
 * @throws if `logger` is missing or fails. Some lines may have been sent
 */
export async function sendToSyslog(lines: string, facility: string): Promise<void> {
  const message = ['--tag', 'haproxy', '--priority', `${facility}.info`, '--size', '4096']
  const argv = [...message, '--socket-errors=on']
  const logger = spawn('logger', argv, {
    stdio: ['pipe', 'ignore', 'pipe'],
    timeout: SYSLOG_MS_MAX,
  })
  let problem = ''
  logger.stderr.on('data', (text: Buffer) => {
    problem = text.toString().slice(0, 200).trim()
  })
  logger.stdin.on('error', () => undefined) // its exit status tells
  logger.stdin.end(lines)
  const [status] = (await once(logger, 'close')) as [number | null]
  if (status !== 0 || problem !== '') throw new Error(problem || `logger ended with ${status}`)
}
