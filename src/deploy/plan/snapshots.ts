/** Chooses the snapshot that a restore takes, and those that a deploy pins. */
import { isSameVolume, type VolumeUse } from '../../replicas/applications/index.ts'
import {
  byNewest,
  idOf,
  joinCopies,
  latestOf,
  type ListedSnapshot,
  SKEW_MS_MAX,
} from '../../replicas/backups/index.ts'
import type { Volume } from '../../replicas/applications/schema.ts'
import type { Member, Restore } from './facts.ts'
import type { KnownVolume } from './known-volumes.ts'
import type { Site } from './site.ts'
import type { Findings } from './steps.ts'

/** A refusal lists at most this many snapshots. Retention keeps about 100 of a volume. */
const CANDIDATES_MAX = 500

/** Returns the snapshots that `--snapshot` names. An ID that fits none, or several, gives nothing. */
export function namedSnapshotsOf(site: Site, { snapshots }: Restore): ListedSnapshot[] {
  return snapshots
    .map(prefix => matchesOf(site, prefix))
    .flatMap(matches => (matches.length === 1 ? matches : []))
}

/** @param next the volumes of the next release */
export function* checkNamedSnapshots(
  site: Site,
  restore: Restore,
  next: readonly VolumeUse[],
): Findings {
  const named = namedSnapshotsOf(site, restore)
  for (const id of restore.snapshots) {
    const matches = matchesOf(site, id)
    const { volume = '' } = matches[0] ?? {}
    if (matches.length !== 1)
      yield {
        code: 'snapshot-unknown',
        id,
        isAmbiguous: matches.length > 1,
        problem: site.facts.offsite?.problem,
      }
    else if (next.every(({ name }) => name !== volume))
      yield { code: 'snapshot-of-other-volume', id, volume }
    else if (named.find(each => each.volume === volume)?.id !== matches[0]?.id)
      yield { code: 'two-snapshots', volume }
  }
}

/**
 * Returns the snapshot that `--snapshot` names for a volume, or else its latest one.
 * @param former the volume that has the data today
 * @param isShared true if other hosts have their own volumes with that name
 */
export function* chooseSnapshot(
  site: Site,
  restore: Restore,
  use: VolumeUse,
  { former, isShared }: { former: KnownVolume | undefined; isShared: boolean },
): Findings<ListedSnapshot | undefined> {
  const isOwn = ({ volume, ip }: ListedSnapshot) =>
    volume === use.name && (!isShared || ip === former?.ip)
  const all = listAll(site, site.members, use.host).filter(isOwn)
  const ids = namedSnapshotsOf(site, restore).map(({ id }) => id)
  const named = all.find(({ id }) => ids.includes(id))
  if (named !== undefined) return named
  const known = former ? [former] : site.volumes.filter(({ name }) => name === use.name)
  if (known.length === 0) {
    // Whoever can write to the bucket can plant a snapshot there, and nothing is left that could tell it from the real ones.
    if (all.length > 0)
      yield {
        code: 'snapshot-needed',
        volume: use.name,
        candidates: all.slice(0, CANDIDATES_MAX),
        count: all.length,
      }
    return undefined
  }
  const generationMax = Math.max(...known.map(({ generation }) => generation))
  const countsFor = (members: readonly Member[]) =>
    withoutPlanted(listAll(site, members, use.host).filter(isOwn), former).filter(
      ({ id, generation, reason }) =>
        generation <= generationMax && reason !== 'replaced' && (restore.agreed?.includes(id) ?? true),
    )
  // A plain host could invent a snapshot, so its word counts only if nobody else has one.
  const trusted = countsFor(
    site.members.filter(
      ({ label, agent }) => agent.isBalancer || [use.host, former?.host].includes(label),
    ),
  )
  return latestBefore(site, trusted.length > 0 ? trusted : countsFor(site.members), restore.timeMs)
}

/** Returns the last snapshot of each volume whose present generation ends by a loss, a restore, an import or an abandonment. */
export function snapshotsToPin(site: Site, next: readonly Volume[]): string[] {
  const goesOn = (known: KnownVolume) => {
    const { source } =
      site.transfers.find(
        ({ volume, formerHost }) => volume === known.name && formerHost === known.host,
      ) ?? {}
    if (source !== undefined) return source.kind !== 'snapshot' && source.kind !== 'archive'
    const isLost = site.members.some(
      ({ label, agent }) => label === known.host && agent.found[known.name]?.isLost,
    )
    return !isLost && next.some(volume => isSameVolume(volume, known))
  }
  const ending = site.volumes.filter(known => known.isCurrent && !goesOn(known))
  const places = [
    ...site.members.map(({ agent }) => agent.backups.snapshots),
    site.facts.offsite?.snapshots ?? [],
  ]
  const latest = ending.flatMap(volume =>
    places.flatMap(snapshots => latestOf(snapshots, volume) ?? []),
  )
  return [...new Set(latest.map(idOf))]
}

function matchesOf(site: Site, prefix: string): ListedSnapshot[] {
  return listAll(site, site.members, '').filter(({ id }) => id.startsWith(prefix))
}

/** @param preferred the host that gets the data. Its own copies need no transfer, and it reads the bucket */
function listAll({ facts }: Site, members: readonly Member[], preferred: string): ListedSnapshot[] {
  const rankOf = ({ label, agent }: Member) =>
    2 * Number(label === preferred) + Number(agent.isBalancer)
  const places = members
    .toSorted((a, b) => rankOf(b) - rankOf(a))
    .map(({ label: host, agent }) => ({ host, isOffsite: false, snapshots: agent.backups.snapshots }))
  return joinCopies([
    ...places,
    { host: preferred, isOffsite: true, snapshots: facts.offsite?.snapshots ?? [] },
  ])
}

/** A volume's host keeps its own latest snapshot, so anything later that only the bucket has is not from that host. */
function withoutPlanted(
  all: readonly ListedSnapshot[],
  former: KnownVolume | undefined,
): ListedSnapshot[] {
  const own = all.find(
    ({ copies, generation }) =>
      generation === former?.generation &&
      copies.some(copy => !copy.isOffsite && copy.host === former.host),
  )
  return all.filter(
    each => !own || byNewest(each, own) >= 0 || each.copies.some(({ isOffsite }) => !isOffsite),
  )
}

/** A snapshot counts for `--time` only if no earlier one is from after that time, so a false date can't move it back. */
function latestBefore({ members }: Site, all: readonly ListedSnapshot[], timeMs: number | undefined) {
  if (timeMs === undefined) return all[0]
  const nowMs = Math.max(...members.map(({ agent }) => agent.wallMs))
  const dated = all.filter(({ atMs }) => atMs <= nowMs + SKEW_MS_MAX)
  return dated.find((snapshot, index) =>
    dated
      .slice(index)
      .every(({ generation, atMs }) => generation !== snapshot.generation || atMs <= timeMs),
  )
}
