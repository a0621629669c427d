import { type Clock, type Log, sleep, sumOf } from '../../../base/tools/index.ts'
import { REFUSED_TABLE } from '../config/config.ts'
import { parseInfoNumber } from '../runtime/commands.ts'
import {
  type BackendCounters,
  createBackendParser,
  parseBackendCounters,
  SHOW_BACKENDS,
} from '../runtime/statistics.ts'
import {
  askMaster,
  openRuntimeSession,
  type RuntimeSession,
  type Sockets,
  withSession,
} from './runtime-socket.ts'

/** The fields of `BackendCounters` that are cumulative counters. The other fields are gauges. */
const CUMULATIVE_FIELDS = [
  'requests',
  'errors',
  'clientErrors',
  'denied',
  'unanswered',
  'responses',
  'clientAborts',
  'responseErrors',
  'serverAborts',
] as const

type Sums = Record<(typeof CUMULATIVE_FIELDS)[number], number>

/** A backend's counters, summed over all workers. */
export interface BackendTotals extends BackendCounters {
  /**
   * The number of requests and tunnels that are open in workers from before a reload. They aren't
   * included in `open`.
   */
  readonly openInOldWorkers: number
}

interface WorkerCounters {
  readonly parse: ReturnType<typeof createBackendParser>
  readonly backends: Map<string, BackendCounters>
  refused: number
}

const TIMEOUT_MS = 1_000
/**
 * How long to wait before reading a replaced worker's counters one last time. During this time, busy
 * clients send a final request on each of their idle connections to that worker.
 */
const LAST_REQUESTS_MS = 250
/**
 * How many of the most recently replaced workers are read for every sample. Any older workers take
 * turns, one per sample, which is enough because they only have long-running streams left.
 */
const OLD_WORKERS_READ = 2
const WORKERS_KEPT = 16
/** The shortest time between two warnings about dropped log lines. */
const WARNING_PAUSE_MS = 10_000

const DROPPED_LOGS =
  'HAProxy dropped log lines, so the access log has gaps. This happens when HAProxy is too busy; requests are not affected'

/**
 * Adds up the counters of all workers, because HAProxy's own counters restart from 0 after each reload.
 */
export class RunningTotals {
  /** The number of connections that the rules from `limitLines` refused, as of the last `read`. */
  refused = 0
  readonly #sockets: Sockets
  readonly #options: { readonly clock: Clock; readonly timeoutMs: number }
  /** The last counters that were read from each worker, keyed by PID. */
  readonly #workers = new Map<number | undefined, WorkerCounters>()
  /** The sums of each backend. An entry is replaced whenever the backend's counters change. */
  readonly #totals = new Map<string, Sums>()
  /** The last result of `read` for each entry of `#totals`. */
  readonly #results = new WeakMap<Sums, { counters: BackendCounters; totals: BackendTotals }>()
  /**
   * The socket sessions that are held open with the workers that a reload is replacing. An open session
   * keeps its worker alive, so that the worker's final counters can still be read.
   */
  readonly #heldSessions = new Set<RuntimeSession>()
  /** The counters that each old worker last reported, keyed by PID. */
  readonly #oldWorkerCounters = new Map<number, readonly BackendCounters[]>()
  #isReadingOld = false
  #turn = 0
  readonly #log: Log
  /** The last warning about dropped log lines. */
  #warned = { pid: 0, dropped: 0, atMs: Number.NEGATIVE_INFINITY }

  constructor(sockets: Sockets, clock: Clock, log: Log) {
    this.#log = log
    this.#sockets = sockets
    this.#options = { clock, timeoutMs: TIMEOUT_MS }
  }

