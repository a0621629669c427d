import {
  type AgentStatus,
  apiRequest,
  type MemberReport,
  NotFoundError,
  type RequestOf,
} from '../api/index.ts'
import { isBalancer, poolsIn } from '../cluster/index.ts'
import { joinNames } from '../messages/index.ts'

/** An operator's wish to give a service its new version on all hosts. */
export type DeployRequest = RequestOf<'POST /v1/deploy'>

/** The steps of a deploy: the release, one host that is watched, then the others in groups. */
export interface DeployPlan {
  /** The host that runs the service's command `release`. Undefined: none runs. */
  readonly releaseHost: string | undefined
  /** True also if the operator leaves the release out. */
  readonly hasRelease: boolean
  /** In the order of their restarts. */
  readonly hosts: readonly string[]
  /** For this long, the answers of the first host are compared with those of the others. */
  readonly watchMs: number
  /** The size of a group. */
  readonly atOnce: number
  readonly lost: readonly LostHost[]
  /** The pools of the service, usually one. */
  readonly pools: readonly string[]
  /** They are told how far the deploy is. */
  readonly balancers: readonly string[]
}

/** A member of the service's pool that has failed, and so misses the deploy. */
export interface LostHost {
  readonly node: string
  readonly pool: string
  /** True if only its agent has failed, so that a balancer still sends requests. */
  readonly isServing: boolean
}

interface ObservedRing {
  readonly members: readonly MemberReport[]
  /** For each alive member that has answered, by its name. */
  readonly statuses: ReadonlyMap<string, Pick<AgentStatus, 'services' | 'balancer'>>
}

const WATCH_MS = 10_000

/**
 * Asks all alive members for their services. A host without a pool need not answer: it is a balancer or a
 * plain Serf agent.
 * @throws the error of an agent that has a pool and does not answer
 */
export async function observeRing(socket: string, signal: AbortSignal): Promise<ObservedRing> {
  const { members } = await apiRequest(socket, 'GET /v1/members', {}, signal)
  const statuses = new Map<string, AgentStatus>()
  const alive = members.filter(({ status }) => status === 'alive')
  await Promise.all(
    alive.map(async ({ name: node, tags }) => {
      try {
        statuses.set(node, await apiRequest(socket, 'GET /v1/status', { node }, branchOf(signal)))
      } catch (failure) {
        if (poolsIn(tags).length > 0) throw failure
      }
    }),
  )
  return { members, statuses }
}

/** Returns a signal for one of many requests, because Node warns if a signal has more than ten listeners. */
export function branchOf(signal: AbortSignal): AbortSignal {
  return AbortSignal.any([signal])
}

/** Plans a deploy. Changes nothing. @throws NotFoundError if no host runs the service */
export function planDeploy(request: DeployRequest, ring: ObservedRing): DeployPlan {
  const all = [...ring.statuses].flatMap(([node, { services }]) =>
    services.map(({ name, pool, hasRelease }) => ({ node, name, pool, hasRelease })),
  )
  const instances = all.filter(({ name }) => name === request.service)
  if (instances.length === 0) {
    const known = sortedOnce(all.map(({ name }) => name))
    throw new NotFoundError(
      `no host has a service ${request.service}; services in the ring: ${known.length > 0 ? joinNames(known) : 'none'}`,
    )
  }
  const hosts = sortedOnce(instances.map(({ node }) => node))
  const pools = sortedOnce(instances.flatMap(({ pool }) => pool ?? []))
  const withRelease = instances.filter(({ hasRelease }) => hasRelease).map(({ node }) => node)
  // With `always`, the first host says so if it has no such command.
  const releaseHost = withRelease.sort()[0] ?? (request.release === 'always' ? hosts[0] : undefined)
  const balancers = ring.members.filter(({ status, tags }) => status === 'alive' && isBalancer(tags))
  return {
    releaseHost: request.release === 'never' ? undefined : releaseHost,
    hasRelease: releaseHost !== undefined,
    hosts,
    watchMs: request.watchFor ?? WATCH_MS,
    atOnce: request.atOnce ?? 1,
    lost: lostHosts(ring, pools),
    pools,
    balancers: balancers.map(({ name }) => name),
  }
}

function lostHosts({ members, statuses }: ObservedRing, pools: readonly string[]): LostHost[] {
  const serving = [...statuses.values()]
    .flatMap(({ balancer }) => balancer?.pools ?? [])
    .flatMap(({ servers }) => servers.filter(({ state }) => state === 'ready'))
  return members
    .filter(({ status }) => status === 'failed')
    .flatMap(({ name: node, tags }) => {
      const pool = pools.find(name => poolsIn(tags).includes(name))
      const isServing = serving.some(({ id }) => id?.startsWith(`${pool}/${node}:`))
      return pool === undefined ? [] : [{ node, pool, isServing }]
    })
}

function sortedOnce(names: readonly string[]): string[] {
  return [...new Set(names)].sort()
}
