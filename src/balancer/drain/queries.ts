/**
 * The queries that a host sends to all load balancers before it stops a service or leaves the cluster.
 * These queries don't need a cluster key.
 */
import { isIP } from 'node:net'
import * as z from 'zod'
import type { OwnDrain } from './responses.ts'
import type { Address } from '../../base/tools/index.ts'
import { isPoolName } from '../../cluster/tags/tags.ts'
import { isServerName } from '../pool/index.ts'
import type { QueryDefinition } from '../../cluster/peers/index.ts'
import type { PoolBelowMinimum } from './sentences.ts'

/**
 * The longest time to wait for a response. A load balancer has to query HAProxy before it can respond.
 */
export const RESPONSE_MS = 1_000
/**
 * How long a stopping service initially waits for the load balancers' responses. This is also the
 * minimum time between two queries.
 */
export const QUERY_MS = 250

/** Asks whether a load balancer still uses a service that is stopping. */
export interface ServiceDrainRequest extends Address {
  /**
   * The phase of the drain:
   * - `drain`: only clients with sticky sessions may still use the service
   * - `out`: no client may use the service
   */
  readonly phase: 'drain' | 'out'
  /**
   * True if the response should include `tunnels`. To count them, HAProxy must list all its sessions.
   */
  readonly withTunnels?: boolean | undefined
}

/**
 * A query about one service in its pool. `phase` selects the question:
 * - `in`: Is the service in rotation?
 * - `budget`: May the service stop now?
 * - `last`: Is the service the pool's last server?
 * - `close`: A command rather than a question. It closes the service's open requests, if the service is
 *   out of rotation.
 */
export interface PoolRequest extends Address {
  readonly phase: 'in' | 'budget' | 'last' | 'close'
  readonly pool: string
}

/** A load balancer's response to a `PoolRequest`. */
export interface PoolResponse {
  /** True if the load balancer has the pool and is not stopping. Otherwise its response is ignored. */
  readonly hasPool: boolean
  readonly isInTraffic: boolean
  /** True if an operator has drained the server. */
  readonly isDrained: boolean
  /** True if outlier detection took the server out of rotation because it returns errors or hangs. */
  readonly isEjected: boolean
  /** The member whose server must return to rotation before the service that is asking may stop. */
  readonly awaits?: string | undefined
  /**
   * The number of failed requests in the pool since the load balancer's agent started. Only set in the
   * `in` and `last` phases.
   */
  readonly failed?: number | undefined
  /**
   * The server's open requests. Only set in the `last` phase, and only if no other server in the pool
   * accepts new clients.
   */
  readonly last?: LastServerUse | undefined
}

/** The open requests of a pool's last server. */
export interface LastServerUse {
  /**
   * The longest time that the drain may keep the server out of rotation. It is half of `hold.time`, and
   * at least 1 second. The other half is left for starting the next instance.
   */
  readonly gracePeriodMs: number
  /**
   * The number of open requests. `long` is the number of open requests that are older than
   * `gracePeriodMs`.
   */
  readonly open: number
  readonly long: number
}

export interface ServiceDrainResponse
  extends Pick<OwnDrain, 'sessions' | 'hasStickyClients' | 'poolBelowMinimum'> {
  /**
   * The time since the server's last request, capped at `STICKY_SESSION_MS`. Only set for a pool with
   * sticky sessions.
   */
  readonly quietMs?: number | undefined
  /**
   * How many of the `sessions` are WebSockets or TCP-mode connections. Only set if the request had
   * `withTunnels`.
   */
  readonly tunnels?: number | undefined
}

/**
 * Returns the first pool that would have too few servers, according to the load balancers' responses.
 */
export function findPoolBelowMinimum(
  responses: Iterable<readonly [balancer: string, Pick<OwnDrain, 'poolBelowMinimum'>]>,
): PoolBelowMinimum | undefined {
  for (const [balancer, { poolBelowMinimum }] of responses) {
    if (poolBelowMinimum === undefined) continue
    const { pool, has, drained, min } = poolBelowMinimum
    const left = has - drained
    return { code: 'below-minimum', pool, has, without: drained, min, balancer, left }
  }
  return undefined
}

const count = z.number().min(0)
const pool = z.string().refine(isPoolName)
const address = {
  ip: z.string().refine(ip => isIP(ip) !== 0 && !ip.includes('%')),
  port: z.int().min(0).max(65_535),
}
const poolBelowMinimum = z.object({ pool, has: count, drained: count, min: count }).optional()

/** Asks a load balancer whether it still uses a service that is stopping. */
export const SERVICE_CALL: QueryDefinition<ServiceDrainRequest, ServiceDrainResponse> = {
  name: 'service-use',
  request: z.object({
    ...address,
    phase: z.enum(['drain', 'out']),
    withTunnels: z.boolean().optional(),
  }),
  response: z
    .object({
      sessions: count,
      hasStickyClients: z.boolean(),
      poolBelowMinimum,
      quietMs: count.optional(),
      tunnels: count.optional(),
    })
    // An invalid response counts as 1 open request, so that no process is stopped too early.
    .catch({ sessions: 1, hasStickyClients: false }),
  timeoutMs: QUERY_MS,
}

/** Asks a load balancer how many of a service's uploads and downloads are still in progress. */
export const TRANSFERS_CALL: QueryDefinition<Address, { readonly transfers: number }> = {
  name: 'transfers',
  request: z.object(address),
  response: z.object({ transfers: count }),
  timeoutMs: 3 * RESPONSE_MS,
}

/** Asks an agent with `api.traefik` whether its Traefik still routes to a stopping service. */
export const TRAEFIK_CALL: QueryDefinition<Address, { readonly isInUse: boolean }> = {
  name: 'traefik-use',
  request: z.object(address),
  response: z.object({ isInUse: z.boolean() }),
  timeoutMs: RESPONSE_MS,
}

/** Asks a load balancer about a service in one of its pools. `PoolRequest` lists the questions. */
export const POOL_CALL: QueryDefinition<PoolRequest, PoolResponse> = {
  name: 'pool',
  request: z.object({ ...address, phase: z.enum(['in', 'budget', 'last', 'close']), pool }),
  response: z.object({
    hasPool: z.boolean(),
    isInTraffic: z.boolean(),
    isDrained: z.boolean(),
    isEjected: z.boolean(),
    awaits: z.string().optional(),
    failed: count.optional(),
    last: z.object({ gracePeriodMs: count, open: count, long: count }).optional(),
  }),
  timeoutMs: RESPONSE_MS,
}

/**
 * Asks a load balancer whether its pools would keep `min_servers` without a member's servers. The
 * request is the member's name.
 */
export const LEAVE_CALL: QueryDefinition<string, Pick<OwnDrain, 'poolBelowMinimum'>> = {
  name: 'leave',
  request: z.string().refine(isServerName),
  response: z.object({ poolBelowMinimum }),
  timeoutMs: RESPONSE_MS,
}
