/** One shared address on this host. Looks at the kernel, lets `Election` decide, and carries that out. */
import { type Address, type Clock, type Log, messageOf } from '../../base/index.ts'
import type { Keepalived } from './keepalived.ts'
import * as network from './network.ts'
import { Election, type Memory, type View, type Wanted } from '../election.ts'
import type { Instance } from '../files.ts'
import { type HostAddress, isIpv6, type Place } from '../place.ts'
import type { AddressReport } from '../report.ts'
import type { AddressProblem, Obstacle } from '../status.ts'
import { FAULT } from '../priority.ts'

export interface AddressDeps {
  readonly clock: Clock
  readonly log: Log
  readonly keepalived: Keepalived
  /** Asks for another pass. */
  readonly wake: () => void
  /** Tells whether HAProxy is bound to this address and port. */
  readonly isFrontend: (address: Address) => boolean
  /** Makes HAProxy end each connection after its next answer. Resolves false if it should be tried again. */
  readonly endKeepAlive: () => Promise<boolean>
  /** Maps HAProxy's clients, as `ip:port`, to the age of their request in ms. */
  readonly requestAges: () => Promise<ReadonlyMap<string, number>>
}

/** The facts that are the same for all addresses, and the host's addresses. */
export type HostFacts = Omit<
  View,
  'vrrp' | 'hasAddress' | 'hasSource' | 'isFree' | 'forwarding' | 'counted'
> & {
  readonly addresses: readonly HostAddress[]
  /** False if programs or rights are missing. */
  readonly canWork: boolean
  readonly hasHook: boolean
}

const COUNT_EVERY_MS = 400
const PROBE_EVERY_MS = 1_000
const CHECK_EVERY_MS = 5_000
const TABLE_CHECK_EVERY_MS = 1_000
/** With more connections, HAProxy would need too long to list them. */
const AGES_CONNECTIONS_MAX = 2_000
/** keepalived is replaced if the interface differs this long from what keepalived says. */
const MISMATCH_MS_MAX = 3_000
/** An address that stays this long on a backup was added by somebody else. */
const FOREIGN_MS = 500
const REMOVAL_SHOWN_MS = 600_000
const TIME_WAIT_MS = 60_000

type Job =
  | 'probe'
  | 'count'
  | 'ages'
  | 'check'
  | 'loopback'
  | 'remove'
  | 'table'
  | 'keep-alive'
  | 'forget'

export class SharedAddress {
  readonly ip: string
  readonly election: Election
  /** The last place that was found. It stays while its interface is down, because keepalived waits for that. */
  place: Place | undefined
  routerId: number
  isPlaced = false
  isRemoved = false
  readonly #deps: AddressDeps
  readonly #running = new Map<Job, Promise<void>>()
  readonly #dueAtMs = new Map<Job, number>()
  #wanted: Wanted | undefined
  /** The interface that has the address, besides `lo`. */
  #foundOn: string | undefined
  #hasHook = false
  #hasSource = false
  #removedAtMs = Number.NEGATIVE_INFINITY
  #isOnLoopback = false
  /** The answer to the last ARP probe. */
  #owner: { readonly mac: string | undefined } | undefined
  #counted: (NonNullable<View['counted']> & { readonly clients: readonly string[] }) | undefined
  #oldestSinceMs: number | undefined
  /** `unknown`: an earlier agent may have left a table. */
  #table:
    | { readonly to: string; readonly via: string; readonly works: boolean }
    | 'unknown'
    | undefined = 'unknown'
  #obstacle: Obstacle | undefined
  #staleSocketsUntilMs = 0
  #mustEndKeepAlive = false
  #mismatchSinceMs: number | undefined
  /** The last time at which keepalived had a known reason for its state FAULT. */
  #excusedAtMs = 0

  constructor(ip: string, routerId: number, saved: Memory | undefined, deps: AddressDeps) {
    this.ip = ip
    this.routerId = routerId
    this.election = new Election(ip, saved, deps.clock.nowMs())
    this.#deps = deps
  }

