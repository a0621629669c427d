/**
 * Runs the command `notify` when alerts begin or end, as Alertmanager does. Alerts that come together are
 * one message. The balancers share the last message that was sent, and each waits longer than the one
 * before it. So the first working balancer sends the message. If balancers cannot reach each other, each
 * of them sends it.
 */
import * as z from 'zod'
import {
  type Alert,
  alertHeadline,
  NotFoundError,
  type Status,
  statusOf,
  type Summary,
} from '../../../cluster/api/index.ts'
import {
  alertText,
  backoffMs,
  bySeverity,
  type Clock,
  isFault,
  type Log,
  runHook,
  say,
  sleep,
  type StateFile,
} from '../../../base/tools/index.ts'
import type { EventLog } from '../../../base/event-log/index.ts'
import { SentAlert } from '../responses.ts'
import { Firing, PAUSE_MS_MAX } from './firing.ts'

/** The last message of any balancer: its wall clock time, and the alerts that were told and not resolved. */
export const NOTIFIED = z.object({ atMs: z.number(), alerts: z.array(SentAlert) })
export type Notified = z.output<typeof NOTIFIED>

/** The state of the cluster in one second. */
export interface NotifierInput {
  /** The alerts that fire on any balancer. */
  readonly alerts: readonly Alert[]
  /** The ids of alerts that don't fire now, but whose end nobody has seen, for example because their host has failed. */
  readonly unknown: readonly string[]
  /** This balancer's position among the balancers with `notify`, sorted by name. The first has 0. */
  readonly position: number
  /** The last messages that the other balancers know. */
  readonly notified: readonly Notified[]
}

interface NotifierDeps {
  readonly clock: Clock
  readonly log: Log
  readonly node: string
  readonly eventLog: Pick<EventLog, 'append'>
  readonly file: Pick<StateFile<Notified>, 'read' | 'write'>
  /** The setting `notify` that is active. */
  readonly command: () => string | undefined
  /** The values that an error of the command must not show. */
  readonly secrets: () => readonly string[]
  /** Makes the summary of some alerts, with a fresh count. Never rejects. */
  readonly summaryOf: (alerts: readonly Alert[]) => Promise<Summary>
  /** Says how many servers take traffic. A drain or a removal ends an alert, too, but brings no host back. */
  readonly serversSummary: () => string
}

/** An alert is told after it has fired for this long, and its end after it has been gone for this long. */
const GROUP_WAIT_MS = 10_000
/** Gossip has waited about as long before it calls a host failed. */
const HOST_WAIT_MS = 5_000
/**
 * A fault often brings further alerts, and they end one by one. So for this long, a message about more
 * alerts waits, and so does a message that only a part has ended. A worse status never waits.
 */
const GROUP_INTERVAL_MS = 60_000
/** In this time, the balancer before this one must run its command, and this one must learn of that. */
const PEER_WAIT_MS = 5_000
/** The pauses before a failed command runs again. The network may have been the cause. */
const RETRY_BACKOFF = { minMs: 30_000, maxMs: 300_000 }
const MOVE_TRIES_MAX = 6
const NAMED_MAX = 10
const SENT_MAX = 200
const MENTION = /@(?=(all|channel|everyone|here)\b)/g
/** The `actor` of the event log records for the command `notify`. */
export const NOTIFY = 'notify'

export class Notifier {
  readonly #deps: NotifierDeps
  readonly #stopped = new AbortController()
  /** Times the alerts that are not told yet. After a message of any balancer, they wait anew. */
  #waiting = new Firing()
  /** Times the alerts that are less severe than they were told. */
  readonly #lowered = new Firing()
  /** The firing alerts that a told one has inhibited in the last minute. Counts of failed requests outlast their cause by that long. */
  readonly #inhibited = new Map<string, Pick<Alert, 'severity'> & { readonly atMs: number }>()
  /** The last message. Its time is by the monotonic clock, because the wall clock can step back. */
  #notified: Notified | undefined
  /** The time at which each alert of `#notified` has fired last. */
  #seenAtMs = new Map<string, number>()
  /** The time of the last message, if it has told of new alerts. */
  #groupAtMs = Number.NEGATIVE_INFINITY
  #updatedAtMs: number | undefined
  #dueSinceMs: number | undefined
  #retry = { failures: 0, atMs: 0 }
  #isRunning = false

