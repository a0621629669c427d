import { spawn } from 'node:child_process'
import {
  type Clock,
  formatAge,
  hideSecrets,
  quoteLine,
  OOM_SCORES,
  buildOomScorePrefix,
} from '../../../../base/tools/index.ts'

const OUTPUT_BYTES_MAX = 4 * 2 ** 20
const ERROR_CHARS_MAX = 4_096

interface OutputCall {
  readonly command: string
  /** Environment variables to set in addition to the agent's own. */
  readonly env: Readonly<Record<string, string>>
  readonly timeoutMs: number
}

/**
 * Runs a command line with `sh`, and returns its standard output. Afterward, the command's whole
 * process group is killed.
 * @throws If the command exits with a non-zero status, times out or prints too much. The message
 *   includes the last line of its standard error.
 */
export async function readCommandOutput(
  call: OutputCall,
  clock: Clock,
  signal: AbortSignal,
): Promise<string> {
  signal.throwIfAborted()
  const [program, ...args] = [...buildOomScorePrefix(OOM_SCORES.hook), '/bin/sh', '-c', call.command]
  const child = spawn(program, args, {
    env: { ...process.env, ...call.env },
    stdio: ['ignore', 'pipe', 'pipe'],
    detached: true,
  })
  const { promise: output, resolve, reject } = Promise.withResolvers<string>()
  const chunks: Buffer[] = []
  let bytes = 0
  let errors = ''
  const fail = (how: string) => {
    const lastLine = quoteLine(hideSecrets(errors.trim().split('\n').at(-1) ?? ''))
    reject(new Error(lastLine === undefined ? how : `${how}: ${lastLine}`))
  }
  const killGroup = () => {
    try {
      if (child.pid !== undefined) process.kill(-child.pid, 'SIGKILL')
    } catch {
      // The process group has already exited.
    }
  }
  // If the agent has too many open files, the streams are undefined and an `error` event follows.
  child.stdout?.on('data', (chunk: Buffer) => {
    bytes += chunk.length
    if (bytes > OUTPUT_BYTES_MAX) fail(`it printed more than ${OUTPUT_BYTES_MAX / 2 ** 20} MiB`)
    else chunks.push(chunk)
  })
  child.stderr?.on('data', (chunk: Buffer) => {
    errors = (errors + chunk.toString()).slice(-ERROR_CHARS_MAX)
  })
  child.on('error', reject)
  child.on('exit', killGroup) // A background process would otherwise keep the pipes open.
  child.on('close', (status, killSignal) => {
    if (status === 0) resolve(Buffer.concat(chunks).toString())
    else
      fail(killSignal === null ? `it exited with status ${status}` : `it was killed by ${killSignal}`)
  })
  const timer = clock.after(call.timeoutMs, () =>
    fail(`it did not finish within its timeout of ${formatAge(call.timeoutMs)}`),
  )
  const abort = () => fail('the agent stopped it')
  signal.addEventListener('abort', abort)
  try {
    return await output
  } finally {
    timer.cancel()
    signal.removeEventListener('abort', abort)
    if (child.exitCode === null && child.signalCode === null) killGroup()
    child.stdout?.destroy()
    child.stderr?.destroy()
  }
}
