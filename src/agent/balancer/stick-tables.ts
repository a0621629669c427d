/** Shares the stick tables with the other balancers, through the agents' port (docs/decisions/0032). */
import type { Duplex } from 'node:stream'
import { backoffMs, type Clock, type Log, messageOf, sleep } from '../../base/tools/index.ts'
import type { BalancerStreams } from '../../cluster/peers/index.ts'
import { otherBalancers } from '../../cluster/tags/index.ts'
import type { RaisedAlert } from '../../operator/diagnostics/index.ts'
import type { Balancer, TableLink } from '../../balancer/haproxy/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'

interface StickTablesDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Pick<Serf, 'members' | 'local' | 'onChange'>
  readonly balancer: Pick<Balancer, 'hasSharedTables' | 'onReceipt'>
  /**
   * The streams to other balancers. Undefined if the keys are missing. Then no table is shared, and an
   * alert is raised.
   */
  readonly streams: BalancerStreams | undefined
  readonly linksMax: number
  /** Connects a stream to HAProxy's peer link with this number. */
  readonly link: (stream: Duplex, number: number) => TableLink
}

/** Another member with the role of a balancer. It may lack the balancer key. */
interface Partner {
  /**
   * Since when this balancer may be missing table entries of the partner. Undefined while it is in
   * sync.
   */
  behindSinceMs: number | undefined
  /**
   * The number of the partner's link. It never changes, because HAProxy remembers for each link what it
   * has sent.
   */
  number?: number
  link?: TableLink | undefined
  readonly gone: AbortController
}

/** The pause before the next attempt to link. It doubles while the attempts fail. */
const RETRY_BACKOFF = { minMs: 20, maxMs: 1_000 }
/**
 * How long this balancer waits for a partner's table entries. Then it raises an alert and stops
 * waiting.
 */
const GRACE_PERIOD_MS = 10_000

/**
 * Keeps a link to each other balancer while HAProxy has shared stick tables. In each pair of balancers,
 * the balancer whose name sorts first opens the link.
 */
export class StickTables {
  readonly #deps: StickTablesDeps
  readonly #partners = new Map<string, Partner>()

  constructor(deps: StickTablesDeps) {
    this.#deps = deps
  }

  /** @returns a function that ends all links */
  start(): () => void {
    const { serf, balancer, streams } = this.#deps
    const subscriptions = [
      serf.onChange(() => this.#update()),
      balancer.onReceipt(() => this.#update()),
    ]
    if (streams !== undefined) streams.accept = name => this.#accept(name)
    this.#update()
    return () => {
      for (const unsubscribe of subscriptions) unsubscribe()
      if (streams !== undefined) streams.accept = undefined
      this.#setPartners([])
    }
  }

  /**
   * Returns the balancers whose table entries this balancer is still waiting for, for example after its
   * start. It waits at most 10 s for each.
   */
  learningFrom(): string[] {
    return [...this.#partners]
      .filter(([, partner]) => partner.behindSinceMs !== undefined && !this.#isOverdue(partner))
      .map(([name]) => name)
  }

  alerts(): RaisedAlert[] {
    const silent = [...this.#partners].filter(([, partner]) => this.#isOverdue(partner))
    if (silent.length === 0) return []
    return [{ code: 'stick-tables-unshared', silent: silent.map(([name]) => name).sort() }]
  }

  #isOverdue({ behindSinceMs }: Partner): boolean {
    return behindSinceMs !== undefined && this.#deps.clock.nowMs() - behindSinceMs >= GRACE_PERIOD_MS
  }

  #update(): void {
    const { serf, balancer } = this.#deps
    if (!balancer.hasSharedTables()) return this.#setPartners([])
    // A link stays while it works, whatever the cluster says about its member.
    const linked = [...this.#partners].filter(([, { link }]) => link !== undefined)
    this.#setPartners([...otherBalancers(serf), ...linked.map(([name]) => name)])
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
        if (await this.#link(partner, await streams.open(name, signal))) pauses = 0
      } catch (failure) {
        if (!isLogged && this.#isOverdue(partner))
          log.warn(
            { balancer: name, reason: messageOf(failure) },
            'cannot share stick tables with a peer',
          )
      }
      isLogged = this.#isOverdue(partner)
      await sleep(clock, backoffMs(RETRY_BACKOFF, pauses++), signal).catch(() => undefined)
    }
  }

  #accept(name: string): ((stream: Duplex) => void) | undefined {
    const partner = this.#partners.get(name)
    return partner && (stream => void this.#link(partner, stream))
  }

  /**
   * Runs a link over `stream`, and resolves when the link has ended.
   * @returns true if HAProxy has learned the partner's entries over this link
   */
  async #link(partner: Partner, stream: Duplex): Promise<boolean> {
    const number = partner.number ?? this.#freeNumber()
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
    this.#update()
    return hasWorked
  }

  #freeNumber(): number | undefined {
    const taken = new Set([...this.#partners.values()].map(({ number }) => number))
    for (let number = 1; number <= this.#deps.linksMax; number++) if (!taken.has(number)) return number
    return undefined
  }
}
