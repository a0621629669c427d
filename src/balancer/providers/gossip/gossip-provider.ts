import { type Clock, Listeners, type Log, type Scope } from '../../../base/tools/index.ts'
import { mayHaveServers, readPortRanges, recordOf } from '../../../cluster/tags/index.ts'
import type { BalancerSettings, PassCause } from '../../haproxy/index.ts'
import type { Memberlist } from '../../../gossip/memberlist/index.ts'
import { toMemberName, type NamedServer } from '../../pool/index.ts'
import {
  type Serf,
  isMemberEvent,
  type SerfEvent,
  type SerfMember,
} from '../../../gossip/serf/index.ts'
import type { Provider, ServerList } from '../provider.ts'
import type { ProviderAlert } from '../sentences.ts'
import { MemberPings } from './member-pings.ts'
import { toLiveness, type LoopbackLookup, ServerView } from './servers.ts'

interface GossipDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Pick<Serf, 'local' | 'members' | 'onChange' | 'onEvent'>
  readonly memberlist: Pick<Memberlist, 'ping' | 'keyring'>
  readonly loopbackOf?: LoopbackLookup
  /**
   * Provides the sequence number of each service's last completed deploy, and notifies listeners when a
   * number changes.
   */
  readonly completeDeploys: {
    getDeployNumber(service: string): number
    onChange(listener: () => void): () => void
  }
}

const CAUSES_MAX = 32
const UNCONFIRMED_SERVERS_MAX = 256

/** Lists the servers that members announce. The servers of a failed member stay in the list. */
export class GossipProvider implements Provider {
  readonly source = { provider: 'cluster' }
  readonly #deps: GossipDeps
  readonly #view: ServerView
  readonly #pings: MemberPings
  readonly #changes: Listeners<readonly PassCause[]>
  /** The member events since the listeners were last notified. */
  #causes: PassCause[] = []
  #joinedAtMs: number | undefined

  /** The provider stops when `scope` closes. */
  constructor(deps: GossipDeps, scope: Scope) {
    const { clock, log, serf, memberlist } = deps
    this.#deps = deps
    this.#view = new ServerView({ plain_pool: 'web', pools: {} }, serf.local().ip, log, deps.loopbackOf)
    this.#changes = new Listeners('gossip', log)
    const report = () => this.#changes.notify(this.#causes.splice(0))
    scope.defer(serf.onEvent(event => this.#addCauses(event)))
    scope.defer(serf.onChange(report))
    scope.defer(deps.completeDeploys.onChange(report))
    const pings = new MemberPings({
      clock,
      log,
      ping: (name, address) => memberlist.ping(name, address),
      hasClusterKey: memberlist.keyring !== undefined,
    })
    this.#pings = pings
    scope.defer(() => pings.stop())
    scope.defer(pings.onChange(report))
  }

  /**
   * Lists the servers, and starts pinging new members. After Serf reaps a member, the member's servers
   * are returned one last time, and are omitted from later calls.
   */
  list(): ServerList {
    const { serf, clock, completeDeploys } = this.#deps
    const self = serf.local().name
    const others = serf.members().filter(({ name }) => name !== self)
    if (others.some(({ status }) => status === 'alive')) this.#joinedAtMs ??= clock.nowMs()
    this.#pings.trackMembers(others.filter(member => mayHaveServers(member)))
    const all = this.#chooseMembersToList()
    const servers = this.#view
      .listServers(all, service => completeDeploys.getDeployNumber(service))
      .map(server => ({ agent: this.#pings.getAgentState(server.host), ...server }))
    // If a live member's record hasn't fully arrived yet (`isStale`), treat the member as unknown,
    // because a server that is missing from the incomplete record may still exist.
    const known = all.filter(member => toLiveness(member) !== 'alive' || !recordOf(member).isStale)
    const members = new Map(known.map(member => [member.name, toLiveness(member)]))
    const { invalidTagCount } = this.#view
    return { servers, cluster: { members, joinedAtMs: this.#joinedAtMs, invalidTagCount } }
  }

  onChange(listener: (causes: readonly PassCause[]) => void): () => void {
    return this.#changes.add(listener)
  }

  alerts(): ProviderAlert[] {
    return this.#pings.alerts()
  }

  configure(settings: BalancerSettings): void {
    this.#view.configure(settings)
  }

  onChecksFailing(server: NamedServer): void {
    this.#pings.pingIfContainer(toMemberName(server))
  }

  /**
   * Returns the members whose servers are listed. A member that has never responded to a ping may have
   * been faked by an attacker. Such members therefore come last, and together may have at most
   * `UNCONFIRMED_SERVERS_MAX` servers. A member beyond that limit is treated as unknown until it
   * responds.
   */
  #chooseMembersToList(): SerfMember[] {
    const { serf } = this.#deps
    const self = serf.local().name
    let free = UNCONFIRMED_SERVERS_MAX
    const isReal = (member: SerfMember) => member.name === self || this.#pings.hasResponded(member)
    const unconfirmed = serf.members().filter(member => !isReal(member))
    const fitting = unconfirmed.filter(member => {
      const { ranges } = readPortRanges(member, 'any')
      for (const { port, lastPort } of ranges) free -= lastPort - port + 1
      return free >= 0 || ranges.length === 0
    })
    return [...serf.members().filter(isReal), ...fitting]
  }

  #addCauses(event: SerfEvent): void {
    if (!isMemberEvent(event)) return
    const seenBy = this.#deps.serf.local().name
    const causes = event.members.map(({ name }) => ({ what: event.kind, member: name, seenBy }))
    this.#causes = [...this.#causes, ...causes].slice(0, CAUSES_MAX)
  }
}
