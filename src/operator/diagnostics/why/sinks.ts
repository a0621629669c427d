/**
 * Reports the status of the log sinks in `log.ship`. Every host reports its own sinks, and a load
 * balancer also reports the sinks of all other hosts.
 */
import type { SinkReport } from '../../../cluster/api/index.ts'
import type { HostFacts } from '../responses.ts'
import {
  type Clock,
  formatAge,
  formatBytes,
  formatCount,
  say,
  sumOf,
} from '../../../base/tools/index.ts'
import type { SinkStatus } from '../../../host/logs/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import type { SinkAlert } from '../alerts/rules/sinks.ts'
import type { OtherAgents } from './other-agents.ts'

interface Deps {
  readonly serf: Pick<Serf, 'local'>
  /** The most recent responses from other agents. Only a load balancer queries other agents. */
  readonly others: Pick<OtherAgents, 'lastResponses'>
  readonly clock: Clock
  /** Returns the sinks of this host. */
  readonly own: () => readonly SinkStatus[]
}

/** The status of a log sink as it is sent to other agents, without the sink's target. */
type SharedSinkStatus = HostFacts['sinks'][number]
type HostSink = SharedSinkStatus & { readonly host: string; readonly target?: string }

/**
 * How long a log sink must have been failing before an alert is raised. This is longer than a restart
 * of the sink takes.
 */
const FAILING_MS_MIN = 30_000
/**
 * Replaces `FAILING_MS_MIN` for a sink that has never accepted a line. Such a sink probably has a wrong
 * setting, and the operator should learn that quickly.
 */
const FIRST_FAILING_MS_MIN = 3_000
const BEHIND_MS_MIN = 60_000
/**
 * How long the alert about lost or rejected log lines stays active. The counts remain visible in
 * `status` afterward.
 */
const LOSS_ALERT_MS = 3_600_000

export class SinkMonitor {
  readonly #deps: Deps
  /**
   * Tracks when each of this host's log sinks last lost lines. `sum` adds up the sink's lost bytes and
   * its number of gaps of unknown size, so it changes with every new loss. `atMs` is the time at which
   * `sum` last changed.
   */
  readonly #losses = new Map<string, { readonly sum: number; readonly atMs: number }>()

  constructor(deps: Deps) {
    this.#deps = deps
  }

  /** Returns the status of this host's sinks, in the form that is sent to other agents. */
  sharedStatuses(): SharedSinkStatus[] {
    return this.#readLocalSinks().map(sink => ({ ...sink, target: undefined }))
  }

  /** Returns a report for each sink on each host. The sinks of this host come first. */
  reports(): SinkReport[] {
    return this.#listAllSinks().map(sink => ({
      ...sink,
      needsLook: buildSinkAlerts([sink]).length > 0,
      note: describeSinkStatus(sink),
    }))
  }

  /**
   * Returns the alerts about log sinks. Hosts that have the same problem with the same sink share one
   * alert.
   */
  alerts(): SinkAlert[] {
    return [...Map.groupBy(this.#listAllSinks(), ({ sink }) => sink).values()].flatMap(buildSinkAlerts)
  }

  #listAllSinks(): HostSink[] {
    const { serf, others } = this.#deps
    const sinks = this.#readLocalSinks()
    if (sinks.length === 0) return []
    const host = serf.local().name
    return [
      // Remove the URL's query string, because it can contain a secret key.
      ...sinks.map(sink => ({ ...sink, host, target: sink.target.replace(/\?.*/, '') })),
      ...[...others.lastResponses()]
        .sort(([a], [b]) => (a < b ? -1 : 1))
        .flatMap(([name, heard]) => heard.sinks.map(sink => ({ ...sink, host: name }))),
    ]
  }

  #readLocalSinks(): (SinkStatus & SharedSinkStatus)[] {
    const nowMs = Math.round(this.#deps.clock.nowMs())
    return this.#deps.own().map(status => {
      const { sink, lostBytes, gapsWithoutSize = 0 } = status
      const sum = lostBytes + gapsWithoutSize
      if (sum === 0) this.#losses.delete(sink)
      else if (sum !== this.#losses.get(sink)?.sum) this.#losses.set(sink, { sum, atMs: nowMs })
      const loss = this.#losses.get(sink)
      return { ...status, lostAgoMs: loss && nowMs - loss.atMs }
    })
  }
}

/**
 * Returns one alert for each kind of problem of a sink. The error text comes from the first affected
 * host.
 * @param hosts the status of the same sink on several hosts
 */
function buildSinkAlerts(hosts: readonly HostSink[]): SinkAlert[] {
  const alerts: SinkAlert[] = []
  const add = (has: (sink: HostSink) => boolean, make: (found: AffectedSinks) => SinkAlert) => {
    const all = hosts.filter(has)
    const [first] = all
    if (first !== undefined)
      alerts.push(make({ first, all, about: { sink: first.sink, hosts: all.map(({ host }) => host) } }))
  }
  add(isFailing, ({ first: { failure }, about }) => ({ code: 'sink-fails', ...about, ...failure }))
  add(
    sink => sink.behindMs >= BEHIND_MS_MIN && !isFailing(sink),
    ({ all, about }) => ({
      code: 'sink-behind',
      ...about,
      behindMs: Math.max(...all.map(({ behindMs }) => behindMs)),
      bytes: sumOf(all, 'behindBytes'),
    }),
  )
  add(
    ({ lostAgoMs }) => lostAgoMs !== undefined && lostAgoMs < LOSS_ALERT_MS,
    ({ all, about }) => ({ code: 'sink-lost', ...about, bytes: sumOf(all, 'lostBytes') }),
  )
  add(
    ({ rejected }) => rejected !== undefined && rejected.agoMs < LOSS_ALERT_MS,
    ({ first, all, about }) => ({
      code: 'sink-rejects',
      ...about,
      records: all.reduce((sum, { rejected }) => sum + (rejected?.records ?? 0), 0),
      problem: first.rejected?.reason,
    }),
  )
  return alerts
}

interface AffectedSinks {
  readonly first: HostSink
  readonly all: readonly HostSink[]
  readonly about: Pick<SinkAlert, 'sink' | 'hosts'>
}

function isFailing({ failure, shippedRecords }: SharedSinkStatus): boolean {
  const msMin = shippedRecords === 0 ? FIRST_FAILING_MS_MIN : FAILING_MS_MIN
  return failure !== undefined && failure.forMs >= msMin
}

/**
 * Describes the state of a log sink, for example `5 s behind (12 KiB); has been failing for 5 s: no
 * response`.
 */
function describeSinkStatus({
  behindBytes,
  behindMs,
  lostBytes,
  lostAgoMs,
  rejected,
  failure,
}: SharedSinkStatus): string {
  const isCurrent = behindBytes === 0 || (behindMs < 1_000 && failure === undefined)
  return [
    isCurrent ? 'up to date' : `${formatAge(behindMs)} behind (${formatBytes(behindBytes)})`,
    lostBytes > 0 && `${formatBytes(lostBytes)} lost`,
    lostBytes === 0 && lostAgoMs !== undefined && 'lines may be lost',
    rejected && `${formatCount(rejected.records, 'record')} rejected`,
    failure && say`has been failing for ${formatAge(failure.forMs)}: ${failure.problem}`,
  ]
    .filter(Boolean)
    .join('; ')
}
