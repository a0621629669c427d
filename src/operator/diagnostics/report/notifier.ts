/**
 * Runs the `notify` command when alerts start or end, as Alertmanager does. Alerts that occur together
 * are grouped into one message.
 *
 * To avoid duplicates, the load balancers share the last message that was sent, and each waits longer
 * than the previous one before sending. As a result, the first working load balancer sends the message.
 * If the load balancers can't reach each other, each of them sends it.
 */
import * as z from 'zod'
import {
  type Alert,
  alertHeadline,
  NotFoundError,
  type Status,
  computeOverallStatus,
  type Summary,
} from '../../../cluster/api/index.ts'
import {
  alertText,
  backoffMs,
  bySeverity,
  type Clock,
  isFault,
  type Log,
  moveSecretsToEnvironment,
  runHook,
  say,
  sleep,
  type StateFile,
} from '../../../base/tools/index.ts'
import type { EventLog } from '../../../base/event-log/index.ts'
import { SentAlert } from '../responses.ts'
import { FiringAlerts, ALERT_PAUSE_MS_MAX } from './firing-alerts.ts'

/**
 * The last message that any load balancer sent: its wall clock time, and the alerts that have been
 * reported and not yet resolved.
 */
export const NOTIFIED = z.object({ atMs: z.number(), alerts: z.array(SentAlert) })
export type LastNotification = z.output<typeof NOTIFIED>

/** The current state of the cluster, which the notifier receives once a second. */
export interface NotifierInput {
  /** The alerts that are firing on any load balancer. */
  readonly alerts: readonly Alert[]
  /**
   * The IDs of alerts that aren't firing now but were never seen to end, for example because their host
   * failed.
   */
  readonly unknown: readonly string[]
  /**
   * This load balancer's position among the load balancers that have `notify` set, sorted by name and
   * counting from 0.
   */
  readonly position: number
  /** The last sent message, as known to each of the other load balancers. */
  readonly notified: readonly LastNotification[]
}

interface NotifierDeps {
  readonly clock: Clock
  readonly log: Log
  readonly node: string
  readonly eventLog: Pick<EventLog, 'append'>
  readonly file: Pick<StateFile<LastNotification>, 'read' | 'write'>
  /** Returns the current value of the `notify` setting. */
  readonly command: () => string | undefined
  /** Returns the secrets that must not appear in the command's error messages. */
  readonly secrets: () => readonly string[]
  /** Returns the secrets that the command may contain. It gets them as environment variables instead. */
  readonly commandSecrets?: () => readonly string[] | undefined
  /** Builds the summary of the given alerts, with an up-to-date request count. Never rejects. */
  readonly summaryOf: (alerts: readonly Alert[]) => Promise<Summary>
  /**
   * Describes how many servers are in rotation. This is included when alerts are resolved, because a
   * drain or a removal also resolves an alert without bringing the host back.
   */
  readonly serversSummary: () => string
}

/**
 * An alert is reported once it has been firing for this long, and is reported as resolved once it has
 * been gone for this long.
 */
const GROUP_WAIT_MS = 10_000
/**
 * The wait before a `host-failed` alert is reported. It is shorter than for other alerts, because
 * gossip has already waited about this long before declaring the host failed.
 */
const HOST_WAIT_MS = 5_000
/**
 * How long to delay a follow-up message, which either reports additional alerts or resolves only some
 * of the alerts that were reported together. The delay avoids a series of messages when one fault
 * triggers several alerts that end one by one. A message about a worse status is never delayed.
 */
const GROUP_INTERVAL_MS = 60_000
/**
 * The load balancers take turns sending a message. Each waits this much longer than the one before it,
 * which gives that one time to run the command and tell the others.
 */
const PEER_WAIT_MS = 5_000
/** The backoff for retrying a failed command, which may have failed because of a network problem. */
const RETRY_BACKOFF = { minMs: 30_000, maxMs: 300_000 }
const MOVE_TRIES_MAX = 6
const NAMED_MAX = 10
const SENT_MAX = 200
const MENTION = /@(?=(all|channel|everyone|here)\b)/g
/** The `actor` in the event log records of the `notify` command. */
export const NOTIFY = 'notify'

