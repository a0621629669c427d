import {
  type DrainList,
  type DrainReport,
  NotFoundError,
  PeerUnreachableError,
  RefusedError,
  type RequestOf,
  type UndoneDrains,
} from '../../cluster/api/index.ts'
import type { OwnDrain } from './responses.ts'
import { type Clock, formatCount, JobQueue, quote, shell } from '../../base/tools/index.ts'
import { type DrainRecord, isServerName, resolveServer } from '../pool/index.ts'
import { isPoolName } from '../../cluster/tags/tags.ts'
import type { Serf, SerfMember } from '../../gossip/serf/index.ts'
import {
  listAliveBalancers,
  listAnnouncedServers,
  listOtherBalancers,
  listAnnouncedPools,
  getLocalReplicas,
} from '../../cluster/tags/index.ts'
import type { Peers } from '../../cluster/peers/index.ts'
import type { SharedState } from '../../cluster/state/index.ts'
import type { MoveRefusal } from '../vip/index.ts'
import { Drains, type DrainTarget } from './drains.ts'
import { type AddressUse, moveRefusalText } from './held-addresses.ts'
import { findPoolBelowMinimum, LEAVE_CALL } from './queries.ts'
import { listRemainingReplicas, countStoppingReplicas } from './replaced-first.ts'
import { toSentence } from './sentences.ts'

export type DrainRequest = RequestOf<'POST /v1/drain'>

interface OperatorDrainsDeps {
  readonly clock: Clock
  readonly serf: Pick<Serf, 'members' | 'local'>
  readonly peers: Peers
  readonly state: SharedState
}

/**
 * The maximum number of drains that `list` returns. Each drain costs one request to every load
 * balancer.
 */
const LIST_MAX = 64
const LISTED_AT_ONCE_MAX = 8
/**
 * The longest time to wait for a load balancer's response. The load balancer has to query HAProxy
 * before it can respond.
 */
const RESPONSE_MS = 2_000
const USER_CHARACTERS_MAX = 64

/**
 * Before a node leaves, it asks the load balancers whether enough servers would remain. It asks up to
 * this many times, because responses can be lost.
 */
const LEAVE_TRIES = 3

const FORCE_HINT = 'to continue anyway: --force --reason "why"'

/** Maps the name of each load balancer to its response. */
type Responses = ReadonlyMap<string, OwnDrain>

/**
 * Drains servers on every load balancer, reports the progress, and undoes drains. This works on any
 * agent. The shared state replicates a drain to all nodes in the background, but to avoid that delay,
 * each command also syncs the state directly with the load balancers.
 */
export class OperatorDrains {
  readonly #deps: OperatorDrainsDeps
  readonly #drains: Drains

  constructor(deps: OperatorDrainsDeps) {
    this.#deps = deps
    this.#drains = new Drains(deps)
  }

