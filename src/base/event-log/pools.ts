import { splitServersToFitRecords } from './fit-entry.ts'
import type {
  AnyRecord,
  CheckEntry,
  LastAgentEvent,
  PoolServer,
  ReceiptChange,
  SnapshotRecord,
} from './records.ts'

/** Maximum number of servers, so that a forged file cannot fill the memory. */
const SERVERS_MAX = 50_000

/**
 * Reconstructs the servers of all pools from records. A snapshot replaces all servers once its last
 * part has been read. If any part is missing, the snapshot is ignored.
 */
export class Pools {
  #servers = new Map<string, PoolServer>()
  /**
   * The keys of the servers that were removed. `appliedTo` merges this object into an older `Pools`,
   * and needs these keys to remove the same servers from the result.
   */
  readonly #removed = new Set<string>()
  #lastAgentEvent: LastAgentEvent | undefined
  /**
   * A snapshot of the pools can span several records. This holds the servers from the records read so
   * far, until the last record arrives.
   */
  #snapshotServers: Map<string, PoolServer> | undefined
  #partsRead = 0
  #isComplete: boolean

  /** @param options.isComplete true if there are no older records to read */
  constructor({ isComplete = false } = {}) {
    this.#isComplete = isComplete
  }

  /**
   * True if the list of servers is known to be complete, because either a complete snapshot or all
   * records have been read.
   */
  get isComplete(): boolean {
    return this.#isComplete
  }

  get lastAgentEvent(): LastAgentEvent | undefined {
    return this.#lastAgentEvent
  }

  list(): PoolServer[] {
    const sortKey = ({ pool, server, address }: PoolServer) => `${pool}\0${server}\0${address}`
    return [...this.#servers.values()].sort((a, b) => (sortKey(a) < sortKey(b) ? -1 : 1))
  }

  apply(record: AnyRecord): void {
    if (record.kind === 'snapshot') this.#applySnapshot(record)
    else if (record.kind === 'agent' && record.event !== 'gap' && record.event !== 'absent')
      this.#lastAgentEvent = { event: record.event, at: record.at }
    else if (record.kind === 'check') this.#applyCheck(record)
    else if (record.kind === 'receipt' && Array.isArray(record.changes)) {
      for (const change of record.changes) if (isChange(change)) this.#applyChange(change, record.at)
    }
  }

  /** Returns a copy of `earlier`, with the changes of this object applied on top. */
  appliedTo(earlier: Pools): Pools {
    const result = new Pools({ isComplete: earlier.#isComplete })
    const remaining = [...earlier.#servers].filter(([key]) => !this.#removed.has(key))
    result.#lastAgentEvent = this.#lastAgentEvent ?? earlier.#lastAgentEvent
    result.#servers = new Map([...remaining, ...this.#servers])
    return result
  }

  snapshot(): Pick<SnapshotRecord, 'part' | 'parts' | 'servers' | 'agent'>[] {
    const groups = splitServersToFitRecords([...this.#servers.values()]) as PoolServer[][]
    const agent = this.#lastAgentEvent === undefined ? {} : { agent: this.#lastAgentEvent }
    return groups.map((servers, i) => ({ part: i + 1, parts: groups.length, ...agent, servers }))
  }

  #applyCheck({ pool, address, after, reason, at }: CheckEntry & { readonly at: number }): void {
    const key = toServerKey(pool, address)
    const server = this.#servers.get(key)
    const isValid = (after === 'ready' || after === 'down') && typeof reason === 'string'
    if (server !== undefined && isValid)
      this.#servers.set(key, { ...server, state: after, since: at, reason })
  }

  #applyChange({ pool, server, address, after, reason }: ReceiptChange, at: number): void {
    const key = toServerKey(pool, address)
    if (after === null) {
      this.#servers.delete(key)
      if (!this.#isComplete && this.#removed.size < SERVERS_MAX) this.#removed.add(key)
    } else if (this.#servers.has(key) || this.#servers.size < SERVERS_MAX) {
      const { state, weight } = after
      this.#servers.set(key, { pool, server, address, state, weight, since: at, reason })
    }
  }

  #applySnapshot(record: SnapshotRecord): void {
    if (record.part === 1) {
      this.#snapshotServers = new Map()
      this.#partsRead = 0
    }
    const isNextPart = record.part === this.#partsRead + 1
    if (this.#snapshotServers === undefined || !isNextPart || !Array.isArray(record.servers)) return
    this.#partsRead = record.part
    for (const server of record.servers) {
      if (!isServer(server) || this.#snapshotServers.size >= SERVERS_MAX) continue
      this.#snapshotServers.set(toServerKey(server.pool, server.address), server)
    }
    if (record.part !== record.parts) return
    this.#servers = this.#snapshotServers
    this.#lastAgentEvent = record.agent
    this.#snapshotServers = undefined
    this.#isComplete = true
  }
}

/**
 * Returns the map key of a server. The key uses the address rather than the name, because the name can
 * change, for example from `web-1` to `web-1:80`.
 */
function toServerKey(pool: string, address: string): string {
  return `${pool}\0${address}`
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null
}

function hasStringFields(value: Record<string, unknown>, keys: readonly string[]): boolean {
  return keys.every(key => typeof value[key] === 'string')
}

function isChange(value: unknown): value is ReceiptChange {
  if (!isObject(value) || !hasStringFields(value, ['pool', 'server', 'address', 'reason'])) return false
  const { after } = value
  if (after === null) return true
  return isObject(after) && typeof after['state'] === 'string' && typeof after['weight'] === 'number'
}

function isServer(value: unknown): value is PoolServer {
  if (!isObject(value) || !hasStringFields(value, ['pool', 'server', 'address', 'state', 'reason']))
    return false
  return typeof value['weight'] === 'number' && typeof value['since'] === 'number'
}
