/**
 * The queries that a host sends to all balancers before it stops a service or leaves the cluster. These
 * queries need no cluster key.
 */
import { isIP } from 'node:net'
import * as z from 'zod'
import type { OwnDrain } from './responses.ts'
import type { Address } from '../../base/tools/index.ts'
import { isPoolName } from '../../cluster/tags/tags.ts'
import { isServerName } from '../pool/index.ts'
import type { Call } from '../../cluster/peers/index.ts'
import type { PoolBelowMinimum } from './sentences.ts'

/** Maximum wait for a response. A balancer must query HAProxy before it can answer. */
export const RESPONSE_MS = 1_000
/**
 * How long a stopping service waits for the balancers' responses at first. It is also the minimum time
 * from one query to the next.
 */
export const QUERY_MS = 250

/** Asks whether a balancer still uses a stopping service. */
export interface ServiceDrainRequest extends Address {
  /**
   * The step of the drain:
   * - `drain`: only clients of sticky pools may still use the service
   * - `out`: no client may use the service
   */
  readonly phase: 'drain' | 'out'
  /** True if the response should include `tunnels`. To count them, HAProxy must list all its sessions. */
  readonly withTunnels?: boolean | undefined
}

/**
 * A query about one service in its pool. `phase` selects the question:
 * - `in`: does the service get traffic?
 * - `budget`: may it stop now?
 * - `last`: is it the pool's last server?
 * - `close`: not a question. Closes the service's open requests, if it is out of traffic.
 */
export interface PoolRequest extends Address {
  readonly phase: 'in' | 'budget' | 'last' | 'close'
  readonly pool: string
}

/** A balancer's response to a `PoolRequest`. */
export interface PoolResponse {
  /** True if the balancer has the pool, and is not stopping. Otherwise its response is ignored. */
  readonly hasPool: boolean
  readonly isInTraffic: boolean
  /** True if an operator has drained the server. */
  readonly isDrained: boolean
  /** True if outlier detection has taken the server out of traffic, because it fails or hangs. */
  readonly isEjected: boolean
  /** The member whose server must take traffic again before the asking service may stop. */
  readonly awaits?: string | undefined
  /**
   * The number of the pool's failed requests since the balancer's agent started. Set only in the phases
   * `in` and `last`.
   */
  readonly failed?: number | undefined
  /**
   * The open requests of the server. Set only in the phase `last`, and only if no other server of the
   * pool takes new clients.
   */
  readonly last?: LastServerUse | undefined
}

/** The open requests of a pool's last server. */
export interface LastServerUse {
  /**
   * The longest time that the drain may keep the server out of traffic. It is half of `hold.time`, and
   * at least 1 s. The other half is left for the start of the next instance.
   */
  readonly gracePeriodMs: number
  /** `open` counts the open requests. `long` counts those that are older than `gracePeriodMs`. */
  readonly open: number
  readonly long: number
}

export interface ServiceDrainResponse
  extends Pick<OwnDrain, 'sessions' | 'hasStickyClients' | 'poolBelowMinimum'> {
  /** Only in a sticky pool: the time since the server's last request, at most `STICKY_SESSION_MS`. */
  readonly quietMs?: number | undefined
  /** Only if asked for: the part of `sessions` that are WebSockets, or connections of mode tcp. */
  readonly tunnels?: number | undefined
}

/** Returns the first pool that would have too few servers, according to the balancers' responses. */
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

/** Asks a balancer whether it still uses a stopping service. */
export const SERVICE_CALL: Call<ServiceDrainRequest, ServiceDrainResponse> = {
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

/** Asks a balancer how many uploads and downloads of a service are still moving. */
export const TRANSFERS_CALL: Call<Address, { readonly transfers: number }> = {
  name: 'transfers',
  request: z.object(address),
  response: z.object({ transfers: count }),
  timeoutMs: 3 * RESPONSE_MS,
}

/** Asks an agent with `api.traefik` whether its Traefik still routes to a stopping service. */
export const TRAEFIK_CALL: Call<Address, { readonly isInUse: boolean }> = {
  name: 'traefik-use',
  request: z.object(address),
  response: z.object({ isInUse: z.boolean() }),
  timeoutMs: RESPONSE_MS,
}

/** Asks a balancer about a service in its pool. `PoolRequest` lists the questions. */
export const POOL_CALL: Call<PoolRequest, PoolResponse> = {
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

/** Asks whether the pools keep their minimum without a member's servers. The request is the member's name. */
export const LEAVE_CALL: Call<string, Pick<OwnDrain, 'poolBelowMinimum'>> = {
  name: 'leave',
  request: z.string().refine(isServerName),
  response: z.object({ poolBelowMinimum }),
  timeoutMs: RESPONSE_MS,
}
