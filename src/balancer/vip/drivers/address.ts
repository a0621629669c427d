/**
 * Manages one virtual IP on this host: observes the kernel's network state, and applies the election's
 * decisions.
 */
import { type Address, type Clock, hasProgram, type Log, messageOf } from '../../../base/tools/index.ts'
import type { Keepalived } from './keepalived.ts'
import * as network from './network.ts'
import type { Election } from '../election.ts'
import type { VrrpInstance } from '../config-text.ts'
import { type HostAddress, isIpv6, type VipInterface } from '../place.ts'
import type { AddressProblem, HandoverBlocker } from '../status.ts'
import type { AddressFacts, WantedVip } from '../view.ts'
import { Watchdog } from '../watchdog.ts'

export interface AddressDeps {
  readonly clock: Clock
  readonly log: Log
  readonly keepalived: Keepalived
  /** Requests another pass of the control loop. */
  readonly wake: () => void
  /** Returns true if HAProxy is bound to this address and port. */
  readonly isFrontend: (address: Address) => boolean
  /**
   * Makes HAProxy close each connection after its next response. Resolves to false if the call should
   * be retried.
   */
  readonly endKeepAlive: () => Promise<boolean>
  /**
   * Returns the age of each HAProxy client's request in milliseconds, keyed by the client's `ip:port`.
   */
  readonly requestAges: () => Promise<ReadonlyMap<string, number>>
}

const COUNT_EVERY_MS = 400
const PROBE_EVERY_MS = 1_000
const CHECK_EVERY_MS = 5_000
const TABLE_CHECK_EVERY_MS = 1_000
/**
 * Above this number of connections, request ages are not read, because HAProxy would take too long to
 * list them.
 */
const AGES_CONNECTIONS_MAX = 2_000
const TIME_WAIT_MS = 60_000

type Job =
  'probe' | 'count' | 'ages' | 'check' | 'loopback' | 'remove' | 'table' | 'keep-alive' | 'forget'

export class SharedAddress {
  readonly ip: string
  readonly election: Election
  readonly watchdog = new Watchdog()
  /**
   * The interface and source IP that were last found for this virtual IP. They are kept while the
   * interface is down, because keepalived waits for it to come up again.
   */
  place: VipInterface | undefined
  routerId = 0
  isPlaced = false
  readonly #deps: AddressDeps
  readonly #running = new Map<Job, Promise<void>>()
  readonly #dueAtMs = new Map<Job, number>()
  #wanted: WantedVip | undefined
  /** The interface, other than `lo`, to which the virtual IP is currently assigned. */
  #assignedInterface: string | undefined
  #hasSource = false
  #wasActive: boolean
  #isOnLoopback = false
  /** The result of the last ARP probe. `mac` is undefined if no other machine responded. */
  #owner: { readonly mac: string | undefined } | undefined
  #counted: { readonly clients: readonly string[]; readonly atMs: number } | undefined
  #oldestSinceMs: number | undefined
  /**
   * The nftables forwarding table that is currently loaded. It starts as `unknown`, because a previous
   * agent may have left a table behind.
   */
  #table:
    | { readonly to: string; readonly via: string; readonly works: boolean }
    | 'unknown'
    | undefined = 'unknown'
  #obstacle: HandoverBlocker | undefined
  #staleSocketsUntilMs = 0
  #mustEndKeepAlive = false

  constructor(election: Election, deps: AddressDeps) {
    this.ip = election.ip
    this.election = election
    this.#wasActive = election.isActive
    this.#deps = deps
  }

