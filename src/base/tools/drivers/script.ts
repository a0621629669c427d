import { type ChildProcess, spawn } from 'node:child_process'
import { hasCode, messageOf } from '../errors.ts'
import { OOM_SCORES, buildOomScorePrefix } from './oom-score.ts'

export interface ScriptCall {
  readonly script: string
  /** Environment variables to add to the agent's environment. */
  readonly env: Readonly<Record<string, string>>
  readonly input: Uint8Array
}

export interface ScriptResult {
  /** The script's exit status, or undefined if a signal killed the script. */
  readonly exitStatus: number | undefined
  readonly signal: string | undefined
  /** The last `OUTPUT_BYTES_MAX` bytes of stdout and stderr together. */
  readonly output: Uint8Array
}

export interface RunningScript {
  /**
   * Resolves with the result once the script has finished. Rejects if the script can't be started or
   * killed.
   */
  readonly ended: Promise<ScriptResult>
  /**
   * Signals the script and the processes that it has started, unless the script has exited.
   */
  kill(signal: 'SIGTERM' | 'SIGKILL'): void
}

/** The maximum size of a script's output that is kept. Serf has the same limit. */
export const OUTPUT_BYTES_MAX = 8192

/**
 * Runs `/bin/sh -c SCRIPT` in its own process group. As in Serf, `ended` resolves when the
 * script has exited and no background process can write to its output any more. After `kill`,
 * `ended` resolves as soon as the script has exited.
 */
export function runScript(call: ScriptCall): RunningScript {
  const { promise: ended, resolve, reject } = Promise.withResolvers<ScriptResult>()
  let child: ChildProcess
  try {
    const [program, ...args] = [...buildOomScorePrefix(OOM_SCORES.hook), '/bin/sh', '-c', call.script]
    child = spawn(program, args, {
      env: { ...process.env, ...call.env },
      detached: true,
    })
  } catch (failure) {
    // `spawn` throws if an environment variable contains a NUL character, which can come from an
    // event's name.
    reject(new Error(messageOf(failure), { cause: failure }))
    return { ended, kill() {} }
  }
  let output: Buffer = Buffer.alloc(0)
  const collect = (chunk: Uint8Array) => {
    output = Buffer.concat([output, chunk]).subarray(-OUTPUT_BYTES_MAX)
  }
  // If the agent has too many open files, the streams are undefined and an `error` event
  // follows.
  child.stdout?.on('data', collect)
  child.stderr?.on('data', collect)
  child.stdin?.on('error', () => {}) // scripts can ignore their input
  child.stdin?.end(call.input)
  child.on('error', reject)
  child.on('close', (status, signal) =>
    resolve({ exitStatus: status ?? undefined, signal: signal ?? undefined, output }),
  )
  return { ended, kill: signal => killScript(child, signal, reject) }
}

function killScript(
  child: ChildProcess,
  signal: NodeJS.Signals,
  onError: (failure: Error) => void,
): void {
  const closeOutput = () => {
    child.stdout?.destroy()
    child.stderr?.destroy()
  }
  if (child.exitCode !== null || child.signalCode !== null) return closeOutput()
  child.once('exit', closeOutput)
  try {
    if (child.pid !== undefined) process.kill(-child.pid, signal) // the whole process group
  } catch (failure) {
    // Ignore ESRCH, which means that the group just exited. Report other errors, such as EPERM when the
    // script runs as another user.
    if (!hasCode(failure, 'ESRCH')) onError(failure as Error)
  }
}
