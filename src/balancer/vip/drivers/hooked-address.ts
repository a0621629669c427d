/** One address that `failover.hook` moves: a provider's floating address, or the names in DNS. */
import { type Clock, type Log, messageOf, stableIpv6s } from '../../../base/tools/index.ts'
import type { Election } from '../election.ts'
import { FailoverHook, type HookFailure } from '../hook.ts'
import type { LocalBalancer } from '../local-balancer.ts'
import { type HostAddress, isIpv6 } from '../place.ts'
import type { Other } from '../report.ts'
import { ReportedVrrp } from '../reported-vrrp.ts'
import { type AddressSettings, DNS } from '../schema.ts'
import type { AddressFacts, WantedVip } from '../view.ts'
import * as network from './network.ts'

export interface HookedAddressDeps {
  readonly clock: Clock
  readonly log: Log
  readonly node: { readonly name: string; readonly ip: string }
  readonly balancer: Pick<LocalBalancer, 'others' | 'isStarting' | 'livePools'>
  /** Asks for another pass. */
  readonly wake: () => void
  readonly hasMajority: () => boolean
  /** Returns the cluster address of a failed balancer that needs a server on this side. Otherwise undefined. */
  readonly dependentIpOf: (node: string) => string | undefined
  readonly settings: () => AddressSettings
  /** Returns the host names of all pools. */
  readonly domains: () => readonly string[]
  /** Returns a port on which the balancers take requests. */
  readonly port: () => number | undefined
}

/** The time in which HAProxy must answer at its public address. A lost SYN is sent again after 1 s. */
const PROBE_MS = 1_500
const PROBE_PAUSE_MS = 500
/** The time that a provider gets to spread a change after the hook has ended. */
export const SPREAD_MS = 10_000
const RETRY_MS = 5_000

export class HookedAddress {
  readonly ip: string
  readonly election: Election
  readonly #deps: HookedAddressDeps
  readonly #vrrp: ReportedVrrp
  readonly #hook: FailoverHook
  #wanted: WantedVip | undefined
  #addresses: readonly HostAddress[] = []
  #probing: Promise<void> | undefined
  /** The last probe of a silent balancer, which began at `atMs`. */
  #probe: { readonly node: string; readonly atMs: number; readonly serves: boolean } | undefined
  #placing: Promise<void> | undefined
  #placeAtMs = -Infinity

  constructor(election: Election, deps: HookedAddressDeps) {
    const { clock, log, node, wake } = deps
    this.ip = election.ip
    this.election = election
    this.#deps = deps
    this.#vrrp = new ReportedVrrp(node.name, election.isActive, clock.nowMs())
    this.#hook = new FailoverHook({ clock, log, onEnd: wake })
  }

  get failure(): HookFailure | undefined {
    return this.#hook.failure
  }

  /** @param all the addresses of this host */
  observe(all: readonly HostAddress[], nowMs: number): AddressFacts {
    this.#addresses = all
    const { forwardTo } = this.#wanted ?? {}
    const isDns = this.ip === DNS
    return {
      vrrp: this.#vrrp.facts,
      hasAddress: this.#vrrp.hasAddress,
      source: this.#publicIps()[0],
      hasSource: true,
      isUnanswered: true, // a provider's network does not answer ARP truly
      // With DNS, old connections need no help. A provider would drop forwarded packets.
      forwarding: forwardTo && { to: forwardTo.node, works: isDns },
      counted: this.#haveVisitorsMoved(nowMs) ? { open: 0, atMs: nowMs } : undefined,
      oldestSinceMs: undefined,
      obstacle: isDns ? undefined : 'hook',
      routedSinceMs: this.#hook.routedSinceMs,
    }
  }

  /** Carries out the election's decision. @param canWork false if programs or rights are missing */
  apply(wanted: WantedVip, _: AddressFacts, canWork: boolean, nowMs: number): void {
    const { balancer, clock, wake, settings, domains, node: self } = this.#deps
    const { ip, election } = this
    const others = balancer.others.of(ip, nowMs)
    const silent = others.find(
      ({ node, isFresh, role }) => !isFresh && role === 'active' && node === election.active.last,
    )
    // A backup that has lost all servers together with the active balancer is likely the one that is cut off.
    const isCutOff = (silent?.livePools ?? 0) > 0 && balancer.livePools === 0
    const isServing =
      silent !== undefined && !election.isActive && (this.#mayServe(silent, nowMs) || isCutOff)
    const hasChanged = this.#vrrp.step(wanted, others, isServing, nowMs)
    if (hasChanged || wanted.forwardTo?.node !== this.#wanted?.forwardTo?.node) clock.after(0, wake)
    this.#wanted = wanted
    if (!canWork) return
    if (ip !== DNS) this.#place(nowMs)
    const { hook: command, env } = settings().failover
    if (command === null) return // the hook was removed, and the address goes with it
    const input = {
      command,
      env,
      ip,
      node: self.name,
      publicIps: this.#publicIps(),
      domains: domains(),
    }
    const unheard = others.filter(({ node, isFresh }) => !isFresh && balancer.others.isMember(node))
    const isOutvoted = ({ node }: Other) =>
      balancer.others.members.get(node) === 'failed' && this.#deps.hasMajority()
    this.#hook.follow(input, {
      isActive: election.isActive,
      isContested:
        balancer.isStarting || others.some(({ isFresh, role }) => isFresh && role === 'active'),
      isSplit: !unheard.every(isOutvoted),
      hasServers: balancer.livePools > 0,
    })
  }

