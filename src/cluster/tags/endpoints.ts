/**
 * Encodes and decodes the tags that say where a member's servers listen. There are two formats:
 *
 * - The plain format that Serf users write: `role=backend`, with the optional tags `port`, `pool` and
 *   `weight`.
 * - Muster's format, with one tag for each pool: `pool.<name>=<port>[*<weight>][!|?]`.
 *
 * In Muster's format, `+` separates endpoints. A comma isn't used because handler scripts read tags as
 * `k=v,k=v`. `!` marks a draining endpoint, and `?` marks a container that was discovered by its
 * labels, which the load balancer may refuse. The value is empty if all endpoints are down. A range
 * such as `3000-3199*5!` stands for 200 endpoints with the same weight and state.
 *
 * If a member uses both formats, only Muster's is read, and the plain tags are left to other software.
 * A member's record contains the same values as its `pool.*` tags, and also the pools that don't fit in
 * the tags.
 */
import { isMetadataAddress, memoize, quote } from '../../base/tools/index.ts'
import { type Announcer, recordOf } from './record.ts'
import { hasLease, listAnnouncedPools } from './scale.ts'
import { getApplicationPrefix, isPoolName, type Tags } from './tags.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'

/** One of a member's servers. The port is between 1 and 65535, and the weight is between 0 and 256. */
export interface Endpoint {
  readonly pool: string
  readonly port: number
  /** The server's weight. Undefined means a weight of 1. */
  readonly weight: number | undefined
  /**
   * The state is `plain` if the member only has Serf's `role=backend` tag, which doesn't say whether
   * the server is ready.
   */
  readonly state: 'ready' | 'draining' | 'plain'
  readonly isLabeled?: boolean | undefined
}

/** The endpoints from `port` to `lastPort`, which differ only in their port. */
interface PortRange extends Endpoint {
  readonly lastPort: number
}

interface ParsedRanges {
  readonly ranges: readonly PortRange[]
  /** One error message for each invalid part of the tags. */
  readonly refused: readonly string[]
}

/** The default port for a member that has `role=backend` but no `port` tag. */
const PLAIN_PORT = 3000
/**
 * The maximum number of endpoints that a member can have across all pools. Without this limit, a single
 * port range could announce 65535 endpoints in each pool.
 */
export const ENDPOINTS_PER_MEMBER_MAX = 512
/**
 * A tag lists up to this many endpoints individually. If there are more, consecutive ports are written
 * as ranges.
 */
const ENDPOINTS_WITHOUT_RANGES_MAX = 32

const ENDPOINTS = /^(\d{1,5})(?:-(\d{1,5}))?(?:\*(\d{1,3}))?([!?])?$/

/** True if the member is in a pool, even if none of its services is ready. */
export function mayHaveServers(member: Announcer): boolean {
  return member.tags['role'] === 'backend' || recordOf(member).pools.size > 0
}

/**
 * Returns true if the member has `role=backend` but no `port` tag. Its server then uses the pool's
 * `port` setting.
 */
export function usesPortOfPool(member: Announcer): boolean {
  return announcesServerByPlainTags(member) && member.tags['port'] === undefined
}

/**
 * Returns true if the member announces a single server in Serf's plain format, which means that it has
 * `role=backend` and no pools in its record.
 */
function announcesServerByPlainTags(member: Announcer): boolean {
  const { pools, isStale } = recordOf(member)
  return member.tags['role'] === 'backend' && pools.size === 0 && !isStale
}

/**
 * Parses a member's endpoints. Invalid parts are skipped, and described in `refused`.
 * @param plainPool The pool for a member that has `role=backend` but no `pool` tag.
 */
export function readEndpoints(member: Announcer, plainPool: string) {
  const { ranges, refused } = readPortRanges(member, plainPool)
  const endpoints = ranges.flatMap(({ port, lastPort, ...common }): Endpoint[] =>
    Array.from({ length: lastPort - port + 1 }, (_, index) => ({ port: port + index, ...common })),
  )
  return { endpoints, refused }
}

/**
 * Like `readEndpoints`, but doesn't expand port ranges, so the cost is proportional to the record's
 * length rather than to the number of endpoints.
 */
export function readPortRanges(member: Announcer, plainPool: string): ParsedRanges {
  return announcesServerByPlainTags(member)
    ? parsePlainTags(member.tags, plainPool)
    : parsePools(recordOf(member).pools)
}

/**
 * Parses the pools in a record. The result is memoized because a load balancer reads every member in
 * each pass, and most members haven't changed.
 */
const parsePools = memoize((pools: ReadonlyMap<string, string>): ParsedRanges => {
  const ranges: PortRange[] = []
  const refused: string[] = []
  let free = ENDPOINTS_PER_MEMBER_MAX
  for (const pool of [...pools.keys()].sort()) {
    const reading = parsePoolTagValue(pool, pools.get(pool) ?? '')
    refused.push(...reading.refused)
    for (const range of reading.ranges) {
      if (free > 0) ranges.push({ ...range, lastPort: Math.min(range.lastPort, range.port + free - 1) })
      free -= range.lastPort - range.port + 1
    }
    if (free < 0)
      refused.push(`pool ${pool}: the member has more than ${ENDPOINTS_PER_MEMBER_MAX} endpoints`)
    if (free < 0 || refused.length > ENDPOINTS_PER_MEMBER_MAX) break
  }
  return { ranges, refused }
})

