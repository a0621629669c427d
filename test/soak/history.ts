/** What a soak records. All times are ms of the soak's own clock, which does not jump. */

export interface Span {
  readonly startMs: number
  readonly endMs: number
}

/** A request, as its visitor saw it. */
export interface Request extends Span {
  readonly id: string
  readonly application: string
  readonly method: 'GET' | 'POST'
  /** The time at which its connection was opened. */
  readonly openedMs: number
  /** The balancer that had the shared address at that time. */
  readonly balancer: string | undefined
  /** The status of a complete response, or the error of the connection. 0: the response to another request. */
  readonly result: number | string
}

/** A request, as the application saw it. The application writes this outside of its host. */
export interface Execution {
  readonly id: string
  readonly host: string
  readonly pid: number
  readonly version: string
  /** Only for a run of the scheduled service, which has the id `tick`: its start. */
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
  /** The hosts that it hits. For a deploy: those that it has skipped. */
  readonly hosts: readonly string[]
  readonly application?: string
  /** `7` is good. `7-crash` does not start, and `7-errors` answers 500. */
  readonly version?: string
  /** The replica that hangs. */
  readonly pid?: number
  /** The exit status of a command. */
  readonly status?: number
}

/** A record in the log server's file. */
export interface LogRecord {
  /** By the clock of its host. */
  readonly atMs: number
  readonly host: string
  readonly dataset: string
  /** The request that it is about. */
  readonly id: string | undefined
  /** In the access log: the host of the last server that was tried. */
  readonly server: string | undefined
}

export interface Usage {
  readonly host: string
  /** Of the agent. */
  readonly memoryMib: number
  readonly descriptors: number
  /** Muster's folders and the temporary ones, without logs, which grow up to their limits, and the database's one copy. */
  readonly diskMib: number
}

/** A host after the faults. All but `doctor` comes from the kernel and the disk. */
export interface HostState {
  readonly name: string
  readonly holdsAddress: boolean
  readonly replicas: readonly { application: string; service: string; version: string }[]
  /** The output of `muster doctor`, if it has failed. */
  readonly doctor: string | undefined
  /** The other processes of Muster's unit, the running containers, the nft tables, and the temporary files. */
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

/** A change of the application with data, and the end of its command. */
export interface Edit extends Span {
  readonly kind: (typeof EDITS)[number]
  readonly status: number
  /** Their codes. */
  readonly refusals: readonly string[]
  /** True if the damaging image has deleted the database's tables. */
  readonly hasDamaged?: boolean
}

/** The history of the application with data. It is apart from the requests and acts, so that it raises no budget. */
export interface Ledger {
  /** A write is confirmed if its visitor has got the status 200. */
  readonly writes: { store: Store; number: number; atMs: number; isConfirmed: boolean }[]
  readonly edits: Edit[]
  /** The numbers that each store has after the last write. */
  rows?: Partial<Record<Store, readonly number[]>> | undefined
}

export interface History {
  /** The planned time of the faults. The judge demands work in proportion to it. */
  readonly minutes: number
  readonly balancers: readonly string[]
  readonly services: readonly { application: string; service: string; replicas: number }[]
  /** Only on rented servers. `monotonicMs` of a run, plus this, is its time. */
  readonly monotonicZeroMs?: number | undefined
  readonly requests: Request[]
  readonly acts: Act[]
  readonly ledger: Ledger
  /** The times at which the visitors have learned of a new holder of the shared address. */
  readonly moves: { atMs: number; balancer: string }[]
  /** With `application`, it is the status in that folder on the laptop, and `atMs` is the start of the command. */
  readonly statuses: {
    atMs: number
    balancer: string
    status: string
    application?: string
    endMs?: number
  }[]
  /** In the order of time. */
  readonly usage: Usage[]
  executions: readonly Execution[]
  logs: readonly LogRecord[]
  before: readonly HostState[]
  after: readonly HostState[]
}
