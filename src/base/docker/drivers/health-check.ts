import { type CheckResult, Created, InspectedExec } from '../responses.ts'
import type { DockerClient } from './client.ts'

const OUTPUT_CHARS_MAX = 4_096
const READ_BYTES_MAX = 2 ** 20
/**
 * Matches the error messages that dash, BusyBox, Bash and Docker print for a command that cannot be
 * run. A health check that ends in `|| exit 1` hides the shell's exit status, but not these messages.
 */
const CANNOT_RUN =
  /^(\S*\/)?(ba|da|a)?sh: ((line )?\d+: )?\S+: ((command )?not found|Permission denied)\s*$|^OCI runtime exec failed/

/**
 * Runs a container's health check in the same way as Docker does. There is no timeout, because Docker
 * cannot kill the command. The third argument is the check's `Test` array, such as
 * `['CMD-SHELL', 'true']`.
 * @returns the exit code and the end of the output. `ExitCode` is -1 if the check exceeded the output
 *   limit and is still running
 * @throws DockerError, DockerUnreachableError
 */
export async function runHealthCheck(
  docker: DockerClient,
  id: string,
  [kind, ...command]: readonly string[],
  signal: AbortSignal,
): Promise<CheckResult> {
  const Cmd = kind === 'CMD-SHELL' ? ['/bin/sh', '-c', ...command] : command
  // With `Tty`, Docker sends the output as plain text, without the frame headers that would otherwise
  // have to be decoded.
  const body = { Cmd, AttachStdout: true, AttachStderr: true, Tty: true }
  const { Id } = await docker.requestJson('POST', `/containers/${id}/exec`, Created, { body, signal })
  const options = { body: { Tty: true }, signal, timeoutMs: 0 }
  let output = ''
  let bytes = 0
  for await (const chunk of await docker.stream('POST', `/exec/${Id}/start`, options)) {
    output = (output + String(chunk)).slice(-OUTPUT_CHARS_MAX)
    bytes += String(chunk).length
    if (bytes > READ_BYTES_MAX) break
  }
  const { ExitCode } = await docker.requestJson('GET', `/exec/${Id}/json`, InspectedExec, { signal })
  return { ExitCode: ExitCode ?? -1, Output: output }
}

/**
 * Analyzes a failed health check. Returns the last line of its output, and whether its command could
 * not be run at all.
 */
export function analyzeHealthCheckFailure({ ExitCode, Output = '' }: Partial<CheckResult>) {
  const lastLine = Output.split(/[\r\n]+/).findLast(text => text.trim() !== '')
  // A shell exits with 126 or 127 if it cannot run a command. Look for the shell's error message only
  // in the last line of the output. In a check such as `curl … || wget …`, an earlier line may say that
  // `curl` is missing, even though `wget` did run.
  const cannotRun = ExitCode === 126 || ExitCode === 127 || CANNOT_RUN.test(lastLine ?? '')
  return { cannotRun, lastLine: lastLine?.trim() }
}