  constructor(deps: NotifierDeps) {
    this.#deps = deps
  }

  get notified(): Notified | undefined {
    const { clock } = this.#deps
    const last = this.#notified
    return last && { ...last, atMs: Math.round(last.atMs - clock.nowMs() + clock.wallMs()) }
  }

  /** Loads the last message from the previous agent's file. Without that file, alerts are sent again. */
  async load(): Promise<void> {
    const { file, clock } = this.#deps
    const notified = await file.read().catch(() => undefined)
    this.#notified = notified && this.#byMonotonicClock(notified)
    // This agent finds some alerts only after their `for`.
    const seenAtMs = clock.nowMs() + GROUP_WAIT_MS
    this.#seenAtMs = new Map(notified?.alerts.map(({ id }) => [id, seenAtMs]))
  }

  /** Runs the command if a message is due, and resolves when it has ended. Call this each second. Never rejects. */
  async update({ alerts, unknown, position, notified }: NotifierInput): Promise<void> {
    const { clock } = this.#deps
    const nowMs = clock.nowMs()
    const now = { nowMs, wallMs: clock.wallMs() }
    for (const other of notified)
      if (other.atMs > (this.notified?.atMs ?? 0) && other.atMs <= Math.ceil(now.wallMs))
        this.#adopt(other)
    // While this agent was stalled, it couldn't see whether an alert was gone.
    const gapMs = nowMs - (this.#updatedAtMs ?? nowMs)
    this.#updatedAtMs = nowMs
    if (gapMs > PAUSE_MS_MAX)
      for (const [id, atMs] of this.#seenAtMs) this.#seenAtMs.set(id, atMs + gapMs)
    const sent = this.#notified?.alerts ?? []
    const faults = alerts.filter(isFault)
    for (const id of [...faults.map(alert => alert.id), ...unknown])
      if (this.#seenAtMs.has(id)) this.#seenAtMs.set(id, nowMs)
    // An alert waits beside its cause, and not after it. That cause may end before it is told.
    const untold = this.#untold(faults, now)
    const begun = untold.filter(({ isInhibited }) => !isInhibited)
    const lasting = this.#waiting
      .update(
        untold.map(alert => ({
          ...alert,
          forMs: alert.code === 'host-failed' ? HOST_WAIT_MS : GROUP_WAIT_MS,
        })),
        now,
      )
      .filter(({ isInhibited }) => !isInhibited)
    const goneMsOf = ({ id }: SentAlert) => nowMs - (this.#seenAtMs.get(id) ?? nowMs)
    const ended = sent.filter(told => goneMsOf(told) >= GROUP_WAIT_MS)
    const remaining = sent.filter(told => !ended.includes(told))
    const isWorse = lasting.some(alert => sent.every(told => bySeverity(alert, told) < 0))
    const isBeginDue = lasting.length > 0 && (isWorse || nowMs - this.#groupAtMs >= GROUP_INTERVAL_MS)
    const isWhole = (told: SentAlert) =>
      begun.length === 0 && !remaining.some(({ group }) => group === told.group)
    const isEndDue = ended.some(told => isWhole(told) || goneMsOf(told) >= GROUP_INTERVAL_MS)
    this.#dueSinceMs = isBeginDue || isEndDue ? (this.#dueSinceMs ?? nowMs) : undefined
    if (this.#dueSinceMs === undefined) this.#retry = { failures: 0, atMs: 0 }
    const command = this.#deps.command()
    if (command === undefined || this.#dueSinceMs === undefined || this.#isRunning) return
    if (nowMs - this.#dueSinceMs < position * PEER_WAIT_MS || nowMs < this.#retry.atMs) return
    this.#isRunning = true
    await this.#send(command, { alerts, begun, ended, remaining }).finally(
      () => (this.#isRunning = false),
    )
  }

  /**
   * Sends a message that belongs to no alert. It changes no state.
   * @returns the problem of the command, if any
   * @throws NotFoundError if `notify` is not set
   */
  async tell(summary: string): Promise<string | undefined> {
    const { command, node } = this.#deps
    const line = command()
    if (line === undefined)
      throw new NotFoundError(`${node} has no notify setting; see docs/guides/notifications.md`)
    const status = statusOf(this.#notified?.alerts ?? [])
    return await this.#run(line, status, { status, summary, detail: '', firing: [], resolved: [] })
  }

  /**
   * Sends the message about a move at once, and again if that fails. Never rejects.
   * @param isCurrent false once a later move has replaced it. A balancer that was cut off has had no visitors
   */
  async tellOfMove(summary: string, isCurrent: () => boolean): Promise<void> {
    const { signal } = this.#stopped
    for (let failures = 0; failures < MOVE_TRIES_MAX; failures++) {
      if ((await this.tell(summary).catch(() => undefined)) === undefined) return
      await sleep(this.#deps.clock, backoffMs(RETRY_BACKOFF, failures), signal).catch(() => undefined)
      if (signal.aborted || !isCurrent()) return
    }
  }

  stop(): void {
    this.#stopped.abort()
  }

  /** Picks the faults that are news. */
  #untold(faults: readonly Alert[], now: { readonly nowMs: number; readonly wallMs: number }): Alert[] {
    const toldOf = ({ id }: Pick<Alert, 'id'>) =>
      (this.#notified?.alerts ?? []).filter(told => told.id === id)
    // An outage that has become a warning is news, too. Otherwise the next outage would be none.
    const lowered = this.#lowered.update(
      faults
        .filter(alert => toldOf(alert).some(told => bySeverity(told, alert) < 0))
        .map(alert => ({ ...alert, forMs: GROUP_INTERVAL_MS })),
      now,
    )
    for (const [id, { atMs }] of this.#inhibited)
      if (now.nowMs - atMs > GROUP_INTERVAL_MS || !faults.some(alert => alert.id === id))
        this.#inhibited.delete(id)
    const isTold = (id = '') => toldOf({ id }).length > 0 || this.#inhibited.has(id)
    for (const { id, severity, isInhibited, cause } of faults)
      if (isInhibited && isTold(cause)) this.#inhibited.set(id, { severity, atMs: now.nowMs })
    return faults.filter(
      alert =>
        lowered.some(({ id }) => id === alert.id) ||
        [...toldOf(alert), this.#inhibited.get(alert.id)].every(
          known => known === undefined || bySeverity(alert, known) < 0,
        ),
    )
  }

  /**
   * Stores a message as the last one that was sent. The times are not compared, because a message looks a
   * little newer each time another balancer sends it back.
   */
  #adopt(notified: Notified): void {
    const before = this.#notified?.alerts ?? []
    const keyOf = (alerts: readonly SentAlert[]) =>
      alerts.map(({ id, group }) => `${id} ${group}`).join()
    if (keyOf(notified.alerts) === keyOf(before)) return
    const nowMs = this.#deps.clock.nowMs()
    const hasNew = notified.alerts.some(({ group }) => !before.some(told => told.group === group))
    this.#groupAtMs = hasNew ? nowMs : Number.NEGATIVE_INFINITY
    this.#notified = this.#byMonotonicClock(notified)
    this.#waiting = new Firing()
    this.#seenAtMs = new Map(notified.alerts.map(({ id }) => [id, this.#seenAtMs.get(id) ?? nowMs]))
    this.#dueSinceMs = undefined
    this.#retry = { failures: 0, atMs: 0 }
    this.#deps.file.write(notified).catch(() => undefined) // at worst, the next agent sends it again
  }

  #byMonotonicClock(notified: Notified): Notified {
    const { clock } = this.#deps
    return { ...notified, atMs: clock.nowMs() - Math.max(0, clock.wallMs() - notified.atMs) }
  }

  async #send(command: string, { alerts, begun, ended, remaining }: News): Promise<void> {
    const { clock, log, summaryOf, serversSummary } = this.#deps
    const group = Math.round(clock.wallMs())
    const told = [
      ...begun.map(({ id, severity, summary }) => ({ id, severity, summary, group })),
      ...remaining.filter(({ id }) => !begun.some(alert => alert.id === id)),
    ].slice(0, SENT_MAX)
    // The headline is about the news, also while an older alert is worse. It may name a cause that was told.
    const news = alerts.filter(alert => begun.some(({ id, cause }) => [id, cause].includes(alert.id)))
    const { headline } = await summaryOf(news)
    const resolved = limited(ended.map(alert => `Resolved: ${alertHeadline(alert)}`))
    const still = limited(remaining.map(alert => `Not resolved: ${alertHeadline(alert)}`))
    const [summary = '', ...details] =
      begun.length > 0
        ? [
            headline,
            ...limited(begun.map(alert => `${alert.severity}: ${alertText(alert)}`)),
            ...resolved,
          ]
        : [...resolved, headline, serversSummary(), ...still]
    const problem = await this.#run(command, statusOf([...ended, ...remaining]), {
      status: statusOf(told),
      summary,
      detail: details.filter(Boolean).join('\n'), // people copy a command, so nothing follows it on its line
      firing: begun.slice(0, SENT_MAX),
      resolved: ended.map(alert => ({ ...alert, group: undefined })),
    })
    if (this.#stopped.signal.aborted) return
    if (problem === undefined) return this.#adopt({ atMs: Math.round(clock.wallMs()), alerts: told })
    const { failures } = this.#retry
    this.#retry = { failures: failures + 1, atMs: clock.nowMs() + backoffMs(RETRY_BACKOFF, failures) }
    log.error(
      { problem },
      'the notify command failed, so the alert may not have reached anyone; retrying',
    )
  }

  async #run(command: string, before: Status, message: Message): Promise<string | undefined> {
    const { clock, eventLog, node } = this.#deps
    const { status, summary, detail } = message
    const env = {
      NOTIFY_STATUS: status,
      NOTIFY_STATUS_BEFORE: before,
      NOTIFY_NODE: node,
      NOTIFY_SUMMARY: summary,
      NOTIFY_DETAIL: detail.replaceAll('\n', ' – '), // a hook's variable has one line
    }
    // A quoted line of a program must not become a link or a mention in a chat.
    const text = `${node}: ${summary}\n${detail}`.trim().replaceAll('<', '‹').replaceAll(MENTION, '＠')
    const input = `${JSON.stringify({ text, node, ...message })}\n`
    const startedMs = clock.nowMs()
    const secrets = this.#deps.secrets()
    const problem = await runHook({ command, env, secrets, input, signal: this.#stopped.signal }, clock)
    const tookMs = Math.round(clock.nowMs() - startedMs)
    const record = { actor: NOTIFY, command: `${status}: ${summary}`, outcome: problem ?? 'done' }
    if (!this.#stopped.signal.aborted) eventLog.append({ kind: 'command', ...record, tookMs })
    return problem
  }
}

interface News {
  readonly alerts: readonly Alert[]
  readonly begun: readonly Alert[]
  readonly ended: readonly SentAlert[]
  readonly remaining: readonly SentAlert[]
}

/** `summary` and `detail` are like the subject and the body of a mail. */
interface Message {
  readonly status: Status
  readonly summary: string
  readonly detail: string
  readonly firing: readonly Alert[]
  readonly resolved: readonly Omit<SentAlert, 'group'>[]
}

function limited(texts: readonly string[]): string[] {
  const more = texts.length > NAMED_MAX ? [`And ${texts.length - NAMED_MAX} more.`] : []
  return [...texts.slice(0, NAMED_MAX), ...more].map(text => say`${text}`)
}