  get #hasAddress(): boolean {
    return this.#assignedInterface !== undefined
  }

  /**
   * Returns the current state of the virtual IP on this host, as input for the election.
   * @param hostAddresses every IP address that is assigned to this host
   */
  observe(hostAddresses: readonly HostAddress[], nowMs: number): AddressFacts {
    const assignments = hostAddresses.filter(({ ip }) => ip === this.ip)
    this.#assignedInterface = assignments.find(address => address.interface !== 'lo')?.interface
    this.#isOnLoopback = assignments.some(address => address.interface === 'lo')
    const hadSource = this.#hasSource
    this.#hasSource = hostAddresses.some(({ ip }) => ip === this.place?.source)
    if (this.#hasSource && !hadSource) this.#dueAtMs.delete('check')
    return {
      vrrp: this.#deps.keepalived.findInstanceState(this.ip),
      hasAddress: this.#hasAddress,
      source: this.place?.source,
      hasSource: this.#hasSource,
      isUnanswered: this.#owner !== undefined && this.#owner.mac === undefined,
      forwarding: this.#table === 'unknown' ? undefined : this.#table,
      counted: this.#counted && { open: this.#counted.clients.length, atMs: this.#counted.atMs },
      oldestSinceMs: this.#oldestSinceMs,
      obstacle: this.#obstacle ?? (nowMs < this.#staleSocketsUntilMs ? 'no-socket-destroy' : undefined),
    }
  }

  /**
   * Applies the election's decision. Slow jobs run in the background, and trigger another pass when
   * they finish.
   * @param canWork false if required programs or privileges are missing
   */
  applyElectionDecision(wanted: WantedVip, facts: AddressFacts, canWork: boolean, nowMs: number): void {
    const { ip, place, election } = this
    const { isVerified, isDraining } = election.memory
    this.#wanted = wanted
    if (this.#wasActive !== election.isActive) this.#handleRoleChange()
    const isWatched = canWork && isVerified && this.isPlaced
    const mustRemove = this.watchdog.compareWithInterface(facts, wanted, isWatched, nowMs)
    if (!canWork || place === undefined) return
    this.#startJob('check', CHECK_EVERY_MS, () => this.#detectDrainObstacle(place))
    if (!isVerified) return this.#probeForOtherOwner(place)
    this.#reconcileLoopback()
    if (mustRemove)
      this.#startJob('remove', 0, () =>
        network.removeAddress(ip, this.#assignedInterface ?? place.interface),
      )
    this.#reconcileForwardingTable(wanted, place)
    if (wanted.needsCount && this.#obstacle !== 'no-ss')
      this.#startJob('count', COUNT_EVERY_MS, () => this.#countConnections())
    const clients = this.#counted?.clients ?? []
    if (isDraining && clients.length > 0) this.#speedUpAndTrackDrain(clients)
  }

  /**
   * Returns keepalived's VRRP instance for this virtual IP. Returns undefined until an interface has
   * been found and the first decision has been applied.
   */
  buildVrrpInstance(): VrrpInstance | undefined {
    const { ip, place, routerId } = this
    if (place === undefined || this.#wanted === undefined) return undefined
    const peers = this.#wanted.peers.filter(peer => peer !== place.source)
    const { isArmed, isAnnounced } = this.#wanted
    return { ip, ...place, routerId, peers, isArmed, isAnnounced }
  }

  problems(nowMs: number): AddressProblem[] {
    if (this.watchdog.hasRemovedForeignAddress(nowMs)) return [{ code: 'vip-removed', ip: this.ip }]
    const mac = this.#hasAddress ? undefined : this.#owner?.mac
    const isTaken = !this.election.memory.isVerified && (this.#hasAddress || mac !== undefined)
    return isTaken ? [{ code: 'vip-taken', ip: this.ip, mac }] : []
  }

  /**
   * Resets the connections that are still open on this host after the virtual IP has moved away. Once
   * this load balancer stops, their packets are no longer forwarded, so HAProxy would otherwise wait
   * for them.
   */
  async resetOldConnections(): Promise<void> {
    const { isActive, memory } = this.election
    const hasSome = memory.isDraining || (this.#counted?.clients.length ?? 0) > 0
    if (hasSome && !isActive) await network.resetConnections(this.ip)
  }

  /**
   * Waits for all background jobs to finish. The virtual IP stays on the host, so that the next agent
   * can take it over.
   */
  async detach(): Promise<void> {
    await Promise.all(this.#running.values())
  }

  /**
   * Removes the virtual IP and its nftables table from this host. Call this only after keepalived has
   * dropped the VRRP instance for the virtual IP.
   */
  async release(): Promise<void> {
    await this.detach()
    if (this.election.memory.isVerified) await network.releaseAddress(this.ip)
  }

  #handleRoleChange(): void {
    this.#wasActive = this.election.isActive
    this.#counted = undefined
    this.#oldestSinceMs = undefined
    this.#mustEndKeepAlive = !this.election.isActive
    // On becoming active, destroy the TIME_WAIT sockets that this host's old connections left behind. A
    // client may have since reused its port for a connection to another load balancer. If that load
    // balancer crashed, the client should now get a TCP reset from this host, but the old socket would
    // intercept its packets and leave it hanging.
    if (this.election.isActive && this.#obstacle !== 'no-ss')
      this.#startJob('forget', 0, async () => {
        await network.destroyTimeWaitSockets(this.ip)
      })
  }

  /** Sends an ARP probe to find out whether another machine is using the virtual IP. */
  #probeForOtherOwner(place: VipInterface): void {
    if (this.#hasAddress || !this.isPlaced) this.#owner = undefined
    else
      this.#startJob('probe', this.#owner?.mac === undefined ? 0 : PROBE_EVERY_MS, async () => {
        this.#owner = { mac: await network.findOwnerMac(this.ip, place, this.#deps.clock) }
      })
  }

  #reconcileLoopback(): void {
    const { ip } = this
    // Keep the virtual IP on `lo` only if the ARP settings are correct. Otherwise every load balancer
    // would respond to ARP requests for it.
    const isSafe = isIpv6(ip) || network.ensureArpSettings()
    if (isSafe !== this.#isOnLoopback)
      this.#startJob('loopback', 0, () =>
        isSafe ? network.addAddress(ip, 'lo') : network.removeAddress(ip, 'lo'),
      )
  }

  #reconcileForwardingTable({ forwardTo }: WantedVip, place: VipInterface): void {
    const { ip } = this
    const table = this.#table
    const via = forwardTo?.source
    if (forwardTo === undefined || via === undefined) {
      if (table === undefined || this.#running.has('table')) return
      this.#dueAtMs.delete('table')
      return this.#startJob('table', 0, async () => {
        if (hasProgram('nft')) await network.setForwardingTable(ip, undefined).catch(() => undefined)
        this.#table = undefined
      })
    }
    const isSame = typeof table === 'object' && table.to === forwardTo.node && table.via === via
    if (!isSame) this.#dueAtMs.delete('table')
    this.#startJob('table', TABLE_CHECK_EVERY_MS, async () => {
      // Check that the table still exists, because a firewall's `flush ruleset` deletes it.
      if (isSame && table.works && (await network.hasForwardingTable(ip))) return
      const works = await this.#loadForwardingTable({ interface: place.interface, source: via })
      this.#table = { to: forwardTo.node, via, works }
    })
  }

  async #loadForwardingTable(via: VipInterface): Promise<boolean> {
    const { clock, log } = this.#deps
    if (this.#obstacle === 'no-nft' || this.#obstacle === 'nft-refused') return false
    try {
      await network.setForwardingTable(this.ip, via)
      const isClean = await network.destroyTimeWaitSockets(this.ip)
      this.#staleSocketsUntilMs = isClean ? 0 : clock.nowMs() + TIME_WAIT_MS
      return isClean
    } catch (failure) {
      const fields = { address: this.ip, reason: messageOf(failure) }
      log.warn(
        fields,
        'cannot forward packets, so connections to the previously active load balancer will break',
      )
      return false
    }
  }

  async #detectDrainObstacle(place: VipInterface): Promise<void> {
    const { ip } = this
    const { isFrontend, keepalived } = this.#deps
    const index = await network.readInterfaceIndex(place.interface)
    if (index === undefined) return
    keepalived.restartIfInterfaceRecreated(place.interface, index)
    const isKnownToLoad = this.#dueAtMs.has('check') && this.#obstacle === undefined
    if (!isIpv6(ip) && !network.ensureArpSettings()) this.#obstacle = 'arp-settings'
    else if (!hasProgram('ss')) this.#obstacle = 'no-ss'
    else if (!hasProgram('nft')) this.#obstacle = 'no-nft'
    else if (!isKnownToLoad && !(await network.canLoadForwardingTable(ip, place)))
      this.#obstacle = 'nft-refused'
    else
      this.#obstacle = (await network.listBoundPorts(ip)).some(port => isFrontend({ ip, port }))
        ? 'bound'
        : undefined
  }

  async #countConnections(): Promise<void> {
    const atMs = this.#deps.clock.nowMs()
    this.#counted = { clients: await network.listClients(this.ip), atMs }
  }

  /**
   * Makes HAProxy close keep-alive connections so that the drain finishes sooner, and tracks when the
   * oldest open request started.
   */
  #speedUpAndTrackDrain(clients: readonly string[]): void {
    const { clock, endKeepAlive, requestAges } = this.#deps
    if (this.#mustEndKeepAlive)
      this.#startJob('keep-alive', CHECK_EVERY_MS, async () => {
        this.#mustEndKeepAlive = !(await endKeepAlive())
        if (!this.#mustEndKeepAlive) this.#dueAtMs.delete('ages')
      })
    else this.#dueAtMs.delete('keep-alive')
    this.#startJob('ages', 2_000, async () => {
      const all = clients.length > AGES_CONNECTIONS_MAX ? [] : await requestAges()
      const open = new Set(clients)
      const ages = [...all].filter(([client]) => open.has(network.normalizeClientAddress(client)))
      const oldestMs = Math.max(...ages.map(([, ageMs]) => ageMs))
      this.#oldestSinceMs = ages.length === 0 ? undefined : clock.nowMs() - oldestMs
    })
  }

  /**
   * Starts a background job, unless the job is already running or isn't due yet. A job becomes due
   * `pauseMs` after its last run. If that run failed, the pause is at least `CHECK_EVERY_MS`.
   */
  #startJob(job: Job, pauseMs: number, work: () => Promise<void>): void {
    const { clock, log, wake } = this.#deps
    if (this.#running.has(job) || clock.nowMs() < (this.#dueAtMs.get(job) ?? -Infinity)) return
    const failed = (failure: unknown) => {
      log.warn({ address: this.ip, job, reason: messageOf(failure) }, 'a command failed; trying again')
      return Math.max(CHECK_EVERY_MS, pauseMs)
    }
    const running = work()
      .then(() => pauseMs, failed)
      .then(nextInMs => {
        this.#dueAtMs.set(job, clock.nowMs() + nextInMs)
        this.#running.delete(job)
        wake()
      })
    this.#running.set(job, running)
  }
}
