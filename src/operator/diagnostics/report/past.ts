import {
  type Alert,
  type HealthReport,
  NotFoundError,
  type ReportMoment,
  type ReportServer,
  type Status,
  statusOf,
} from '../../../cluster/api/index.ts'
import { bySeverity, type Clock, groupBy, isFault } from '../../../base/tools/index.ts'
import type { EventLog, PoolServer } from '../../../base/event-log/index.ts'
import { PAUSE_MS_MAX } from './firing.ts'

/** A new agent needs this long to find the alerts again that the previous one had. */
const RETURN_MS = 15_000
/** The start of an alert is searched in this many records. */
const RECORDS_MAX = 1_000

/** Writes into the event log when a warning or a critical alert begins and ends, and reads that list back. */
export class Past {
  readonly #eventLog: EventLog
  readonly #clock: Clock
  /** The alerts that have begun in the event log, and not ended. `endsAtMs` is set while one is away. */
  readonly #open = new Map<string, { readonly alert: Alert; endsAtMs?: number | undefined }>()

  constructor(eventLog: EventLog, clock: Clock) {
    this.#eventLog = eventLog
    this.#clock = clock
  }

  /** Takes over the alerts of the previous agent. Call this before `record`. */
  async load(): Promise<void> {
    const endsAtMs = this.#clock.nowMs() + RETURN_MS
    for (const alert of (await this.#read()).alerts) this.#open.set(alert.id, { alert, endsAtMs })
  }

  /** Call this each second, and at each change. @param alerts all that fire now */
  record(alerts: readonly Alert[]): void {
    const nowMs = this.#clock.nowMs()
    const firing = new Map(alerts.filter(isFault).map(alert => [alert.id, alert]))
    const keyOf = ({ code, severity, cause }: Alert) => `${code} ${severity} ${cause}`
    for (const [id, alert] of firing) {
      const known = this.#open.get(id)?.alert
      const isNews = known === undefined || keyOf(known) !== keyOf(alert)
      this.#open.set(id, { alert: isNews ? alert : known })
      if (isNews) this.#write(known === undefined ? 'firing' : 'changed', alert)
    }
    for (const [id, open] of this.#open) {
      if (firing.has(id) || isOnFailedHost(open.alert, alerts)) continue
      open.endsAtMs ??= nowMs + PAUSE_MS_MAX
      if (nowMs < open.endsAtMs) continue
      this.#open.delete(id)
      this.#write('resolved', open.alert)
    }
  }

  /** Returns the alerts that fired at a time. Undefined for a time before the event log. */
  async alertsAt(atMs: number): Promise<Pick<HealthReport, 'status' | 'alerts'> | undefined> {
    if (atMs < (this.#eventLog.beginsAt ?? Number.POSITIVE_INFINITY)) return undefined
    // An absence is recorded at its end.
    const query = { kinds: ['agent'], sinceMs: atMs, after: 0, limit: 10 } as const
    const wasAbsent = (await this.#eventLog.read(query)).records.some(
      record => record.kind === 'agent' && record.event === 'absent' && (record.sinceMs ?? 0) <= atMs,
    )
    return wasAbsent ? { status: 'unknown', alerts: [] } : await this.#read(atMs)
  }

  /**
   * Returns the report as it was at `atMs`.
   * @param now the current report. It supplies the parts that the event log does not store
   * @throws NotFoundError if nothing is known of that time
   */
  async momentAt(atMs: number, now: HealthReport): Promise<ReportMoment> {
    const past = await this.alertsAt(atMs)
    if (past === undefined) throw new NotFoundError(`${now.node} has no record of that time`)
    const byPool = groupBy((await this.#eventLog.poolsAt(atMs))?.servers ?? [], ({ pool }) => pool)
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
    const status = statusOf([...this.#open.values()].map(open => open.alert))
    this.#eventLog.append({ kind: 'alert', event, alert, status })
  }

  /** The status is the last record's, so it is right even if an alert's start is too old to be found. */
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

/** The alert of a failed host replaces those of its servers. That does not resolve them. */
function isOnFailedHost({ labels: { server } }: Alert, firing: readonly Alert[]): boolean {
  const host = server?.match(/\/([^/:]+)/)?.[1]
  return firing.some(({ code, labels }) => code === 'host-failed' && labels.subject === host)
}
