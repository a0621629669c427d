import {
  summaryLine,
  NotFoundError,
  type ReportMoment,
  type HealthReport,
  type ReportServer,
  type Summary,
} from '../../../cluster/api/index.ts'
import { groupBy } from '../../../base/tools/index.ts'
import type { EventLog, EventLogQuery, PoolServer } from '../../../base/event-log/index.ts'
import { type Impact, IMPACTS } from '../alerts/impacts.ts'
import { pack, Timeline, unpack } from './timeline.ts'
import { ALL_IS_WELL, type Gap, NO_TROUBLE, summaryOfGap } from './summary.ts'

/**
 * The limit for the summaries in memory, and that for the reports. Reports are kept as compressed JSON,
 * which is about 3 kB for 200 servers. Older history is read from the event log.
 */
const HISTORY_BYTES_MAX = 2 ** 20
/**
 * The shortest pause between two event log records for minor changes of the summary. A record for each
 * failed request would push all other records out of the event log.
 */
const RECORD_PAUSE_MS = 60_000
/** After this time, even a fault without a known cause goes into the event log. */
const NOTABLE_MS = 10_000

interface Recorded {
  readonly summary: Summary
  readonly impact: Impact | 'unknown'
  readonly isSymptom: boolean
  readonly atMs: number
}

/** Remembers what the dashboard has shown: all of it in memory, and the summaries also in the event log. */
export class Past {
  readonly #eventLog: EventLog
  readonly #summaries = new Timeline<Summary>(HISTORY_BYTES_MAX)
  readonly #reports = new Timeline<string>(HISTORY_BYTES_MAX)
  #lastJson = { summary: '', report: '' }
  #recorded: Recorded | undefined

  constructor(eventLog: EventLog) {
    this.#eventLog = eventLog
  }

