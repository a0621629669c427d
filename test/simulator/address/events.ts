/** The faults and planned events of a randomized test. All of them are temporary. */
import { type Host, IP, POOLS } from './host.ts'
import type { Site, Way } from './site.ts'

/** Starts a fault, and returns a function that repairs it. */
type Fault = (host: Host, site: Site) => () => void

export const FAULTS = {
  'loses power': host => {
    host.cutPower()
    return () => host.boot()
  },
  freezes: host => {
    if (host.power === 'on') host.power = 'frozen'
    return () => host.power === 'frozen' && (host.power = 'on')
  },
  'loses its cable': host => {
    host.hasCable = false
    return () => (host.hasCable = true)
  },
  'loses its agent': host => {
    host.killAgent()
    return () => host.startAgent()
  },
  'loses keepalived': host => {
    host.killKeepalived()
    return () => undefined
  },
  'loses HAProxy': host => setHaproxy(host, 'down'),
  'gets no response from HAProxy': host => setHaproxy(host, 'unresponsive'),
  'loses a pool': host => setLivePools(host, POOLS - 1),
  'loses all servers': host => setLivePools(host, 0),
  'is drained': host => {
    host.isDrained = true
    return () => (host.isDrained = false)
  },
  'and the others lose VRRP': (_, site) => close(site, ['vrrp']),
  'and the others lose their reports': (_, site) => close(site, ['reports']),
  'and the others are split': (_, site) => close(site, ['vrrp', 'reports']),
} satisfies Record<string, Fault>

/**
 * The actions that an operator performs. `Operator` never drains, reboots or upgrades all load
 * balancers at once, so that one of them can always hold the virtual IP.
 */
export const PLANNED = ['move', 'two moves', 'drain', 'reboot', 'upgrade'] as const

const RETRY_MS = 250
const MOVE_WAIT_MS = 15_000

export class Operator {
  readonly #site: Site
  readonly #isForced: boolean
  /** The load balancers that are being drained, rebooted or upgraded. */
  readonly #busy = new Set<Host>()

  /** @param isForced if true, switchovers don't wait for the previous one, as with `--yes` */
  constructor(site: Site, isForced: boolean) {
    this.#site = site
    this.#isForced = isForced
  }

  perform(event: (typeof PLANNED)[number], host: Host, other: Host): void {
    const site = this.#site
    const { clock, random } = site
    if (event === 'move' || event === 'two moves') this.moveTo(other)
    if (event === 'two moves') clock.after(random.below(600), () => this.moveTo(host))
    if (event.includes('move') || this.#busy.has(host) || this.#busy.size + 1 >= site.hosts.length)
      return
    site.say(`${event} of ${host.name}`)
    this.#busy.add(host)
    const after = (delayMs: number, repair: () => void) =>
      clock.after(delayMs, () => {
        repair()
        clock.after(3_000, () => this.#busy.delete(host))
      })
    if (event === 'drain') after(random.below(15_000), FAULTS['is drained'](host))
    if (event === 'upgrade') after(200 + random.below(1_500), FAULTS['loses its agent'](host))
    if (event === 'reboot') host.stop(() => after(random.below(5_000), () => host.boot()))
  }

  /**
   * Simulates `muster move-address`: sends the request to the active load balancer, and retries while
   * another switchover is in progress.
   */
  moveTo(to: Host, untilMs = this.#site.clock.nowMs() + MOVE_WAIT_MS): void {
    const { clock } = this.#site
    const [active] = this.#site.active()
    if (active?.power !== 'on' || (this.#isForced && this.#busy.has(to))) return
    const request = { ip: IP, to: to.name, isForced: this.#isForced }
    const result = active.agent?.election.beginMove(request, clock.nowMs())
    active.pass()
    const mustWait = result !== undefined && 'code' in result && result.code === 'move-running'
    if (mustWait && clock.nowMs() < untilMs) clock.after(RETRY_MS, () => this.moveTo(to, untilMs))
  }
}

function setHaproxy(host: Host, state: Host['haproxy']): () => void {
  host.haproxy = state
  host.pass()
  return () => (host.haproxy = 'running')
}

function setLivePools(host: Host, livePools: number): () => void {
  host.livePools = livePools
  return () => (host.livePools = POOLS)
}

function close({ closed }: Site, ways: readonly Way[]): () => void {
  for (const way of ways) closed.add(way)
  return () => closed.clear()
}
