/** The orders that all hosts compute alike: who starts a replica, and whose replica goes. A change here is a change of protocol. */
import { sumBy } from './sum.ts'
import type { Share } from './world.ts'

/** A living host of one service. */
export interface Host {
  readonly name: string
  readonly share: Share
  /** The host's replicas of all other services. */
  readonly otherLoad: number
}

/** Returns 0 for a host whose replicas stay, 1 for an outdated host, and 2 for an emptied one. */
export function leaveRankOf({ isEmptied, isOutdated }: Share): number {
  return isEmptied ? 2 : Number(isOutdated)
}

export function total(
  hosts: readonly Host[],
  field: 'serving' | 'starting' | 'failed' | 'marked',
): number {
  return sumBy(hosts, host => host.share[field])
}

/**
 * Deals out starts, and returns how many each host gets. The order: stable hosts, fewest replicas of the
 * service, fewest other replicas, rendezvous hash. A host that runs out of room says so, and the rest is dealt again.
 */
export function dealStarts(
  service: string,
  hosts: readonly Host[],
  count: number,
): Map<string, number> {
  return deal(hosts, count, ({ name, share, otherLoad }) => ({
    key: [
      Number(share.isUnstable),
      share.serving + share.starting + share.failed,
      otherLoad,
      -hashOf(service, name),
    ],
    limit: count,
  }))
}

/**
 * Deals out drains, and returns how many each host gets. The order: emptied, outdated and unstable hosts, most
 * replicas of the service, most other replicas, rendezvous hash.
 */
export function dealDrains(
  service: string,
  hosts: readonly Host[],
  count: number,
): Map<string, number> {
  return deal(hosts, count, ({ name, share, otherLoad }) => ({
    key: [
      -2 * leaveRankOf(share) - Number(share.isUnstable),
      -share.serving,
      -otherLoad,
      hashOf(service, name),
    ],
    limit: share.serving,
  }))
}

/** Returns the host that should start one more replica, so that a host with at least two more can drain one. */
export function receiverOfMove(service: string, hosts: readonly Host[]): string | undefined {
  const most = hosts.reduce((count, { share }) => Math.max(count, share.serving), 0)
  const takers = hosts.filter(
    ({ share }) =>
      share.room > 0 && leaveRankOf(share) === 0 && !share.isUnstable && share.serving + 2 <= most,
  )
  return [...dealStarts(service, takers, 1).keys()][0]
}

interface Place {
  /** The lowest key is first. `level` grows with each one that the host gets. */
  readonly key: [group: number, level: number, load: number, hash: number]
  readonly limit: number
}

function deal(
  hosts: readonly Host[],
  count: number,
  placeOf: (host: Host) => Place,
): Map<string, number> {
  const dealt = new Map<string, number>()
  if (count <= 0) return dealt
  const places = hosts
    .map(host => ({ name: host.name, ...placeOf(host) }))
    .filter(place => place.limit > 0)
    .sort((a, b) => (a.name < b.name ? -1 : 1)) // for equal hashes
  for (let left = count; left > 0 && places.length > 0; left--) {
    const first = places.reduce((best, place) => (isBefore(place, best) ? place : best))
    dealt.set(first.name, (dealt.get(first.name) ?? 0) + 1)
    first.key[1]++
    if (dealt.get(first.name) === first.limit) places.splice(places.indexOf(first), 1)
  }
  return dealt
}

function isBefore({ key: a }: Place, { key: b }: Place): boolean {
  return (a[0] - b[0] || a[1] - b[1] || a[2] - b[2] || a[3] - b[3]) < 0
}

/** FNV-1a. The last steps mix the bits, because names of hosts often differ only in their last letter. */
function hashOf(service: string, host: string): number {
  const text = `${service}/${host}`
  let hash = 0x811c9dc5
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193)
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b)
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
  return (hash ^ (hash >>> 16)) >>> 0
}
