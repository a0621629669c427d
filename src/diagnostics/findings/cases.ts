/** Groups facts into cases. A finding and its sentence are about one case. */
import type { HistoryRecord, WhySeverity } from '../../api/index.ts'
import { poolsIn } from '../../cluster/index.ts'
import { type GuardReport, memberOf, toNamedServer } from '../../pool/index.ts'
import type { Code, Warning } from '../../messages/index.ts'
import type { DrainFacts, Facts, MemberFacts, PoolFacts, ServerFacts, ServiceFacts } from './facts.ts'

export interface Finding {
  readonly code: Code
  readonly severity: WhySeverity
  readonly about: Case
}

/** A finding's subject: a server with its member and service, a pool, a warning or a node. */
export interface Case {
  /** All facts, not only those about this case. */
  readonly facts: Facts
  /** The name that sentences use. */
  readonly name: string
  readonly server?: ServerFacts | undefined
  readonly member?: MemberFacts | undefined
  readonly service?: ServiceFacts | undefined
  /** An operator's drain that is not undone. */
  readonly drain?: DrainFacts | undefined
  readonly pool?: PoolFacts
  /** The worst finding about a server in the pool. */
  readonly worstFinding?: Finding | undefined
  /** True if the pool has a member, even if the member is not ready. */
  readonly hasMembers?: boolean
  readonly warning?: Warning | undefined
  /** A guard that protects the pool now, for example from a slow server. */
  readonly guard?: GuardReport | undefined
}

/**
 * Makes cases for all servers, for services that match no server, and for members with neither.
 */
export function makeCases(facts: Facts): Case[] {
  const { servers, members, services } = facts
  const used = new Set<unknown>()
  const makeCase = (name: string, node: string, server?: ServerFacts, service?: ServiceFacts): Case => {
    // A server's name, such as `web-2:3000`, can also be the whole name of a member.
    const member =
      members.find(one => one.name === server?.name) ?? members.find(one => one.name === node)
    used.add(member).add(service)
    const drain = findDrain(facts, server, member)
    const warning = findWarning(facts, member, service)
    const guard = facts.balancer?.guards.find(
      one => one.server === server?.name && one.pool === server?.pool,
    )
    return { facts, name, server, member, service, drain, warning, guard }
  }
  const serverCases = servers.map(server => {
    const memberName = memberNameOf(server)
    const service = services.find(
      ({ node, pool, port }) =>
        node === memberName &&
        pool === server.pool &&
        (port === undefined || server.address.endsWith(`:${port}`)),
    )
    return makeCase(server.name, memberName, server, service)
  })
  const serviceCases = services
    .filter(service => !used.has(service))
    .map(service => makeCase(nameOf(service, facts), service.node, undefined, service))
  const memberCases = members
    .filter(member => !used.has(member))
    .map(({ name }) => makeCase(name, name))
  return [...serverCases, ...serviceCases, ...memberCases]
}

/** Returns the pools of the server, service or member, even if it is not ready. */
export function poolsOf({ server, service, member }: Case): string[] {
  if (server !== undefined) return [server.pool]
  if (service !== undefined) return service.pool === undefined ? [] : [service.pool]
  const poolsOfEndpoints = (member?.endpoints ?? []).map(({ pool }) => pool)
  // If a service is not ready, the tag of its pool is empty, and the member has no endpoint for
  // it.
  return [...poolsOfEndpoints, ...poolsIn(member?.tags ?? {})]
}

/** True if a record or a drain with this name is about the case's server or member. */
export function isAbout(name: unknown, { server, member }: Pick<Case, 'server' | 'member'>): boolean {
  return name !== undefined && [server?.name, server?.address, member?.name].includes(name as string)
}

export function lastRemoval({ facts, name }: Case) {
  for (const record of facts.records.toReversed()) {
    const removal = changesIn(record).findLast(({ server, after }) => server === name && after === null)
    if (removal !== undefined) return { pool: removal['pool'], at: record.at }
  }
  return undefined
}

/** Returns the changes of servers in a record. */
export function changesIn(record: HistoryRecord) {
  return record.kind === 'receipt' ? record.changes : []
}

function memberNameOf({ pool, name, address }: ServerFacts): string {
  return memberOf(toNamedServer(pool, name, address))
}

/**
 * Returns the service's own name if it has no pool, or if the user typed this name. Otherwise
 * names it like a server: by its node, with the port if the pool already has a server of this
 * node.
 */
function nameOf({ node, name, pool, port }: ServiceFacts, { servers, isAboutService }: Facts): string {
  if (pool === undefined || isAboutService) return name
  const isNodeInPool = servers.some(one => one.pool === pool && memberNameOf(one) === node)
  return isNodeInPool && port !== undefined ? `${node}:${port}` : node
}

function findWarning(
  { node, cluster }: Facts,
  member?: MemberFacts,
  service?: ServiceFacts,
): Warning | undefined {
  return cluster.warnings.find(warning => {
    if ('service' in warning) return service?.node === node && service.name === warning.service
    if (member === undefined) return false
    if ('member' in warning) return warning.member === member.name
    return 'name' in warning && warning.name === member.name
  })
}

function findDrain(
  { drains }: Facts,
  server?: ServerFacts,
  member?: MemberFacts,
): DrainFacts | undefined {
  return drains.find(
    drain =>
      !drain.takenBack &&
      (drain.pool === undefined || drain.pool === server?.pool) &&
      isAbout(drain.server, { server, member }),
  )
}
