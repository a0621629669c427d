/**
 * Reads and writes the tags that say where a member's servers listen. There are two forms:
 *
 * - plain, as Serf users write it: `role=backend`, with optional `port`, `pool` and `weight`;
 * - Muster's: one tag for each pool, `pool.<name>=<port>[*<weight>][!|?]`. `+` separates several
 *   endpoints, and `!` means draining. `?` marks a container that was found by its labels. The
 *   balancer may refuse it. The value is empty if all endpoints are down. Commas are not used,
 *   because handler scripts read tags as `k=v,k=v`. A range such as `3000-3199*5!` stands for
 *   200 endpoints with the same weight and state.
 *
 * If a member has both forms, only Muster's form is read. The plain tags are left to other software.
 */
import { isMetadataAddress } from '../../base/tools/index.ts'
import { isPlainBackend, isPoolName, poolsIn, poolTag, type Tags } from './tags.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'

/** One server of a member. Ports are 1 to 65535, weights 0 to 256. */
export interface Endpoint {
  readonly pool: string
  readonly port: number
  /** The server's weight. Undefined means a weight of 1. */
  readonly weight: number | undefined
  /**
   * `plain`: the member only has Serf's tag `role=backend`, so it is not known whether the server is
   * ready.
   */
  readonly state: 'ready' | 'draining' | 'plain'
  readonly isLabeled?: boolean | undefined
}

interface EndpointReading {
  readonly endpoints: readonly Endpoint[]
  /** One error message for each invalid part of the tags. */
  readonly refused: readonly string[]
}

/** The port of a member that has `role=backend`, but no tag `port`. */
const PLAIN_PORT = 3000
/**
 * The most endpoints of a member, in all pools together. Without this limit, one port range could
 * announce 65535 endpoints in each pool.
 */
export const ENDPOINTS_PER_MEMBER_MAX = 512
/** The most endpoints that a tag lists one by one. With more, it uses ranges. */
export const ENDPOINTS_WITHOUT_RANGES_MAX = 32

const ENDPOINTS = /^(\d{1,5})(?:-(\d{1,5}))?(?:\*(\d{1,3}))?([!?])?$/

/** Reads a member's tags. Skips invalid parts. `plainPool` is the default of the tag `pool`. */
export function readEndpoints(tags: Tags, plainPool: string): EndpointReading {
  if (isPlainBackend(tags)) return readPlain(tags, plainPool)
  const endpoints: Endpoint[] = []
  const refused: string[] = []
  for (const pool of poolsIn(tags).sort()) {
    const countMax = ENDPOINTS_PER_MEMBER_MAX - endpoints.length
    const reading = readPool(pool, tags[poolTag(pool)] ?? '', countMax)
    endpoints.push(...reading.endpoints)
    refused.push(...reading.refused)
  }
  return { endpoints, refused }
}

/** Returns the servers that members announce. */
export function namedServers(members: readonly SerfMember[]) {
  return members.flatMap(member => {
    // 'web' is the usual `plain_pool`. Only balancers have this setting.
    const { endpoints } = readEndpoints(member.tags, 'web')
    const nameOf = (endpoint: Endpoint) => serverName(member, endpoint, endpoints)
    return endpoints.map(endpoint => ({ ...endpoint, name: nameOf(endpoint), ip: member.ip }))
  })
}

/** Returns the member's name, with the port if the member has several servers in the pool. */
export function serverName(
  member: SerfMember,
  { pool, port }: Endpoint,
  all: readonly Endpoint[],
): string {
  let count = 0
  const hasSeveral = all.some(other => other.pool === pool && ++count > 1)
  return hasSeveral ? `${member.name}:${port}` : member.name
}

/** Makes the value of a pool's tag. Sorts endpoints by port, so their order does not matter. */
export function formatPoolTag(
  endpoints: readonly Omit<Endpoint, 'pool'>[],
  hasRanges = endpoints.length > ENDPOINTS_WITHOUT_RANGES_MAX,
): string {
  const sorted = endpoints.toSorted((a, b) => a.port - b.port)
  const ranges: { first: number; last: number; suffix: string }[] = []
  for (const { port, weight, state, isLabeled } of sorted) {
    const mark = state === 'draining' ? '!' : isLabeled ? '?' : ''
    const suffix = `${weight === undefined ? '' : `*${weight}`}${mark}`
    const previous = ranges.at(-1)
    if (hasRanges && previous?.last === port - 1 && previous.suffix === suffix) previous.last = port
    else ranges.push({ first: port, last: port, suffix })
  }
  const texts = ranges.map(({ first, last, suffix }) =>
    first === last ? `${first}${suffix}` : `${first}-${last}${suffix}`,
  )
  return texts.join('+')
}

