/**
 * Linux reports an exit status only to the parent process, and the agent may be gone by then. A service
 * whose restart policy depends on its exit status therefore runs under a shim: a parent shell that
 * writes the status to a file. The service has its own session, so signals sent to its process group
 * don't reach the shim.
 */
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, rmSync } from 'node:fs'
import type { Socket } from 'node:net'
import { constants } from 'node:os'
import {
  identifyProcess,
  type ProcessIdentity,
  findSystemProgram,
} from '../../../../base/tools/index.ts'
import { isSuccessfulExit } from '../../exit-policy.ts'
import type { ServiceReason } from '../../reason.ts'
import type { ServiceSpec } from '../../spec.ts'

/**
 * The part of the script that lets the shim survive signals. It is needed because a command like
 * `pkill -f app` also hits the shim, whose command line contains the service's command. The shim
 * catches these signals rather than ignoring them, because the service would otherwise inherit the
 * setting and ignore them too.
 */
const TRAP_SIGNALS = 'trap : HUP INT QUIT ABRT USR1 USR2 PIPE ALRM TERM'
/**
 * The shim's script. It runs the command, and writes the exit status to the status file, but only if
 * that file still exists. The shell's own messages, such as "Killed", are kept out of the log.
 */
const SHIM = `${TRAP_SIGNALS}; exec <&2 2>/dev/null; (exec "$@" 2>&1); s=$?; [ -e "$0" ] && echo $s >"$0"; exit $s`
/**
 * The script of the shim's child. It sends its pid to the agent, and waits for a response before it
 * runs the program. This lets the agent identify even a program that exits immediately.
 */
const HANDSHAKE = 'echo $$ >&0 && (read -r go) && exec "$@" </dev/null'

/**
 * Returns a command prefix that runs the following arguments under a shim. The shim's file descriptor 2
 * must be a socket.
 */
export function shimCommand(statusPath: string): string[] {
  return [
    '/bin/sh',
    '-c',
    SHIM,
    statusPath,
    findSystemProgram('setsid'),
    '/bin/sh',
    '-c',
    HANDSHAKE,
    'muster',
  ]
}

/**
 * Completes the handshake with the shim's child, which then runs the program.
 * @returns the identity of the program's process
 * @throws if the handshake fails, in which case the program isn't run
 */
export async function completeShimHandshake(shim: ChildProcess): Promise<ProcessIdentity> {
  const socket = shim.stderr as Socket
  const greeting = await new Promise<unknown>(resolve => {
    socket.once('data', resolve).once('close', resolve).on('error', resolve).resume()
  })
  const identity = Buffer.isBuffer(greeting) ? identifyProcess(Number(String(greeting))) : undefined
  if (identity !== undefined) {
    socket.write('\n', () => socket.destroy())
    return identity
  }
  socket.destroy()
  if (shim.exitCode === null && shim.signalCode === null) await once(shim, 'exit')
  throw new Error('setsid failed. It is provided by the util-linux package')
}

/**
 * Reads the exit status from the shim's status file, and deletes the file. Returns undefined if the
 * file is missing or has no status.
 */
export function consumeExitStatus(path: string): number | undefined {
  try {
    const text = readFileSync(path, 'utf8')
    rmSync(path)
    return /^\d{1,3}\n$/.test(text) ? Number(text) : undefined
  } catch {
    return undefined
  }
}

/**
 * Converts the status that the shim wrote to the reason for the exit. A shell reports a signal as 128
 * plus the signal's number, so 143 can mean either that the program exited with status 143 or that
 * SIGTERM killed it. If `restart.success` or `restart.stop_on` lists the status or the signal, the
 * listed interpretation is used. Otherwise, the exit counts as a failure.
 * @param wasSignalled true if the agent told the process to stop
 */
export function interpretShimStatus(
  status: number | undefined,
  { restart }: ServiceSpec,
  wasSignalled = false,
): ServiceReason {
  const listed = [restart.success ?? [], restart.stop_on ?? []].flat()
  const signal = Object.entries(constants.signals).find(([, number]) => 128 + number === status)?.[0]
  if (status === undefined || signal === undefined || listed.includes(status))
    return { code: 'exited', status }
  const killed = { code: 'killed', signal } as const
  const isAmbiguous = !wasSignalled && !listed.includes(signal) && isSuccessfulExit(restart, killed)
  return isAmbiguous ? { code: 'exited', status, orSignal: signal } : killed
}
