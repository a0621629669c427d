/** The questions that stopping services and leaving hosts ask all balancers. They need no ring key. */
import { isIP } from 'node:net'
import type { OwnDrain, TrafficReport } from '../api/index.ts'
import type { Address } from '../base/index.ts'
import {
  count,
  flag,
  INVALID,
  jsonObject,
  oneOf,
  optional,
  row,
  text,
  trueOrAbsent,
  validated,
  validOrUndefined,
} from '../codec/index.ts'
import { isPoolName, isServerName } from '../pool/index.ts'
import type { Call } from '../cluster/index.ts'
import type { PoolBelowMinimum, ServerCounts } from './sentences.ts'

/** Maximum wait for an answer. Balancers ask HAProxy first. */
const ANSWER_MS = 1_000
/** Time limit for the answers to a stopping service, and the minimum time from one query to the next. */
export const QUERY_MS = 250

/** Asks whether a balancer still uses a stopping service. */
export interface ServiceDrainRequest extends Address {
  /** `drain`: only clients of sticky pools may still use the service. `out`: nobody may. */
  readonly phase: 'drain' | 'out'
  /** Asks for `tunnels`, too. For that, HAProxy must list all its sessions. */
  readonly withTunnels?: boolean
}

/**
 * Asks about a service in its pool. `in`: does it get traffic? `turn`: may it stop now? `last`: is it
 * the pool's last server? `close` ends its open requests, if it is out of traffic.
 */
export interface PoolRequest extends Address {
  readonly phase: 'in' | 'turn' | 'last' | 'close'
  readonly pool: string
}

/** The traffic counts are 0, except in answers to `in`. */
export interface PoolAnswer extends TrafficReport {
  /** False also if the balancer is stopping. Then its answer does not count. */
  readonly hasPool: boolean
  readonly isInTraffic: boolean
  /** True if an operator has drained the server. */
  readonly isDrained: boolean
  /** True if the server is out of traffic because of its answers. */
  readonly isEjected: boolean
  /** The server that must take traffic again before this one may stop. */
  readonly awaits?: string | undefined
  /** For `in` and `last`: the pool's failed requests since the start of the balancer's agent. */
  readonly failed?: number | undefined
  /** For `last`, if no other server of the pool takes new clients. */
  readonly last?: LastServerUse | undefined
}

/** The open requests of a pool's last server. */
export interface LastServerUse {
  /** How long the pool can be without a server, so that time is left for the next one's start. */
  readonly gracePeriodMs: number
  /** The open requests, and those among them that are older than `gracePeriodMs`. */
  readonly open: number
  readonly long: number
}

export interface ServiceDrainAnswer
  extends Pick<OwnDrain, 'sessions' | 'hasStickyClients' | 'poolBelowMinimum'> {
  /** Only in a sticky pool: the time since the server's last request, at most `STICKY_SESSION_MS`. */
  readonly quietMs?: number | undefined
  /** Only if asked for: the part of `sessions` that are WebSockets, or connections of mode tcp. */
  readonly tunnels?: number | undefined
}

/** Returns the first pool that a balancer says would have too few servers, as a message. */
export function findPoolBelowMinimum(
  answers: Iterable<readonly [balancer: string, Pick<OwnDrain, 'poolBelowMinimum'>]>,
): PoolBelowMinimum | undefined {
  for (const [balancer, { poolBelowMinimum }] of answers) {
    if (poolBelowMinimum === undefined) continue
    const { pool, has, drained, min } = poolBelowMinimum
    const left = has - drained
    return { code: 'below-minimum', pool, has, without: drained, min, balancer, left }
  }
  return undefined
}

const POOL = validated(isPoolName)
const IP = validated(
  (json): json is string => typeof json === 'string' && isIP(json) !== 0 && !json.includes('%'),
)
const PORT = validated((json): json is number => isIndex(json) && json <= 65_535)
const SERVER_COUNTS = validOrUndefined(
  row<ServerCounts>({ pool: POOL, has: count(), drained: count(), min: count() }),
)

const SERVICE_USE = jsonObject<ServiceDrainAnswer>({
  sessions: ['c', count()],
  hasStickyClients: ['b', trueOrAbsent],
  poolBelowMinimum: ['m', SERVER_COUNTS],
  quietMs: ['q', optional(count())],
  tunnels: ['t', optional(count())],
})

/** Asks who still uses a stopping service. */
export const SERVICE_CALL: Call<ServiceDrainRequest, ServiceDrainAnswer> = {
  name: 'service-use',
  request: row<ServiceDrainRequest>({
    ip: IP,
    port: PORT,
    phase: oneOf(['drain', 'out']),
    withTunnels: validOrUndefined(flag, 0),
  }),
  answer: {
    write: SERVICE_USE.write,
    // An invalid answer counts as 1 open request, so that no process is stopped too early.
    read: json => {
      const answer = SERVICE_USE.read(json)
      return answer === INVALID ? { sessions: 1, hasStickyClients: false } : answer
    },
  },
  timeoutMs: QUERY_MS,
}

/** Asks an agent with `api.traefik` whether its Traefik still has a stopping service. */
export const TRAEFIK_CALL: Call<Address, { readonly isInUse: boolean }> = {
  name: 'traefik-use',
  request: row<Address>({ ip: IP, port: PORT }),
  answer: jsonObject<{ readonly isInUse: boolean }>({ isInUse: ['u', trueOrAbsent] }),
  timeoutMs: ANSWER_MS,
}

/** Asks about a service's place in its pool. */
export const POOL_CALL: Call<PoolRequest, PoolAnswer> = {
  name: 'pool',
  request: row<PoolRequest>({
    ip: IP,
    port: PORT,
    phase: oneOf(['in', 'turn', 'last', 'close']),
    pool: POOL,
  }),
  answer: jsonObject<PoolAnswer>({
    hasPool: ['p', trueOrAbsent],
    isInTraffic: ['t', trueOrAbsent],
    isDrained: ['d', trueOrAbsent],
    isEjected: ['j', trueOrAbsent],
    awaits: ['w', optional(text())],
    failed: ['f', optional(count())],
    last: ['l', optional(row<LastServerUse>({ gracePeriodMs: count(), open: count(), long: count() }))],
    requests: ['r', count()],
    errors5xx: ['e', count()],
    otherRequests: ['or', count()],
    otherErrors5xx: ['oe', count()],
  }),
  timeoutMs: ANSWER_MS,
}

/** Asks whether the pools keep their minimum without a member's servers. The request is the member's name. */
export const LEAVE_CALL: Call<string, Pick<OwnDrain, 'poolBelowMinimum'>> = {
  name: 'leave',
  request: validated(isServerName),
  answer: jsonObject<Pick<OwnDrain, 'poolBelowMinimum'>>({ poolBelowMinimum: ['m', SERVER_COUNTS] }),
  timeoutMs: ANSWER_MS,
}

function isIndex(value: unknown): value is number {
  return typeof value === 'number' && Number.isSafeInteger(value) && value >= 0 && value <= 1e9
}
