/**
 * Linux tells an exit status only to the parent, and the agent may be gone by then. So a service whose restart
 * depends on its status has a shim: a shell that is its parent, and writes the status into a file. The
 * service has its own session, so no signal for its group reaches the shim.
 */
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, rmSync } from 'node:fs'
import type { Socket } from 'node:net'
import { constants } from 'node:os'
import { identify, type ProcessIdentity, systemProgram } from '../../../../base/tools/index.ts'
import { isSuccess } from '../../ends.ts'
import type { ServiceReason } from '../../reason.ts'
import type { ServiceSpec } from '../../spec.ts'

/**
 * The part of the script that lets the shim survive signals.
 * `pkill -f app` also finds the shim, because its command line contains the service's command.
 * So the shim catches these signals. It must not ignore them, because the service would inherit that.
 */
const SURVIVE = 'trap : HUP INT QUIT ABRT USR1 USR2 PIPE ALRM TERM'
/** The script of the shim. The shell's own messages, such as "Killed", stay out of the log. The shell writes only into a file that exists. */
const SHIM = `${SURVIVE}; exec <&2 2>/dev/null; (exec "$@" 2>&1); s=$?; [ -e "$0" ] && echo $s >"$0"; exit $s`
/** The handshake of the child: it sends its pid, and runs the program when the agent has answered. So the agent sees even a short run. */
const GREET = 'echo $$ >&0 && (read -r go) && exec "$@" </dev/null'

/** Returns the beginning of a command that runs the rest of it under a shim. Its file descriptor 2 must be a socket. */
export function shimCommand(statusPath: string): string[] {
  return ['/bin/sh', '-c', SHIM, statusPath, systemProgram('setsid'), '/bin/sh', '-c', GREET, 'muster']
}

/** Lets the shim's child run the program. @throws if that fails. Then the program does not run */
export async function startUnderShim(shim: ChildProcess): Promise<ProcessIdentity> {
  const socket = shim.stderr as Socket
  const greeting = await new Promise<unknown>(resolve => {
    socket.once('data', resolve).once('close', resolve).on('error', resolve).resume()
  })
  const identity = Buffer.isBuffer(greeting) ? identify(Number(String(greeting))) : undefined
  if (identity !== undefined) {
    socket.write('\n', () => socket.destroy())
    return identity
  }
  socket.destroy()
  if (shim.exitCode === null && shim.signalCode === null) await once(shim, 'exit')
  throw new Error('setsid has failed. It is in the package util-linux')
}

/** Reads and deletes the shim's file. @returns undefined if it has no status */
export function takeStatus(path: string): number | undefined {
  try {
    const text = readFileSync(path, 'utf8')
    rmSync(path)
    return /^\d{1,3}\n$/.test(text) ? Number(text) : undefined
  } catch {
    return undefined
  }
}

/**
 * Converts the status that the shim has written to the reason for the end.
 * A shell reports a signal as the status 128 plus the signal's number. So 143 can be a status or SIGTERM.
 * If the settings list one of the two, that one counts. Otherwise the end counts as a failure.
 * @param wasSignalled true if the agent has told the process to stop
 */
export function reasonFromShim(
  status: number | undefined,
  { restart }: ServiceSpec,
  wasSignalled = false,
): ServiceReason {
  const listed = [restart.success ?? [], restart.stop_on ?? []].flat()
  const signal = Object.entries(constants.signals).find(([, number]) => 128 + number === status)?.[0]
  if (status === undefined || signal === undefined || listed.includes(status))
    return { code: 'exited', status }
  const killed = { code: 'killed', signal } as const
  const isInDoubt = !wasSignalled && !listed.includes(signal) && isSuccess(restart, killed)
  return isInDoubt ? { code: 'exited', status, orSignal: signal } : killed
}
