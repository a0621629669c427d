/**
 * Runs the command `notify` when an error begins or ends, as Alertmanager does. Errors that come
 * together are sent as one message. To avoid duplicates, the balancers share the last message that was
 * sent, and each balancer waits longer than the one before it. So the first working balancer sends the
 * message. If balancers cannot reach each other, each of them sends it.
 */
import * as z from 'zod'
import { type Status, type Summary, summaryLine } from '../../../cluster/api/index.ts'
import type { SharedAlert } from '../responses.ts'
import {
  backoffMs,
  type Clock,
  count,
  groupBy,
  ifKnown,
  type Log,
  runHook,
  say,
  type StateFile,
  withoutQuoted,
} from '../../../base/tools/index.ts'
import type { EventLog } from '../../../base/event-log/index.ts'
import type { ReportedAlert } from '../alerts/facts.ts'
import { WINDOW_MS } from '../traffic/traffic-watch.ts'
import { NO_TROUBLE } from './summary.ts'

/** The last notification, with the alerts that were firing then. Any balancer may have sent it. */
export interface Notified {
  /** Wall clock time. */
  readonly atMs: number
  readonly alerts: readonly { readonly id: string; readonly title: string }[]
}

/** The state of the cluster in one second. */
export interface NotifierInput {
  readonly summary: Summary
  /**
   * The text that says how many servers take traffic, and which are out on purpose. It follows the end of
   * an alert, because a drain or a removal ends an alert, too, without bringing the host back.
   */
  readonly serversSummary: string
  /** The errors of all balancers, each with the balancer that has it. */
  readonly alerts: readonly ReportedAlert[]
  /** The balancers that have failed, or do not answer. */
  readonly unheard: readonly string[]
  /** True if no request was answered since the last one that failed. */
  readonly hasFailedLast: boolean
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
}

/**
 * An error is notified only after it has lasted this long. Its end is notified only after it has been
 * gone this long. A single failed request must not wake anybody.
 */
const FOR_MS = WINDOW_MS + 1_000
/**
 * An error that disappears for up to this long has not ended. For example, a server that keeps crashing
 * is up for a moment after each restart.
 */
const DIP_MS_MAX = 3_000
/**
 * If no request was answered since the last failure, an error must be gone this long to count as ended.
 * On a quiet site, failed requests can be far apart.
 */
const RESPONSE_WAIT_MS = 60_000
/** A message waits this long for more changes. */
const GROUP_WAIT_MS = 1_000
/**
 * Each balancer waits this much longer than the one before it. In this time, the earlier balancer must
 * run its command, and the others must learn that it has done so.
 */
const PEER_WAIT_MS = 5_000
/** The pauses before a failed command runs again. The network may have been the cause. */
const RETRY_BACKOFF = { minMs: 30_000, maxMs: 1_800_000 }
const NAMED_MAX = 10
/** The `actor` of the event log records for the command `notify`. */
export const NOTIFY = 'notify'
/** The id under which the status `outage` is tracked like an alert. No real alert has this id. */
const OUTAGE = ''

export const NOTIFIED = z.object({
  atMs: z.number(),
  alerts: z.array(z.object({ id: z.string(), title: z.string() })),
})

/** An alert that was firing recently. `totalMs` is how long it has fired, without pauses and inhibitions. */
interface Seen {
  readonly alert: SharedAlert
  /** The balancers that have reported the alert. Only these balancers can confirm that it has ended. */
  readonly nodes: ReadonlySet<string>
  readonly firstWallMs: number
  readonly totalMs: number
  readonly lastMs: number
}

export class Notifier {
  readonly #deps: NotifierDeps
  readonly #stopped = new AbortController()
  readonly #seen = new Map<string, Seen>()
  #notified: Notified | undefined
  /** The time at which `#notified` was set. Its alerts are treated as last seen at this time. */
  #notifiedAtMs = 0
  #dueSinceMs: number | undefined
  #retry = { failures: 0, atMs: 0 }
  #isRunning = false

  constructor(deps: NotifierDeps) {
    this.#deps = deps
  }

  get notified(): Notified | undefined {
    return this.#notified
  }

  /**
   * Loads the last notification from the previous agent's file. Without that file, errors are sent
   * again.
   */
  async load(): Promise<void> {
    const notified = await this.#deps.file.read().catch(() => undefined)
    this.#notified = notified && {
      ...notified,
      atMs: Math.min(notified.atMs, this.#deps.clock.wallMs()),
    }
    this.#notifiedAtMs = this.#deps.clock.nowMs()
  }

