/**
 * Manages one address that `failover.hook` moves between load balancers: either a hosting provider's
 * floating IP, or the DNS records of the domains.
 */
import { messageOf, listStableIpv6Addresses } from '../../../base/tools/index.ts'
import type { Election } from '../election.ts'
import { callHook } from '../hook.ts'
import { HookFailover, type HookFailoverDeps } from '../hook-failover.ts'
import { type HostAddress, isIpv6 } from '../place.ts'
import { type AddressSettings, DNS } from '../schema.ts'
import type { Partition } from '../partition.ts'
import type { AddressFacts, WantedVip } from '../view.ts'
import * as network from './network.ts'

export interface HookedAddressDeps extends Omit<HookFailoverDeps, 'call'> {
  readonly node: { readonly name: string; readonly ip: string }
  readonly split: () => Partition | undefined
  readonly settings: () => AddressSettings
  /** Returns the domains of all pools. */
  readonly domains: () => readonly string[]
}

const PLACE_PAUSE_MS = 500
const RETRY_MS = 5_000

export class HookedAddress {
  readonly ip: string
  readonly election: Election
  readonly failover: HookFailover
  readonly #deps: HookedAddressDeps
  #addresses: readonly HostAddress[] = []
  #placing: Promise<void> | undefined
  #placeAtMs = -Infinity

  constructor(election: Election, deps: HookedAddressDeps) {
    this.ip = election.ip
    this.election = election
    this.failover = new HookFailover(election, { ...deps, call: callHook })
    this.#deps = deps
  }

  /**
   * Returns the current state of the address on this host, as input for the election.
   * @param hostAddresses every IP address that is assigned to this host
   */
  observe(hostAddresses: readonly HostAddress[], nowMs: number): AddressFacts {
    this.#addresses = hostAddresses
    return this.failover.observe(this.#publicIps()[0], this.#deps.settings().failover.drain, nowMs)
  }

  /**
   * Applies the election's decision.
   * @param canWork false if required programs or privileges are missing
   */
  applyElectionDecision(wanted: WantedVip, _: AddressFacts, canWork: boolean, nowMs: number): void {
    const { settings, domains, node, split } = this.#deps
    const { ip } = this
    if (canWork && ip !== DNS) this.#reconcileInterfaces(nowMs)
    // `command` is null if the hook was removed from the configuration, in which case this address is
    // about to be removed too.
    const { hook: command, env } = settings().failover
    const input =
      canWork && command !== null
        ? { command, env, ip, node: node.name, publicIps: this.#publicIps(), domains: domains() }
        : undefined
    this.failover.apply(wanted, split(), input, nowMs)
  }

  /**
   * Stops the background work. The address stays on the host, so that the next agent can take it over.
   */
  async detach(): Promise<void> {
    await Promise.all([this.failover.hook.stop(), this.#placing])
  }

  /** Notifies the hook that the address is being released, and removes the address from this host. */
  async release(): Promise<void> {
    await this.failover.hook.release()
    await this.detach()
    if (this.ip !== DNS) await network.releaseAddress(this.ip)
  }

  /**
   * Keeps the floating IP on the loopback interface, so that this load balancer accepts the traffic
   * whenever the hosting provider routes that IP to it. The active load balancer also assigns the
   * floating IP to its external interface, because some networks use ARP to find the host that has it.
   */
  #reconcileInterfaces(nowMs: number): void {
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
    // Pause even after a successful attempt. While an interface's link is down, its addresses aren't
    // listed, so the IP address would appear to be missing and would be added again on every pass.
    this.#placeAtMs = nowMs + PLACE_PAUSE_MS
    this.#placing = Promise.all(changes)
      .then(
        () => undefined,
        (failure: unknown) => {
          log.warn({ address: ip, reason: messageOf(failure) }, 'a command failed; trying again')
          this.#placeAtMs = clock.nowMs() + RETRY_MS
        },
      )
      .finally(() => (this.#placing = undefined))
  }

  #publicIps(): readonly string[] {
    const { node, settings } = this.#deps
    const { public_ips } = settings().failover
    if (public_ips.length === 0) return [node.ip]
    // If `public_ips` has no IPv6 address, add a detected one, because the host may have gained IPv6
    // since the last deploy. Otherwise the hook would delete a working DNS record.
    return public_ips.some(isIpv6)
      ? public_ips
      : [
          ...public_ips,
          ...listStableIpv6Addresses()
            .filter(ip => ip !== this.ip)
            .slice(0, 1),
        ]
  }
}
