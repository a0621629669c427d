import {
  backoffMs,
  type Deps,
  formatAddress,
  messageOf,
  sleep,
  type Timer,
} from '../../../base/tools/index.ts'
import type { Joinable } from '../joiner.ts'
import { type AgentRecord, addressesIn, encodeQuery, encodeResponse } from './records.ts'

export interface Multicast {
  /**
   * Sends a query.
   * @returns the number of network interfaces that have sent it, and the errors
   */
  sendQuery(packet: Uint8Array): Promise<{ interfaces: number; errors: readonly string[] }>
}

/** The interval between two queries, as in Serf. */
const QUERY_INTERVAL_MS = 60_000
/**
 * How long to wait for more responses after an address was found, before the joins start. Serf waits as
 * long.
 */
const COLLECT_MS = 100
/**
 * A node that is alone sends a query after 1, 2, 4 and 8 seconds, then every 15 seconds. RFC
 * 6762, section 5.2, requires that the first intervals at least double.
 */
const ALONE_INTERVAL = { minMs: 1_000, maxMs: 15_000 }
/** How often a node checks whether it has become alone. */
const ALONE_CHECK_MS = 5_000
/** Maximum number of joins after one query, because an attacker can send many addresses. */
const JOINS_MAX = 64
/** Maximum number of joins at the same time. Each waits up to ten seconds for an answer. */
const PARALLEL_JOINS_MAX = 8
/** Maximum number of addresses whose failed join is logged as a warning. */
const LOGGED_ADDRESSES_MAX = 256

/**
 * Finds agents of the same cluster by mDNS, and joins those that are not members. Serf joins
 * each address only once. This class joins an address again if the agent there is no longer a
 * member, so nodes find each other even after all of them were down and have new addresses.
 */
export class MdnsDiscovery {
  readonly #self: AgentRecord
  readonly #deps: Deps
  readonly #serf: Joinable
  readonly #onJoined: () => void
  /** Addresses of this node and of the alive members when the last query was sent. */
  #memberAddresses: ReadonlySet<string> = new Set()
  /** Found addresses that wait for their join, or are being joined. */
  readonly #found = new Set<string>()
  #joinsAllowed = 0
  #joinTimer: Timer | undefined
  #isJoining = false
  /** Addresses whose failed join was logged. */
  readonly #loggedAddresses = new Set<string>()
  /** The last error of mDNS that was logged. Empty: mDNS works. */
  #loggedError = ''
  #isStopped = false

  constructor(self: AgentRecord, deps: Deps, serf: Joinable, onJoined: () => void) {
    this.#self = self
    this.#deps = deps
    this.#serf = serf
    this.#onJoined = onJoined
  }

  /**
   * Handles an mDNS query of another host.
   * @returns the response. Undefined if the query is for another cluster, or if this node is leaving
   */
  handleQuery(packet: Uint8Array): Uint8Array | undefined {
    return this.#serf.canJoin() ? encodeResponse(packet, this.#self) : undefined
  }

