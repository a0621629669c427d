import {
  type DrainList,
  type DrainReport,
  NotFoundError,
  RefusedError,
  type RequestOf,
  type UndoneDrains,
} from '../api/index.ts'
import { type Clock, formatCount } from '../base/index.ts'
import { INVALID } from '../codec/index.ts'
import {
  DRAIN_RECORD,
  type DrainRecord,
  isPoolName,
  isSameRecord,
  isServerName,
  operatorOf,
  resolveServer,
  USER_CHARACTERS_MAX,
} from '../pool/index.ts'
import type { Engine, SerfMember } from '../serf/index.ts'
import {
  balancersIn,
  namedServers,
  otherBalancers,
  type PeerQueries,
  poolsIn,
  sharesIn,
} from '../cluster/index.ts'
import { toSentence } from '../messages/index.ts'
import { type AddressUse, moveRefusalText } from './held-addresses.ts'
import {
  askForRecords,
  type DrainAnswer,
  type DrainTarget,
  findPoolBelowMinimum,
  LOOK_CALL,
  PUT_CALL,
} from './queries.ts'
import { remainingReplicas, stoppingReplicas } from './replaced-first.ts'

export type DrainRequest = RequestOf<'POST /v1/drain'>

interface OperatorDrainsDeps {
  readonly clock: Clock
  readonly serf: Engine
  readonly peers: PeerQueries
}

/** Maximum number of drains in a list. Each one needs a query for its open requests. */
const LIST_MAX = 64

/**
 * Before a node leaves, it asks the balancers up to this many times whether enough servers would
 * remain. Answers can be lost.
 */
const LEAVE_TRIES = 3

const FORCE_HINT = 'to continue anyway: --force --reason "why"'

/** Balancer → its answer. */
type Answers = ReadonlyMap<string, DrainAnswer>

/**
 * Drains servers on every balancer, reports the progress, and undoes drains. Works on any agent.
 * A balancer that misses a drain gets it later from another balancer. `list` also sends it again.
 */
export class OperatorDrains {
  readonly #deps: OperatorDrainsDeps

  constructor(deps: OperatorDrainsDeps) {
    this.#deps = deps
  }

  /**
   * Drains a server. If it is already drained, only reports the progress.
   * @throws RefusedError if too few servers would be left, NotFoundError for an unknown server
   */
  async drain(request: DrainRequest): Promise<DrainReport> {
    const target = this.#resolve(request)
    const before = await this.#deps.peers.askBalancers(LOOK_CALL, target)
    this.#assertKnown(target, before)
    const records = [...before.values()].flatMap(({ record }) => record ?? [])
    // A second drain changes nothing, unless it is forced and the first one is not.
    const current = records.find(({ undone, forced }) => !undone && (forced || !request.force))
    const refusalText = (reason: string) => `${target.server} is not drained: ${reason}; ${FORCE_HINT}`
    if (current === undefined && !request.force) {
      this.#refuseIfNoOtherPlace(target, refusalText)
      refuseIfTooFewServers(before, refusalText)
      refuseIfAddressesStay(target.server, before, request.yes)
    }
    const record = current ?? this.#newRecord(target, request, records)
    const answers = await this.#put(record)
    // A balancer that already has this drain keeps it, even if it reports `poolBelowMinimum`.
    const hasRefused = (answer: DrainAnswer) =>
      answer.poolBelowMinimum !== undefined && !isSameRecord(answer.record, record)
    if (current === undefined && !record.forced && [...answers.values()].some(hasRefused)) {
      // Other balancers may have stored the drain, so it is undone there.
      const tombstone = { ...record, atMs: record.atMs + 1, undone: true }
      await this.#put(tombstone)
      refuseIfTooFewServers(answers, refusalText)
    }
    return this.#report(record, answers)
  }

