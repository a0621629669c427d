/**
 * A small model of one keepalived instance. It implements the VRRP state machine from RFC 5798, section
 * 6.4, with unicast peers.
 */
import type { Timer } from '../../../src/base/tools/index.ts'
import type { AddressFacts } from '../../../src/balancer/vip/index.ts'

export const INTERVAL_MS = 100

export interface VrrpHost {
  readonly source: string
  nowMs(): number
  after(delayMs: number, fn: () => void): Timer
  send(to: string, priority: number): void
  /** Sends a gratuitous ARP, which directs the clients to this host. */
  announce(): void
  onChange(): void
}

type State = 'MASTER' | 'BACKUP' | 'FAULT'

/** The value of `garp_master_refresh` in the keepalived configuration that Muster generates. */
const REFRESH_MS = 5_000

export class Vrrp {
  readonly #host: VrrpHost
  #state: State = 'FAULT'
  #sinceMs: number
  #priority = 0
  #peers: readonly string[] = []
  #isArmed = false
  #announcedAtMs = 0
  #timer: Timer | undefined

  constructor(host: VrrpHost) {
    this.#host = host
    this.#sinceMs = host.nowMs()
  }

  get hasAddress(): boolean {
    return this.#state === 'MASTER' && this.#isArmed
  }

  get facts(): AddressFacts['vrrp'] {
    return { state: this.#state, sinceMs: this.#sinceMs, isArmed: this.#isArmed }
  }

  /** Reloads the configuration if it has changed. The VRRP state is preserved. */
  configure(peers: readonly string[], isArmed: boolean): void {
    if (peers.join() === this.#peers.join() && isArmed === this.#isArmed) return
    const hadAddress = this.hasAddress
    this.#peers = peers
    this.#isArmed = isArmed
    this.#sinceMs = this.#host.nowMs()
    if (!hadAddress) this.#announce()
    this.#host.onChange()
  }

  /** Priority 0 takes the instance out of the election. If it is the master, it notifies its peers. */
  setPriority(priority: number): void {
    this.#priority = priority
    if (priority === 0 && this.#state === 'MASTER') this.#send()
    if ((priority === 0) !== (this.#state === 'FAULT')) this.#enter(priority === 0 ? 'FAULT' : 'BACKUP')
  }

  receive(from: string, priority: number): void {
    if (this.#state === 'FAULT' || !this.#peers.includes(from)) return
    if (this.#state === 'BACKUP') {
      if (priority === 0) this.#waitForMaster(0)
      else if (priority >= this.#priority) this.#waitForMaster(3)
    } else if (priority > this.#priority || (priority === this.#priority && from > this.#host.source))
      this.#enter('BACKUP')
    else this.#announce()
  }

  /** Kills the process without notifying the peers. */
  kill(): void {
    this.#timer?.cancel()
  }

  #enter(state: State): void {
    this.#timer?.cancel()
    this.#state = state
    this.#sinceMs = this.#host.nowMs()
    if (state === 'BACKUP') this.#waitForMaster(3)
    if (state === 'MASTER') this.#advertise()
    this.#announce()
    this.#host.onChange()
  }

  #waitForMaster(intervals: number): void {
    const skew = (256 - this.#priority) / 256
    this.#timer?.cancel()
    this.#timer = this.#host.after((intervals + skew) * INTERVAL_MS, () => this.#enter('MASTER'))
  }

  #advertise(): void {
    this.#send()
    if (this.#host.nowMs() - this.#announcedAtMs >= REFRESH_MS) this.#announce()
    this.#timer = this.#host.after(INTERVAL_MS, () => this.#advertise())
  }

  #send(): void {
    for (const peer of this.#peers) this.#host.send(peer, this.#priority)
  }

  #announce(): void {
    if (!this.hasAddress) return
    this.#announcedAtMs = this.#host.nowMs()
    this.#host.announce()
  }
}