export class Notifier {
  readonly #deps: NotifierDeps
  readonly #stopped = new AbortController()
  /**
   * Tracks how long the unreported alerts have been firing. The timers restart whenever this or another
   * load balancer sends a notification.
   */
  #waiting = new FiringAlerts()
  /** Tracks how long alerts have been less severe than when they were reported. */
  readonly #lowered = new FiringAlerts()
  /**
   * The firing alerts that aren't reported because their cause has already been reported. They stay
   * suppressed for a minute after the cause ends, because failed requests remain in the counts for that
   * long.
   */
  readonly #inhibited = new Map<string, Pick<Alert, 'severity'> & { readonly atMs: number }>()
  /**
   * The last message that was sent. Its time is on the monotonic clock, because the wall clock can jump
   * backward.
   */
  #notified: LastNotification | undefined
  /** The time at which each alert in `#notified` was last seen firing. */
  #seenAtMs = new Map<string, number>()
  /** The time of the last message, if that message reported new alerts. */
  #groupAtMs = Number.NEGATIVE_INFINITY
  #updatedAtMs: number | undefined
  #dueSinceMs: number | undefined
  #retry = { failures: 0, atMs: 0 }
  #isRunning = false

  constructor(deps: NotifierDeps) {
    this.#deps = deps
  }

  get notified(): LastNotification | undefined {
    const { clock } = this.#deps
    const last = this.#notified
    return last && { ...last, atMs: Math.round(last.atMs - clock.nowMs() + clock.wallMs()) }
  }

  /**
   * Loads the last sent message from the file that the previous agent wrote. If the file is missing,
   * the firing alerts are reported again.
   */
  async load(): Promise<void> {
    const { file, clock } = this.#deps
    const notified = await file.read().catch(() => undefined)
    this.#notified = notified && this.#toMonotonicTime(notified)
    // Allow extra time before treating the alerts in the last sent message as resolved. This agent has
    // just started, so an alert with a waiting period (`forMs`) won't fire again until that period has
    // passed.
    const seenAtMs = clock.nowMs() + GROUP_WAIT_MS
    this.#seenAtMs = new Map(notified?.alerts.map(({ id }) => [id, seenAtMs]))
  }

