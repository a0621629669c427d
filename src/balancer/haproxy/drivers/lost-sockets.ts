import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import {
  type Clock,
  messageOf,
  processIds,
  readProcess,
  shell,
  sleep,
} from '../../../base/tools/index.ts'
import { RuntimeSocketError } from '../config/errors.ts'
import { makeRunFiles } from './files.ts'
import { findMaster, type RunningMaster } from './haproxy-process.ts'

const TIMEOUT_MS = 5_000
const POLL_MS = 20

/**
 * Finds a running HAProxy. If its socket files were deleted, HAProxy serves but takes no
 * commands. Then this function makes HAProxy create the master's socket again.
 * @throws RuntimeSocketError with the pid, if HAProxy runs but cannot be reached
 */
export async function findRunning(
  masterSocket: string,
  clock: Clock,
): Promise<RunningMaster | undefined> {
  const found = await findMaster(masterSocket, clock)
  if (found !== undefined) return found
  const pid = await recreateMasterSocket(masterSocket)
  if (pid === undefined) return undefined
  const deadlineMs = clock.nowMs() + TIMEOUT_MS
  while (clock.nowMs() < deadlineMs) {
    const master = await findMaster(masterSocket, clock)
    if (master !== undefined) return master
    await sleep(clock, POLL_MS)
  }
  throw new RuntimeSocketError(
    `HAProxy is running (pid ${pid}) and serving requests, but its sockets in ${dirname(masterSocket)} are gone, and it does ` +
      `not recreate them. Stop it with ${shell`kill -USR1 ${pid}`}, then start the agent again`,
  )
}

/**
 * Reloads a master whose socket file is gone, so that the master creates it again. No connection
 * is lost. The workers' socket stays lost, but the master passes commands on to the workers.
 * @returns the master's pid. Undefined if the file exists, or no such master runs
 * @throws RuntimeSocketError if this process has no permission to reload the master
 */
export async function recreateMasterSocket(masterSocket: string): Promise<number | undefined> {
  await makeRunFiles(dirname(masterSocket)) // HAProxy needs it at its next start, too
  if (existsSync(masterSocket)) return undefined
  const pid = await findMasterPid(masterSocket)
  if (pid === undefined) return undefined
  try {
    process.kill(pid, 'SIGUSR2') // reloads the master
  } catch (failure) {
    const reason = messageOf(failure)
    throw new RuntimeSocketError(
      `HAProxy is running (pid ${pid}), but its sockets are gone and it cannot be reloaded: ${reason}`,
    )
  }
  return pid
}

/**
 * Finds the master by `-S SOCKET,…` in its command line. The workers have the same command
 * line, but their parent is the master.
 */
async function findMasterPid(masterSocket: string): Promise<number | undefined> {
  const parents = new Map<number, number>()
  for (const pid of processIds()) {
    // The process may have ended.
    const command = await readFile(`/proc/${pid}/cmdline`, 'utf8').catch(() => '')
    const parent = readProcess(pid)?.parent
    if (command.includes(`\0${masterSocket},`) && parent !== undefined) parents.set(pid, parent)
  }
  return [...parents].find(([, parent]) => !parents.has(parent))?.[0]
}
