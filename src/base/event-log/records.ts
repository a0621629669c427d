/** The records of the event log. Each is a JSON object with an index, a time and a kind. */

/**
 * A machine-readable reason. Besides `code`, it may have additional fields with the values that the
 * code's message needs.
 */
export interface RecordedReason {
  readonly code: string
}

/** The kinds of record. These are also the values that `muster history --kind` accepts. */
export const RECORD_KINDS = [
  'member',
  'service',
  'receipt',
  'command',
  'guard',
  'outlier',
  'check',
  'agent',
  'alert',
  'scale',
  'address',
] as const

export type RecordKind = (typeof RECORD_KINDS)[number]

/** The state of a member, as one node sees it. */
export interface RecordedMember {
  readonly address: string
  /** Serf's status: alive, leaving, left or failed. */
  readonly status: string
  readonly tags: Readonly<Record<string, string>>
}

export interface MemberEntry {
  readonly kind: 'member'
  readonly event: 'join' | 'leave' | 'failed' | 'update' | 'reap'
  readonly member: string
  readonly before: RecordedMember | null
  readonly after: RecordedMember
  /** The node that saw the event and wrote this record. */
  readonly seenBy: string
}

/** Records that a service on this host changed its state. */
export interface ServiceEntry {
  readonly kind: 'service'
  readonly service: string
  readonly before: string | null
  readonly after: string
  readonly pid?: number | undefined
  readonly reason?: string
  readonly why?: RecordedReason
}

export interface RecordedServer {
  readonly state: string
  readonly weight: number
}

/** Why HAProxy was changed. */
export interface ReceiptCause {
  /** The type of the cause, for example `member-join`. */
  readonly what: string
  readonly member?: string
  readonly seenBy?: string
  /** The setting that changed, or the application that was deployed. */
  readonly configuration?: string
}

export interface ReceiptChange {
  readonly pool: string
  readonly server: string
  readonly address: string
  /** Null if the server was added. */
  readonly before: RecordedServer | null
  /** Null if the server was removed. */
  readonly after: RecordedServer | null
  readonly reason: string
  readonly why?: RecordedReason
}

/** The changes that were applied to HAProxy together. */
export interface RecordedReceipt {
  readonly id: string
  /** Who requested the changes, for example an operator's name. It is `muster` if nobody did. */
  readonly actor: string
  readonly causes: readonly ReceiptCause[]
  /**
   * How the changes were applied. `file` means that HAProxy received no commands and wasn't reloaded,
   * for example because Muster only wrote the configuration file.
   */
  readonly method: 'runtime' | 'reload' | 'file'
  /** Why a reload was needed. */
  readonly reasons: readonly string[]
  readonly commands: readonly string[]
  readonly tookMs: number
  readonly changes: readonly ReceiptChange[]
  readonly problem?: string
}

export interface ReceiptEntry extends RecordedReceipt {
  readonly kind: 'receipt'
  /**
   * If the changes are split across several records, this is the record's position, from 1 to `parts`.
   */
  readonly part?: number
  readonly parts?: number
}

export interface CommandEntry {
  readonly kind: 'command'
  readonly actor: string
  readonly command: string
  readonly outcome: string
  /** The reason that the operator gave. */
  readonly reason?: string | undefined
  readonly tookMs?: number
  /**
   * The paths of the settings that `apply` changed. Their values are omitted, because they may be
   * secret.
   */
  readonly settings?: readonly string[]
  readonly server?: string | undefined
  /** A message that explains why the command was refused. The corresponding code is in `why`. */
  readonly refusal?: string
  readonly why?: RecordedReason | undefined
  /**
   * True if an agent issued the command automatically. Such a record is kept for audits, but the
   * dashboard doesn't list it as a change.
   */
  readonly isRoutine?: boolean
  /** Only set on the records for the start and the end of a deploy. */
  readonly deploy?: RecordedDeploy | undefined
}

export interface RecordedDeploy {
  readonly application: string
  readonly number: number
  readonly outcome: 'running' | 'complete' | 'failed' | 'unknown'
  readonly reason?: string | undefined
  /** The last lines of output from a failed build. */
  readonly buildLines?: readonly string[] | undefined
  /**
   * The details of the deploy, taken from its offer, which is the root user's approval for this host to
   * run the release. Undefined if this host has no such offer.
   */
  readonly offer?:
    | {
        readonly number: number
        readonly release: string
        readonly commit?: string | undefined
        readonly subject?: string | undefined
        readonly user: string
        readonly atMs: number
        readonly keepsDatabases?: boolean | undefined
      }
    | undefined
}