  /**
   * Runs the `notify` command if a message is due, and resolves once the command has exited. Call this
   * every second. Never rejects.
   */
  async update({ alerts, unknown, position, notified }: NotifierInput): Promise<void> {
    const { clock } = this.#deps
    const nowMs = clock.nowMs()
    const now = { nowMs, wallMs: clock.wallMs() }
    for (const other of notified)
      if (other.atMs > (this.notified?.atMs ?? 0) && other.atMs <= Math.ceil(now.wallMs))
        this.#storeLastMessage(other)
    const sent = this.#notified?.alerts ?? []
    const faults = alerts.filter(isFault)
    this.#updateSeenTimes([...faults.map(alert => alert.id), ...unknown], nowMs)
    // An inhibited alert isn't reported, but its waiting time still runs. If the alert that inhibits it
    // ends before being reported, the inhibited alert then doesn't have to start its wait from zero.
    const unreported = this.#findUnreportedFaults(faults, now)
    const begun = unreported.filter(({ isInhibited }) => !isInhibited)
    const lasting = this.#waiting
      .update(
        unreported.map(alert => ({
          ...alert,
          forMs: alert.code === 'host-failed' ? HOST_WAIT_MS : GROUP_WAIT_MS,
        })),
        now,
      )
      .filter(({ isInhibited }) => !isInhibited)
    const computeGoneMs = ({ id }: SentAlert) => nowMs - (this.#seenAtMs.get(id) ?? nowMs)
    const ended = sent.filter(told => computeGoneMs(told) >= GROUP_WAIT_MS)
    const remaining = sent.filter(told => !ended.includes(told))
    const isWorse = lasting.some(alert => sent.every(told => bySeverity(alert, told) < 0))
    const isBeginDue = lasting.length > 0 && (isWorse || nowMs - this.#groupAtMs >= GROUP_INTERVAL_MS)
    const isWholeGroupResolved = (told: SentAlert) =>
      begun.length === 0 && !remaining.some(({ group }) => group === told.group)
    const isEndDue = ended.some(
      told => isWholeGroupResolved(told) || computeGoneMs(told) >= GROUP_INTERVAL_MS,
    )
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
   * Sends a message that is not about an alert. This doesn't change the notifier's state.
   * @returns a description of the problem if the command failed, otherwise undefined
   * @throws NotFoundError if `notify` is not set
   */
  async sendMessage(summary: string): Promise<string | undefined> {
    const { command, node } = this.#deps
    const line = command()
    if (line === undefined)
      throw new NotFoundError(`${node} has no notify setting; see docs/guides/notifications.md`)
    const status = computeOverallStatus(this.#notified?.alerts ?? [])
    return await this.#runNotifyCommand(line, status, {
      status,
      summary,
      detail: '',
      firing: [],
      resolved: [],
    })
  }

  /**
   * Immediately sends the message that a virtual IP has moved to this load balancer, and retries if
   * that fails. Never rejects.
   * @param isCurrent returns false once this load balancer no longer holds the virtual IP, which stops
   *   the retries. The message is then pointless: if sending failed because this load balancer was cut
   *   off, no clients reached it either.
   */
  async sendVirtualIpMoveMessage(summary: string, isCurrent: () => boolean): Promise<void> {
    const { signal } = this.#stopped
    for (let failures = 0; failures < MOVE_TRIES_MAX; failures++) {
      if ((await this.sendMessage(summary).catch(() => undefined)) === undefined) return
      await sleep(this.#deps.clock, backoffMs(RETRY_BACKOFF, failures), signal).catch(() => undefined)
      if (signal.aborted || !isCurrent()) return
    }
  }

  stop(): void {
    this.#stopped.abort()
  }

  /**
   * Returns the faults that have not been reported yet, or whose severity has changed since they were
   * reported.
   */
  #findUnreportedFaults(
    faults: readonly Alert[],
    now: { readonly nowMs: number; readonly wallMs: number },
  ): Alert[] {
    const findReported = ({ id }: Pick<Alert, 'id'>) =>
      (this.#notified?.alerts ?? []).filter(told => told.id === id)
    // Also report that a critical alert has dropped to a warning. Otherwise it would still be
    // remembered as critical, and no message would be sent if it became critical again.
    const lowered = this.#lowered.update(
      faults
        .filter(alert => findReported(alert).some(told => bySeverity(told, alert) < 0))
        .map(alert => ({ ...alert, forMs: GROUP_INTERVAL_MS })),
      now,
    )
    for (const [id, { atMs }] of this.#inhibited)
      if (now.nowMs - atMs > GROUP_INTERVAL_MS || !faults.some(alert => alert.id === id))
        this.#inhibited.delete(id)
    const isReported = (id = '') => findReported({ id }).length > 0 || this.#inhibited.has(id)
    for (const { id, severity, isInhibited, cause } of faults)
      if (isInhibited && isReported(cause)) this.#inhibited.set(id, { severity, atMs: now.nowMs })
    return faults.filter(
      alert =>
        lowered.some(({ id }) => id === alert.id) ||
        [...findReported(alert), this.#inhibited.get(alert.id)].every(
          known => known === undefined || bySeverity(alert, known) < 0,
        ),
    )
  }

  /** Records which of the reported alerts are still firing, or were never seen to end. */
  #updateSeenTimes(ids: readonly string[], nowMs: number): void {
    // Don't count the time during which this agent was stalled, because it couldn't see whether an
    // alert was gone.
    const gapMs = nowMs - (this.#updatedAtMs ?? nowMs)
    this.#updatedAtMs = nowMs
    if (gapMs > ALERT_PAUSE_MS_MAX)
      for (const [id, atMs] of this.#seenAtMs) this.#seenAtMs.set(id, atMs + gapMs)
    for (const id of ids) if (this.#seenAtMs.has(id)) this.#seenAtMs.set(id, nowMs)
  }

  /**
   * Stores a message as the last one that was sent, unless it has the same alerts as the stored
   * message. The times can't show whether two messages are the same: load balancers exchange a
   * message's age rather than its time, so each network delay makes the message look slightly newer.
   */
  #storeLastMessage(notified: LastNotification): void {
    const before = this.#notified?.alerts ?? []
    const keyOf = (alerts: readonly SentAlert[]) =>
      alerts.map(({ id, group }) => `${id} ${group}`).join()
    if (keyOf(notified.alerts) === keyOf(before)) return
    const nowMs = this.#deps.clock.nowMs()
    const hasNew = notified.alerts.some(({ group }) => !before.some(told => told.group === group))
    this.#groupAtMs = hasNew ? nowMs : Number.NEGATIVE_INFINITY
    this.#notified = this.#toMonotonicTime(notified)
    this.#waiting = new FiringAlerts()
    this.#seenAtMs = new Map(notified.alerts.map(({ id }) => [id, this.#seenAtMs.get(id) ?? nowMs]))
    this.#dueSinceMs = undefined
    this.#retry = { failures: 0, atMs: 0 }
    // If this fails, the worst outcome is that the next agent sends the message again.
    this.#deps.file.write(notified).catch(() => undefined)
  }

  #toMonotonicTime(notified: LastNotification): LastNotification {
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
    // Base the headline on the new alerts and on the alerts that caused them, even if an unrelated
    // older alert is more severe. A cause may have been reported before, so the headline can repeat it.
    const news = alerts.filter(alert => begun.some(({ id, cause }) => [id, cause].includes(alert.id)))
    const { headline } = await summaryOf(news)
    const resolved = truncateList(ended.map(alert => `Resolved: ${alertHeadline(alert)}`))
    const unresolved = truncateList(remaining.map(alert => `Not resolved: ${alertHeadline(alert)}`))
    const [summary = '', ...details] =
      begun.length > 0
        ? [
            headline,
            ...truncateList(begun.map(alert => `${alert.severity}: ${alertText(alert)}`)),
            ...resolved,
          ]
        : [...resolved, headline, serversSummary(), ...unresolved]
    const problem = await this.#runNotifyCommand(
      command,
      computeOverallStatus([...ended, ...remaining]),
      {
        status: computeOverallStatus(told),
        summary,
        // Put each item on its own line, so that users can copy a command at the end of it.
        detail: details.filter(Boolean).join('\n'),
        firing: begun.slice(0, SENT_MAX),
        resolved: ended.map(alert => ({ ...alert, group: undefined })),
      },
    )
    if (this.#stopped.signal.aborted) return
    if (problem === undefined)
      return this.#storeLastMessage({ atMs: Math.round(clock.wallMs()), alerts: told })
    const { failures } = this.#retry
    this.#retry = { failures: failures + 1, atMs: clock.nowMs() + backoffMs(RETRY_BACKOFF, failures) }
    log.error(
      { problem },
      'the notify command failed, so the alert may not have reached anyone; retrying',
    )
  }

  async #runNotifyCommand(
    command: string,
    before: Status,
    message: Message,
  ): Promise<string | undefined> {
    const { clock, eventLog, node } = this.#deps
    const { status, summary, detail } = message
    const moved = moveSecretsToEnvironment(command, this.#deps.commandSecrets?.() ?? [])
    const env = {
      ...moved.env,
      NOTIFY_STATUS: status,
      NOTIFY_STATUS_BEFORE: before,
      NOTIFY_NODE: node,
      NOTIFY_SUMMARY: summary,
      NOTIFY_DETAIL: detail.replaceAll('\n', ' – '), // A hook's environment variable must be a single line.
    }
    // Replace `<` and the `@` of mentions, so that a quoted line of program output can't turn into a
    // link or a mention in a chat.
    const text = `${node}: ${summary}\n${detail}`.trim().replaceAll('<', '‹').replaceAll(MENTION, '＠')
    const input = `${JSON.stringify({ text, node, ...message })}\n`
    const startedMs = clock.nowMs()
    const secrets = this.#deps.secrets()
    const problem = await runHook(
      { command: moved.command, env, secrets, input, signal: this.#stopped.signal },
      clock,
    )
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

/** A notification. `summary` and `detail` correspond to the subject and body of an email. */
interface Message {
  readonly status: Status
  readonly summary: string
  readonly detail: string
  readonly firing: readonly Alert[]
  readonly resolved: readonly Omit<SentAlert, 'group'>[]
}

function truncateList(texts: readonly string[]): string[] {
  const more = texts.length > NAMED_MAX ? [`And ${texts.length - NAMED_MAX} more.`] : []
  return [...texts.slice(0, NAMED_MAX), ...more].map(text => say`${text}`)
}