  /**
   * Undoes the drains of a server, or only the drain in one pool. Also brings back the servers of a
   * failed member, which balancers keep out after a break. @throws NotFoundError
   */
  async undo(request: Pick<DrainRequest, 'server' | 'pool' | 'user'>): Promise<UndoneDrains> {
    const { active, matching, silent } = await this.#find(request)
    const target = this.#resolve(request)
    const members = this.#deps.serf.members()
    const hasFailed = members.some(({ name, status }) => name === target.server && status === 'failed')
    if (matching.length === 0 && !hasFailed) {
      const others = active.map(({ server }) => server).join(', ') || 'none'
      throw new NotFoundError(
        `${request.server} is not drained by an operator; drained servers: ${others}`,
      )
    }
    const drains: DrainReport[] = []
    for (const drain of matching.length > 0 ? matching : [this.#newRecord(target, request, [])]) {
      const tombstone = { ...this.#newRecord(drain, request, [drain]), undone: true }
      const answers = await this.#put(tombstone)
      drains.push(this.#report(tombstone, answers))
    }
    return { drains, silent: [...new Set([...silent, ...drains.flatMap(drain => drain.silent)])] }
  }

  /** Lists the drains in force, or only those of `target`, with their progress. */
  async list(target?: DrainTarget): Promise<DrainList> {
    const { matching, answered, silent } = await this.#find(target)
    const reports = matching.slice(0, LIST_MAX).map(async record => {
      // `put` also stores the drain on balancers that have missed it.
      return this.#report(record, await this.#put(record))
    })
    const more = matching.length > LIST_MAX ? { more: true as const } : {}
    return { drains: await Promise.all(reports), ...more, answered, silent }
  }

  /**
   * Checks that pools keep enough servers without this node, and still have a balancer.
   * @param pools the pools of this balancer; empty if this node is not a balancer
   * @throws RefusedError
   */
  async assertMayLeave(pools: readonly { name: string; servers: readonly unknown[] }[]): Promise<void> {
    const { serf } = this.#deps
    const server = serf.local().name
    const refusalText = (reason: string) => `${server} does not leave: ${reason}; ${FORCE_HINT}`
    const pool = pools.find(({ servers }) => servers.length > 0)
    if (pool !== undefined && otherBalancers(serf).length === 0) {
      const servers = formatCount(pool.servers.length, 'server')
      const reason = `no other balancer is alive in the ring, and pool ${pool.name} has ${servers}`
      throw new RefusedError(refusalText(`${reason}; no balancer would send requests to them`))
    }
    this.#refuseIfNoOtherPlace({ server }, refusalText)
    if (!isServerName(server)) return // no balancer accepts servers of such a member
    const answered = new Set<string>()
    const isOneMissing = () => balancersIn(serf).some(name => !answered.has(name))
    for (let tries = 0; tries < LEAVE_TRIES && isOneMissing(); tries++) {
      const answers = await this.#deps.peers.askBalancers(LOOK_CALL, { server })
      refuseIfTooFewServers(answers, refusalText)
      for (const name of answers.keys()) answered.add(name)
    }
  }

  /** Returns the services of this node whose replicas other hosts will replace before it leaves. */
  servicesToReplace(): string[] {
    const { serf } = this.#deps
    const remaining = remainingReplicas({ server: serf.local().name }, serf.members())
    return remaining.filter(({ hasOtherPlace }) => hasOtherPlace).map(({ service }) => service)
  }

  /** @throws RefusedError */
  #refuseIfNoOtherPlace(target: DrainTarget, refusalText: (reason: string) => string): void {
    const stuck = remainingReplicas(target, this.#deps.serf.members()).find(
      ({ hasOtherPlace }) => !hasOtherPlace,
    )
    if (stuck === undefined) return
    const advice = `Add a host, or lower the number with muster scale ${stuck.service} N`
    throw new RefusedError(
      refusalText(`${stuck.service} has no other place, so it would have too few replicas. ${advice}`),
    )
  }

  #put(record: DrainRecord): Promise<Answers> {
    return this.#deps.peers.askBalancers(PUT_CALL, record)
  }

  /** Converts what an operator typed to names that balancers know. @throws NotFoundError */
  #resolve(input: DrainTarget): DrainTarget {
    const servers = namedServers(this.#deps.serf.members())
    const { server, pool } = { ...input, ...resolveServer(input.server, servers) }
    if (!isServerName(server))
      throw new NotFoundError(`${JSON.stringify(server)} cannot be the name of a server`)
    if (pool !== undefined && !isPoolName(pool))
      throw new NotFoundError(`${JSON.stringify(pool)} cannot be the name of a pool`)
    return { server, pool }
  }

  /** @param earlier the server's known records. The new record must replace them */
  #newRecord(
    { server, pool }: DrainTarget,
    { user, reason, wait: waitMs, force = false }: Partial<DrainRequest>,
    earlier: readonly DrainRecord[],
  ): DrainRecord {
    const { clock, serf } = this.#deps
    const nowMs = Math.floor(clock.wallMs())
    const record: DrainRecord = {
      server,
      pool,
      node: serf.local().name,
      user: user?.replaceAll(/\p{C}/gu, '').slice(0, USER_CHARACTERS_MAX) || undefined,
      atMs: Math.max(nowMs, ...earlier.map(known => known.atMs + 1)), // clocks of other nodes may be ahead
      deadlineMs: waitMs === undefined ? undefined : nowMs + waitMs,
      reason,
      forced: force,
      undone: false,
    }
    const isTooLong = DRAIN_RECORD.read(DRAIN_RECORD.write(record)) === INVALID // `read` checks the size
    if (!isTooLong) return record
    throw new RefusedError('the reason is too long for a Serf query; shorten it; nothing is changed')
  }

