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
/**
 * The shim's script. It runs the command, and writes the exit status to the status file, but only if
 * that file still exists. The shell's own messages, such as "Killed", are kept out of the log.
 */
const SHIM = `${SURVIVE}; exec <&2 2>/dev/null; (exec "$@" 2>&1); s=$?; [ -e "$0" ] && echo $s >"$0"; exit $s`
/**
 * The script of the shim's child. It sends its pid to the agent, waits for the response, and only then
 * runs the program. So the agent can identify even a program that ends at once.
 */
const GREET = 'echo $$ >&0 && (read -r go) && exec "$@" </dev/null'

/**
 * Returns a command prefix that runs the following arguments under a shim. The shim's file descriptor 2
 * must be a socket.
 */
export function shimCommand(statusPath: string): string[] {
  return ['/bin/sh', '-c', SHIM, statusPath, systemProgram('setsid'), '/bin/sh', '-c', GREET, 'muster']
}

/**
 * Completes the handshake with the shim's child, which then runs the program.
 * @returns the identity of the program's process
 * @throws if the handshake fails. Then the program does not run
 */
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
  throw new Error('setsid failed. It is provided by the util-linux package')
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
 * Converts the status that the shim has written to the reason for the end. A shell reports a signal as
 * 128 plus the signal's number, so 143 can be a real exit status or SIGTERM. If `restart.success` or
 * `restart.stop_on` lists one of the two meanings, that meaning is used. Otherwise the end counts as a
 * failure.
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
