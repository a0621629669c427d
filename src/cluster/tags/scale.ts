/**
 * Reads and writes the tags about replicas. Hosts announce the replicas that they run, and balancers
 * announce how many the traffic needs.
 */
import { hash } from 'node:crypto'
import { HOST_REPLICAS_MAX, memoize, REPLICAS_MAX } from '../../base/tools/index.ts'
import {
  type BalancerAnnouncement,
  UNSCHEDULABLE_REASONS,
  type Peer,
  type LocalReplicas,
} from './local-replicas.ts'
import {
  DOWN_TAG,
  isBalancer,
  isPoolName,
  poolsIn,
  poolTag,
  scaledServicesIn,
  localReplicasTag,
  type Tags,
  WANTED_TAG,
} from './tags.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'

/**
 * The letter and the maximum of each number in a `scale.*` tag. For example, `r2` means `serving: 2`. A
 * number that is 0 is left out. Readers skip unknown letters.
 */
const NUMBERS = {
  min: ['a', REPLICAS_MAX],
  max: ['b', REPLICAS_MAX],
  desired: ['n', REPLICAS_MAX],
  serving: ['r', HOST_REPLICAS_MAX],
  starting: ['s', HOST_REPLICAS_MAX],
  failed: ['c', HOST_REPLICAS_MAX],
  marked: ['m', HOST_REPLICAS_MAX],
  capacity: ['f', HOST_REPLICAS_MAX],
  stopping: ['e', HOST_REPLICAS_MAX],
  megabytes: ['g', 2 ** 24],
  concurrency: ['k', 1e6],
  took: ['t', 9_999_999_999],
} as const
const FLAGS = {
  isDrained: 'E',
  isOutdated: 'O',
  isSettling: 'S',
  isUnstable: 'U',
  vetoesMove: 'V',
} as const
const UNSCHEDULABLE = 'x'

/**
 * The most hosts that a balancer lists as down in its tag. If more hosts are down, their replicas are
 * replaced only after gossip has detected the failure.
 */
const DOWN_HOSTS_MAX = 16
const HASH_LENGTH = 3

/**
 * Encodes local replicas as a tag, such as `scale.web=a3b12n5r2f1@`. `NUMBERS` explains the letters.
 * The pool's name follows the `@`, but is left out if it equals the service's name.
 */
export function localReplicasTags(service: string, local: LocalReplicas): Tags {
  const numbers = keysOf(NUMBERS).map(key => (local[key] > 0 ? `${NUMBERS[key][0]}${local[key]}` : ''))
  const flags = keysOf(FLAGS).map(key => (local[key] ? FLAGS[key] : ''))
  const unschedulable =
    local.unschedulable === undefined
      ? ''
      : UNSCHEDULABLE + UNSCHEDULABLE_REASONS.indexOf(local.unschedulable)
  const pool = local.pool === undefined ? '' : `@${local.pool === service ? '' : local.pool}`
  return { [localReplicasTag(service)]: [...numbers, ...flags, unschedulable, pool].join('') || 'a0' }
}

/**
 * Encodes local replicas for the response to a query. The format is that of the `scale.*` tag, but the
 * pool's name is never omitted.
 */
export function localReplicasText(local: LocalReplicas): string {
  return localReplicasTags('', local)[localReplicasTag('')] ?? ''
}

/** Reads the result of `localReplicasText`. @returns undefined if it is not valid */
export function parseLocalReplicas(text: string): LocalReplicas | undefined {
  return readLocalReplicas('any', text)
}

/**
 * Returns a member's local replicas by the name of their service. Leaves out tags that are not valid.
 * Each pass of each loop calls this for all members. In a large cluster, the parsing took a tenth of an agent's time.
 */
export const localReplicasIn = memoize((tags: Tags): ReadonlyMap<string, LocalReplicas> => {
  const locals = scaledServicesIn(tags).flatMap(service => {
    const local = readLocalReplicas(service, tags[localReplicasTag(service)] ?? '')
    return local === undefined ? [] : [[service, local] as const]
  })
  return new Map(locals)
})

/**
 * Returns the tags without the `pool.*` and `scale.*` tags that `isRefused` chooses.
 * @param isRefused gets the tag's pool, which a worker lacks. For a `scale.*` tag, it also gets the service
 */
export function withoutServices(
  tags: Tags,
  isRefused: (pool: string | undefined, service?: string) => boolean,
): Tags {
  const locals = [...localReplicasIn(tags)]
  const refused = [
    ...poolsIn(tags).flatMap(pool => (isRefused(pool) ? poolTag(pool) : [])),
    ...locals.flatMap(([name, { pool }]) => (isRefused(pool, name) ? localReplicasTag(name) : [])),
  ]
  return Object.fromEntries(Object.entries(tags).filter(([key]) => !refused.includes(key)))
}

/**
 * Returns the pools in which the member has a service, but no ready server. A pool with `scale` counts
 * only while the member is starting a replica, because a host without replicas is normal.
 */
