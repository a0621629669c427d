/**
 * Ranks the hosts, to decide which host starts a replica and which host drains one. All hosts must
 * compute the same ranking, so a change here is a change of protocol.
 */
import { sumOf } from '../../base/tools/index.ts'
import type { Peer, LocalReplicas } from '../../cluster/tags/local-replicas.ts'

/** A host that is alive and is configured to run replicas of the service being placed. */
export interface PlacementHost {
  readonly name: string
  readonly local: LocalReplicas
  /** The number of serving replicas of all other services on this host. */
  readonly otherLoad: number
}

/**
 * Converts a member to a `PlacementHost` of a service. Undefined if the member does not have the
 * service.
 */
export function toPlacementHost(
  service: string,
  { name, locals }: Pick<Peer, 'name' | 'locals'>,
): PlacementHost | undefined {
  const local = locals.get(service)
  return (
    local && {
      name,
      local,
      otherLoad: sumOf([...locals.values()], other => other.serving) - local.serving,
    }
  )
}

/**
 * Returns how urgently a host should give up its replicas: 0 for a normal host, 1 for an outdated host,
 * and 2 for a drained host.
 */
export function computeEvictionRank({ isDrained, isOutdated }: LocalReplicas): number {
  return isDrained ? 2 : Number(isOutdated)
}

export function countReplicas(
  hosts: readonly PlacementHost[],
  field: 'serving' | 'starting' | 'failed' | 'marked',
): number {
  return sumOf(hosts, host => host.local[field])
}

/**
 * Distributes `count` replica starts over the hosts, and returns how many each host gets. A host comes
 * last if it is unstable, which means that it keeps failing or that replicas failed to start on it.
 * Ties go to the host with the fewest replicas of the service, then to the one with the fewest other
 * replicas, and are finally broken by rendezvous hash.
 *
 * Capacity is not checked here. A host that runs out of capacity announces that, and the remaining
 * starts are distributed again.
 */
export function distributeStarts(
  service: string,
  hosts: readonly PlacementHost[],
  count: number,
): Map<string, number> {
  return distributeReplicas(hosts, count, ({ name, local, otherLoad }) => ({
    key: [
      Number(local.isUnstable),
      local.serving + local.starting + local.failed,
      otherLoad,
      -rendezvousHash(service, name),
    ],
    limit: count,
  }))
}

/**
 * Chooses `count` replicas to drain, and returns how many are on each host. Drained hosts give up their
 * replicas first, then outdated hosts, then unstable hosts. Ties go to the host with the most replicas
 * of the service, then to the one with the most other replicas, and are finally broken by rendezvous
 * hash.
 *
 * As an exception, an unstable host keeps one replica if all replicas would otherwise be on a single
 * host.
 */
export function distributeDrains(
  service: string,
  hosts: readonly PlacementHost[],
  count: number,
): Map<string, number> {
  const dealt = distributeReplicas(hosts, count, ({ name, local, otherLoad }) => ({
    key: [
      -2 * computeEvictionRank(local) - Number(local.isUnstable),
      -local.serving,
      -otherLoad,
      rendezvousHash(service, name),
    ],
    limit: local.serving,
  }))
  const crowded = findHostWithAllReplicas(
    hosts,
    ({ name, local }) => local.serving - (dealt.get(name) ?? 0),
  )
  const spared = hosts
    .filter(host => host !== crowded && dealt.has(host.name) && computeEvictionRank(host.local) === 0)
    .map(({ name }) => name)
    .sort()[0]
  if (crowded === undefined || spared === undefined) return dealt
  return dealt
    .set(spared, (dealt.get(spared) ?? 0) - 1)
    .set(crowded.name, (dealt.get(crowded.name) ?? 0) + 1)
}

/**
 * Returns the host that runs all of the replicas, if there are at least two replicas and they are all
 * on one host. Losing that host would take the service down.
 */
export function findHostWithAllReplicas(
  hosts: readonly PlacementHost[],
  countOf = (host: PlacementHost) => host.local.serving,
): PlacementHost | undefined {
  const [first, second] = hosts.filter(host => countOf(host) > 0)
  return first !== undefined && second === undefined && countOf(first) > 1 ? first : undefined
}

/**
 * Chooses the host that should start an extra replica to even out the distribution. Afterward, a host
 * that had at least two more replicas than the chosen host drains one of them. Returns undefined unless
 * exactly `desired` replicas are serving. A host with `isUnstable` is only chosen if all replicas
 * currently run on one host.
 */
export function chooseRebalanceTarget(
  service: string,
  hosts: readonly PlacementHost[],
  desired: number,
): string | undefined {
  const isBusy = ({ local }: PlacementHost) =>
    local.starting + local.failed > 0 || (computeEvictionRank(local) > 0 && local.serving > 0)
  if (countReplicas(hosts, 'serving') !== desired || hosts.some(isBusy)) return undefined
  const most = hosts.reduce((count, { local }) => Math.max(count, local.serving), 0)
  const takesAny = findHostWithAllReplicas(hosts) !== undefined
  const takers = hosts.filter(
    ({ local }) =>
      local.capacity > 0 &&
      computeEvictionRank(local) === 0 &&
      (takesAny || !local.isUnstable) &&
      local.serving + 2 <= most,
  )
  return [...distributeStarts(service, takers, 1).keys()][0]
}

interface RankEntry {
  /**
   * The sort key: the host with the lowest key is next. `level` grows by 1 for each start or drain that
   * the host gets.
   */
  readonly key: [group: number, level: number, load: number, hash: number]
  readonly limit: number
}

function distributeReplicas(
  hosts: readonly PlacementHost[],
  count: number,
  rankHost: (host: PlacementHost) => RankEntry,
): Map<string, number> {
  const dealt = new Map<string, number>()
  if (count <= 0) return dealt
  const places = hosts
    .map(host => ({ name: host.name, ...rankHost(host) }))
    .filter(place => place.limit > 0)
    .sort((a, b) => (a.name < b.name ? -1 : 1)) // Break ties between equal hashes by name.
  for (let left = count; left > 0 && places.length > 0; left--) {
    const first = places.reduce((best, place) => (ranksBefore(place, best) ? place : best))
    dealt.set(first.name, (dealt.get(first.name) ?? 0) + 1)
    first.key[1]++
    if (dealt.get(first.name) === first.limit) places.splice(places.indexOf(first), 1)
  }
  return dealt
}

function ranksBefore({ key: a }: RankEntry, { key: b }: RankEntry): boolean {
  return (a[0] - b[0] || a[1] - b[1] || a[2] - b[2] || a[3] - b[3]) < 0
}

/**
 * Hashes a service and a host with FNV-1a. The last steps mix the bits, because names of hosts often
 * differ only in their last letter.
 */
function rendezvousHash(service: string, host: string): number {
  const text = `${service}/${host}`
  let hash = 0x811c9dc5
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193)
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b)
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
  return (hash ^ (hash >>> 16)) >>> 0
}