/**
 * Shortens the value of a pool's tag by removing its last single endpoint. If the value has only ranges,
 * removes the last range.
 */
export function shortenPoolTag(value: string): string {
  const texts = value.split('+')
  const single = texts.findLastIndex(text => !text.includes('-'))
  return texts.toSpliced(single, 1).join('+') // -1 is the last range
}

/** True if a balancer at `ownIp` may send requests to a member's address. */
export function isServerAddress(ip: string, ownIp: string): boolean {
  return !isMetadataAddress(ip) && (!isHostLocal(ip) || isHostLocal(ownIp))
}

/** True for loopback, link-local and wildcard addresses, which other hosts cannot use. */
export function isHostLocal(ip: string): boolean {
  return /^(127\.|169\.254\.|0\.|::1$|::$|fe[89ab][0-9a-f]:)/i.test(ip)
}

/**
 * Parses the value of a pool's tag.
 * @param countMax the most endpoints to accept. Further endpoints are refused
 */
function readPool(pool: string, value: string, countMax: number): EndpointReading {
  if (!isPoolName(pool))
    return refuse(`pool name ${JSON.stringify(pool)} is not 1 to 48 letters, digits, - or _`)
  if (value === '') return { endpoints: [], refused: [] }
  const byPort = new Map<number, Endpoint>()
  const refused: string[] = []
  for (const text of value.split('+', ENDPOINTS_PER_MEMBER_MAX)) {
    const range = readRange(pool, text)
    if (range === undefined)
      refused.push(`pool ${pool}: ${JSON.stringify(text)} is not port[-port][*weight][!]`)
    const unlisted = range?.filter(({ port }) => !byPort.has(port)) ?? []
    if (unlisted.length < (range?.length ?? 0))
      refused.push(`pool ${pool}: ${text} has a port that is listed twice`)
    for (const endpoint of unlisted) byPort.set(endpoint.port, endpoint)
    if (byPort.size <= countMax) continue
    refused.push(`pool ${pool}: the member has more than ${ENDPOINTS_PER_MEMBER_MAX} endpoints`)
    break
  }
  return { endpoints: [...byPort.values()].slice(0, countMax), refused }
}

/**
 * Parses one endpoint, or a range of ports. A long range is cut to `ENDPOINTS_PER_MEMBER_MAX + 1`
 * endpoints, so that the caller still sees that it is too long.
 */
function readRange(pool: string, text: string): Endpoint[] | undefined {
  const match = ENDPOINTS.exec(text)
  if (match === null) return undefined
  const first = Number(match[1])
  const last = Number(match[2] ?? first)
  const weight = match[3] === undefined ? undefined : Number(match[3])
  if (!isPort(first) || !isPort(last) || last < first || !isWeight(weight)) return undefined
  const state = match[4] === '!' ? 'draining' : 'ready'
  const origin = match[4] === '?' && { isLabeled: true }
  const length = Math.min(last - first, ENDPOINTS_PER_MEMBER_MAX) + 1
  return Array.from({ length }, (_, i) => ({ pool, port: first + i, weight, state, ...origin }))
}

function readPlain(tags: Tags, plainPool: string): EndpointReading {
  const pool = tags['pool'] ?? plainPool
  const port = tags['port'] === undefined ? PLAIN_PORT : readNumber(tags['port'])
  const weight = tags['weight'] === undefined ? undefined : readNumber(tags['weight'])
  if (!isPoolName(pool))
    return refuse(`tag pool=${JSON.stringify(pool)} is not 1 to 48 letters, digits, - or _`)
  if (!isPort(port)) return refuse(`tag port=${JSON.stringify(tags['port'])} is not a port`)
  if (!isWeight(weight)) return refuse(`tag weight=${JSON.stringify(tags['weight'])} is not 0 to 256`)
  return { endpoints: [{ pool, port, weight, state: 'plain' }], refused: [] }
}

function readNumber(text: string): number {
  return /^\d{1,5}$/.test(text) ? Number(text) : Number.NaN
}

function isPort(port: number): boolean {
  return port >= 1 && port <= 65535
}

function isWeight(weight: number | undefined): boolean {
  return weight === undefined || (weight >= 0 && weight <= 256)
}

function refuse(reason: string): EndpointReading {
  return { endpoints: [], refused: [reason] }
}
