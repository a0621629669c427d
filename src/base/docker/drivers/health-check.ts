import { type CheckResult, Created, InspectedExec } from '../responses.ts'
import type { DockerClient } from './client.ts'

const OUTPUT_CHARS_MAX = 4_096
const READ_BYTES_MAX = 2 ** 20
/**
 * Matches the error messages of dash, BusyBox, Bash and the engine for a command that cannot run. A
 * check with `|| exit 1` hides the shell's exit status, but not these messages.
 */
const CANNOT_RUN =
  /^(\S*\/)?(ba|da|a)?sh: ((line )?\d+: )?\S+: ((command )?not found|Permission denied)\s*$|^OCI runtime exec failed/

/**
 * Runs a container's health check as the engine would. There is no time limit, because the engine cannot
 * kill the command.
 * @param test such as `['CMD-SHELL', 'true']`
 * @returns the result. `ExitCode` is -1 if the check has exceeded the output limit and still runs
 * @throws EngineError, EngineUnreachableError
 */
export async function runHealthCheck(
  engine: DockerClient,
  id: string,
  [kind, ...command]: readonly string[],
  signal: AbortSignal,
): Promise<CheckResult> {
  const Cmd = kind === 'CMD-SHELL' ? ['/bin/sh', '-c', ...command] : command
  const body = { Cmd, AttachStdout: true, AttachStderr: true, Tty: true } // with `Tty`, the output has no frames
  const { Id } = await engine.ask('POST', `/containers/${id}/exec`, Created, { body, signal })
  const options = { body: { Tty: true }, signal, timeoutMs: 0 }
  let output = ''
  let bytes = 0
  for await (const chunk of await engine.stream('POST', `/exec/${Id}/start`, options)) {
    output = (output + String(chunk)).slice(-OUTPUT_CHARS_MAX)
    bytes += String(chunk).length
    if (bytes > READ_BYTES_MAX) break
  }
  const { ExitCode } = await engine.ask('GET', `/exec/${Id}/json`, InspectedExec, { signal })
  return { ExitCode: ExitCode ?? -1, Output: output }
}

/** Explains a failed check: returns its last line of output, and whether its command could not run. */
export function checkFailureOf({ ExitCode, Output = '' }: Partial<CheckResult>) {
  const lastLine = Output.split(/[\r\n]+/).findLast(text => text.trim() !== '')
  // A shell ends with 126 or 127 if it cannot run a command. After a fallback such as `|| wget`, another line is last.
  const cannotRun = ExitCode === 126 || ExitCode === 127 || CANNOT_RUN.test(lastLine ?? '')
  return { cannotRun, lastLine: lastLine?.trim() }
}