/** Returns the servers that the members announce, each with its name and IP address. */
export function listAnnouncedServers(members: readonly SerfMember[]) {
  return members.flatMap(member => {
    // A member with `role=backend` but no `pool` tag belongs to the pool that the `plain_pool` setting
    // names. Only load balancers have that setting, so assume its default, `web`.
    const { endpoints } = readEndpoints(member, 'web')
    const nameOf = (endpoint: Endpoint) => serverName(member, endpoint, endpoints)
    return endpoints.map(endpoint => ({ ...endpoint, name: nameOf(endpoint), ip: member.ip }))
  })
}

/**
 * Returns the pools in which an alive member is testing a new release, or is still rolling one back.
 */
export function listDeployingPools(members: readonly SerfMember[]): Set<string> {
  const alive = members.filter(({ status }) => status === 'alive')
  return new Set(
    alive.flatMap(member =>
      listAnnouncedPools(member).filter(pool => hasLease(member, getApplicationPrefix(pool))),
    ),
  )
}

/**
 * Returns the name of a server: the member's name, followed by `:<port>` if the member has several
 * servers in the pool.
 */
export function serverName(
  member: SerfMember,
  { pool, port }: Endpoint,
  memberEndpoints: readonly Endpoint[],
): string {
  let count = 0
  const hasSeveral = memberEndpoints.some(other => other.pool === pool && ++count > 1)
  return hasSeveral ? `${member.name}:${port}` : member.name
}

/**
 * Formats the value of a `pool.<name>` tag. Endpoints are sorted by port, so that the result doesn't
 * depend on their order.
 */
export function formatPoolTag(endpoints: readonly Omit<Endpoint, 'pool'>[]): string {
  const hasRanges = endpoints.length > ENDPOINTS_WITHOUT_RANGES_MAX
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
 * Returns true if a load balancer at `ownIp` may send requests to a member at `ip`. Cloud metadata
 * addresses are never allowed, and host-local addresses only if `ownIp` is host-local too.
 */
export function isAllowedServerAddress(ip: string, ownIp: string): boolean {
  return !isMetadataAddress(ip) && (!isHostLocalAddress(ip) || isHostLocalAddress(ownIp))
}

/** True for loopback, link-local and wildcard addresses, which other hosts cannot use. */
export function isHostLocalAddress(ip: string): boolean {
  return /^(127\.|169\.254\.|0\.|::1$|::$|fe[89ab][0-9a-f]:)/i.test(ip)
}

/** Parses the value of a pool's tag. If a port is listed twice, the first occurrence is used. */
function parsePoolTagValue(pool: string, value: string): ParsedRanges {
  if (!isPoolName(pool))
    return toRefusal(
      `pool name ${quote(pool)} must consist of 1 to 48 letters, digits, hyphens or underscores`,
    )
  const ranges: PortRange[] = []
  const refused: string[] = []
  for (const text of value === '' ? [] : value.split('+', ENDPOINTS_PER_MEMBER_MAX)) {
    const range = parseRange(pool, text)
    if (range === undefined) {
      refused.push(`pool ${pool}: ${quote(text)} is not port[-port][*weight][!]`)
      continue
    }
    const listed = ranges.filter(
      ({ port, lastPort }) => port <= range.lastPort && lastPort >= range.port,
    )
    if (listed.length > 0) refused.push(`pool ${pool}: ${text} includes a port that is already listed`)
    ranges.push(...subtractPortRanges(range, listed))
  }
  return { ranges, refused }
}

/** Returns the parts of `range` that lie outside of the `overlapping` ranges. */
function subtractPortRanges(range: PortRange, overlapping: readonly PortRange[]): PortRange[] {
  const parts: PortRange[] = []
  let port = range.port
  for (const other of overlapping.toSorted((a, b) => a.port - b.port)) {
    if (port < other.port) parts.push({ ...range, port, lastPort: other.port - 1 })
    port = other.lastPort + 1
  }
  return port > range.lastPort ? parts : [...parts, { ...range, port }]
}

/** Parses one endpoint or a range of ports. Returns undefined if it is invalid. */
function parseRange(pool: string, text: string): PortRange | undefined {
  const match = ENDPOINTS.exec(text)
  if (match === null) return undefined
  const first = Number(match[1])
  const last = Number(match[2] ?? first)
  const weight = match[3] === undefined ? undefined : Number(match[3])
  if (!isPort(first) || !isPort(last) || last < first || !isValidWeight(weight)) return undefined
  const state = match[4] === '!' ? 'draining' : 'ready'
  const origin = match[4] === '?' && { isLabeled: true }
  return { pool, port: first, lastPort: last, weight, state, ...origin }
}

function parsePlainTags(tags: Tags, plainPool: string): ParsedRanges {
  const pool = tags['pool'] ?? plainPool
  const port = tags['port'] === undefined ? PLAIN_PORT : parseNumber(tags['port'])
  const weight = tags['weight'] === undefined ? undefined : parseNumber(tags['weight'])
  if (!isPoolName(pool))
    return toRefusal(
      `tag pool=${quote(pool)} must consist of 1 to 48 letters, digits, hyphens or underscores`,
    )
  if (!isPort(port)) return toRefusal(`tag port=${quote(tags['port'] ?? '')} is not a port`)
  if (!isValidWeight(weight))
    return toRefusal(`tag weight=${quote(tags['weight'] ?? '')} is not a number from 0 to 256`)
  return { ranges: [{ pool, port, lastPort: port, weight, state: 'plain' }], refused: [] }
}

function parseNumber(text: string): number {
  return /^\d{1,5}$/.test(text) ? Number(text) : Number.NaN
}

function isPort(port: number): boolean {
  return port >= 1 && port <= 65535
}

function isValidWeight(weight: number | undefined): boolean {
  return weight === undefined || (weight >= 0 && weight <= 256)
}

function toRefusal(reason: string): ParsedRanges {
  return { ranges: [], refused: [reason] }
}