  get #hasAddress(): boolean {
    return this.#foundOn !== undefined
  }

  /** Makes one pass. Slow work goes on in the background, and asks for the next pass. */
  update(facts: HostFacts, nowMs: number): Wanted {
    const { ip, election } = this
    const own = facts.addresses.filter(address => address.ip === ip)
    this.#foundOn = own.find(address => address.interface !== 'lo')?.interface
    this.#isOnLoopback = own.some(address => address.interface === 'lo')
    const hadSource = this.#hasSource
    this.#hasSource = facts.addresses.some(address => address.ip === this.place?.source)
    if (this.#hasSource && !hadSource) this.#dueAtMs.delete('check')
    const wasHolder = election.isHolder
    // An early answer would be outdated by the time that this balancer may take the address.
    const isUnanswered = !facts.isStarting && this.#owner !== undefined && this.#owner.mac === undefined
    this.#hasHook = facts.hasHook
    const view: View = {
      ...facts,
      vrrp: this.#deps.keepalived.instanceOf(ip),
      hasAddress: this.#hasAddress,
      hasSource: this.#hasSource,
      isFree: facts.hasHook || isUnanswered,
      forwarding: this.#table === 'unknown' ? undefined : this.#table,
      counted: this.#counted,
    }
    const wanted = (this.#wanted = election.decide(view, nowMs))
    if (wanted.priority === FAULT || !this.isPlaced) this.#excusedAtMs = nowMs
    if (wasHolder !== election.isHolder) this.#noteChangeOfHolder()
    if (facts.canWork && this.place !== undefined) this.#apply(wanted, view, this.place, nowMs)
    return wanted
  }

  /** Returns undefined if keepalived cannot have this address. */
  instance(): Instance | undefined {
    const { ip, place, routerId } = this
    if (place === undefined || this.#wanted === undefined) return undefined
    const peers = this.#wanted.peers.filter(peer => peer !== place.source)
    return { ip, ...place, routerId, peers, isOnLink: !this.#hasHook, isArmed: this.#wanted.isArmed }
  }

  report(nowMs: number): AddressReport {
    const report = this.election.report(nowMs)
    const connections = report.isDraining ? this.#counted?.open : 0
    const sinceMs = connections ? this.#oldestSinceMs : undefined
    const oldestMs = sinceMs === undefined ? undefined : Math.round(nowMs - sinceMs)
    return { ...report, source: this.place?.source, isRemoved: this.isRemoved, connections, oldestMs }
  }

  obstacle(nowMs: number): Obstacle | undefined {
    return this.#obstacle ?? (nowMs < this.#staleSocketsUntilMs ? 'no-socket-destroy' : undefined)
  }

  /** True if keepalived says one thing, and the interface has shown another for seconds. */
  isKeepalivedStuck(nowMs: number): boolean {
    return nowMs - (this.#mismatchSinceMs ?? nowMs) > MISMATCH_MS_MAX
  }

  /** True if keepalived has been in its state FAULT for seconds, although Muster knows no reason. */
  isFaultUnexplained(nowMs: number): boolean {
    const vrrp = this.#deps.keepalived.instanceOf(this.ip)
    const sinceMs = Math.max(vrrp?.sinceMs ?? nowMs, this.#excusedAtMs)
    return vrrp?.state === 'FAULT' && nowMs - sinceMs > MISMATCH_MS_MAX
  }

  problems(nowMs: number): AddressProblem[] {
    if (nowMs - this.#removedAtMs < REMOVAL_SHOWN_MS) return [{ code: 'vip-removed', ip: this.ip }]
    const mac = this.#hasAddress ? undefined : this.#owner?.mac
    const isTaken = !this.election.memory.isVerified && (this.#hasAddress || mac !== undefined)
    return isTaken ? [{ code: 'vip-taken', ip: this.ip, mac }] : []
  }

  /** Resolves when no work is left in the background. */
  async whenIdle(): Promise<void> {
    await Promise.all(this.#running.values())
  }

  /** Takes all of this address from the host. Call it when keepalived no longer has it. */
  async release(): Promise<void> {
    await this.whenIdle()
    if (this.election.memory.isVerified) await network.releaseAddress(this.ip)
  }

  #noteChangeOfHolder(): void {
    this.#counted = undefined
    this.#oldestSinceMs = undefined
    this.#mustEndKeepAlive = !this.election.isHolder
    // After a crash, old sockets would make clients hang instead of getting a reset.
    if (this.election.isHolder && this.#obstacle !== 'no-ss')
      this.#start('forget', 0, async () => void (await network.forgetEndedConnections(this.ip)))
  }

  #apply(wanted: Wanted, view: View, place: Place, nowMs: number): void {
    const { ip } = this
    this.#start('check', CHECK_EVERY_MS, () => this.#check(place))
    if (!this.election.memory.isVerified) {
      const { clock } = this.#deps
      if (this.#hasAddress || !this.isPlaced) this.#owner = undefined
      else
        this.#start('probe', this.#owner?.mac === undefined ? 0 : PROBE_EVERY_MS, async () => {
          this.#owner = { mac: await network.findOwner(ip, place, clock) }
        })
      return
    }
    this.#keepAddresses(wanted, view, place, nowMs)
    this.#keepTable(wanted, place)
    if (wanted.needsCount && this.#obstacle !== 'no-ss')
      this.#start('count', COUNT_EVERY_MS, () => this.#count())
    if (this.election.memory.isDraining && this.#counted !== undefined && this.#counted.open > 0)
      this.#helpDrain(this.#counted.clients)
  }

  #keepAddresses({ isArmed }: Wanted, { vrrp }: View, place: Place, nowMs: number): void {
    const { ip } = this
    // With other ARP settings, each balancer would answer for an address on `lo`.
    const wantsLoopback = isIpv6(ip) || network.ensureArpSettings()
    if (wantsLoopback !== this.#isOnLoopback)
      this.#start('loopback', 0, () =>
        wantsLoopback ? network.addToLoopback(ip) : network.removeAddress(ip, 'lo'),
      )
    // A killed keepalived leaves its address behind.
    if (this.#hasAddress && vrrp === undefined)
      this.#start('remove', 0, () => network.removeAddress(ip, place.interface))
    const isExpected = vrrp?.state === 'MASTER' && isArmed
    const differs = vrrp?.state !== undefined && this.isPlaced && isExpected !== this.#hasAddress
    this.#mismatchSinceMs = differs ? (this.#mismatchSinceMs ?? nowMs) : undefined
    const isForeign = this.#hasAddress && vrrp?.state !== 'MASTER'
    if (!isForeign || nowMs - (this.#mismatchSinceMs ?? nowMs) < FOREIGN_MS) return
    this.#removedAtMs = nowMs
    this.#start('remove', 0, () => network.removeAddress(ip, this.#foundOn ?? place.interface))
  }

  #keepTable({ forwardTo }: Wanted, place: Place): void {
    const { ip } = this
    const table = this.#table
    const via = forwardTo?.source
    if (forwardTo === undefined || via === undefined) {
      if (table === undefined || this.#running.has('table')) return
      this.#dueAtMs.delete('table')
      return this.#start('table', 0, async () => {
        if (network.hasProgram('nft')) await network.setTable(ip, undefined).catch(() => undefined)
        this.#table = undefined
      })
    }
    const isSame = typeof table === 'object' && table.to === forwardTo.node && table.via === via
    if (!isSame) this.#dueAtMs.delete('table')
    this.#start('table', TABLE_CHECK_EVERY_MS, async () => {
      // A firewall's `flush ruleset` deletes the table.
      if (isSame && table.works && (await network.hasTable(ip))) return
      const works = await this.#loadTable({ interface: place.interface, source: via })
      this.#table = { to: forwardTo.node, via, works }
    })
  }

  async #loadTable(via: Place): Promise<boolean> {
    const { clock, log } = this.#deps
    // A cloud drops packets with a visitor's address. Clients would hang, instead of getting a reset.
    if (this.#hasHook || this.#obstacle === 'no-nft' || this.#obstacle === 'nft-refused') return false
    try {
      await network.setTable(this.ip, via)
      const isClean = await network.forgetEndedConnections(this.ip)
      this.#staleSocketsUntilMs = isClean ? 0 : clock.nowMs() + TIME_WAIT_MS
      return isClean
    } catch (failure) {
      const fields = { address: this.ip, reason: messageOf(failure) }
      log.warn(fields, "cannot pass packets on, so the former holder's connections break")
      return false
    }
  }

  async #check(place: Place): Promise<void> {
    const { ip } = this
    const { isFrontend, keepalived } = this.#deps
    const index = await network.indexOf(place.interface)
    if (index === undefined) return
    keepalived.followInterface(place.interface, index)
    const isKnownToLoad = this.#dueAtMs.has('check') && this.#obstacle === undefined
    if (!isIpv6(ip) && !network.ensureArpSettings()) this.#obstacle = 'arp-settings'
    else if (!network.hasProgram('ss')) this.#obstacle = 'no-ss'
    else if (!network.hasProgram('nft')) this.#obstacle = 'no-nft'
    else if (!isKnownToLoad && !(await network.canLoadTable(ip, place))) this.#obstacle = 'nft-refused'
    else
      this.#obstacle = (await network.boundPorts(ip)).some(port => isFrontend({ ip, port }))
        ? 'bound'
        : undefined
  }

  async #count(): Promise<void> {
    const atMs = this.#deps.clock.nowMs()
    const { clients, recent } = await network.listConnections(this.ip)
    this.#counted = { clients, open: clients.length, recent, atMs }
  }

  #helpDrain(clients: readonly string[]): void {
    const { clock, endKeepAlive, requestAges } = this.#deps
    if (this.#mustEndKeepAlive)
      this.#start('keep-alive', CHECK_EVERY_MS, async () => {
        this.#mustEndKeepAlive = !(await endKeepAlive())
        if (!this.#mustEndKeepAlive) this.#dueAtMs.delete('ages')
      })
    else this.#dueAtMs.delete('keep-alive')
    this.#start('ages', 2_000, async () => {
      const all = clients.length > AGES_CONNECTIONS_MAX ? [] : await requestAges()
      const open = new Set(clients)
      const ages = [...all].filter(([client]) => open.has(network.plainClient(client)))
      const oldestMs = Math.max(...ages.map(([, ageMs]) => ageMs))
      this.#oldestSinceMs = ages.length === 0 ? undefined : clock.nowMs() - oldestMs
    })
  }

  /** Starts a job, unless it runs, or has ended less than `pauseMs` ago. After a failure the pause is longer. */
  #start(job: Job, pauseMs: number, work: () => Promise<void>): void {
    const { clock, log, wake } = this.#deps
    if (this.#running.has(job) || clock.nowMs() < (this.#dueAtMs.get(job) ?? -Infinity)) return
    const failed = (failure: unknown) => {
      log.warn(
        { address: this.ip, job, reason: messageOf(failure) },
        'a command failed; Muster tries again',
      )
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
