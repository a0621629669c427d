/**
 * The two Serf queries about drains.
 *
 * - `muster-drain`: a service's host asks about the service. There are two kinds of requests:
 *   - `IP PORT[ out]`: who still uses the stopping service? Answer: `REQUESTS[ STICKY[ COUNTS]]`, as in
 *     `2 0 web 3 1 3`. `STICKY`: 1 if clients of a sticky pool still use the service. `COUNTS`: the
 *     fields of `ServerCounts`.
 *   - `IP PORT in|turn|last|close POOL`: see `PoolRequest`. The answer is JSON.
 * - `muster-drains`: reads or changes operators' drains. Request and answer are JSON.
 */
import type { TrafficReport } from '../api/index.ts'
import type { Address } from '../base/index.ts'
import {
  validated,
  count,
  decodeJson,
  encodeJson,
  valuesThatFit,
  INVALID,
  jsonObject,
  trueOrAbsent,
  optional,
  validOrUndefined,
  row,
  text,
} from '../codec/index.ts'
import {
  DRAIN_RECORD,
  type DrainRecord,
  DrainRecords,
  isPoolName,
  isServerName,
} from '../pool/index.ts'
import type { Engine } from '../serf/index.ts'
import { askBalancers } from '../cluster/index.ts'
import type { PoolBelowMinimum, ServerCounts } from '../messages/index.ts'

/** Maximum wait for an answer. Balancers ask HAProxy first. */
const ANSWER_MS = 1_000
const DRAIN_PAGES_MAX = 256

/** A server in one pool or, if `pool` is undefined, in all pools. */
export type DrainTarget = Pick<DrainRecord, 'server' | 'pool'>

/** Asks whether a balancer still uses a stopping service. */
export interface ServiceDrainRequest extends Address {
  /** `drain`: only clients of sticky pools may still use the service. `out`: nobody may. */
  readonly phase: 'drain' | 'out'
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
  /** The server that must take traffic again before this one may stop. */
  readonly awaits?: string | undefined
  /** For `in` and `last`: the pool's failed requests since the start of the balancer's agent. */
  readonly failed?: number | undefined
  /** For `last`, if no other server of the pool takes new clients. */
  readonly last?: LastServerUse | undefined
}

export interface LastServerUse {
  /** How long the pool can be without a server, so that time is left for the next one's start. */
  readonly patienceMs: number
  /** The open requests, and those among them that are older than `patienceMs`. */
  readonly open: number
  readonly long: number
}

export type OperatorDrainRequest =
  /** Asks about a server. */
  | ({ readonly op: 'look' } & DrainTarget)
  /** Stores a record. The answer is the same as for `look`. */
  | { readonly op: 'put'; readonly record: DrainRecord }
  /** Asks for the records from this index on, including tombstones. */
  | { readonly op: 'list'; readonly from: number }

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
}

export type ServiceDrainAnswer = Pick<DrainAnswer, 'sessions' | 'hasStickyClients' | 'poolBelowMinimum'>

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

/** The result lacks balancers that do not answer in time. */
export function askAboutPool(
  serf: Engine,
  request: PoolRequest,
): Promise<ReadonlyMap<string, PoolAnswer>> {
  const payload = encodeServiceRequest(request)
  return askBalancers(serf, { name: 'muster-drain', payload, timeoutMs: ANSWER_MS }, decodePoolAnswer)
}

/** The result lacks balancers that do not answer in time. */
export function askAboutDrain(
  serf: Engine,
  request: Exclude<OperatorDrainRequest, { readonly op: 'list' }>,
): Promise<ReadonlyMap<string, DrainAnswer>> {
  return askBalancers(serf, queryFor(request), decodeOperatorDrainAnswer)
}

/** Collects the latest record about each server from all balancers, including tombstones. */
export async function askForRecords(serf: Engine, nowMs: number) {
  const records = new DrainRecords()
  const answered = new Set<string>()
  let from = 0
  for (let page = 0; page < DRAIN_PAGES_MAX; page++) {
    const answers = await askBalancers(serf, queryFor({ op: 'list', from }), decodeDrainsPage)
    const nextIndexes: number[] = []
    for (const [balancer, answer] of answers) {
      answered.add(balancer)
      for (const record of answer.records) records.put(record, nowMs)
      if (answer.next !== undefined && answer.next > from) nextIndexes.push(answer.next)
    }
    if (nextIndexes.length === 0) break
    from = Math.min(...nextIndexes) // the pages of balancers can have different lengths
  }
  return { records, answered }
}

function queryFor(request: OperatorDrainRequest) {
  const payload = encodeOperatorDrainRequest(request)
  return { name: 'muster-drains', payload, timeoutMs: ANSWER_MS } as const
}

export function encodeServiceRequest(request: ServiceDrainRequest | PoolRequest): Uint8Array {
  const { ip, port, phase } = request
  const pool = 'pool' in request ? ` ${request.pool}` : ''
  return Buffer.from(`${ip} ${port}${phase === 'drain' ? '' : ` ${phase}`}${pool}`)
}

const SERVICE_REQUEST = /^([0-9a-fA-F:.]{2,45}) (\d{1,5})(?: (out)| (in|turn|last|close) (\S+))?$/

export function decodeServiceRequest(
  payload: Uint8Array,
): ServiceDrainRequest | PoolRequest | undefined {
  const message = Buffer.from(payload.subarray(0, 128)).toString('latin1')
  const [found, ip = '', port, out, phase, pool] = SERVICE_REQUEST.exec(message) ?? []
  if (found === undefined) return undefined
  const address = { ip, port: Number(port) }
  if (phase === undefined) return { ...address, phase: out === undefined ? 'drain' : 'out' }
  return isPoolName(pool) ? { ...address, phase: phase as PoolRequest['phase'], pool } : undefined
}

