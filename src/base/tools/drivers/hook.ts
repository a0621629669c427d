import type { Clock } from '../clock.ts'
import { messageOf } from '../errors.ts'
import { formatAge, quoteLine } from '../format.ts'
import { hideSecrets, hideKnownSecrets } from '../secrets.ts'
import { OUTPUT_BYTES_MAX, runScript } from './script.ts'

/** One run of a command line from the configuration, such as `failover.hook`. */
export interface HookCall {
  /** The command line. It runs with `/bin/sh -c`, as the agent's user. */
  readonly command: string
  /**
   * Environment variables to add to the agent's environment. Control characters in the values are
   * replaced with spaces, because some values come from other members.
   */
  readonly env?: Readonly<Record<string, string>>
  /** Secret values to redact from the problem that `runHook` returns. */
  readonly secrets?: readonly string[] | undefined
  /** The text for stdin. Default: none. */
  readonly input?: string
  /** After this time, the command and its children are killed. Default: 30 s. */
  readonly timeoutMs?: number
  /**
   * Aborting this signal kills the command and its children. If the abort reason is a string, the
   * result of `runHook` begins with that string.
   */
  readonly signal?: AbortSignal
}

const TIMEOUT_MS = 30_000

/**
 * Runs an operator's command once, and never rejects. Retrying is up to the caller, which can use
 * `backoffMs`.
 * @returns undefined if the command exited with status 0. Otherwise, a description of the failure that
 *   includes the last line of output with secrets redacted, such as
 *   `exit status 7: "curl: Failed to connect"`
 */
export async function runHook(call: HookCall, clock: Clock): Promise<string | undefined> {
  const { command, env = {}, input = '', timeoutMs = TIMEOUT_MS, signal } = call
  const abortReason = () => (typeof signal?.reason === 'string' ? signal.reason : 'cancelled')
  if (signal?.aborted) return abortReason()
  const printable = Object.entries(env).map(([name, value]) => [name, value.replaceAll(/\p{C}/gu, ' ')])
  const script = runScript({
    script: command,
    env: Object.fromEntries(printable),
    input: Buffer.from(input),
  })
  let killedBecause: string | undefined
  const kill = (because: string) => {
    killedBecause ??= because
    script.kill('SIGKILL')
  }
  const cancel = () => kill(abortReason())
  const timer = clock.after(timeoutMs, () => kill(`killed after ${formatAge(timeoutMs)}`))
  signal?.addEventListener('abort', cancel)
  try {
    const result = await script.ended
    if (result.exitStatus === 0) return undefined
    const how = killedBecause ?? result.signal ?? `exit status ${result.exitStatus}`
    const lines = Buffer.from(result.output).toString().trim().split('\n')
    // If the output was truncated, its first line can begin in the middle of a secret. Redaction
    // wouldn't recognize a partial secret, so drop that line.
    if (result.output.length >= OUTPUT_BYTES_MAX) lines.shift()
    const lastLine = hideKnownSecrets(lines.at(-1) ?? '', call.secrets)
    return [how, quoteLine(hideSecrets(lastLine))].filter(Boolean).join(': ')
  } catch (failure) {
    return messageOf(failure)
  } finally {
    timer.cancel()
    signal?.removeEventListener('abort', cancel)
  }
}
