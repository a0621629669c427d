/**
 * Groups the facts about each server into a `Case`. Also contains the helpers that the alert rules and
 * messages use to examine a case.
 */
import { memoize, NORMAL_START_MS } from '../../../base/tools/index.ts'
import type { HistoryRecord } from '../../../cluster/api/index.ts'
import { listAnnouncedPools, listUnreadyPools } from '../../../cluster/tags/index.ts'
import {
  type Detection,
  isFromServerList,
  toMemberName,
  toNamedServer,
} from '../../../balancer/pool/index.ts'
import type { LabeledServerStatus } from '../../../balancer/routes/index.ts'
import type { Replicas } from '../../../replicas/autoscaler/index.ts'
import type { DrainFacts, Facts, MemberFacts, ServerFacts, ServiceFacts } from './facts.ts'

/** An event counts as recent for this long. */
export const RECENT_MS = 10 * 60_000
/** A server or member counts as flapping if it has at least this many recent failures. */
export const FLAPS_MIN = 3
/** The kinds of event log records that prove that a member, server or service existed. */
const EXISTENCE_RECORD_KINDS: ReadonlySet<string> = new Set(['member', 'receipt', 'service'])

/** The fields that are common to all alerts that come from a rule. */
export interface AlertSubject {
  /** All facts, including those that are not about the subject. */
  readonly facts: Facts
  /** The subject's name as it appears in messages. */
  readonly name: string
}

/**
 * Everything that HAProxy, gossip, the server's host and Docker know about one server. Any of these
 * parts can be missing.
 */
export interface Case extends AlertSubject {
  readonly server?: ServerFacts | undefined
  readonly member?: MemberFacts | undefined
  readonly service?: ServiceFacts | undefined
  /** The container that runs the server, with the routes that its labels request. */
  readonly labeled?: LabeledServerStatus | undefined
  /** An operator's drain of this server that is still in effect. */
  readonly drain?: DrainFacts | undefined
  /** The fault that outlier detection currently reports for this server. */
  readonly detection?: Detection | undefined
}

export type Part = Exclude<keyof Case, keyof AlertSubject>

/**
 * A `Case` in which the optional field `P` is known to be defined. This lets an alert's message use a
 * field that its rule has already checked.
 */
export type CaseWith<P extends Part> = Case & { readonly [Key in P]-?: NonNullable<Case[Key]> }

export function hasPart<P extends Part>(about: Case, part: P): about is CaseWith<P> {
  return about[part] !== undefined
}

/** The fields of an alert about a service or pool that has a `scale` setting. */
export interface ReplicasCase extends AlertSubject {
  readonly replicas: Replicas
}

/**
 * Returns true if the server is only checked for an open port: HAProxy's health check merely connects,
 * with or without TLS, and no agent runs an HTTP check on the pool's services.
 */
export function checksOnlyPort({ check, pool }: ServerFacts, { services }: Facts): boolean {
  const isCheckedByAgent = services.some(service => service.pool === pool && service.checksPage)
  return /L[46]OK/.test(check?.status ?? '') && !isCheckedByAgent
}

/**
 * Groups the facts into cases, each of which holds everything that is known about one server. A service
 * or container that matches no server gets its own case, and so does a member that is not part of any
 * other case.
 */
