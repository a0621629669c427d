/**
 * Shares HAProxy's stick tables with the other load balancers, through the agents' port
 * (docs/decisions/0032).
 */
import type { Duplex } from 'node:stream'
import { backoffMs, type Clock, type Log, messageOf, sleep } from '../../base/tools/index.ts'
import type { BalancerStreams } from '../../cluster/peers/index.ts'
import { listOtherBalancers } from '../../cluster/tags/index.ts'
import type { RaisedAlert } from '../../operator/diagnostics/index.ts'
import type { Balancer, TableLink } from '../../balancer/haproxy/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'

interface StickTablesDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Pick<Serf, 'members' | 'local' | 'onChange'>
  readonly balancer: Pick<Balancer, 'hasSharedTables' | 'onReceipt'>
  /**
   * Opens and accepts streams to other load balancers. Undefined if the required keys are missing, in
   * which case no tables are shared and an alert is raised.
   */
  readonly streams: BalancerStreams | undefined
  readonly linksMax: number
  /** Connects a stream to the HAProxy peer link that has the given number. */
  readonly link: (stream: Duplex, number: number) => TableLink
}

/** Another member that has the load balancer role. It doesn't necessarily have the balancer key. */
interface Partner {
  /**
   * The time since which this load balancer may have been missing the partner's table entries, or
   * undefined while the tables are in sync.
   */
  behindSinceMs: number | undefined
  /**
   * The number of the partner's link. The number never changes, because HAProxy remembers which entries
   * it has sent over each link.
   */
  number?: number
  link?: TableLink | undefined
  readonly gone: AbortController
}

/**
 * The delay before reconnecting to another load balancer to share stick tables. The delay doubles after
 * each failed attempt.
 */
const RETRY_BACKOFF = { minMs: 20, maxMs: 1_000 }
/**
 * How long this load balancer waits for a partner's table entries before it gives up and raises an
 * alert.
 */
const GRACE_PERIOD_MS = 10_000

/**
 * Maintains a link to every other load balancer for as long as HAProxy has shared stick tables. In each
 * pair of load balancers, the one whose name sorts first opens the link.
 */
export class StickTables {
  readonly #deps: StickTablesDeps
  readonly #partners = new Map<string, Partner>()

  constructor(deps: StickTablesDeps) {
    this.#deps = deps
  }

  /**
   * Starts opening and accepting links, which are the connections over which load balancers share their
   * stick tables.
   * @returns a function that closes all links.
   */
  start(): () => void {
    const { serf, balancer, streams } = this.#deps
    const subscriptions = [
      serf.onChange(() => this.#updatePartners()),
      balancer.onReceipt(() => this.#updatePartners()),
    ]
    if (streams !== undefined) streams.accept = name => this.#createStreamHandler(name)
    this.#updatePartners()
    return () => {
      for (const unsubscribe of subscriptions) unsubscribe()
      if (streams !== undefined) streams.accept = undefined
      this.#setPartners([])
    }
  }

  /**
   * Returns the load balancers whose table entries this one is still waiting for, for example just
   * after it started. Each is listed for at most 10 seconds.
   */
  listAwaitedBalancers(): string[] {
    return [...this.#partners]
      .filter(([, partner]) => partner.behindSinceMs !== undefined && !this.#isSyncOverdue(partner))
      .map(([name]) => name)
  }

  alerts(): RaisedAlert[] {
    const silent = [...this.#partners].filter(([, partner]) => this.#isSyncOverdue(partner))
    if (silent.length === 0) return []
    return [{ code: 'stick-tables-unshared', silent: silent.map(([name]) => name).sort() }]
  }

  #isSyncOverdue({ behindSinceMs }: Partner): boolean {
    return behindSinceMs !== undefined && this.#deps.clock.nowMs() - behindSinceMs >= GRACE_PERIOD_MS
  }

  #updatePartners(): void {
    const { serf, balancer } = this.#deps
    if (!balancer.hasSharedTables()) return this.#setPartners([])
    // Keep a link that still works, even if gossip no longer lists its member as a live load balancer.
    const linked = [...this.#partners].filter(([, { link }]) => link !== undefined)
    this.#setPartners([...listOtherBalancers(serf), ...linked.map(([name]) => name)])
  }

  #setPartners(names: readonly string[]): void {
    const { clock, serf, streams } = this.#deps
    for (const [name, { gone, link }] of this.#partners) {
      if (names.includes(name)) continue
      this.#partners.delete(name)
      gone.abort()
      link?.close()
    }
    for (const name of names) {
      if (this.#partners.has(name)) continue
      const partner = { behindSinceMs: clock.nowMs(), gone: new AbortController() }
      this.#partners.set(name, partner)
      if (streams !== undefined && serf.local().name < name)
        void this.#keepLinked(name, partner, streams)
    }
  }

  async #keepLinked(name: string, partner: Partner, streams: BalancerStreams): Promise<void> {
    const { clock, log } = this.#deps
    const { signal } = partner.gone
    let pauses = 0
    let isLogged = false
    while (!signal.aborted) {
      try {
        if (await this.#runLink(partner, await streams.open(name, signal))) pauses = 0
      } catch (failure) {
        if (!isLogged && this.#isSyncOverdue(partner))
          log.warn(
            { balancer: name, reason: messageOf(failure) },
            'cannot share stick tables with a peer',
          )
      }
      isLogged = this.#isSyncOverdue(partner)
      await sleep(clock, backoffMs(RETRY_BACKOFF, pauses++), signal).catch(() => undefined)
    }
  }

  #createStreamHandler(name: string): ((stream: Duplex) => void) | undefined {
    const partner = this.#partners.get(name)
    return partner && (stream => void this.#runLink(partner, stream))
  }

  /**
   * Runs a link over `stream`, and resolves when the link closes.
   * @returns true if HAProxy received the partner's table entries over this link.
   */
  async #runLink(partner: Partner, stream: Duplex): Promise<boolean> {
    const number = partner.number ?? this.#findFreeLinkNumber()
    if (number === undefined || partner.gone.signal.aborted) {
      stream.destroy()
      return false
    }
    partner.link?.close()
    const link = this.#deps.link(stream, number)
    partner.link = link
    partner.number = number
    partner.behindSinceMs ??= this.#deps.clock.nowMs()
    const hasWorked = await Promise.race([link.learned.then(() => true), link.ended.then(() => false)])
    if (hasWorked && partner.link === link) partner.behindSinceMs = undefined
    await link.ended
    if (partner.link !== link || partner.gone.signal.aborted) return hasWorked
    partner.link = undefined
    partner.behindSinceMs ??= this.#deps.clock.nowMs()
    this.#updatePartners()
    return hasWorked
  }

  #findFreeLinkNumber(): number | undefined {
    const taken = new Set([...this.#partners.values()].map(({ number }) => number))
    for (let number = 1; number <= this.#deps.linksMax; number++) if (!taken.has(number)) return number
    return undefined
  }
}
