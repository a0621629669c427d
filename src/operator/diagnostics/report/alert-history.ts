import {
  type Alert,
  type HealthReport,
  NotFoundError,
  type ReportMoment,
  type ReportServer,
  type Status,
  computeOverallStatus,
} from '../../../cluster/api/index.ts'
import { bySeverity, type Clock, isFault } from '../../../base/tools/index.ts'
import type { EventLog, PoolServer } from '../../../base/event-log/index.ts'
import { ALERT_PAUSE_MS_MAX } from './firing-alerts.ts'

/** How long a new agent may need to detect the alerts that were firing under the previous agent. */
const REDETECTION_MS = 15_000
/** The number of event log records that are searched for the start of an alert. */
const RECORDS_MAX = 1_000

/**
 * Records the start and end of each warning or critical alert in the event log, and reads these records
 * back to reconstruct the past.
 */
export class AlertHistory {
  readonly #eventLog: EventLog
  readonly #clock: Clock
  /**
   * The alerts whose start has been recorded in the event log, but not their end. While an alert is not
   * firing, `endsAtMs` is the time at which it will be recorded as resolved.
   */
  readonly #open = new Map<string, { readonly alert: Alert; endsAtMs?: number | undefined }>()

  constructor(eventLog: EventLog, clock: Clock) {
    this.#eventLog = eventLog
    this.#clock = clock
  }

  /** Loads the alerts that the previous agent left open. Call this before `record`. */
  async load(): Promise<void> {
    const endsAtMs = this.#clock.nowMs() + REDETECTION_MS
    for (const alert of (await this.#read()).alerts) this.#open.set(alert.id, { alert, endsAtMs })
  }

  /**
   * Writes a record for each alert that has started, changed or ended. Call this every second, and
   * after every change.
   * @param alerts all alerts that are currently firing
   */
  record(alerts: readonly Alert[]): void {
    const nowMs = this.#clock.nowMs()
    const firing = new Map(alerts.filter(isFault).map(alert => [alert.id, alert]))
    const keyOf = ({ code, severity, cause }: Alert) => `${code} ${severity} ${cause}`
    for (const [id, alert] of firing) {
      const known = this.#open.get(id)?.alert
      const hasChanged = known === undefined || keyOf(known) !== keyOf(alert)
      this.#open.set(id, { alert: hasChanged ? alert : known })
      if (hasChanged) this.#write(known === undefined ? 'firing' : 'changed', alert)
    }
    for (const [id, open] of this.#open) {
      if (firing.has(id) || isOnFailedHost(open.alert, alerts)) continue
      open.endsAtMs ??= nowMs + ALERT_PAUSE_MS_MAX
      if (nowMs < open.endsAtMs) continue
      this.#open.delete(id)
      this.#write('resolved', open.alert)
    }
  }

  /**
   * Returns the status and the alerts that were firing at `atMs`, or undefined if the event log doesn't
   * go back that far.
   */
  async alertsAt(atMs: number): Promise<Pick<HealthReport, 'status' | 'alerts'> | undefined> {
    if (atMs < (this.#eventLog.beginsAt ?? Number.POSITIVE_INFINITY)) return undefined
    // Check whether the agent was running at `atMs`. Search the records after that time, because the
    // event log only records an absence once the agent is back.
    const query = { kinds: ['agent'], sinceMs: atMs, after: 0, limit: 10 } as const
    const wasAbsent = (await this.#eventLog.read(query)).records.some(
      record => record.kind === 'agent' && record.event === 'absent' && (record.sinceMs ?? 0) <= atMs,
    )
    return wasAbsent ? { status: 'unknown', alerts: [] } : await this.#read(atMs)
  }

  /**
   * Returns the report as it was at `atMs`.
   * @param now the current report, which supplies the parts that the event log doesn't store
   * @throws NotFoundError if the event log doesn't cover that time
   */
  async readReportAt(atMs: number, now: HealthReport): Promise<ReportMoment> {
    const past = await this.alertsAt(atMs)
    if (past === undefined) throw new NotFoundError(`${now.node} has no record of that time`)
    const byPool = Map.groupBy((await this.#eventLog.poolsAt(atMs))?.servers ?? [], ({ pool }) => pool)
    const names = new Set([...now.pools.map(({ name }) => name), ...byPool.keys()])
    const pools = [...names].map(name => ({
      name,
      title: now.pools.find(pool => pool.name === name)?.title ?? name,
      servers: (byPool.get(name) ?? []).map(toReportServer),
    }))
    const report = {
      ...now,
      ...past,
      jobs: [],
      balancers: [{ name: now.node }],
      sharedAddresses: undefined,
      pools,
      scale: [],
      sinks: undefined,
      providers: undefined,
      refusals: undefined,
      changes: now.changes.filter(change => change.atMs <= atMs),
    }
    return { atMs, report }
  }

  #write(event: 'firing' | 'changed' | 'resolved', alert: Alert): void {
    const status = computeOverallStatus([...this.#open.values()].map(open => open.alert))
    this.#eventLog.append({ kind: 'alert', event, alert, status })
  }

  /**
   * Reads the status and the open alerts as of `untilMs` from the event log. Only the last
   * `RECORDS_MAX` alert records are read, so an old alert may be missing. The status is still correct,
   * because every record includes it.
   */
  async #read(untilMs?: number): Promise<{ status: Status; alerts: Alert[] }> {
    const page = await this.#eventLog.read({ kinds: ['alert'], untilMs, limit: RECORDS_MAX })
    const records = page.records.filter(record => record.kind === 'alert')
    const last = new Map(records.map(record => [record.alert?.id, record]))
    const open = [...last.values()].filter(({ event, alert }) => event !== 'resolved' && alert?.labels)
    return {
      status: records.at(-1)?.status ?? 'ok',
      alerts: open.map(({ alert }) => alert as Alert).sort(bySeverity),
    }
  }
}

function toReportServer({ pool, server, address, state, reason }: PoolServer): ReportServer {
  const id = `${pool}/${server.split(':')[0]}:${address.split(':').at(-1)}`
  const shown = state === 'ready' ? 'ready' : state === 'drain' ? 'draining' : 'out'
  const note = state === 'ready' ? '' : reason
  return { id, name: server, address, state: shown, needsLook: state === 'down', note }
}

/**
 * Returns true if the alert is about a server whose host has failed. The `host-failed` alert replaces
 * the alerts of the host's servers, but that doesn't mean that they are resolved.
 */
function isOnFailedHost({ labels: { server } }: Alert, firing: readonly Alert[]): boolean {
  const host = server?.match(/\/([^/:]+)/)?.[1]
  return firing.some(({ code, labels }) => code === 'host-failed' && labels.subject === host)
}
