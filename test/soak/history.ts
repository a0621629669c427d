/** The record of a soak test. Times are in milliseconds on the test's clock, which never jumps. */

export interface Span {
  readonly startMs: number
  readonly endMs: number
}

/** A request, as the client saw it. */
export interface Request extends Span {
  readonly id: string
  readonly application: string
  readonly method: 'GET' | 'POST'
  /** When the request's connection was opened. */
  readonly openedMs: number
  /** The load balancer that held the virtual IP when the connection was opened. */
  readonly balancer: string | undefined
  /**
   * The status code of a complete response, or the connection's error. 0 means that the client received
   * the response to a different request.
   */
  readonly result: number | string
}

/** A request, as the application saw it. The application writes this record outside its host. */
export interface Execution {
  readonly id: string
  readonly host: string
  readonly pid: number
  readonly version: string
  /** When a run of the scheduled service started. Only those runs, whose `id` is `tick`, have it. */
  readonly monotonicMs?: number
}

/** A fault, or an operator's command. */
export interface Act extends Span {
  readonly kind:
    | 'power-loss'
    | 'split'
    | 'freeze'
    | 'packet-loss'
    | 'hang'
    | 'surge'
    | 'full-disk'
    | 'clock-jump'
    | 'deploy'
    | 'upgrade'
    | 'key-change'
  /** The hosts that a fault affects, or the hosts that a deploy skipped. */
  readonly hosts: readonly string[]
  readonly application?: string
  /** For example, `7` is a good version, `7-crash` doesn't start, and `7-errors` responds with 500. */
  readonly version?: string
  /** The process ID of the replica that hangs. */
  readonly pid?: number
  /** The exit status of a command. */
  readonly status?: number
}

/** A record in the log server's file. */
export interface LogRecord {
  /** The time according to the clock of the host that wrote the record. */
  readonly atMs: number
  readonly host: string
  readonly dataset: string
  /** The ID of the request that the record is about. */
  readonly id: string | undefined
  /** For an access log record, the host of the last server that was tried. */
  readonly server: string | undefined
}

export interface Usage {
  readonly host: string
  /** The agent's resident memory. */
  readonly memoryMib: number
  readonly descriptors: number
  /**
   * The size of Muster's directories and the temporary directories. Logs are excluded, because they
   * keep growing until they reach their limits.
   */
  readonly diskMib: number
}

/** A host's state after the faults. Everything except `doctor` comes from the kernel and the disk. */
export interface HostState {
  readonly name: string
  readonly holdsAddress: boolean
  readonly replicas: readonly { application: string; service: string; version: string }[]
  /** The output of `muster doctor`, if it failed. */
  readonly doctor: string | undefined
  /**
   * The judge checks these for leftovers: the processes in Muster's unit other than the replicas,
   * running containers, nftables tables and temporary files.
   */
  readonly inventory: readonly string[]
}

export const STORES = ['postgres', 'sqlite', 'files'] as const
export type Store = (typeof STORES)[number]

export const EDITS = [
  'rename-database',
  'rename-process',
  'rename-volume',
  'rename-path',
  'reorder-hosts',
  'good-image',
  'damaging-image',
  'revert',
  'rollback',
] as const

/**
 * A change to `orders`, the application that has data, and the outcome of the command that applied it.
 */
export interface Edit extends Span {
  readonly kind: (typeof EDITS)[number]
  readonly status: number
  /** The codes of the refusals that the command reported. */
  readonly refusals: readonly string[]
  /** True if the damaging image ran and deleted the database's tables. */
  readonly hasDamaged?: boolean
}

/**
 * The history of `orders`, the application that has data. It is kept separate from the requests and
 * acts, so that it doesn't raise any excuse's budget.
 */
export interface Ledger {
  /** A write is confirmed if the client received status 200. */
  readonly writes: { store: Store; number: number; atMs: number; isConfirmed: boolean }[]
  readonly edits: Edit[]
  /** The row numbers that each store contains after the last write. */
  rows?: Partial<Record<Store, readonly number[]>> | undefined
}

export interface History {
  /** The planned duration of the faults. The judge requires an amount of work proportional to it. */
  readonly minutes: number
  readonly balancers: readonly string[]
  readonly services: readonly { application: string; service: string; replicas: number }[]
  /** Add this to a scheduled run's `monotonicMs` to get its time. Set only with `--rented`. */
  readonly monotonicZeroMs?: number | undefined
  readonly requests: Request[]
  readonly acts: Act[]
  readonly ledger: Ledger
  /** The times at which the clients learned that another load balancer holds the virtual IP. */
  readonly moves: { atMs: number; balancer: string }[]
  /**
   * The statuses that Muster reported. An entry with `application` comes from running `muster status`
   * in that application's directory on the operator's machine, and its `atMs` is when the command
   * started.
   */
  readonly statuses: {
    atMs: number
    balancer: string
    status: string
    application?: string
    endMs?: number
  }[]
  /** In chronological order. */
  readonly usage: Usage[]
  executions: readonly Execution[]
  logs: readonly LogRecord[]
  before: readonly HostState[]
  after: readonly HostState[]
}