export function unreadyPoolsIn(tags: Tags): string[] {
  const isIdle = (pool: string) =>
    [...localReplicasIn(tags).values()].some(local => local.pool === pool && local.starting === 0)
  return poolsIn(tags).filter(pool => tags[poolTag(pool)] === '' && !isIdle(pool))
}

/**
 * Maps each pool to the `concurrency` of its service. If hosts announce different values, the highest
 * wins. If any host of the pool announces none, the pool has no limit. So no member can throttle the
 * servers of another member.
 */
export function concurrenciesIn(members: readonly SerfMember[]): Map<string, number> {
  const found = new Map<string, number>()
  for (const { tags } of members.filter(({ status }) => status === 'alive')) {
    const locals = [...localReplicasIn(tags).values()]
    for (const pool of poolsIn(tags)) {
      const declared = Math.max(
        0,
        ...locals.map(local => (local.pool === pool ? local.concurrency : 0)),
      )
      found.set(pool, Math.max(found.get(pool) ?? 0, declared || Number.POSITIVE_INFINITY))
    }
  }
  return new Map([...found].filter(([, concurrency]) => Number.isFinite(concurrency)))
}

function readLocalReplicas(service: string, value: string): LocalReplicas | undefined {
  const [, fields, ownPool] = /^((?:[A-Za-z]\d{0,10})+)(?:@(.*))?$/.exec(value) ?? []
  const pool = ownPool === '' ? service : ownPool
  if (fields === undefined || !isPoolName(service) || !isPoolName(pool ?? service)) return undefined
  const byLetter = new Map(
    [...fields.matchAll(/(\D)(\d*)/g)].map(([, key, digits]) => [key, Number(digits)]),
  )
  const numbers = mapValues(NUMBERS, ([letter]) => byLetter.get(letter) ?? 0)
  if (keysOf(NUMBERS).some(key => numbers[key] > NUMBERS[key][1]) || numbers.max < numbers.min)
    return undefined
  const flags = mapValues(FLAGS, letter => byLetter.has(letter))
  return {
    pool,
    unschedulable: UNSCHEDULABLE_REASONS[byLetter.get(UNSCHEDULABLE) ?? -1],
    ...numbers,
    ...flags,
  }
}

/**
 * Returns a balancer's tag such as `muster.wanted=web:5,api:2`.
 * @param wanted the number of replicas that the traffic needs, by pool
 */
export function wantedTags(wanted: ReadonlyMap<string, number>): Tags {
  const value = [...wanted].map(([pool, count]) => `${pool}:${count}`).join(',')
  return value === '' ? {} : { [WANTED_TAG]: value }
}

/**
 * Returns the tag that lists the hosts and servers that this balancer sees as down. The tag has short
 * hashes instead of names, to save space.
 * @param hosts the most important first. A name such as `web-1` means all servers of that host, and
 * `web-1:3000` means one server
 */
export function downTags(hosts: readonly string[]): Tags {
  const hashes = hosts.slice(0, DOWN_HOSTS_MAX).map(host => shortHashOf(host))
  return hashes.length === 0 ? {} : { [DOWN_TAG]: hashes.join(',') }
}

/** Reads what a balancer announces about replicas. Returns undefined if the member is no balancer. */
export function balancerViewIn(tags: Tags): BalancerAnnouncement | undefined {
  if (!isBalancer(tags)) return undefined
  const entries = [...(tags[WANTED_TAG] ?? '').matchAll(/(?:^|,)([\w-]+):(\d+)(?=,|$)/g)]
  const down = tags[DOWN_TAG]?.split(',')
  return {
    wanted: new Map(
      entries.map(([, pool = '', count]) => [pool, Math.min(Number(count), REPLICAS_MAX)]),
    ),
    isDown: host => down?.includes(shortHashOf(host)) === true,
  }
}

/**
 * Converts a member into the `Peer` that placement uses. The status `leaving` becomes `alive`, because
 * it can be outdated: a member that leaves during a network split can keep it long after its return. A
 * member that really leaves is still recognized, because its tags say that it is drained.
 */
export function peerOf({ name, status, tags }: SerfMember): Peer {
  return {
    name,
    status:
      status === 'leaving' ? 'alive' : status === 'alive' || status === 'failed' ? status : 'left',
    locals: localReplicasIn(tags),
    balancer: balancerViewIn(tags),
  }
}

/** Returns a short hash that stands for a name in a tag. Two names can have the same hash. */
function shortHashOf(text: string): string {
  return hash('sha256', text, 'base64url').slice(0, HASH_LENGTH)
}

function keysOf<T extends object>(table: T): (keyof T)[] {
  return Object.keys(table) as (keyof T)[]
}

function mapValues<T extends object, V>(table: T, map: (value: T[keyof T]) => V): Record<keyof T, V> {
  return Object.fromEntries(keysOf(table).map(key => [key, map(table[key])])) as Record<keyof T, V>
}