export const makeCases = memoize((facts: Facts): readonly Case[] => {
  const { servers, members, services, containers = [] } = facts
  const labeledByServer = new Map(
    containers.map(labeled => [`${labeled.pool} ${labeled.address}`, labeled]),
  )
  const membersByName = new Map(members.map(member => [member.name, member]))
  const servicesByNode = Map.groupBy(services, ({ node }) => node)
  const used = new Set<unknown>()
  const makeCase = (name: string, node: string, server?: ServerFacts, service?: ServiceFacts): Case => {
    // Try the server's full name first, because a name such as `web-2:3000` can also be the name of a
    // member.
    const member = membersByName.get(server?.name ?? node) ?? membersByName.get(node)
    used.add(member).add(service)
    const drain = findDrain(facts, server, member)
    const detection = facts.balancer?.detections.find(
      detection => detection.server === server?.name && detection.pool === server?.pool,
    )
    const labeled = server && labeledByServer.get(`${server.pool} ${server.address}`)
    used.add(labeled)
    return {
      facts,
      name: labeled?.container.name ?? name,
      server,
      member,
      service,
      labeled,
      drain,
      detection,
    }
  }
  const serverCases = servers.map(server => {
    // If the server comes from a provider's server list, don't match it to a member. A member may have
    // the same name as the server's host, but it isn't the member that announces this server.
    const memberName = isFromServerList(server) ? '' : findMemberName(server)
    const service = servicesByNode
      .get(memberName)
      ?.find(
        ({ pool, port }) =>
          pool === server.pool && (port === undefined || server.address.endsWith(`:${port}`)),
      )
    return makeCase(server.name, memberName, server, service)
  })
  const serviceCases = services
    .filter(service => !used.has(service))
    .map(service =>
      makeCase(chooseServiceDisplayName(service, facts), service.node, undefined, service),
    )
  const containerCases = containers
    .filter(labeled => !used.has(labeled))
    .map((labeled): Case => ({ facts, name: labeled.container.name, labeled }))
  const memberCases = members
    .filter(member => !used.has(member))
    .map(({ name }) => makeCase(name, name))
  return [...serverCases, ...serviceCases, ...containerCases, ...memberCases]
})

/** Returns a pool's display name, such as `shop.example.org` for `site_shop_example_org`. */
export function getPoolTitle({ titles }: Pick<Facts, 'titles'>, pool: string): string {
  return titles?.get(pool) ?? pool
}

/**
 * Formats a pool's name for a message, as in `pool web`. A pool that was created from container labels
 * is referred to by its title, as in `pool shop.example.org`.
 */
export function poolText(facts: Pick<Facts, 'titles'>, pool: string | undefined): string | undefined {
  return pool === undefined ? undefined : `pool ${getPoolTitle(facts, pool)}`
}

/** Returns the pools that the case's server, service or member belongs to, even if it is not ready. */
export function listCasePools({ server, service, member, labeled }: Case): string[] {
  if (server !== undefined) return [server.pool]
  if (labeled !== undefined) return labeled.pool === undefined ? [] : [labeled.pool]
  if (service !== undefined) return service.pool === undefined ? [] : [service.pool]
  const poolsOfEndpoints = (member?.endpoints ?? []).map(({ pool }) => pool)
  // While a service is not ready, the member has no endpoint for it, only an empty entry for its pool.
  return [...poolsOfEndpoints, ...listAnnouncedPools(member ?? { tags: {} })]
}

/** Returns the names by which a record or a drain can refer to the case's server or member. */
function listServerNames({ server, member }: Pick<Case, 'server' | 'member'>): unknown[] {
  return [server?.name, server?.address, server && findMemberName(server), member?.name].filter(
    name => name !== undefined,
  )
}

/**
 * Finds the server's most recent removal from a pool in the event log.
 * @returns the pool, the time and the reason code, or undefined if there is no such record.
 */
export function findLastRemoval({ facts, name }: Case) {
  for (const record of facts.records.toReversed()) {
    const removal = listServerChanges(record).findLast(
      ({ server, after }) => server === name && after === null,
    )
    if (removal !== undefined)
      return { pool: removal['pool'] as string | undefined, at: record.at, why: removal.why?.code }
  }
  return undefined
}

/** Returns the server changes in an event log record. Only receipts contain any. */
export function listServerChanges(record: HistoryRecord) {
  return record.kind === 'receipt' ? record.changes : []
}

/** Converts HAProxy's status of a server, such as `DOWN 1/2`, to a code. */
export function toHaproxyState({
  status = '',
}: Partial<ServerFacts> = {}): 'maint' | 'drain' | 'down' | 'up' {
  if (status.startsWith('MAINT')) return 'maint'
  if (status.startsWith('DRAIN')) return 'drain'
  return status.startsWith('DOWN') ? 'down' : 'up'
}