  /** Handles a response. The addresses in it are joined a little later. */
  handleResponse(packet: Uint8Array): void {
    if (this.#isStopped || this.#joinsAllowed === 0 || !this.#serf.canJoin()) return
    const { cluster, address: self } = this.#self
    const canUseLoopback = self.ip.startsWith('127.') || self.ip === '::1'
    for (const address of addressesIn(packet, cluster, canUseLoopback).map(formatAddress)) {
      if (this.#joinsAllowed === 0 || this.#found.has(address) || this.#memberAddresses.has(address))
        continue
      this.#joinsAllowed--
      this.#found.add(address)
      this.#joinTimer?.cancel()
      this.#joinTimer = this.#deps.clock.after(COLLECT_MS, () => void this.#joinAll())
    }
  }

  /** Sends queries, the first at once. @returns when `signal` is aborted. Never throws */
  async run(multicast: Multicast, signal: AbortSignal): Promise<void> {
    let pausesAlone = 0
    while (!signal.aborted) {
      if (this.#serf.canJoin()) await this.#sendQuery(multicast)
      if (this.#isAlone()) {
        await this.#wait(backoffMs(ALONE_INTERVAL, pausesAlone++), signal)
      } else {
        await this.#wait(QUERY_INTERVAL_MS, signal, () => this.#isAlone())
        pausesAlone = 0
      }
    }
    this.#isStopped = true
    this.#joinTimer?.cancel()
  }

  async #sendQuery(multicast: Multicast): Promise<void> {
    this.#joinsAllowed = JOINS_MAX
    this.#memberAddresses = this.#currentAddresses()
    const id = Buffer.from(this.#deps.random.bytes(2)).readUInt16BE()
    try {
      const { interfaces, errors } = await multicast.sendQuery(encodeQuery(this.#self.cluster, id))
      const error = errors.join('; ') || 'no network interface has an address'
      this.#logErrorChange(interfaces > 0 ? '' : error)
    } catch (failure) {
      this.#logErrorChange(messageOf(failure))
    }
  }

  /** Waits for `waitMs`. Ends early if `signal` is aborted or `endsEarly` returns true. */
  async #wait(waitMs: number, signal: AbortSignal, endsEarly = () => false): Promise<void> {
    const { clock } = this.#deps
    const endMs = clock.nowMs() + waitMs
    while (!signal.aborted && clock.nowMs() < endMs && !endsEarly())
      await sleep(clock, Math.min(ALONE_CHECK_MS, endMs - clock.nowMs()), signal).catch(() => undefined)
  }

  /** Joins all found addresses, including those that are found meanwhile. */
  async #joinAll(): Promise<void> {
    if (this.#isJoining) return
    this.#isJoining = true
    while (this.#found.size > 0 && !this.#isStopped) {
      const queue = [...this.#found]
      await Promise.all(Array.from({ length: PARALLEL_JOINS_MAX }, () => this.#joinQueue(queue)))
    }
    this.#isJoining = false
  }

  /** Joins addresses until the queue is empty. Parallel calls share the queue. */
  async #joinQueue(queue: string[]): Promise<void> {
    for (let address = queue.shift(); address !== undefined; address = queue.shift()) {
      const canJoin = !this.#isStopped && this.#serf.canJoin()
      if (canJoin && !this.#currentAddresses().has(address)) await this.#join(address)
      this.#found.delete(address) // only now: a response during the join must not start another one
    }
  }

  async #join(address: string): Promise<void> {
    try {
      const { contacted, errors } = await this.#serf.join([address])
      if (contacted === 0) return this.#logFailedJoin(address, errors[0]?.error)
      this.#loggedAddresses.delete(address)
      this.#deps.log.info({ address }, 'joined an agent that was found by mDNS')
      this.#onJoined()
    } catch (failure) {
      this.#logFailedJoin(address, failure)
    }
  }

  /**
   * Logs the first failed join of each address as a warning. Later failures are logged at the debug
   * level.
   */
  #logFailedJoin(address: string, failure: unknown): void {
    if (this.#isStopped || !this.#serf.canJoin()) return // a leaving node cannot join
    const { log } = this.#deps
    const fields = { address, reason: messageOf(failure) }
    if (this.#loggedAddresses.has(address) || this.#loggedAddresses.size >= LOGGED_ADDRESSES_MAX)
      return log.debug(fields, 'an agent that was found by mDNS does not answer')
    this.#loggedAddresses.add(address)
    log.warn(
      fields,
      'an agent that was found by mDNS does not answer; trying again when it is found again',
    )
  }

  /**
   * Logs an error of mDNS when it begins and when it ends.
   * @param reason empty if mDNS works
   */
  #logErrorChange(reason: string): void {
    if (reason === this.#loggedError) return
    this.#loggedError = reason
    const { log } = this.#deps
    if (reason === '') return log.info({}, 'mDNS works now')
    log.warn(
      { reason },
      'cannot look for other agents by mDNS; the agent works without it and tries again',
    )
  }

  #isAlone(): boolean {
    return !this.#serf.view().others.some(member => member.isAlive)
  }

  #currentAddresses(): Set<string> {
    const { self, others } = this.#serf.view()
    return new Set([self, ...others.filter(member => member.isAlive)].map(formatAddress))
  }
}
