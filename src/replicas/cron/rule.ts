/** Decides when this host starts a run of a scheduled service, and what is wrong with the runs. Pure. */
import type { RunReport } from '../../cluster/api/index.ts'
import type { EntryOf } from '../../cluster/tags/index.ts'

/** Each host in the order starts this much later than the one before it, unless it hears of a run. */
export const TURN_MS = 5_000
/** A member can invent hosts. They delay a run by at most this many turns. */
const TURNS_MAX = 6
/** A time that has passed without a run is an alert after `alertMs`, and is given up after `maxMs`. */
const LATE = { alertMs: 60_000, maxMs: 3_600_000 }
/** The clock of another host may be ahead by this much. A run from later on does not count yet. */
const SKEW_MS = 60_000
/** If the own clock steps back by more than this, its former times were wrong. Vixie's cron has the same limit. */
const CORRECTION_MS = 3 * 3_600_000
export const UNKNOWN_RESULT = 'its result is unknown; its host may have gone down'

/** A run that has failed, or a time without a run. */
export interface Fault {
  readonly kind: 'failed' | 'overlap' | 'missed'
  readonly atMs: number
  readonly host?: string | undefined
  readonly result?: string | undefined
  /** The line of output that explains the failure. Only the host of the run has it. */
  readonly line?: string | undefined
}

/** What a host keeps on disk about one service. No other member can change it. */
export interface Memory {
  /** No time up to this one is due any more. */
  readonly settledMs: number
  /** The own run that runs now, and the own run that has ended last. */
  readonly running?: RunReport | undefined
  readonly ended?: RunReport | undefined
  /** The newest fault since the last success. */
  readonly fault?: Fault | undefined
}

/** A member that announces the service. */
export type Host = EntryOf<'schedules'> & { readonly name: string; readonly isAlive: boolean }

/** The cluster, as one host sees it for one service. */
export interface View {
  readonly self: string
  readonly wallMs: number
  /** Sorted by name. */
  readonly hosts: readonly Host[]
  /** The newest run in the shared state. Any member can forge it. */
  readonly entry: RunReport | undefined
}

export interface Decision {
  readonly memory: Memory
  /** The first time that no run has served. It can be in the past. */
  readonly dueMs: number | undefined
  /** The time of this host's turn for `dueMs`. */
  readonly turnMs: number | undefined
  readonly mustStart: boolean
}

/**
 * A run serves all times up to its start. So several missed times cost one late run.
 * @param nextAfter returns the first time of the schedule after a time
 */
export function decide(
  before: Memory,
  view: View,
  nextAfter: (ms: number) => number | undefined,
): Decision {
  const { self, wallMs, hosts } = view
  const isCorrected = before.settledMs > wallMs + CORRECTION_MS
  const own: Memory = isCorrected ? { settledMs: wallMs, running: before.running } : before
  const last = lastRunOf(view, own)
  const order = hosts.filter(({ isAlive, canRun }) => isAlive && canRun).map(({ name }) => name)
  const delayMs =
    Math.min(TURNS_MAX, order.includes(self) ? order.indexOf(self) : order.length) * TURN_MS
  let settledMs = Math.max(own.settledMs, last?.startMs ?? 0)
  let fault = faultAfter(own.fault, last)
  let dueMs = nextAfter(settledMs)
  const skip = (kind: Fault['kind'], untilMs: number) => {
    if (dueMs === undefined || dueMs > untilMs || dueMs + delayMs > wallMs) return
    if (dueMs > (fault?.atMs ?? 0)) fault = { kind, atMs: dueMs }
    settledMs = untilMs
    dueMs = nextAfter(settledMs)
  }
  skip('overlap', runningHostOf(view, own) === undefined ? Math.min(wallMs, last?.endMs ?? 0) : wallMs)
  skip('missed', wallMs - LATE.maxMs)
  if (fault !== undefined && fault.atMs <= (last?.successMs ?? -1)) fault = undefined
  const turnMs = dueMs && dueMs + delayMs
  const mustStart = turnMs !== undefined && turnMs <= wallMs && order.includes(self)
  return { memory: { ...own, settledMs, fault }, dueMs, turnMs, mustStart }
}

/** Returns the newest run. One whose host is gone has failed. */
export function lastRunOf({ wallMs, hosts, entry }: View, memory?: Memory): RunReport | undefined {
  const isBefore = (limitMs: number, { startMs, endMs = 0, successMs = 0 }: RunReport) =>
    Math.max(startMs, endMs, successMs) <= limitMs
  const mine = memory?.running ?? memory?.ended
  const own = mine && isBefore(wallMs + CORRECTION_MS, mine) ? mine : undefined
  if (!entry || !isBefore(wallMs + SKEW_MS, entry) || (own && own.startMs >= entry.startMs)) return own
  const isLost =
    entry.state === 'running' && !hosts.some(host => host.isAlive && host.name === entry.host)
  return isLost ? { ...entry, state: 'failed', result: 'its host was lost' } : entry
}

/** Returns the own run, unless the shared state has a later one. Ends a run of this host that does not exist. */
export function runToPublish(
  { self, wallMs, entry }: Omit<View, 'hosts'>,
  { running, ended }: Memory,
): RunReport | undefined {
  const run = running ?? ended
  if (entry === undefined) return run
  if (entry.host === self && entry.startMs === run?.startMs)
    return entry.state === run.state ? undefined : run
  if (entry.host === self && entry.state === 'running')
    return running ?? { ...entry, state: 'failed', result: UNKNOWN_RESULT }
  // A run from a clock that was ahead would hide each real one, and other hosts would repeat those.
  return run && entry.startMs < run.startMs && run.startMs <= wallMs + SKEW_MS ? run : undefined
}

/** Returns an alive host on which a run runs. The records and the shared state do not arrive together, so both count. */
export function runningHostOf(view: View, memory: Memory): string | undefined {
  if (memory.running !== undefined) return view.self
  const last = lastRunOf(view, memory)
  if (last?.state === 'running') return last.host
  return view.hosts.find(({ isAlive, startMs }) => isAlive && startMs > 0 && startMs !== last?.startMs)
    ?.name
}

/** Returns the fault that this node raises. @param memory undefined if this node lacks the service */
export function faultToRaise(view: View, memory: Memory | undefined): Fault | undefined {
  const { self, wallMs, hosts } = view
  const others = hosts.filter(({ name, isAlive }) => isAlive && name !== self)
  if (memory === undefined && others.length > 0) return undefined
  const fault = memory ? memory.fault : faultAfter(undefined, lastRunOf(view))
  // The host of a failed run tells more, because it has the output.
  if (fault !== undefined) return others.some(({ name }) => name === fault.host) ? undefined : fault
  const dueMs = dueTimeOf(view)
  return dueMs !== undefined && dueMs + LATE.alertMs < wallMs
    ? { kind: 'missed', atMs: dueMs }
    : undefined
}

/** Returns the next time of a run, as this host announces it, or else the others. A dead host has an old one. */
export function dueTimeOf({ self, hosts }: View): number | undefined {
  const own = hosts.find(({ name }) => name === self)
  return (own?.nextMs ?? Math.max(0, ...hosts.map(({ nextMs }) => nextMs))) || undefined
}

/** Returns the newer of a known fault and the failure of a run. */
export function faultAfter(known: Fault | undefined, run: RunReport | undefined): Fault | undefined {
  if (run?.state !== 'failed') return known
  const { host, result, startMs, endMs: atMs = startMs } = run
  return known !== undefined && known.atMs >= atMs ? known : { kind: 'failed', atMs, host, result }
}