/** Records that outlier detection found a fault, or that the fault ended. */
export interface OutlierEntry {
  readonly kind: 'outlier'
  /** `flapping`, `outlier`, `silent pool`, `slow server` or `mass disappearance`. */
  readonly detector: string
  readonly what: string
  readonly pool: string
  readonly server?: string | undefined
  readonly why?: Readonly<Record<string, unknown>>
}

/** Records a drain, or a stop that was delayed so that a pool would keep enough servers. */
export interface GuardEntry {
  readonly kind: 'guard'
  /** `drain`, `last server` or `min_servers`. */
  readonly guard: string
  /** A description of the event, for example `drained by root@lb-1`. */
  readonly what: string
  readonly reason?: string | undefined
  readonly pool?: string | undefined
  readonly server?: string | undefined
  readonly why?: Readonly<Record<string, unknown>>
}

/** Records that HAProxy's health checks took a server out of rotation, or put it back. */
export interface CheckEntry {
  readonly kind: 'check'
  readonly pool: string
  readonly server: string
  readonly address: string
  readonly before: 'ready' | 'down'
  readonly after: 'ready' | 'down'
  readonly reason: string
  readonly why?: RecordedReason
}

/**
 * Records an event that concerns the agent itself. Two of the events need an explanation:
 * - `gap`: records were lost, because they couldn't be written or there were too many.
 * - `absent`: this load balancer's agent was frozen or not running from `sinceMs` until the time of the
 *   record.
 */
export interface AgentEntry {
  readonly kind: 'agent'
  readonly event: 'started' | 'stopped' | 'handed over' | 'gap' | 'absent'
  readonly sinceMs?: number
  readonly node?: string
  readonly version?: string
  readonly pid?: number
  readonly reason?: string
  /** Number of records that were lost in a gap. */
  readonly missing?: number
}

/**
 * Records that a warning or critical alert started firing, changed or was resolved. `status` is the
 * overall status afterwards.
 */
export interface AlertEntry {
  readonly kind: 'alert'
  readonly event: 'firing' | 'changed' | 'resolved'
  /** The alert, in the API's `Alert` format. It is missing if the record was too large. */
  readonly alert?: { readonly id: string; readonly labels?: object }
  readonly status: 'ok' | 'degraded' | 'outage' | 'unknown'
}

/**
 * Records that a service's replica count changed from `before` to `after`, or that this host is
 * starting or stopping a replica.
 */
export interface ScaleEntry {
  readonly kind: 'scale'
  readonly service: string
  readonly pool?: string | undefined
  /** A description of the event, for example `web: 3 → 5 replicas`. */
  readonly what: string
  readonly before?: number
  readonly after?: number
  readonly reason?: string
  readonly why: RecordedReason
}

/**
 * Records that a virtual IP moved to another load balancer, or that it now has several active load
 * balancers or none.
 */
export interface AddressEntry {
  readonly kind: 'address'
  readonly address: string
  /** A description of the event, for example `10.0.0.50 moved from lb-1 to lb-2`. */
  readonly what: string
  readonly why: RecordedReason
}

/** An entry to append to the event log, which turns it into a record by adding an index and a time. */
export type EventLogEntry =
  | AlertEntry
  | ScaleEntry
  | AddressEntry
  | MemberEntry
  | ServiceEntry
  | ReceiptEntry
  | CommandEntry
  | GuardEntry
  | OutlierEntry
  | CheckEntry
  | AgentEntry

export type EventLogRecord = EventLogEntry & {
  /**
   * The record's sequence number. The sequence can have gaps. Sort by this field rather than by `at`,
   * because the clock can be set back.
   */
  readonly index: number
  /** Wall clock time in milliseconds since 1970. */
  readonly at: number
  /**
   * If the record was too large, this holds the original length of each truncated list and string,
   * keyed by its path.
   */
  readonly cut?: Readonly<Record<string, number>>
}

export interface PoolServer {
  readonly pool: string
  readonly server: string
  readonly address: string
  readonly state: string
  readonly weight: number
  /** Wall clock time of the server's last change. */
  readonly since: number
  readonly reason: string
}

/** The last start, stop or handover of the agent. */
export interface LastAgentEvent {
  readonly event: AgentEntry['event']
  readonly at: number
}

/**
 * One part of a snapshot of the pools. It lists servers as they were just after the record whose index
 * is `index`.
 */
export interface SnapshotRecord {
  readonly kind: 'snapshot'
  readonly index: number
  readonly at: number
  readonly part: number
  readonly parts: number
  readonly servers: readonly PoolServer[]
  readonly agent?: LastAgentEvent
  /** The earliest and latest record times in the previous segment. Only set in part 1. */
  readonly previous?: { readonly minAt: number; readonly maxAt: number }
}

export type AnyRecord = EventLogRecord | SnapshotRecord