  add({ atMs, report: whole }: ReportMoment): void {
    const report = { ...whole, sinks: undefined, providers: undefined } // their counts change all the time
    // Sentences have ages and rates, so they change each second. They alone are no reason for a new copy.
    const isLeftOut = (key: string) => ['summary', 'sentence', 'need'].includes(key)
    const reportJson = JSON.stringify(report, (key, value: unknown) =>
      isLeftOut(key) ? undefined : value,
    )
    const summary = JSON.stringify(report.summary)
    if (reportJson !== this.#lastJson.report) {
      const packed = pack(report)
      this.#reports.add(atMs, packed, packed.length)
    }
    if (summary !== this.#lastJson.summary) this.#summaries.add(atMs, report.summary, summary.length)
    this.#lastJson = { summary, report: reportJson }
  }

  /**
   * Records a period in which the agent did not run. Call it before the first summary after that period.
   */
  addGap(node: string, gap: Gap): void {
    const summary = summaryOfGap(node, gap)
    this.#summaries.add(gap.sinceMs, summary)
    this.#lastJson.summary = ''
    this.#write(summary, 'unknown', gap.untilMs)
  }

  /**
   * Writes a changed summary to the event log. If only the numbers in the summary have changed, writes
   * at most once a minute.
   * @param impact the worst impact on any balancer
   * @param isSymptom true if no alert names a cause
   */
  record(summary: Summary, impact: Impact, isSymptom: boolean, atMs: number): void {
    const last = this.#recorded
    // Each normal start has symptoms. They are recorded only if they last, or affect users.
    const isBrief =
      isSymptom && atMs - (summary.sinceMs ?? 0) < NOTABLE_MS && IMPACTS[impact].isUnnoticed
    if (isBrief && summary.status === 'degraded' && (last?.summary.status ?? 'ok') === 'ok') return
    const kept = withoutEvidence(summary)
    if (last === undefined || last.impact === 'unknown')
      return this.#write(kept, impact, atMs, isSymptom)
    const isOld = atMs - last.atMs >= RECORD_PAUSE_MS
    const hasNewWords =
      impact !== last.impact || (impact !== 'none' && kept.title !== last.summary.title)
    // Single requests can fail again and again. It is their end that waits, so that history hides no failure.
    const canWait = last.impact === 'failing' && last.isSymptom && isSymptom && kept.status !== 'outage'
    const isDue =
      (hasNewWords && !canWait) || (isOld && summaryLine(kept) !== summaryLine(last.summary))
    if (isDue) this.#write(kept, impact, atMs, isSymptom)
  }

  /** Returns the summary of a time. Older times come from the event log, which has only the notable summaries. */
  async summaryAt(atMs: number): Promise<Summary | undefined> {
    const known = this.#summaries.at(atMs)
    if (known !== undefined) return known
    const read = async (query: EventLogQuery) =>
      (await this.#eventLog.read({ kinds: ['status'], limit: 1, ...query })).records[0]
    const record = await read({ untilMs: atMs })
    if (record?.kind !== 'status') return undefined
    // The record of a gap is written at its end.
    const next = await read({ after: record.index })
    if (next?.kind === 'status' && next.status === 'unknown' && (next.sinceMs ?? 0) <= atMs)
      return summaryIn(next)
    const detail = `${record.detail} This is the event log's last summary before that time.`.trim()
    return { ...summaryIn(record), detail }
  }

  /**
   * Returns the report as it was at `atMs`.
   * @param now the current report. It supplies the parts that the event log does not store
   * @throws NotFoundError if nothing is known of that time
   */
  async momentAt(atMs: number, now: HealthReport): Promise<ReportMoment> {
    const summary = await this.summaryAt(atMs)
    if (summary === undefined) throw new NotFoundError(`${now.node} knows nothing of that time`)
    const packed = summary.status === 'unknown' ? undefined : this.#reports.at(atMs)
    const report =
      packed === undefined ? await this.#reportInEventLog(atMs, now) : (unpack(packed) as HealthReport)
    return { atMs, report: { ...report, summary } }
  }

  #write(summary: Summary, impact: Impact | 'unknown', atMs: number, isSymptom = false): void {
    this.#recorded = { summary, impact, isSymptom, atMs }
    this.#eventLog.append({ kind: 'status', ...summaryIn(summary) })
  }

  async #reportInEventLog(atMs: number, now: HealthReport): Promise<HealthReport> {
    const byPool = groupBy((await this.#eventLog.poolsAt(atMs))?.servers ?? [], ({ pool }) => pool)
    const names = new Set([...now.pools.map(({ name }) => name), ...byPool.keys()])
    const pools = [...names].map(name => ({
      name,
      title: now.pools.find(pool => pool.name === name)?.title ?? name,
      servers: (byPool.get(name) ?? []).map(toReportServer),
    }))
    const changes = now.changes.filter(change => change.atMs <= atMs)
    return {
      ...now,
      next: undefined,
      alerts: [],
      jobs: [],
      balancers: [{ name: now.node }],
      pools,
      scale: [],
      sinks: undefined,
      providers: undefined,
      refusals: undefined,
      changes,
    }
  }
}

function summaryIn({ status, title, impact, detail, sinceMs }: Summary): Summary {
  return { status, title, impact, detail, sinceMs }
}

/**
 * Replaces the summary `ALL_IS_WELL` by `NO_TROUBLE`. The two differ only in whether requests came
 * lately. On a quiet site, that changes from minute to minute, and is not worth a record.
 */
function withoutEvidence(summary: Summary): Summary {
  const isCalm = [ALL_IS_WELL, NO_TROUBLE].includes(summary.title)
  return isCalm ? { ...summary, title: NO_TROUBLE, impact: '' } : summary
}

function toReportServer({ pool, server, address, state, reason }: PoolServer): ReportServer {
  const id = `${pool}/${server.split(':')[0]}:${address.split(':').at(-1)}`
  const shown = state === 'ready' ? 'ready' : state === 'drain' ? 'draining' : 'out'
  const note = state === 'ready' ? '' : reason
  return { id, name: server, address, state: shown, needsLook: state === 'down', note }
}
