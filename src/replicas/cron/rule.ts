/**
 * Decides when this host starts a run of a scheduled service, and detects failed and missed runs. Does
 * no I/O.
 */
import type { RunReport } from '../../cluster/api/index.ts'
import type { EntryOf } from '../../cluster/tags/index.ts'

/**
 * A service's hosts try to start a due run one after another, so that normally only the first one does.
 * Each host waits this much longer than the host before it, and doesn't start the run if it hears that
 * another host has.
 */
export const TURN_MS = 5_000
/**
 * A host waits at most this many times `TURN_MS` before it starts a due run. Hosts take turns, so
 * without this limit a malicious member could keep delaying a run by announcing fake hosts whose turns
 * come first.
 */
const TURNS_MAX = 6
/**
 * If a scheduled run hasn't started, an alert is raised after `alertMs`, and the run is skipped after
 * `maxMs`.
 */
const LATE = { alertMs: 60_000, maxMs: 3_600_000 }
/**
 * How far ahead another host's clock may be. A run that is dated further in the future is ignored for
 * now.
 */
const SKEW_MS = 60_000
/**
 * If this host's clock jumps back by more than this, the jump counts as a clock correction and the
 * saved times are discarded. Vixie cron uses the same limit.
 */
const CORRECTION_MS = 3 * 3_600_000
export const UNKNOWN_RESULT = 'its result is unknown; its host may have gone down'

/** A run that failed, or a scheduled time at which no run started. */
export interface FailedOrMissedRun {
  readonly kind: 'failed' | 'overlap' | 'missed'
  readonly atMs: number
  readonly host?: string | undefined
  readonly result?: string | undefined
  /** The line of output that explains the failure. Only known on the host where the run took place. */
  readonly line?: string | undefined
}

/** The state that a host saves on disk for one scheduled service. Other members can't change it. */
export interface ScheduleState {
  /** All scheduled times up to and including this time have been run or skipped. */
  readonly settledMs: number
  /** `running` is the run in progress on this host, and `ended` is the last run that finished here. */
  readonly running?: RunReport | undefined
  readonly ended?: RunReport | undefined
  /** The most recent failed or missed run since the last successful run. */
  readonly fault?: FailedOrMissedRun | undefined
}

/** A member that announces the service. */
export type Host = EntryOf<'schedules'> & { readonly name: string; readonly isAlive: boolean }

/** What one host knows about a scheduled service across the cluster. */
export interface ScheduleView {
  readonly self: string
  readonly wallMs: number
  /** Sorted by name. */
  readonly hosts: readonly Host[]
  /** The newest run in the shared state. Any member can forge it. */
  readonly entry: RunReport | undefined
}

export interface Decision {
  readonly memory: ScheduleState
  /** The earliest scheduled time that hasn't been run or skipped yet. It can be in the past. */
  readonly dueMs: number | undefined
  /**
   * The time at which this host starts the run that is due at `dueMs`, unless another host has started
   * it by then.
   */
  readonly turnMs: number | undefined
  readonly mustStart: boolean
}

/**
 * Decides whether this host must start a run now, and returns the updated state. A run covers all
 * scheduled times up to its start, so several missed times result in only one late run.
 * @param nextAfter Returns the first scheduled time after the given time.
 */
export function decideRun(
  before: ScheduleState,
  view: ScheduleView,
  nextAfter: (ms: number) => number | undefined,
): Decision {
  const { self, wallMs, hosts } = view
  const isCorrected = before.settledMs > wallMs + CORRECTION_MS
  const current: ScheduleState = isCorrected ? { settledMs: wallMs, running: before.running } : before
  const last = findLastRun(view, current)
  const order = hosts.filter(({ isAlive, canRun }) => isAlive && canRun).map(({ name }) => name)
  const delayMs =
    Math.min(TURNS_MAX, order.includes(self) ? order.indexOf(self) : order.length) * TURN_MS
  let settledMs = Math.max(current.settledMs, last?.startMs ?? 0)
  let fault = chooseLatestFailure(current.fault, last)
  let dueMs = nextAfter(settledMs)
  const skip = (kind: FailedOrMissedRun['kind'], untilMs: number) => {
    if (dueMs === undefined || dueMs > untilMs || dueMs + delayMs > wallMs) return
    if (dueMs > (fault?.atMs ?? 0)) fault = { kind, atMs: dueMs }
    settledMs = untilMs
    dueMs = nextAfter(settledMs)
  }
  skip(
    'overlap',
    findHostWithRunInProgress(view, current) === undefined
      ? Math.min(wallMs, last?.endMs ?? 0)
      : wallMs,
  )
  skip('missed', wallMs - LATE.maxMs)
  if (fault !== undefined && fault.atMs <= (last?.successMs ?? -1)) fault = undefined
  const turnMs = dueMs && dueMs + delayMs
  const mustStart = turnMs !== undefined && turnMs <= wallMs && order.includes(self)
  return { memory: { ...current, settledMs, fault }, dueMs, turnMs, mustStart }
}

