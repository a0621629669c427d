/**
 * Records of operators' drains. Every balancer has all records. A later record replaces an
 * earlier one about the same server and pool. When an operator undoes a drain, a tombstone
 * replaces its record for a day. Without the tombstone, a balancer that was disconnected could
 * restore the drain.
 */
import {
  validated,
  INVALID,
  type JsonField,
  jsonObject,
  trueOrAbsent,
  optional,
} from '../codec/index.ts'
import { isRecordName, type NamedServer } from './names.ts'
import { isPoolName } from './server.ts'

/** Says that an operator has drained a server, or has undone the drain. */
export interface DrainRecord {
  /** A server's name or `ip:port`, or a member's name, which means all its servers. */
  readonly server: string
  /** Undefined if the server is drained in every pool. */
  readonly pool?: string | undefined
  /** The node on which the operator ran the command. */
  readonly node: string
  /** The operator's name on that node. */
  readonly user?: string | undefined
  /** Wall clock of that node, ms, but always later than the record that this one replaces. */
  readonly atMs: number
  /** When the operator's command stops waiting for the drain, ms. Only shown to people. */
  readonly deadlineMs?: number | undefined
  readonly reason?: string | undefined
  /** The drain is in force even if fewer than `min_servers` servers are left. */
  readonly forced: boolean
  /** The drain was undone, and the record is a tombstone. */
  readonly undone: boolean
}

/** Maximum number of records, so that forged records cannot fill the memory. */
export const RECORDS_MAX = 256
/** Maximum size of an encoded record, so that it fits into a Serf query of 1024 bytes. */
export const RECORD_BYTES_MAX = 640
export const USER_CHARACTERS_MAX = 64
const REASON_CHARACTERS_MAX = 200
const TOMBSTONE_MS = 24 * 3_600_000
/**
 * The time of a record can be at most this far in the future. Otherwise, a forged record could
 * have the largest valid time, and no record could replace it.
 */
const AHEAD_MS_MAX = 24 * 3_600_000
/** A drain is deleted when its server has been gone for this long. */
const GONE_MS = 3_600_000

/** Accepts a member's name or IP address, with or without a port. */
export function isServerName(text: unknown): text is string {
  return typeof text === 'string' && /^[A-Za-z0-9_.:[\]-]{1,136}$/.test(text)
}

const TIME = validated(
  (found): found is number =>
    Number.isSafeInteger(found) && (found as number) > 0 && (found as number) < 1e14,
)

/** Accepts one line of text, without control characters. */
function oneLine(charactersMax: number): JsonField<string> {
  return validated(
    (found): found is string =>
      typeof found === 'string' &&
      found.length > 0 &&
      found.length <= charactersMax &&
      !/\p{C}/u.test(found),
  )
}

const FIELDS = jsonObject<DrainRecord>({
  server: ['s', validated(isServerName)],
  pool: ['p', optional(validated(isPoolName))],
  node: ['n', oneLine(128)],
  user: ['u', optional(oneLine(USER_CHARACTERS_MAX))],
  atMs: ['a', TIME],
  deadlineMs: ['d', optional(TIME)],
  reason: ['r', optional(oneLine(REASON_CHARACTERS_MAX))],
  forced: ['f', trueOrAbsent],
  undone: ['x', trueOrAbsent],
})

/** The encoding of a record, in messages and on disk. */
export const DRAIN_RECORD: JsonField<DrainRecord> = {
  write: FIELDS.write,
  read: found => {
    const record = FIELDS.read(found)
    return record === INVALID || Buffer.byteLength(textOf(record)) > RECORD_BYTES_MAX ? INVALID : record
  },
}

/** Returns `user@node`, or only the node if the user is not known. */
export function operatorOf({ node, user }: DrainRecord): string {
  if (user === undefined) return node
  return user.includes(`@${node}`) ? user : `${user}@${node}` // the dashboard names the node itself
}

export function isSameRecord(a: DrainRecord | undefined, b: DrainRecord): boolean {
  return a !== undefined && textOf(a) === textOf(b)
}

/** Tells whether `a` replaces `b`. Never change this: balancers of all versions must agree. */
function isLater(a: DrainRecord, b: DrainRecord): boolean {
  if (a.atMs !== b.atMs) return a.atMs > b.atMs
  if (a.node !== b.node) return a.node > b.node
  return textOf(a) > textOf(b)
}

/** A set of drain records, with at most one record for each server and pool. */
export class DrainRecords {
  readonly #records = new Map<string, DrainRecord>()
  /** When the server of a record last existed, ms. */
  readonly #seenMs = new Map<string, number>()

  /** Returns drains and tombstones, in a fixed order. */
  all(): DrainRecord[] {
    return [...this.#records].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, record]) => record)
  }

  active(): DrainRecord[] {
    return this.all().filter(record => !record.undone)
  }

  find(target: Pick<DrainRecord, 'server' | 'pool'>): DrainRecord | undefined {
    return this.#records.get(keyOf(target))
  }

  /** Adds a record, unless a later one is stored. @returns whether it was added */
  put(record: DrainRecord, nowMs: number): boolean {
    const key = keyOf(record)
    const stored = this.#records.get(key)
    if (record.atMs > nowMs + AHEAD_MS_MAX) return false
    if (stored !== undefined && !isLater(record, stored)) return false
    if (stored === undefined && !this.#makeRoom()) return false
    this.#records.set(key, record)
    this.#seenMs.set(key, nowMs)
    return true
  }

  /**
   * Deletes old tombstones, and drains of servers that have been gone for an hour.
   * @returns whether anything was deleted
   */
  tidy(hasServer: (record: DrainRecord) => boolean, nowMs: number): boolean {
    const sizeBefore = this.#records.size
    for (const [key, record] of this.#records) {
      if (hasServer(record)) this.#seenMs.set(key, nowMs)
      const isOld = record.undone
        ? nowMs - record.atMs > TOMBSTONE_MS
        : nowMs - (this.#seenMs.get(key) ?? nowMs) > GONE_MS
      if (isOld) this.#delete(key)
    }
    return this.#records.size !== sizeBefore
  }

  /** Deletes the oldest tombstone if the limit is reached. @returns false if there is no room */
  #makeRoom(): boolean {
    if (this.#records.size < RECORDS_MAX) return true
    const tombstones = [...this.#records].filter(([, record]) => record.undone)
    const oldest = tombstones.sort(([, a], [, b]) => a.atMs - b.atMs)[0]
    if (oldest !== undefined) this.#delete(oldest[0])
    return oldest !== undefined
  }

  #delete(key: string): void {
    this.#records.delete(key)
    this.#seenMs.delete(key)
  }
}

/** Tells whether a drain means this server. A drain without a pool means it in all pools. */
export function appliesTo(drain: Pick<DrainRecord, 'server' | 'pool'>, server: NamedServer): boolean {
  const isInPool = drain.pool === undefined || drain.pool === server.pool
  return isInPool && isRecordName(drain.server, server)
}

function keyOf({ server, pool }: Pick<DrainRecord, 'server' | 'pool'>): string {
  return `${server} ${pool ?? ''}`
}

function textOf(record: DrainRecord): string {
  return JSON.stringify(DRAIN_RECORD.write(record))
}
