import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import {
  type Clock,
  messageOf,
  listProcessIds,
  readProcessStat,
  shell,
  sleep,
} from '../../../base/tools/index.ts'
import { RuntimeSocketError } from '../config/errors.ts'
import { makeRunFiles } from './config-files.ts'
import { findMaster, type RunningMaster } from './haproxy-process.ts'

const TIMEOUT_MS = 5_000
const POLL_MS = 20

/**
 * Finds a running HAProxy. If its socket files were deleted, HAProxy keeps serving requests but can't
 * receive commands, so this function makes it recreate the master socket.
 * @throws RuntimeSocketError if HAProxy is running but can't be reached. The message includes its PID.
 */
export async function findRunningHaproxy(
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
 * Reloads a master whose socket file was deleted, so that the master recreates it. No connections are
 * lost. The workers' socket isn't recreated, but the master can forward commands to the workers.
 * @returns the master's PID, or undefined if the socket file exists or no such master is running
 * @throws RuntimeSocketError if this process isn't allowed to reload the master
 */
export async function recreateMasterSocket(masterSocket: string): Promise<number | undefined> {
  await makeRunFiles(dirname(masterSocket)) // HAProxy also needs these files at its next start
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
  for (const pid of listProcessIds()) {
    // The process may have exited in the meantime.
    const command = await readFile(`/proc/${pid}/cmdline`, 'utf8').catch(() => '')
    const parent = readProcessStat(pid)?.parent
    if (command.includes(`\0${masterSocket},`) && parent !== undefined) parents.set(pid, parent)
  }
  return [...parents].find(([, parent]) => !parents.has(parent))?.[0]
}