/**
 * Returns the service's newest run, from either this host's memory or the shared state. An unfinished
 * run whose host is no longer alive is reported as failed.
 */
export function findLastRun(
  { wallMs, hosts, entry }: ScheduleView,
  memory?: ScheduleState,
): RunReport | undefined {
  const isBefore = (limitMs: number, { startMs, endMs = 0, successMs = 0 }: RunReport) =>
    Math.max(startMs, endMs, successMs) <= limitMs
  const mine = memory?.running ?? memory?.ended
  const own = mine && isBefore(wallMs + CORRECTION_MS, mine) ? mine : undefined
  if (!entry || !isBefore(wallMs + SKEW_MS, entry) || (own && own.startMs >= entry.startMs)) return own
  const isLost =
    entry.state === 'running' && !hosts.some(host => host.isAlive && host.name === entry.host)
  return isLost ? { ...entry, state: 'failed', result: 'its host was lost' } : entry
}

/**
 * Returns the run that this host should write to the shared state, or undefined if the entry is up to
 * date. If the entry wrongly says that a run is still in progress on this host, returns that run marked
 * as failed.
 */
export function findRunToPublish(
  { self, wallMs, entry }: Omit<ScheduleView, 'hosts'>,
  { running, ended }: ScheduleState,
): RunReport | undefined {
  const run = running ?? ended
  if (entry === undefined) return run
  if (entry.host === self && entry.startMs === run?.startMs)
    return entry.state === run.state ? undefined : run
  if (entry.host === self && entry.state === 'running')
    return running ?? { ...entry, state: 'failed', result: UNKNOWN_RESULT }
  // Don't publish a run that is dated in the future. Only a later run can replace the published one, so
  // real runs could no longer be published, and other hosts would repeat them.
  return run && entry.startMs < run.startMs && run.startMs <= wallMs + SKEW_MS ? run : undefined
}

/**
 * Returns the name of an alive host that has a run in progress, if any. Checks both the members'
 * records and the shared state, because either can arrive first.
 */
export function findHostWithRunInProgress(
  view: ScheduleView,
  memory: ScheduleState,
): string | undefined {
  if (memory.running !== undefined) return view.self
  const last = findLastRun(view, memory)
  if (last?.state === 'running') return last.host
  return view.hosts.find(({ isAlive, startMs }) => isAlive && startMs > 0 && startMs !== last?.startMs)
    ?.name
}

/**
 * Returns the fault that this node should raise an alert for, if any.
 * @param memory Undefined if this node doesn't have the service.
 */
export function findFaultToRaise(
  view: ScheduleView,
  memory: ScheduleState | undefined,
): FailedOrMissedRun | undefined {
  const { self, wallMs, hosts } = view
  const others = hosts.filter(({ name, isAlive }) => isAlive && name !== self)
  if (memory === undefined && others.length > 0) return undefined
  const fault = memory ? memory.fault : chooseLatestFailure(undefined, findLastRun(view))
  // If the host where the run failed is alive, let that host raise the alert, because only that host
  // has the run's output.
  if (fault !== undefined) return others.some(({ name }) => name === fault.host) ? undefined : fault
  const dueMs = findNextRunMs(view)
  return dueMs !== undefined && dueMs + LATE.alertMs < wallMs
    ? { kind: 'missed', atMs: dueMs }
    : undefined
}

/**
 * Returns the time of the next run as announced by this host. If this host doesn't have the service,
 * returns the latest time that another host announces, because a dead host's time is stale.
 */
export function findNextRunMs({ self, hosts }: ScheduleView): number | undefined {
  const own = hosts.find(({ name }) => name === self)
  return (own?.nextMs ?? Math.max(0, ...hosts.map(({ nextMs }) => nextMs))) || undefined
}

/** Returns a fault for `run` if the run failed after the `known` fault. Otherwise, returns `known`. */
export function chooseLatestFailure(
  known: FailedOrMissedRun | undefined,
  run: RunReport | undefined,
): FailedOrMissedRun | undefined {
  if (run?.state !== 'failed') return known
  const { host, result, startMs, endMs: atMs = startMs } = run
  return known !== undefined && known.atMs >= atMs ? known : { kind: 'failed', atMs, host, result }
}
