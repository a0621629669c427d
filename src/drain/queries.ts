/** The questions that services and operators ask all balancers about drains. */
import { isIP } from 'node:net'
import type { TrafficReport } from '../api/index.ts'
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
  valuesThatFit,
} from '../codec/index.ts'
import {
  DRAIN_RECORD,
  type DrainRecord,
  DrainRecords,
  isPoolName,
  isServerName,
} from '../pool/index.ts'
import type { Call, PeerQueries } from '../cluster/index.ts'
import type { PoolBelowMinimum, ServerCounts } from '../messages/index.ts'
import type { MoveRefusal } from '../vip/index.ts'
import type { AddressUse } from './held-addresses.ts'

/** Maximum wait for an answer. Balancers ask HAProxy first. */
const ANSWER_MS = 1_000
/** Time limit for the answers to a stopping service, and the minimum time from one query to the next. */
export const QUERY_MS = 250
const DRAIN_PAGES_MAX = 256

/** A server in one pool or, if `pool` is undefined, in all pools. */
export type DrainTarget = Pick<DrainRecord, 'server' | 'pool'>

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

/** One balancer's answer to an operator who drains a server. */
export interface DrainAnswer {
  /** Number of servers to which the request applies. */
  readonly servers: number
  /** Number of open requests and tunnels, including those of HAProxy's old workers. */
  readonly sessions: number
  /** Age of the oldest open request. */
  readonly oldestMs?: number | undefined
  readonly getsNewClients: boolean
  /** True if clients of a sticky pool have used the server in the last seconds. */
  readonly hasStickyClients: boolean
  /** A pool in which the drain is suspended, because the pool has no other live server. */
  readonly suspendedIn?: string | undefined
  /** A pool that would have too few servers without the server in question. */
  readonly poolBelowMinimum?: ServerCounts | undefined
  /** The balancer's record about this server: a drain or a tombstone. */
  readonly record?: DrainRecord | undefined
  /** Only if the server is a balancer that shares addresses. */
  readonly addresses?: AddressUse | undefined
  /** Why that balancer cannot hand over its addresses. Only the balancer itself tells it. */
  readonly moveRefusal?: MoveRefusal | undefined
}

export interface ServiceDrainAnswer
  extends Pick<DrainAnswer, 'sessions' | 'hasStickyClients' | 'poolBelowMinimum'> {
  /** Only in a sticky pool: the time since the server's last request, at most `STICKY_SESSION_MS`. */
  readonly quietMs?: number | undefined
  /** Only if asked for: the part of `sessions` that are WebSockets, or connections of mode tcp. */
  readonly tunnels?: number | undefined
}

/** Returns the first pool that a balancer says would have too few servers, as a message. */
export function findPoolBelowMinimum(
  answers: Iterable<readonly [balancer: string, Pick<DrainAnswer, 'poolBelowMinimum'>]>,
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

const DRAIN_ANSWER = jsonObject<DrainAnswer>({
  servers: ['n', count()],
  sessions: ['c', count()],
  oldestMs: ['o', optional(count())],
  getsNewClients: ['t', trueOrAbsent],
  hasStickyClients: ['b', trueOrAbsent],
  suspendedIn: ['h', validOrUndefined(POOL)],
  poolBelowMinimum: ['m', SERVER_COUNTS],
  record: ['r', validOrUndefined(DRAIN_RECORD)],
  addresses: [
    'a',
    optional(
      row<AddressUse>({
        held: count(),
        connections: optional(count(), -1),
        oldestMs: optional(count(), -1),
      }),
    ),
  ],
  moveRefusal: ['x', optional(validated(isMoveRefusal))],
})

/** Asks about a server that an operator wants to drain. It changes nothing. */
export const LOOK_CALL: Call<DrainTarget, DrainAnswer> = {
  name: 'drain-look',
  request: row<DrainTarget>({ server: validated(isServerName), pool: optional(POOL, '') }),
  answer: DRAIN_ANSWER,
  timeoutMs: ANSWER_MS,
}

/** Stores an operator's drain, or its tombstone. */
export const PUT_CALL: Call<DrainRecord, DrainAnswer> = {
  name: 'drain-put',
  request: DRAIN_RECORD,
  answer: DRAIN_ANSWER,
  timeoutMs: ANSWER_MS,
}

/** Some of a balancer's records. `next` is the index of the next record, unless the page is the last. */
interface RecordPage {
  readonly records: readonly DrainRecord[]
  readonly next?: number | undefined
}

/** Asks for the records from an index on, including tombstones. */
export const LIST_CALL: Call<number, RecordPage> = {
  name: 'drain-list',
  request: validated(isIndex),
  answer: row<RecordPage>({
    records: {
      write: records => records.map(DRAIN_RECORD.write),
      read: json =>
        Array.isArray(json)
          ? json.map(DRAIN_RECORD.read).filter(record => record !== INVALID)
          : INVALID,
    },
    next: validOrUndefined(validated(isIndex), 0),
  }),
  timeoutMs: ANSWER_MS,
}

/** Returns the records from an index on that fit into one answer. */
export function pageOf(all: readonly DrainRecord[], from: number): RecordPage {
  const fitting = valuesThatFit(all.slice(from).map(DRAIN_RECORD.write), 40) // 40 bytes for `next`
  const next = from + fitting.length
  return { records: all.slice(from, next), next: next < all.length ? next : undefined }
}

/** Collects the latest record about each server from all balancers, including tombstones. */
export async function askForRecords(peers: PeerQueries, nowMs: number) {
  const records = new DrainRecords()
  const answered = new Set<string>()
  let from = 0
  for (let page = 0; page < DRAIN_PAGES_MAX; page++) {
    const nextIndexes: number[] = []
    for (const [balancer, answer] of await peers.askBalancers(LIST_CALL, from)) {
      answered.add(balancer)
      for (const record of answer.records) records.put(record, nowMs)
      if (answer.next !== undefined && answer.next > from) nextIndexes.push(answer.next)
    }
    if (nextIndexes.length === 0) break
    from = Math.min(...nextIndexes) // the pages of balancers can have different lengths
  }
  return { records, answered }
}

/** The other fields only go into a sentence, which takes any value. */
function isMoveRefusal(json: unknown): json is MoveRefusal {
  const code = (json as { readonly code?: unknown } | null | undefined)?.code
  return typeof code === 'string' && code.startsWith('move-')
}

function isIndex(value: unknown): value is number {
  return typeof value === 'number' && Number.isSafeInteger(value) && value >= 0 && value <= 1e9
}