  /**
   * Returns the counters of the current worker's backends, plus what earlier workers counted since this
   * method was first called. A backend that has stayed idle is returned as the same object as before.
   * @param oldPids the workers from before a reload, newest first
   * @throws RuntimeSocketError
   */
  async read(oldPids: readonly number[] = []): Promise<BackendTotals[]> {
    const { backends, info } = await withSession(this.#sockets, this.#options, session =>
      this.#readWorker(session),
    )
    this.#warnOfDroppedLogs(info)
    for (const session of this.#heldSessions) await this.#readWorker(session).catch(() => undefined)
    void this.#readOldWorkers(oldPids)
    const old = Map.groupBy([...this.#oldWorkerCounters.values()].flat(), ({ backend }) => backend)
    if (this.#totals.size > backends.length) this.#forgetOtherBackends(backends)
    return backends.map(counters => {
      const sums = this.#totals.get(counters.backend) ?? counters
      const openInOldWorkers = sumOf(old.get(counters.backend) ?? [], 'open')
      const last = this.#results.get(sums)
      if (last?.counters === counters && last.totals.openInOldWorkers === openInOldWorkers)
        return last.totals
      const totals = { openInOldWorkers, ...counters, ...sums }
      this.#results.set(sums, { counters, totals })
      return totals
    })
  }

  #forgetOtherBackends(current: readonly BackendCounters[]): void {
    const names = new Set(current.map(({ backend }) => backend))
    for (const name of this.#totals.keys()) if (!names.has(name)) this.#totals.delete(name)
  }

  /** Runs a reload, and reads the final counters of the worker that the reload replaces. */
  async trackAcrossReload<T>(reload: () => Promise<T>): Promise<T> {
    // No counters have been read, so there are none to preserve.
    if (this.#workers.size === 0) return await reload()
    const { admin } = this.#sockets
    const session = admin && (await openRuntimeSession(admin, this.#options).catch(() => undefined))
    if (!session) {
      // Without the admin socket, read the counters before the reload. The worker may be gone
      // afterward, because a session through the master socket can't keep it alive.
      await this.read().catch(() => undefined)
      return await reload()
    }
    this.#heldSessions.add(session)
    try {
      return await reload()
    } finally {
      void this.#readFinalCounters(session).finally(() => {
        this.#heldSessions.delete(session)
        session.close()
      })
    }
  }

  /**
   * Logs a warning if HAProxy dropped log lines. HAProxy never blocks on its log, so it drops a line if
   * another thread takes too long to write one.
   */
  #warnOfDroppedLogs(info: string): void {
    const pid = parseInfoNumber(info, 'Pid') ?? 0
    const dropped = parseInfoNumber(info, 'DroppedLogs') ?? 0
    const lines = dropped - (pid === this.#warned.pid ? this.#warned.dropped : 0)
    const atMs = this.#options.clock.nowMs()
    if (lines <= 0 || atMs < this.#warned.atMs + WARNING_PAUSE_MS) return
    this.#warned = { pid, dropped, atMs }
    this.#log.warn({ lines }, DROPPED_LOGS)
  }

  async #readFinalCounters(session: RuntimeSession): Promise<void> {
    const { connections = 0 } = (await this.#readWorker(session).catch(() => undefined)) ?? {}
    if (connections === 0) return
    await sleep(this.#options.clock, LAST_REQUESTS_MS)
    await this.#readWorker(session).catch(() => undefined)
  }

  /**
   * Reads the counters of old workers. This runs in the background because an old worker may hang, so
   * the results appear in the next sample.
   */
  async #readOldWorkers(pids: readonly number[]): Promise<void> {
    for (const pid of this.#oldWorkerCounters.keys())
      if (!pids.includes(pid)) this.#oldWorkerCounters.delete(pid)
    if (this.#isReadingOld) return
    this.#isReadingOld = true
    const older = pids.slice(OLD_WORKERS_READ)
    const inTurn = older.filter((_, index) => index === this.#turn % older.length)
    this.#turn++
    for (const pid of [...pids.slice(0, OLD_WORKERS_READ), ...inTurn]) {
      const response = askMaster(this.#sockets.master, `@!${pid} ${SHOW_BACKENDS}`, this.#options)
      const backends = parseBackendCounters(await response.catch(() => ''))
      this.#oldWorkerCounters.set(pid, backends)
      // Skip a worker that this agent never read while it was the active worker, because its counts
      // include requests from before the agent started.
      const worker = this.#workers.get(pid)
      if (worker !== undefined) this.#addWorkerCounters(worker, backends)
    }
    this.#isReadingOld = false
  }

  async #readWorker(session: RuntimeSession) {
    const info = await session.command('show info')
    const csv = await session.command(SHOW_BACKENDS)
    const table = await session.command(`show table ${REFUSED_TABLE}`) // a custom template may lack this table
    const pid = parseInfoNumber(info, 'Pid')
    const worker = this.#workers.get(pid) ?? {
      parse: createBackendParser(),
      backends: new Map(),
      refused: 0,
    }
    this.#workers.set(pid, worker)
    if (this.#workers.size > WORKERS_KEPT) this.#workers.delete(this.#workers.keys().next().value)
    const backends = worker.parse(csv)
    this.#addWorkerCounters(worker, backends, Number(/conn_cnt=(\d+)/.exec(table)?.[1] ?? 0))
    return { backends, info, connections: parseInfoNumber(info, 'CurrConns') }
  }

  #addWorkerCounters(last: WorkerCounters, backends: readonly BackendCounters[], refused = 0): void {
    this.refused += Math.max(0, refused - last.refused)
    last.refused = Math.max(refused, last.refused)
    for (const now of backends) {
      const before = last.backends.get(now.backend)
      if (now === before) continue
      const total = this.#totals.get(now.backend)
      const sums = buildSums(name => (total?.[name] ?? 0) + now[name] - (before?.[name] ?? 0))
      this.#totals.set(now.backend, sums)
      last.backends.set(now.backend, now)
    }
  }
}

function buildSums(valueOf: (name: keyof Sums) => number): Sums {
  const sums = {} as Sums
  for (const name of CUMULATIVE_FIELDS) sums[name] = valueOf(name)
  return sums
}