  /** Ends the work in the background. The address stays for the next agent. */
  async detach(): Promise<void> {
    await Promise.all([this.#hook.stop(), this.#probing, this.#placing])
  }

  /** Tells the hook, and removes the address from this host. */
  async release(): Promise<void> {
    await this.#hook.release()
    await this.detach()
    if (this.ip !== DNS) await network.releaseAddress(this.ip)
  }

  /**
   * Asks a silent balancer as a visitor would, because only its agent or the tunnel may be down.
   * If that balancer needs a server on this side, and this one serves as many pools, the probe uses the tunnel.
   * @returns false once it has not answered
   */
  #mayServe({ node, source, heardAtMs, livePools }: Other, nowMs: number): boolean {
    const { port: portOf, wake, balancer, dependentIpOf } = this.#deps
    const [last, port] = [this.#probe, portOf()]
    const ip = (balancer.livePools >= livePools ? dependentIpOf(node) : undefined) ?? source
    if (ip === undefined || port === undefined) return false
    const isCurrent = last?.node === node && last.atMs > heardAtMs
    if (!isCurrent || nowMs - last.atMs >= PROBE_PAUSE_MS)
      this.#probing ??= network.answersVisitors({ ip, port }, PROBE_MS).then(serves => {
        this.#probe = { node, atMs: nowMs, serves }
        this.#probing = undefined
        wake()
      })
    return !isCurrent || last.serves
  }

  /** True once no visitor comes here any more. With DNS, `failover.drain` stands for the TTL. */
  #haveVisitorsMoved(nowMs: number): boolean {
    const { balancer, settings } = this.#deps
    const waitMs = SPREAD_MS + (this.ip === DNS ? settings().failover.drain : 0)
    return balancer.others
      .of(this.ip, nowMs)
      .some(({ isFresh, active }) => isFresh && (active?.routedForMs ?? -1) >= waitMs)
  }

  /**
   * Keeps a floating address on `lo`, so that each balancer serves whatever the provider sends. The active one also
   * has it on an interface, because some networks ask by ARP.
   */
  #place(nowMs: number): void {
    const { clock, log, settings } = this.#deps
    const { ip } = this
    if (this.#placing !== undefined || nowMs < this.#placeAtMs) return
    const [publicIp] = this.#publicIps()
    const outside =
      settings().failover.interface ?? this.#addresses.find(own => own.ip === publicIp)?.interface
    const wanted = [
      ...(isIpv6(ip) || network.ensureArpSettings() ? ['lo'] : []),
      ...(this.election.isActive && outside !== undefined ? [outside] : []),
    ]
    const present = this.#addresses.filter(own => own.ip === ip).map(own => own.interface)
    const changes = [
      ...wanted.filter(name => !present.includes(name)).map(name => network.addAddress(ip, name)),
      ...present.filter(name => !wanted.includes(name)).map(name => network.removeAddress(ip, name)),
    ]
    if (changes.length === 0) return
    // An interface without a cable does not show its addresses.
    this.#placeAtMs = nowMs + PROBE_PAUSE_MS
    this.#placing = Promise.all(changes)
      .then(
        () => undefined,
        (failure: unknown) => {
          log.warn({ address: ip, reason: messageOf(failure) }, 'a command failed; Muster tries again')
          this.#placeAtMs = clock.nowMs() + RETRY_MS
        },
      )
      .finally(() => (this.#placing = undefined))
  }

  #publicIps(): readonly string[] {
    const { node, settings } = this.#deps
    const { public_ips } = settings().failover
    if (public_ips.length === 0) return [node.ip]
    // IPv6 may have come since the last deploy. Without it, a hook would delete a record that works.
    return public_ips.some(isIpv6)
      ? public_ips
      : [
          ...public_ips,
          ...stableIpv6s()
            .filter(ip => ip !== this.ip)
            .slice(0, 1),
        ]
  }
}