  /**
   * Tracks the errors, and runs the command if a notification is due. Call this each second. Never
   * rejects. If it runs the command, it resolves when the command has ended.
   */
  async update(state: NotifierInput): Promise<void> {
    const nowMs = this.#deps.clock.nowMs()
    for (const notified of state.notified)
      if (notified.atMs > (this.#notified?.atMs ?? 0)) this.#adopt(notified)
    this.#see(state, nowMs)
    const command = this.#deps.command()
    const sent = this.#notified?.alerts ?? []
    const isNew = ({ alert }: Seen) => !alert.isInhibited && !sent.some(({ id }) => id === alert.id)
    const goneMsOf = ({ id }: { readonly id: string }) =>
      nowMs - (this.#seen.get(id)?.lastMs ?? this.#notifiedAtMs)
    const begun = [...this.#seen.values()].filter(seen => seen.lastMs === nowMs && isNew(seen))
    const endMs = state.hasFailedLast ? RESPONSE_WAIT_MS : FOR_MS
    // An end waits for the alerts that may be ending right now, so that one message has them all.
    const goneMs = sent.map(goneMsOf)
    const isEndDue = goneMs.some(ms => ms >= endMs) && !goneMs.some(ms => ms > 0 && ms <= DIP_MS_MAX)
    // An end also waits until a new error has lasted or gone. Each deploy has such errors for a moment.
    const isDue = begun.length === 0 ? isEndDue : begun.some(({ totalMs }) => totalMs >= FOR_MS)
    if (command === undefined || this.#isRunning) return
    const isPending =
      isDue || [...this.#seen.values()].some(seen => isNew(seen) && seen.totalMs >= FOR_MS)
    this.#dueSinceMs = isPending ? (this.#dueSinceMs ?? nowMs) : undefined
    const waitMs = GROUP_WAIT_MS + state.position * PEER_WAIT_MS
    if (!isDue || nowMs - (this.#dueSinceMs ?? nowMs) < waitMs || nowMs < this.#retry.atMs) return
    // The message also has the changes that are not due yet, so that they need no second one.
    const ended = sent.filter(
      alert => goneMsOf(alert) > (state.hasFailedLast ? RESPONSE_WAIT_MS - 1_000 : DIP_MS_MAX),
    )
    await this.#send(
      command,
      { ...state, summary: this.#withoutEarlierFault(state.summary, ended) },
      begun.map(({ alert }) => alert),
      ended,
    )
  }

  stop(): void {
    this.#stopped.abort()
  }

  /**
   * Returns the summary for the message about an end. For ten minutes, a summary with the status `ok` counts
   * the requests that the last fault has cost. If that was an earlier fault, the count would blame the wrong one.
   */
  #withoutEarlierFault(summary: Summary, ended: Notified['alerts']): Summary {
    const { status, sinceMs = Number.POSITIVE_INFINITY } = summary
    const beganLater = ({ id }: { readonly id: string }) =>
      (this.#seen.get(id)?.firstWallMs ?? 0) > sinceMs + FOR_MS
    const isEarlier = status === 'ok' && ended.length > 0 && ended.every(beganLater)
    return isEarlier ? { status, title: NO_TROUBLE, impact: '', detail: '' } : summary
  }

  #see({ summary, alerts, unheard, hasFailedLast }: NotifierInput, nowMs: number): void {
    const outage = {
      id: OUTAGE,
      code: 'outage',
      subject: '',
      title: '',
      pastTitle: '',
      sentence: '',
      isInhibited: false,
    }
    // An alert counts unless it is inhibited on all balancers.
    const all = alerts.toSorted((a, b) => Number(b.isInhibited) - Number(a.isInhibited))
    const present = new Map(
      [...all, ...(summary.status === 'outage' ? [outage] : [])].map(alert => [alert.id, alert]),
    )
    const byId = groupBy(alerts, ({ id }) => id)
    for (const [id, alert] of present) {
      const { totalMs = 0, lastMs = nowMs, nodes: before = [] } = this.#seen.get(id) ?? {}
      const firstWallMs = this.#seen.get(id)?.firstWallMs ?? this.#deps.clock.wallMs()
      const nodes = new Set([...before, ...(byId.get(id) ?? []).map(({ node }) => node)])
      const stepMs = alert.isInhibited || nowMs - lastMs > DIP_MS_MAX ? 0 : nowMs - lastMs
      this.#seen.set(id, { alert, nodes, firstWallMs, totalMs: totalMs + stepMs, lastMs: nowMs })
    }
    const isSent = (id: string) => this.#notified?.alerts.some(alert => alert.id === id)
    for (const [id, seen] of this.#seen) {
      const isEndUnknown = isAlert(seen.alert) && [...seen.nodes].every(node => unheard.includes(node))
      if (isSent(id) && isEndUnknown) this.#seen.set(id, { ...seen, lastMs: nowMs })
      if (!isSent(id) && nowMs - seen.lastMs > (hasFailedLast ? RESPONSE_WAIT_MS : DIP_MS_MAX))
        this.#seen.delete(id)
    }
  }

  /**
   * Stores a notification as the last one that was sent. Does nothing if the stored notification has the
   * same alerts. The times are not compared, because a notification looks a little newer each time
   * another balancer sends it back.
   */
  #adopt(notified: Notified): void {
    if (JSON.stringify(notified.alerts) === JSON.stringify(this.#notified?.alerts)) return
    this.#notified = notified
    this.#notifiedAtMs = this.#deps.clock.nowMs()
    this.#dueSinceMs = undefined
    this.#retry = { failures: 0, atMs: 0 }
    this.#deps.file.write(notified).catch(() => undefined) // at worst, the next agent sends it again
  }

  async #send(
    command: string,
    state: NotifierInput,
    begun: readonly SharedAlert[],
    ended: Notified['alerts'],
  ): Promise<void> {
    const { clock, log, eventLog, node } = this.#deps
    const before = this.#notified?.alerts ?? []
    const kept = before.filter(alert => !ended.includes(alert))
    const alerts = [...kept, ...begun.map(({ id, pastTitle }) => ({ id, title: pastTitle }))]
    const words = wordsOf(state, statusOf(alerts), begun.filter(isAlert), ended.filter(isAlert))
    const message = { ...words, node, text: `${node}: ${words.text}` }
    const env = {
      NOTIFY_STATUS: message.status,
      NOTIFY_STATUS_BEFORE: statusOf(before),
      NOTIFY_NODE: node,
      NOTIFY_SUMMARY: message.summary,
      NOTIFY_DETAIL: message.detail.replaceAll('\n', ' – '), // a hook's variable has one line
    }
    const startedMs = clock.nowMs()
    this.#isRunning = true
    const problem = await runHook(
      { command, env, input: `${JSON.stringify(message)}\n`, signal: this.#stopped.signal },
      clock,
    )
    this.#isRunning = false
    if (this.#stopped.signal.aborted) return
    const tookMs = Math.round(clock.nowMs() - startedMs)
    eventLog.append({
      kind: 'command',
      actor: NOTIFY,
      command: `${message.status}: ${message.summary}`,
      tookMs,
      outcome: problem ?? 'done',
    })
    if (problem === undefined) return this.#adopt({ atMs: Math.round(clock.wallMs()), alerts })
    const { failures } = this.#retry
    this.#retry = { failures: failures + 1, atMs: clock.nowMs() + backoffMs(RETRY_BACKOFF, failures) }
    log.error({ problem }, 'the command notify failed, so nobody may know of the alert; it runs again')
  }
}

function isAlert({ id }: { readonly id: string }): boolean {
  return id !== OUTAGE
}

function statusOf(alerts: Notified['alerts']): Status {
  if (alerts.length === 0) return 'ok'
  return alerts.every(isAlert) ? 'degraded' : 'outage'
}

/**
 * Makes the content of a notification. Its `summary` says which alerts have begun or ended. During an
 * outage, `summary` gives the impact on users instead. `summary` and `detail` are like the subject and the
 * body of a mail. `text` is for a chat, and says each thing once.
 */
function wordsOf(
  { summary, serversSummary }: NotifierInput,
  status: Status,
  begun: readonly SharedAlert[],
  ended: Notified['alerts'],
) {
  const limited = (texts: readonly string[]) => {
    const more = texts.length > NAMED_MAX ? [`And ${texts.length - NAMED_MAX} more`] : []
    return [...texts.slice(0, NAMED_MAX), ...more].map(text => say`${text}`)
  }
  const [first] = begun
  const over =
    ended.length === 0 ? '' : `Resolved: ${limited(ended.map(({ title }) => title)).join('. ')}.`
  const isSummaryNews = summary.status === 'outage' || (first === undefined && over === '')
  const news =
    first === undefined
      ? over
      : say`${first.title}${ifKnown`, and ${count(begun.length - 1 || undefined, 'more alert')}`}. ${summary.impact}`.trim()
  const line = isSummaryNews ? summaryLine(summary) : news
  const details =
    first === undefined
      ? // After the last alert, the summary's detail only names that alert again.
        [
          line !== summaryLine(summary) && summaryLine(summary),
          summary.status !== 'ok' && summary.detail,
        ]
      : limited(withoutQuoted(begun.map(({ sentence }) => sentence)))
  // A sentence can end with a command that people copy, so nothing follows it on its line.
  const joined = (...parts: readonly (string | false)[]) => parts.filter(Boolean).join('\n')
  const servers = over && serversSummary
  const detail = joined(...details, line !== over && over, servers)
  // The sentence of an alert says all that its title says.
  const hasOtherTitle = isSummaryNews && !begun.some(({ title }) => summary.title === `${title}.`)
  return {
    status,
    text:
      first === undefined || hasOtherTitle
        ? joined(line, detail)
        : joined(...details, summary.impact, over, servers),
    summary: line,
    detail,
    firing: begun.map(({ id, code, subject, title }) => ({ id, code, subject, title })),
    resolved: ended,
  }
}
