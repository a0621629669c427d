import { type Harm, headlineOf, type Verdict } from '../../api/index.ts'
import { type Clock, type Log, messageOf, runScript } from '../../base/index.ts'
import type { Journal } from '../../journal/index.ts'
import { quoteLine } from '../../messages/index.ts'
import { HARMS, rankOf } from './harm.ts'

interface OnHarmDeps {
  readonly clock: Clock
  readonly log: Log
  readonly node: string
  readonly journal: Pick<Journal, 'append' | 'read'>
  /** The setting `on_harm` that is in force. */
  readonly command: () => string | undefined
}

/** A single failed request counts for 10 s. It must not wake anybody, so this is a little more. */
const HOLD_MS = 10_500
/** A server that keeps crashing is up for a moment each time. A pause of up to this time does not end a harm. */
const DIP_MS_MAX = 3_000
/** On a quiet site, the harm is `users` only for 10 s after each failed request. The all-clear waits this long for an answer. */
const ANSWER_WAIT_MS = 60_000
const RUN_MS_MAX = 30_000
/** A command that fails runs again after a minute, because the network may have been the trouble. */
const RETRY_MS = 60_000
const ATTEMPTS_MAX = 5
/** The actor in the journal. */
export const ON_HARM = 'on_harm'
const IS_OVER: Verdict = { harm: 'none', trouble: 'The trouble is over.', users: '', detail: '' }

/** Runs the command `on_harm` when the harm has changed for 10 s. One command runs at a time. */
export class OnHarm {
  readonly #deps: OnHarmDeps
  /** The harm that the command was told last. */
  #told: Harm = 'none'
  /** `sign` is 1 if the harm is higher than `#told`, and -1 if it is lower. It was so from `sinceMs` to `lastMs`. */
  #change = { sign: 0, sinceMs: 0, lastMs: 0 }
  /** `totalMs`: the time with `users` since the last request that was answered. */
  #hurt = { totalMs: 0, lastMs: Number.NEGATIVE_INFINITY }
  /** Defined while the last message has not arrived. */
  #retry: { readonly before: Harm; readonly attempt: number; readonly atMs: number } | undefined
  #lastAllClear = ''
  #script: ReturnType<typeof runScript> | undefined

  constructor(deps: OnHarmDeps) {
    this.#deps = deps
  }

  /** Goes on where the previous agent has ended: tells the end of its trouble, and repeats what has failed. */
  async load(): Promise<void> {
    const { journal, clock } = this.#deps
    const { records } = await journal.read({ kinds: ['command'], subject: ON_HARM, limit: 20 })
    const runs = records.flatMap(record =>
      record.kind === 'command' && record.actor === ON_HARM
        ? {
            harm: HARMS.find(harm => harm === record.why?.code) ?? 'none',
            isDone: record.outcome === 'done',
          }
        : [],
    )
    this.#told = runs.at(-1)?.harm ?? 'none'
    // All runs after this index have failed to tell the last harm.
    const earlier = runs.findLastIndex(({ harm, isDone }) => isDone || harm !== this.#told)
    const failures = runs.length - 1 - earlier
    if (failures === 0 || failures >= ATTEMPTS_MAX) return
    const before = runs[earlier]?.harm ?? 'none'
    this.#retry = { before, attempt: failures + 1, atMs: clock.nowMs() + RETRY_MS }
  }

  /** Call this each second. @param hasFailedLast true if no request was answered since the last failed one */
  update(verdict: Verdict, hasFailedLast = false): void {
    const nowMs = this.#deps.clock.nowMs()
    const pauseMs = nowMs - this.#hurt.lastMs
    const isHurt = verdict.harm === 'users'
    if (isHurt)
      this.#hurt = { totalMs: this.#hurt.totalMs + (pauseMs > DIP_MS_MAX ? 0 : pauseMs), lastMs: nowMs }
    else if (!hasFailedLast) this.#hurt.totalMs = 0
    else if (this.#told === 'users' && pauseMs < ANSWER_WAIT_MS) return
    const sign = Math.sign(rankOf(verdict.harm) - rankOf(this.#told))
    const isDip = this.#change.sign > 0 && nowMs - this.#change.lastMs <= DIP_MS_MAX
    if (sign === this.#change.sign) this.#change.lastMs = nowMs
    else if (isDip) return
    else this.#change = { sign, sinceMs: nowMs, lastMs: nowMs }
    const command = this.#deps.command()
    if (command === undefined || this.#script !== undefined) return
    const hasHeld = nowMs - this.#change.sinceMs >= HOLD_MS || (isHurt && this.#hurt.totalMs >= HOLD_MS)
    if (sign !== 0 && hasHeld) void this.#run(command, verdict, this.#told, 1)
    else if (sign === 0 && this.#retry !== undefined && nowMs >= this.#retry.atMs)
      void this.#run(command, verdict, this.#retry.before, this.#retry.attempt)
  }

  stop(): void {
    this.#script?.kill('SIGKILL')
  }

  async #run(command: string, verdict: Verdict, before: Harm, attempt: number): Promise<void> {
    const { clock, log, journal } = this.#deps
    const { harm } = verdict
    this.#told = harm
    this.#change = { sign: 0, sinceMs: 0, lastMs: 0 }
    const startedMs = clock.nowMs()
    // For ten minutes, the headline repeats what users have met. A later all-clear is not about that.
    const isOldNews = harm === 'none' && attempt === 1 && verdict.trouble === this.#lastAllClear
    if (harm === 'none') this.#lastAllClear = verdict.trouble
    const problem = await this.#runScript(command, isOldNews ? IS_OVER : verdict, before)
    const tookMs = Math.round(clock.nowMs() - startedMs)
    journal.append({
      kind: 'command',
      actor: ON_HARM,
      command: `harm: ${harm}`,
      tookMs,
      why: { code: harm },
      outcome: problem ?? 'done',
    })
    const willRetry = problem !== undefined && attempt < ATTEMPTS_MAX
    this.#retry = willRetry
      ? { before, attempt: attempt + 1, atMs: clock.nowMs() + RETRY_MS }
      : undefined
    if (problem !== undefined)
      log.error({ problem, willRetry }, 'the command on_harm failed, so nobody may know of the harm')
  }

  /** @returns what went wrong */
  async #runScript(command: string, verdict: Verdict, before: Harm): Promise<string | undefined> {
    const { clock, node } = this.#deps
    const oneLine = (text: string) => text.replaceAll(/\p{C}/gu, ' ')
    const headline = oneLine(headlineOf(verdict))
    const detail = oneLine(verdict.detail)
    const env = {
      HARM: verdict.harm,
      HARM_BEFORE: before,
      HARM_NODE: node,
      HARM_HEADLINE: headline,
      HARM_DETAIL: detail,
    }
    const json = { text: `${node}: ${headline} ${detail}`.trim(), harm: verdict.harm, node }
    const script = runScript({ script: command, env, input: Buffer.from(`${JSON.stringify(json)}\n`) })
    this.#script = script
    const timer = clock.after(RUN_MS_MAX, () => script.kill('SIGKILL'))
    try {
      const { exitStatus, output } = await script.ended
      if (exitStatus === 0) return undefined
      const how = exitStatus === undefined ? 'killed; it has 30 s at most' : `exit status ${exitStatus}`
      return [how, quoteLine(Buffer.from(output).toString())].filter(Boolean).join(': ')
    } catch (failure) {
      return messageOf(failure)
    } finally {
      timer.cancel()
      this.#script = undefined
    }
  }
}