  /**
   * Drains a server, or only reports the progress if the server is already drained.
   * @throws RefusedError if too few servers would remain, NotFoundError if the server is unknown, or
   *   KeyNeededError.
   */
  async drain(request: DrainRequest): Promise<DrainReport> {
    const { state } = this.#deps
    const target = this.#resolveTarget(request)
    state.assertCanWrite()
    const before = await this.#queryDrainProgress(await this.#syncWithBalancers(), target)
    this.#assertServerIsKnown(target, before)
    const current = this.#drains.find(target)
    // Draining a server again changes nothing, unless the new drain is forced and the existing one
    // isn't.
    if (current !== undefined && (current.forced || !request.force))
      return this.#buildDrainReport(current, before)
    if (!request.force) {
      const refusalText = drainRefusalText(target)
      this.#assertReplicasCanMove(target, refusalText)
      refuseIfTooFewServers(before, refusalText)
      refuseIfAddressesCannotMove(target.server, before, request.yes)
    }
    const balancers = [...before.keys()].sort()
    const record = await this.#storeDrainOnBalancer(balancers[0] ?? '', target, request)
    return this.#buildDrainReport(
      record,
      await this.#queryDrainProgress(await state.syncWith(balancers), target),
    )
  }

  /**
   * Undoes all of a server's drains, or only its drain in one pool. The target can also be a failed
   * member that has no drain. Load balancers keep a failed member's servers out of rotation once they
   * are down, and this method lets those servers back in.
   * @throws NotFoundError if there is nothing to undo.
   */
  async undo(request: Pick<DrainRequest, 'server' | 'pool' | 'user'>): Promise<UndoneDrains> {
    const target = this.#resolveTarget(request)
    const reached = await this.#syncWithBalancers()
    const matching = this.#listMatchingDrains(target)
    const members = this.#deps.serf.members()
    const hasFailed = members.some(({ name, status }) => name === target.server && status === 'failed')
    if (matching.length === 0 && !hasFailed) {
      const others =
        this.#drains
          .all()
          .map(({ server }) => server)
          .join(', ') || 'none'
      throw new NotFoundError(
        `${request.server} has not been drained by an operator; drained servers: ${others}`,
      )
    }
    const undone = matching.length > 0 ? matching : [target]
    await Promise.all(undone.map(drain => this.#drains.delete(drain)))
    const balancers = await this.#deps.state.syncWith(reached)
    const act = { by: this.#formatOperator(request), atMs: this.#deps.clock.wallMs(), forced: false }
    const drains: DrainReport[] = []
    for (const { server, pool } of undone) {
      const responses = await this.#queryDrainProgress(balancers, { server, pool })
      drains.push(this.#buildDrainReport({ server, pool, ...act }, responses, { isUndone: true }))
    }
    return { drains, silent: [...new Set(drains.flatMap(drain => drain.silent))] }
  }

  /** Lists the active drains, or only those of `target`, with their progress. */
  async list(target?: DrainTarget): Promise<DrainList> {
    const wanted = target && this.#resolveTarget(target)
    const answered = await this.#syncWithBalancers()
    // Without a cluster key, the other load balancers can't have any drains to report.
    const expected = this.#deps.peers.canAsk('POST /internal/state')
      ? listAliveBalancers(this.#deps.serf)
      : []
    const silent = expected.filter(name => !answered.includes(name))
    const matching = this.#listMatchingDrains(wanted)
    const queue = new JobQueue(LISTED_AT_ONCE_MAX)
    const reports = matching
      .slice(0, LIST_MAX)
      .map(record =>
        queue.run(async () =>
          this.#buildDrainReport(record, await this.#queryDrainProgress(answered, record)),
        ),
      )
    const more = matching.length > LIST_MAX ? { more: true as const } : {}
    return { drains: await Promise.all(reports), ...more, answered, silent }
  }

  /**
   * Checks that every pool would still have enough servers and a load balancer if this node left.
   * @param pools This load balancer's pools. Empty if this node is not a load balancer.
   * @throws RefusedError if the node must not leave.
   */
  async assertNodeMayLeave(
    pools: readonly { name: string; servers: readonly unknown[] }[],
  ): Promise<void> {
    const { serf } = this.#deps
    const server = serf.local().name
    const refusalText = (reason: string) => `${server} cannot leave: ${reason}; ${FORCE_HINT}`
    const pool = pools.find(({ servers }) => servers.length > 0)
    if (pool !== undefined && listOtherBalancers(serf).length === 0) {
      const servers = formatCount(pool.servers.length, 'server')
      const reason = `no other load balancer is alive in the cluster, and pool ${pool.name} has ${servers}`
      throw new RefusedError(refusalText(`${reason}, which would stop receiving requests`))
    }
    this.#assertReplicasCanMove({ server }, refusalText)
    if (!isServerName(server)) return // no load balancer accepts servers from a member with an invalid name
    const answered = new Set<string>()
    const isOneMissing = () => listAliveBalancers(serf).some(name => !answered.has(name))
    for (let tries = 0; tries < LEAVE_TRIES && isOneMissing(); tries++) {
      const responses = await this.#deps.peers.askBalancers(LEAVE_CALL, server)
      refuseIfTooFewServers(responses, refusalText)
      for (const name of responses.keys()) answered.add(name)
    }
  }

  /**
   * Lists the services whose replicas on this node will be replaced by replicas on other hosts before
   * this node leaves.
   */
  servicesToReplace(): string[] {
    const { serf } = this.#deps
    const remaining = listRemainingReplicas({ server: serf.local().name }, serf.members())
    return remaining.filter(({ hasOtherPlace }) => hasOtherPlace).map(({ service }) => service)
  }

  /**
   * Checks that other hosts can take over the replicas that the drain would remove.
   * @throws RefusedError if a replica is needed and no other host can run it.
   */
  #assertReplicasCanMove(target: DrainTarget, refusalText: (reason: string) => string): void {
    const stuck = listRemainingReplicas(target, this.#deps.serf.members()).find(
      ({ hasOtherPlace }) => !hasOtherPlace,
    )
    if (stuck === undefined) return
    const advice = `If replicas on other hosts are still stopping, try again once they have exited. Otherwise add a host, or reduce the number of replicas with ${shell`muster scale ${stuck.service} N`}`
    throw new RefusedError(
      refusalText(
        `${stuck.service} cannot run on any other host, so it would have too few replicas. ${advice}`,
      ),
    )
  }

  /** Syncs the shared state with the load balancers, and returns the names of those that responded. */
  #syncWithBalancers(): Promise<string[]> {
    return this.#deps.state.syncWith(listAliveBalancers(this.#deps.serf))
  }

  async #queryDrainProgress(
    balancers: readonly string[],
    { server, pool }: DrainTarget,
  ): Promise<Responses> {
    const { peers } = this.#deps
    const options = { timeoutMs: RESPONSE_MS }
    const { responses } = await peers.askEach(
      balancers,
      'GET /internal/own-drain',
      { server, pool },
      options,
    )
    return new Map([...responses].sort(([a], [b]) => (a < b ? -1 : 1)))
  }

  /**
   * Asks a load balancer to store the drain. Every agent chooses the load balancer whose name sorts
   * first, so that concurrent drains are checked one after another in the same place.
   * @throws RefusedError, or the errors that `Peers.ask` throws.
   */
  async #storeDrainOnBalancer(
    balancer: string,
    target: DrainTarget,
    request: DrainRequest,
  ): Promise<DrainRecord> {
    const { peers, state } = this.#deps
    const { force, reason, wait } = request
    const drainRequest = { ...target, by: this.#formatOperator(request), force, reason, wait }
    const response = await peers.ask(balancer, 'POST /internal/own-drain', drainRequest)
    if (response.drainedAtMs === undefined)
      refuseIfTooFewServers(new Map([[balancer, response]]), drainRefusalText(target))
    await state.syncWith([balancer])
    const record = this.#drains.find(target)
    if (record !== undefined) return record
    throw new PeerUnreachableError(
      `${balancer} accepted the request to drain ${target.server}, but did not confirm the drain; run the command again`,
    )
  }

  /** Returns `user@node`, or only the node's name if the user is unknown. */
  #formatOperator(request: Pick<DrainRequest, 'user'>): string {
    const node = this.#deps.serf.local().name
    const user = request.user?.replaceAll(/\p{C}/gu, '').slice(0, USER_CHARACTERS_MAX)
    if (user === undefined || user === '') return node
    // If the request came from the dashboard, `user` already includes the node's name.
    return user.includes(`@${node}`) ? user : `${user}@${node}`
  }

  /** Returns the drains that match `target`, or all drains if `target` is undefined. */
  #listMatchingDrains(target: DrainTarget | undefined): DrainRecord[] {
    const matches = ({ server, pool }: DrainRecord) =>
      target === undefined || (server === target.server && (target.pool ?? pool) === pool)
    return this.#drains.all().filter(matches)
  }

  /**
   * Converts what an operator typed to the server and pool names that the load balancers use.
   * @throws NotFoundError if a name is not valid.
   */
  #resolveTarget(input: DrainTarget): DrainTarget {
    const servers = listAnnouncedServers(this.#deps.serf.members())
    const { server, pool } = { ...input, ...resolveServer(input.server, servers) }
    if (!isServerName(server)) throw new NotFoundError(`${quote(server)} is not a valid server name`)
    if (pool !== undefined && !isPoolName(pool))
      throw new NotFoundError(`${quote(pool)} is not a valid pool name`)
    return { server, pool }
  }

  /**
   * Checks that the target is a server that can be drained.
   * @throws NotFoundError if no load balancer knows the server or has a drain for it.
   */
  #assertServerIsKnown({ server, pool }: DrainTarget, responses: Responses): void {
    const balancers = listAliveBalancers(this.#deps.serf)
    if (balancers.length === 0)
      throw new NotFoundError('no load balancer is alive in the cluster; nothing was drained')
    if (responses.size === 0)
      throw new NotFoundError(
        `no load balancer answered (${balancers.join(', ')}); nothing was drained; try again`,
      )
    const isKnownTo = ({ servers, drainedAtMs, addresses }: OwnDrain) =>
      servers > 0 || drainedAtMs !== undefined || addresses !== undefined
    if ([...responses.values()].some(isKnownTo)) return
    // Also accept a failed member. Its servers aren't in HAProxy, but the drain takes effect when they
    // return.
    const isInPool = (member: SerfMember) =>
      listAnnouncedPools(member).some(name => pool === undefined || name === pool)
    const members = this.#deps.serf.members()
    // Also accept a host that is configured to run a service with `scale`. Such a host may have no
    // server in any pool, because it currently has no replicas or only runs workers.
    const locals = [
      ...getLocalReplicas(members.find(({ name }) => name === server) ?? { tags: {} }).values(),
    ]
    if (locals.some(local => (pool ?? local.pool) === local.pool)) return
    if (
      members.some(member => member.name === server && member.status === 'failed' && isInPool(member))
    )
      return
    if (pool === undefined && balancers.includes(server) && responses.has(server))
      throw new NotFoundError(
        `${server} is a load balancer that has no servers of its own and no virtual IP (balancer.address), so there is nothing to drain. To stop it: muster leave`,
      )
    const place = pool === undefined ? 'any pool' : `pool ${pool}`
    throw new NotFoundError(
      `no server in ${place} is called ${server}; nothing was drained; use a name or an address from muster status`,
    )
  }

  #buildDrainReport(record: DrainRecord, responses: Responses, { isUndone = false } = {}): DrainReport {
    const silent = listAliveBalancers(this.#deps.serf).filter(name => !responses.has(name))
    const balancers = [...responses].map(([name, response]) => ({
      name,
      sessions: response.sessions,
      oldestMs: response.oldestMs,
      bound: response.hasStickyClients,
      open: response.getsNewClients,
      confirmed: response.drainedAtMs === (isUndone ? undefined : record.atMs),
    }))
    const ages = balancers.flatMap(({ oldestMs }) => oldestMs ?? [])
    const isDone = balancers.every(
      balancer => balancer.sessions === 0 && !balancer.bound && !balancer.open && balancer.confirmed,
    )
    const replicas = isUndone ? [] : listRemainingReplicas(record, this.#deps.serf.members())
    const stopping = isUndone ? 0 : countStoppingReplicas(record, this.#deps.serf.members())
    const addresses = findVirtualIpUse(responses, record.server)
    const hasHandedOver =
      addresses === undefined || (addresses.held === 0 && addresses.connections === 0)
    return {
      server: record.server,
      pool: record.pool,
      by: record.by,
      since: new Date(record.atMs).toISOString(),
      reason: record.reason,
      until: record.deadlineMs === undefined ? undefined : new Date(record.deadlineMs).toISOString(),
      forced: record.forced,
      takenBack: isUndone,
      sessions: balancers.reduce((sum, balancer) => sum + balancer.sessions, 0),
      oldestMs: ages.length === 0 ? undefined : Math.max(...ages),
      done:
        isDone &&
        hasHandedOver &&
        silent.length === 0 &&
        (record.forced || replicas.length + stopping === 0),
      ...(stopping > 0 && { stopping }),
      ...(replicas.length > 0 && { replicas }),
      heldBack: [...responses.values()].find(response => response.suspendedIn !== undefined)
        ?.suspendedIn,
      ...(addresses && { addresses }),
      balancers,
      silent,
    }
  }
}

/**
 * Returns the virtual IPs and connections that the load balancer named `server` still has. Its own
 * response is preferred, because it has the most accurate count of its connections.
 */
function findVirtualIpUse(responses: Responses, server: string): AddressUse | undefined {
  return (responses.get(server) ?? [...responses.values()].find(({ addresses }) => addresses))
    ?.addresses
}

/**
 * Checks that a load balancer that is being drained can safely hand over its virtual IPs.
 * @throws RefusedError if it can't.
 */
function refuseIfAddressesCannotMove(
  server: string,
  responses: Responses,
  yes: boolean | undefined,
): void {
  const own = responses.get(server)
  // The cast is safe because the refusal's fields are only interpolated into a message, which accepts
  // any value.
  const refusal = own?.moveRefusal as MoveRefusal | undefined
  const reason =
    own === undefined && (findVirtualIpUse(responses, server)?.held ?? 0) > 0
      ? `it holds a virtual IP, but its agent is not responding; ${FORCE_HINT}`
      : moveRefusalText(refusal, yes)
  if (reason !== undefined) throw new RefusedError(`${server} was not drained: ${reason}`, refusal)
}

function drainRefusalText({ server }: DrainTarget): (reason: string) => string {
  return reason => `${server} was not drained: ${reason}; ${FORCE_HINT}`
}

/**
 * Checks the load balancers' responses for a pool that would drop below `min_servers`.
 * @throws RefusedError if there is such a pool.
 */
function refuseIfTooFewServers(
  responses: ReadonlyMap<string, Pick<OwnDrain, 'poolBelowMinimum'>>,
  refusalText: (reason: string) => string,
): void {
  const reason = findPoolBelowMinimum(responses)
  if (reason !== undefined) throw new RefusedError(refusalText(toSentence(reason)), reason)
}
