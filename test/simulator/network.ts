import type { Random } from '../../src/base/tools/index.ts'
import type { VirtualClock } from './virtual-clock.ts'

/** The range of the random one-way delay, as on a LAN. Packets can therefore arrive out of order. */
const DELAY_MS = [0.2, 2] as const

export interface NetworkConfig {
  /**
   * The fraction of packets that are lost, from 0 (the default) to 1. This doesn't affect streams,
   * because TCP retransmits lost packets.
   */
  readonly loss?: number
}

/**
 * A network partition that drops messages from the hosts in `inside` to all other hosts. Unless
 * `oneWay` is set, it also drops messages in the opposite direction.
 */
interface Cut {
  readonly inside: ReadonlySet<string>
  readonly oneWay: boolean
}

/**
 * Delivers packets and streams between hosts. Can lose, delay and reorder packets, and can be
 * partitioned.
 */
export class SimulatedNetwork {
  readonly #clock: VirtualClock
  readonly #random: Random
  readonly #islands = new Map<string, number>()
  readonly #cuts = new Set<Cut>()
  #loss: number

  constructor(clock: VirtualClock, random: Random, config: NetworkConfig = {}) {
    this.#clock = clock
    this.#random = random
    this.#loss = config.loss ?? 0
  }

  set loss(share: number) {
    this.#loss = share
  }

  /**
   * Partitions the network into groups of hosts that can't reach each other. The hosts that aren't
   * listed form one more group.
   */
  cut(...islands: readonly (readonly string[])[]): void {
    this.#islands.clear()
    for (const [island, hosts] of islands.entries())
      for (const host of hosts) this.#islands.set(host, island)
  }

  heal(): void {
    this.#islands.clear()
    this.#cuts.clear()
  }

  /**
   * Cuts `hosts` off from the other hosts, in addition to any existing partitions.
   * @param oneWay if true, only messages from `hosts` to the other hosts are lost
   * @returns a function that ends this partition
   */
  sever(hosts: Iterable<string>, oneWay = false): () => void {
    const cut = { inside: new Set(hosts), oneWay }
    this.#cuts.add(cut)
    return () => void this.#cuts.delete(cut)
  }

  /** Whether messages from `a` reach `b`. */
  connected(a: string, b: string): boolean {
    if (this.#islands.get(a) !== this.#islands.get(b)) return false
    for (const { inside, oneWay } of this.#cuts) {
      if (inside.has(a) ? !inside.has(b) : !oneWay && inside.has(b)) return false
    }
    return true
  }

  /** Sends a packet. It arrives once or not at all. */
  packet(from: string, to: string, arrive: () => void): void {
    if (!this.connected(from, to) || this.#random.float() < this.#loss) return
    this.#later(() => this.connected(from, to), arrive)
  }

  /** Sends data over a stream. The data is lost unless both hosts can reach each other. */
  stream(from: string, to: string, arrive: () => void): void {
    const open = () => this.connected(from, to) && this.connected(to, from)
    if (open()) this.#later(open, arrive)
  }

  #later(open: () => boolean, arrive: () => void): void {
    const [min, max] = DELAY_MS
    this.#clock.after(min + this.#random.float() * (max - min), () => {
      if (open()) arrive()
    })
  }
}
