/**
 * Reports whether each labeled container is a server of this load balancer, and if not, why. This file
 * does no I/O.
 */
import type { ReportContainer } from '../../cluster/api/index.ts'
import type { Admission } from './admission.ts'
import type { LabeledContainer, LabeledPort } from './labeled-container.ts'
import type { AdmissionRefusal, ContainerReason } from './sentences.ts'

/**
 * One row of a container's status: a group of the container's routes, and whether the load balancer
 * sends requests for those routes to the container.
 */
export interface LabeledServerStatus {
  readonly container: ReportContainer
  /** The routes that this row covers, such as `example.org/api`. */
  readonly routes: readonly string[]
  /**
   * The container's pool for these routes. Undefined if no pool has accepted the container for them.
   */
  readonly pool?: string | undefined
  /** The address as `ip:port`. It is only set while the container is running. */
  readonly address?: string | undefined
  /**
   * Why the container gets no requests. Undefined if the container is a server of `pool`. On a host
   * without a load balancer, it is undefined as soon as the container is announced.
   */
  readonly reason?: ContainerReason | AdmissionRefusal | undefined
  /**
   * True if this load balancer responds to some of `routes` with 503, because no container is allowed
   * to serve them.
   */
  readonly isBlocked?: boolean
  /**
   * A domain in `routes` that labels may not claim on this load balancer. The container would get no
   * requests for this domain even if the problem in `reason` were fixed.
   */
  readonly unlistedHost?: string | undefined
}

/** A load balancer's decisions about the routes and servers that come from labels. */
export interface RouteDecisions {
  readonly admission: Admission
  /** The servers that the load balancer refused. */
  readonly refusedServers: readonly AdmissionRefusal[]
  hasServer(pool: string, address: string): boolean
}

/** The containers of one member. */
export interface MemberContainers {
  readonly member: string
  readonly isAlive: boolean
  readonly containers: readonly LabeledContainer[]
}

/**
 * Returns the status of a member's containers, with at least one row for each container.
 * @param decisions the load balancer's decisions, or undefined on a host without a load balancer
 */
export function listLabeledServerStatuses(
  { member, isAlive, containers }: MemberContainers,
  decisions?: RouteDecisions,
): LabeledServerStatus[] {
  const unlisted = new Map(
    decisions?.admission.refusals.flatMap(refusal =>
      refusal.code === 'host-not-listed' && refusal.member === member
        ? [[refusal.route, refusal.host]]
        : [],
    ),
  )
  return containers.flatMap(({ ports, ...names }) => {
    const container = { ...names, host: member }
    if (decisions === undefined) return ports.map(labeled => ({ container, ...labeled }))
    return ports.flatMap(labeled => buildPortStatuses(container, labeled, isAlive, decisions, unlisted))
  })
}

/**
 * Returns the status rows for one port of a container.
 * @param unlisted maps each of the member's routes that was refused as `host-not-listed` to its domain
 */
function buildPortStatuses(
  container: ReportContainer,
  labeled: LabeledPort,
  isAlive: boolean,
  decisions: RouteDecisions,
  unlisted: ReadonlyMap<string, string>,
): LabeledServerStatus[] {
  const { admission, refusedServers } = decisions
  const { pool, address } = labeled
  const notTaken = { code: isAlive ? 'container-not-taken' : 'container-host-silent' } as const
  const isBlocked = (routes: readonly string[]) => routes.some(route => admission.blocked.has(route))
  if (pool === undefined)
    return [
      {
        container,
        routes: labeled.routes,
        reason: labeled.reason ?? notTaken,
        isBlocked: isBlocked(labeled.routes),
        unlistedHost: labeled.routes.map(route => unlisted.get(route)).find(Boolean),
      },
    ]
  const poolRefusals = admission.refusals.flatMap(refusal =>
    'route' in refusal && refusal.member === container.host && refusal.pool === pool
      ? { container, routes: [refusal.route], reason: { ...refusal, container: container.name } }
      : [],
  )
  // Deduplicate by route, because every replica has the same refusals. Also cap the number of rows at
  // the number of routes that the member reported for this port.
  const byRoute = new Map(poolRefusals.map(row => [row.reason.route, row]))
  const refused = [...byRoute.values()].slice(0, Math.max(1, labeled.routes.length))
  const hasRoutes = labeled.routes.length > 0
  const routes = labeled.routes.filter(route => !refused.some(other => other.reason.route === route))
  if (refused.length > 0 && routes.length === 0) return refused
  const refusal = refusedServers.find(
    other => 'address' in other && 'pool' in other && other.address === address && other.pool === pool,
  )
  const isOpen = hasRoutes
    ? admission.admitted.some(claim => claim.pool === pool && claim.member === container.host)
    : admission.settings.labels.pools.includes(pool)
  const hasServer = isOpen && address !== undefined && decisions.hasServer(pool, address)
  const ownReason = isAlive ? labeled.reason : undefined // a failed host's last report may be outdated
  const reason =
    ownReason ??
    (refusal && { ...refusal, container: container.name }) ??
    (hasServer ? undefined : notTaken)
  return [...refused, { container, routes, pool: isOpen ? pool : undefined, address, reason }]
}
