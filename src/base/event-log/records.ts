/** The records of the event log. Each is a JSON object with an index, a time and a kind. */

/** A reason as a code. Further fields hold the values that the code's sentence needs. */
export interface RecordedReason {
  readonly code: string
}

/** `muster history --kind` accepts these names. */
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

/** The state of a service on this host changed. */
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
  /** For example `member-join`. */
  readonly what: string
  readonly member?: string
  readonly seenBy?: string
  /** The setting that has changed, or the application that was deployed. */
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
  /** The name of whoever requested the changes, for example an operator. Otherwise `muster`. */
  readonly actor: string
  readonly causes: readonly ReceiptCause[]
  /**
   * How the changes were applied. `file`: HAProxy got no commands and no reload, for example because
   * Muster only wrote the configuration file.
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
  /** Number of this record, from 1 to `parts`, if the changes need several records. */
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
  /** The paths of the settings that `apply` has changed. The values are left out: they can be secret. */
  readonly settings?: readonly string[]
  readonly server?: string | undefined
  /** Why the command was refused, as a text. `why` has the code. */
  readonly refusal?: string
  readonly why?: RecordedReason | undefined
  /** True if agents do this by themselves, and only an audit needs it. */
  readonly isRoutine?: boolean
  /** Only for the start and the end of a deploy. */
  readonly deploy?: RecordedDeploy | undefined
}

export interface RecordedDeploy {
  readonly application: string
  readonly number: number
  readonly outcome: 'running' | 'complete' | 'failed' | 'unknown'
  readonly reason?: string | undefined
  /** The last lines of a build that has failed. */
  readonly buildLines?: readonly string[] | undefined
  /** The deploy as root has offered it to this host. Undefined if this host has no such offer. */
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

/** Outlier detection has found a fault, or the fault is over. */
export interface OutlierEntry {
  readonly kind: 'outlier'
  /** `flapping`, `outlier`, `silent pool`, `slow server` or `mass disappearance`. */
  readonly detector: string
  readonly what: string
  readonly pool: string
  readonly server?: string | undefined
  readonly why?: Readonly<Record<string, unknown>>
}

/** Records a drain, or a stop that had to wait so that its pool keeps enough servers. */
export interface GuardEntry {
  readonly kind: 'guard'
  /** `drain`, `last server` or `min_servers`. */
  readonly guard: string
  /** The event as a text, for example `drained by root@lb-1`. */
  readonly what: string
  readonly reason?: string | undefined
  readonly pool?: string | undefined
  readonly server?: string | undefined
  readonly why?: Readonly<Record<string, unknown>>
}

/** HAProxy's checks took a server out of traffic, or brought it back. */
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
 * Something happened to the agent. `gap`: records could not be written, or were too many. `absent`: since
 * `sinceMs`, the agent of this balancer had ended, or was frozen.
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

/** A warning or a critical alert has begun, changed or ended. `status` is the status after that. */
export interface AlertEntry {
  readonly kind: 'alert'
  readonly event: 'firing' | 'changed' | 'resolved'
  /** An `Alert` of the API. It is missing if the record was too long. */
  readonly alert?: { readonly id: string; readonly labels?: object }
  readonly status: 'ok' | 'degraded' | 'outage' | 'unknown'
}

/**
 * A service's replica count changed from `before` to `after`, or this host starts or stops a replica.
 */
export interface ScaleEntry {
  readonly kind: 'scale'
  readonly service: string
  readonly pool?: string | undefined
  /** The event as a text, for example `web: 3 → 5 replicas`. */
  readonly what: string
  readonly before?: number
  readonly after?: number
  readonly reason?: string
  readonly why: RecordedReason
}

/** A shared address has moved to another balancer, or now has several active balancers, or none. */
export interface AddressEntry {
  readonly kind: 'address'
  readonly address: string
  /** The event as a text, for example `10.0.0.50 has moved from lb-1 to lb-2`. */
  readonly what: string
  readonly why: RecordedReason
}

/** A record that has no index and no time yet. The event log adds both. */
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
   * The record's sequence number, which can have gaps. Sort by it, because the clock can be set back.
   */
  readonly index: number
  /** Wall clock time in milliseconds since 1970. */
  readonly at: number
  /** The lists and texts that were cut in a long record: their paths and full lengths. */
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

/** One part of a snapshot. It lists servers as they were after the record with the number `index`. */
export interface SnapshotRecord {
  readonly kind: 'snapshot'
  readonly index: number
  readonly at: number
  readonly part: number
  readonly parts: number
  readonly servers: readonly PoolServer[]
  readonly agent?: LastAgentEvent
  /** The earliest and latest time in the previous segment. Only in part 1. */
  readonly previous?: { readonly minAt: number; readonly maxAt: number }
}

export type AnyRecord = EventLogRecord | SnapshotRecord