/** Returns true if both Muster and HAProxy have the server in rotation. */
export function isServing({ server }: Case): boolean {
  return server?.state === 'ready' && toHaproxyState(server) === 'up'
}

/** Counts how often the member has failed in the last ten minutes. */
export function countRecentFailures(about: Case): number {
  const records = about.facts.records.filter(record => record.kind === 'member')
  return records.filter(
    ({ member, event, at }) =>
      member === about.member?.name && event === 'failed' && isRecent(about, at),
  ).length
}

function isRecent({ facts }: Case, at: string): boolean {
  return facts.nowMs - Date.parse(at) < RECENT_MS
}

type Tagged = Pick<MemberFacts, 'tags' | 'record'>

/**
 * Finds a pool for which the member's service is not ready.
 */
export function findUnreadyPool({
  member,
}: {
  readonly member?: Tagged | undefined
}): string | undefined {
  return listUnreadyPools(member ?? { tags: {} })[0]
}

/**
 * Returns the newest event log record that proves that a member, server or service with the searched
 * name existed.
 */
export function findLastProofOfExistence({ records }: Facts): HistoryRecord | undefined {
  return records.findLast(({ kind }) => EXISTENCE_RECORD_KINDS.has(kind))
}

/**
 * Returns true if the service has been in its current state for less time than a start usually takes.
 */
export function isWithinNormalStartDuration({ service }: Case): boolean {
  return (service?.stateAgeMs ?? 0) < NORMAL_START_MS
}

/**
 * Returns true if another instance of the service is ready on the same host, which means that one
 * instance is replacing the other.
 */
export function hasOtherReadyInstance({ facts, service }: Case): boolean {
  return facts.services.some(
    other =>
      other !== service &&
      other.state === 'ready' &&
      other.node === service?.node &&
      other.name === service.name,
  )
}

/**
 * Returns the name of the host if a message needs to mention it, and undefined otherwise. The host must
 * be mentioned for a container, and for a service without a pool on another node, because their names
 * don't say where they run.
 */
export function findHostToMention({ labeled, service, facts }: Case): string | undefined {
  const isRemoteWorker = service?.pool === undefined && service?.node !== facts.node
  return labeled?.container.host ?? (isRemoteWorker ? service?.node : undefined)
}

/** Returns true if the case's member has failed or left. */
export function isMemberGone({ member }: Pick<Case, 'member'>): boolean {
  return member?.status === 'failed' || member?.status === 'left'
}

/** Returns the names of the failed members, except those that an operator has drained. */
export function listUndrainedFailedMembers({ facts }: Pick<Case, 'facts'>): string[] {
  const drains = facts.drains.filter(({ takenBack, pool }) => !takenBack && pool === undefined)
  return facts.cluster.failed.filter(name => !drains.some(({ server }) => server === name))
}

function findMemberName({ pool, name, address }: ServerFacts): string {
  return toMemberName(toNamedServer(pool, name, address))
}

/**
 * Returns the name by which messages refer to a service. If the service has no pool, or if the user
 * asked about it by name, this is the service's name. Otherwise the service is named after its node, as
 * servers are. The port is appended if the pool already has a server on that node.
 */
function chooseServiceDisplayName(
  { node, name, pool, port }: ServiceFacts,
  { servers, isAboutService }: Facts,
): string {
  if (pool === undefined || isAboutService) return name
  const isNodeInPool = servers.some(server => server.pool === pool && findMemberName(server) === node)
  return isNodeInPool && port !== undefined ? `${node}:${port}` : node
}

function findDrain(
  { drains }: Facts,
  server?: ServerFacts,
  member?: MemberFacts,
): DrainFacts | undefined {
  const names = drains.length === 0 ? [] : listServerNames({ server, member })
  return drains.find(
    drain =>
      !drain.takenBack &&
      (drain.pool === undefined || drain.pool === server?.pool) &&
      names.includes(drain.server),
  )
}