const POOL_ANSWER = jsonObject<PoolAnswer>({
  hasPool: ['p', trueOrAbsent],
  isInTraffic: ['t', trueOrAbsent],
  isDrained: ['d', trueOrAbsent],
  awaits: ['w', optional(text())],
  failed: ['f', optional(count())],
  last: ['l', optional(row<LastServerUse>({ patienceMs: count(), open: count(), long: count() }))],
  requests: ['r', count()],
  errors5xx: ['e', count()],
  otherRequests: ['or', count()],
  otherErrors5xx: ['oe', count()],
})

export function encodePoolAnswer(answer: PoolAnswer): Uint8Array {
  return encodeJson(POOL_ANSWER.write(answer))
}

function decodePoolAnswer(payload: Uint8Array): PoolAnswer | undefined {
  const answer = POOL_ANSWER.read(decodeJson(payload))
  return answer === INVALID ? undefined : answer
}

/**
 * While new clients can come, reports at least 1 open request, so that the service is not
 * stopped.
 */
export function encodeServiceDrainAnswer(answer: Omit<DrainAnswer, 'servers'>): Uint8Array {
  const { sessions, getsNewClients, hasStickyClients, poolBelowMinimum } = answer
  const fields: (number | string)[] = [getsNewClients ? Math.max(1, sessions) : sessions]
  if (hasStickyClients || poolBelowMinimum !== undefined) fields.push(hasStickyClients ? 1 : 0)
  if (poolBelowMinimum !== undefined) {
    const { pool, has, drained, min } = poolBelowMinimum
    fields.push(pool, has, drained, min)
  }
  return Buffer.from(fields.join(' '))
}

/** An invalid answer counts as 1 open request, so that no process is stopped too early. */
export function decodeServiceDrainAnswer(payload: Uint8Array): ServiceDrainAnswer {
  const message = Buffer.from(payload.subarray(0, 128)).toString('latin1')
  const match = /^(\d{1,9})(?: ([01])(?: (\S{1,48}) (\d{1,6}) (\d{1,6}) (\d{1,6}))?)?$/.exec(message)
  const [, sessions = '1', sticky, pool, has, drained, min] = match ?? []
  return {
    sessions: Number(sessions),
    hasStickyClients: sticky === '1',
    poolBelowMinimum: isPoolName(pool)
      ? { pool, has: Number(has), drained: Number(drained), min: Number(min) }
      : undefined,
  }
}

export function encodeOperatorDrainRequest(request: OperatorDrainRequest): Uint8Array {
  if (request.op === 'look') return encodeJson(['look', request.server, request.pool ?? ''])
  if (request.op === 'put') return encodeJson(['put', DRAIN_RECORD.write(request.record)])
  return encodeJson(['list', request.from])
}

export function decodeOperatorDrainRequest(payload: Uint8Array): OperatorDrainRequest | undefined {
  const value = decodeJson(payload)
  if (!Array.isArray(value)) return undefined
  const [op, argument, pool] = value as unknown[]
  if (op === 'look' && isServerName(argument)) {
    if (pool === '') return { op, server: argument }
    return isPoolName(pool) ? { op, server: argument, pool } : undefined
  }
  if (op === 'put') {
    const record = DRAIN_RECORD.read(argument)
    return record === INVALID ? undefined : { op, record }
  }
  return op === 'list' && isCount(argument) ? { op, from: argument } : undefined
}

const POOL = validated(isPoolName)

const ANSWER = jsonObject<DrainAnswer>({
  servers: ['n', count()],
  sessions: ['c', count()],
  oldestMs: ['o', optional(count())],
  getsNewClients: ['t', trueOrAbsent],
  hasStickyClients: ['b', trueOrAbsent],
  suspendedIn: ['h', validOrUndefined(POOL)],
  poolBelowMinimum: [
    'm',
    validOrUndefined(row<ServerCounts>({ pool: POOL, has: count(), drained: count(), min: count() })),
  ],
  record: ['r', validOrUndefined(DRAIN_RECORD)],
})

export function encodeOperatorDrainAnswer(answer: DrainAnswer): Uint8Array {
  return encodeJson(ANSWER.write(answer))
}

/** @returns undefined if the answer is invalid; then its balancer counts as silent */
export function decodeOperatorDrainAnswer(payload: Uint8Array): DrainAnswer | undefined {
  const answer = ANSWER.read(decodeJson(payload))
  return answer === INVALID ? undefined : answer
}

export function encodeDrainsPage(records: readonly DrainRecord[], from: number): Uint8Array {
  const page = valuesThatFit(records.slice(from).map(DRAIN_RECORD.write), 40) // 40 bytes for `next`
  const next = from + page.length
  return encodeJson(next < records.length ? [page, next] : [page])
}

/** Returns the records of a page and, unless it is the last one, the index of the next record. */
export function decodeDrainsPage(payload: Uint8Array) {
  const value = decodeJson(payload)
  if (!Array.isArray(value) || !Array.isArray(value[0])) return undefined
  const [page, next] = value as [unknown[], unknown]
  const records = page.map(DRAIN_RECORD.read).filter(record => record !== INVALID)
  return { records, next: isCount(next) ? next : undefined }
}

function isCount(value: unknown): value is number {
  return typeof value === 'number' && Number.isSafeInteger(value) && value >= 0 && value <= 1e9
}