  /** @throws NotFoundError if no balancer knows the server or has a drain for it */
  #assertKnown({ server, pool }: DrainTarget, answers: Answers): void {
    const balancers = balancersIn(this.#deps.serf)
    if (balancers.length === 0)
      throw new NotFoundError('no balancer is alive in the ring; nothing is drained')
    if (answers.size === 0)
      throw new NotFoundError(
        `no balancer answers (${balancers.join(', ')}); nothing is drained; try again`,
      )
    const isKnownTo = ({ servers, record, addresses }: DrainAnswer) =>
      servers > 0 || record?.undone === false || addresses !== undefined
    if ([...answers.values()].some(isKnownTo)) return
    // A dead server is not in HAProxy. The drain is in force when it comes back.
    const isInPool = ({ tags }: SerfMember) =>
      poolsIn(tags).some(name => pool === undefined || name === pool)
    const members = this.#deps.serf.members()
    // A host with `scale` can have no replica now, or only workers.
    const shares = [...sharesIn(members.find(({ name }) => name === server)?.tags ?? {}).values()]
    if (shares.some(share => (pool ?? share.pool) === share.pool)) return
    if (
      members.some(member => member.name === server && member.status === 'failed' && isInPool(member))
    )
      return
    if (pool === undefined && balancers.includes(server) && answers.has(server))
      throw new NotFoundError(
        `${server} is a balancer without a server and without balancer.address, so nothing is drained. To stop it: muster leave`,
      )
    const place = pool === undefined ? 'any pool' : `pool ${pool}`
    throw new NotFoundError(
      `no server of ${place} is called ${server}; nothing is drained; use a name or an address from muster status`,
    )
  }

  async #find(input: DrainTarget | undefined) {
    const { clock, serf } = this.#deps
    const target = input && this.#resolve(input)
    const { records, answered } = await askForRecords(this.#deps.peers, clock.wallMs())
    const active = records.active()
    const matches = ({ server, pool }: DrainRecord) =>
      target === undefined ||
      (server === target.server && (target.pool === undefined || target.pool === pool))
    const silent = balancersIn(serf).filter(name => !answered.has(name))
    return { active, matching: active.filter(matches), answered: [...answered], silent }
  }

  #report(record: DrainRecord, answers: Answers): DrainReport {
    const silent = balancersIn(this.#deps.serf).filter(name => !answers.has(name))
    const balancers = [...answers].map(([name, answer]) => ({
      name,
      sessions: answer.sessions,
      oldestMs: answer.oldestMs,
      bound: answer.hasStickyClients,
      open: answer.getsNewClients,
      confirmed: isSameRecord(answer.record, record),
    }))
    const ages = balancers.flatMap(({ oldestMs }) => oldestMs ?? [])
    const isDone = balancers.every(
      balancer => balancer.sessions === 0 && !balancer.bound && !balancer.open && balancer.confirmed,
    )
    const replicas = record.undone ? [] : remainingReplicas(record, this.#deps.serf.members())
    const stopping = record.undone ? 0 : stoppingReplicas(record, this.#deps.serf.members())
    const addresses = addressUseIn(answers, record.server)
    const hasHandedOver =
      addresses === undefined || (addresses.held === 0 && addresses.connections === 0)
    return {
      server: record.server,
      pool: record.pool,
      by: operatorOf(record),
      since: new Date(record.atMs).toISOString(),
      reason: record.reason,
      until: record.deadlineMs === undefined ? undefined : new Date(record.deadlineMs).toISOString(),
      forced: record.forced,
      takenBack: record.undone,
      sessions: balancers.reduce((sum, balancer) => sum + balancer.sessions, 0),
      oldestMs: ages.length === 0 ? undefined : Math.max(...ages),
      done:
        isDone &&
        hasHandedOver &&
        silent.length === 0 &&
        (record.forced || replicas.length + stopping === 0),
      ...(stopping > 0 && { stopping }),
      ...(replicas.length > 0 && { replicas }),
      heldBack: [...answers.values()].find(answer => answer.suspendedIn !== undefined)?.suspendedIn,
      ...(addresses && { addresses }),
      balancers,
      silent,
    }
  }
}

/** A balancer knows its own connections first. */
function addressUseIn(answers: Answers, server: string): AddressUse | undefined {
  return (answers.get(server) ?? [...answers.values()].find(({ addresses }) => addresses))?.addresses
}

/** @throws RefusedError if the server is a balancer that cannot hand over its addresses without harm */
function refuseIfAddressesStay(server: string, answers: Answers, yes: boolean | undefined): void {
  const own = answers.get(server)
  const reason =
    own === undefined && (addressUseIn(answers, server)?.held ?? 0) > 0
      ? `it holds a shared address, and its agent does not answer; ${FORCE_HINT}`
      : moveRefusalText(own?.moveRefusal, yes)
  if (reason !== undefined)
    throw new RefusedError(`${server} is not drained: ${reason}`, own?.moveRefusal)
}

/** @throws RefusedError if too few servers would be left */
function refuseIfTooFewServers(answers: Answers, refusalText: (reason: string) => string): void {
  const reason = findPoolBelowMinimum(answers)
  if (reason !== undefined) throw new RefusedError(refusalText(toSentence(reason)), reason)
}
