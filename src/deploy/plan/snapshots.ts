/** Chooses the snapshot that a restore uses, and the snapshots that a deploy pins. */
import { isSameVolume, type VolumeUse } from '../../replicas/applications/index.ts'
import {
  byNewest,
  originalIdOf,
  mergeSnapshotCopies,
  findLatestBackup,
  type ListedSnapshot,
  SKEW_MS_MAX,
} from '../../replicas/backups/index.ts'
import { EMPTY_RELEASE, type Volume } from '../../replicas/applications/schema.ts'
import { buildVolumeConsent, isConsentGiven } from './consent.ts'
import type { Member, Restore } from './facts.ts'
import type { KnownVolume } from './known-volumes.ts'
import { listDataAndBackupHosts } from './secrets.ts'
import type { Site } from './site.ts'
import type { RuleResults } from './steps.ts'
import { findActiveDeploy } from './switch.ts'
import { classifyUnusedVolume, hasHostLostVolume } from './volume-rules.ts'

export interface VolumePlacement {
  /** The copy of the volume that currently holds the data. */
  readonly former: KnownVolume | undefined
  /** True if other hosts have separate volumes with the same name. */
  readonly isShared: boolean
}

/**
 * The maximum number of snapshots that a refusal lists. The retention policy keeps about 100 per
 * volume.
 */
const CANDIDATES_MAX = 500

/**
 * Returns the snapshots selected with `--snapshot`. An ID prefix that matches no snapshot, or more than
 * one, is ignored.
 */
export function listRequestedSnapshots(
  site: Pick<Site, 'facts' | 'members'>,
  { snapshots }: Restore,
): ListedSnapshot[] {
  return snapshots
    .map(prefix => findSnapshotsByPrefix(site, prefix))
    .flatMap(matches => (matches.length === 1 ? matches : []))
}

/**
 * Refuses a `--snapshot` ID that is unknown, ambiguous or for an unused volume, and refuses two
 * snapshots for the same volume.
 * @param next the volumes of the next release
 */
export function* checkRequestedSnapshots(
  site: Pick<Site, 'facts' | 'members'>,
  restore: Restore,
  next: readonly VolumeUse[],
): RuleResults {
  const named = listRequestedSnapshots(site, restore)
  for (const id of restore.snapshots) {
    const matches = findSnapshotsByPrefix(site, id)
    const { volume = '', ip } = matches[0] ?? {}
    const isShared = next.filter(({ name }) => name === volume).length > 1
    if (matches.length !== 1)
      yield {
        code: 'snapshot-unknown',
        id,
        isAmbiguous: matches.length > 1,
        problem: site.facts.offsite?.problem,
      }
    else if (next.every(({ name }) => name !== volume))
      yield { code: 'snapshot-of-other-volume', id, volume }
    else if (
      named.find(each => each.volume === volume && (!isShared || each.ip === ip))?.id !== matches[0]?.id
    )
      yield { code: 'two-snapshots', volume }
  }
}

/**
 * Returns the token that the operator passes to `--accept` to allow replacing a volume's contents.
 * @param source the snapshot's ID if the new contents come from a snapshot, otherwise the source's kind
 */
export function computeReplacementConsentToken(
  site: Pick<Site, 'intent' | 'history'>,
  use: VolumeUse,
  former: KnownVolume | undefined,
  source: string,
): string {
  return buildVolumeConsent(
    site,
    'volume-replaced',
    { ...use, generation: former?.generation ?? 0 },
    source,
  ).token
}

/**
 * Asks the operator to choose a snapshot for a volume whose host is gone, that no host has a record of,
 * or that was emptied while no release used it. Muster never chooses by itself, because anyone who can write to the bucket could plant a
 * snapshot, and no record is left to distinguish it from the real ones.
 */
export function* requireSnapshotChoice(
  site: Pick<Site, 'intent' | 'facts' | 'members' | 'history' | 'volumes' | 'done'>,
  use: VolumeUse,
  place: VolumePlacement,
): RuleResults<ListedSnapshot | undefined> {
  const { former } = place
  const known = former ? [] : site.volumes.filter(({ name }) => name === use.name)
  const unused = known.find(volume => isSameVolume(volume, use) && !volume.isCurrent)
  const isEmptied =
    isLostSinceRemoval(site, former) ||
    (unused !== undefined && classifyUnusedVolume(site, unused) === 'unused-volume-empty')
  if (known.length > 0 && !isEmptied) return undefined
  const all = listVolumeSnapshots(site, use, place).all.filter(
    ({ reason }) => reason === undefined || (isEmptied && reason === 'removed'),
  )
  const choices = all.map(snapshot => ({
    snapshot,
    token: computeReplacementConsentToken(site, use, former, snapshot.id),
  }))
  const chosen = choices.find(({ token }) => isConsentGiven(site, token))
  if (chosen !== undefined || all.length === 0) return chosen?.snapshot
  // Choose the `--accept` token with which the operator can continue without a snapshot. If a host has
  // a record of the volume, reuse the token of the refusal about it. Otherwise all hosts are new,
  // and the token would be the same as in the application's very first deploy. Including the latest
  // snapshot's ID makes it different.
  const { token } = former
    ? buildVolumeConsent(site, isEmptied ? 'volume-lost' : 'volume-left', former)
    : unused
      ? buildVolumeConsent(site, 'unused-volume-empty', unused)
      : buildVolumeConsent(site, 'volume-has-backup', { ...use, generation: 0 }, all[0]?.id)
  if (!isConsentGiven(site, token))
    yield {
      code: 'volume-has-backup',
      volume: use.name,
      lost: isEmptied ? undefined : former?.host,
      isEmptied,
      choices: choices.slice(0, CANDIDATES_MAX),
      token,
    }
  return undefined
}

/** A removed application has no release that a restore could start, so its deploy offers the snapshots. */
export function isLostSinceRemoval(
  { members }: Pick<Site, 'members'>,
  volume: KnownVolume | undefined,
): boolean {
  const { agent } = members.find(({ label }) => label === volume?.host) ?? {}
  // The deploy that loads the snapshot begins with a stop, which takes the place of the removal.
  const isStopped = findActiveDeploy(members)?.release.startsWith(EMPTY_RELEASE) === true
  return volume !== undefined && isStopped && hasHostLostVolume(agent, volume)
}

/**
 * Returns the snapshot that the operator selected or accepted for a volume, or by default the volume's
 * latest snapshot.
 */
export function chooseSnapshot(
  site: Pick<Site, 'intent' | 'facts' | 'members' | 'history' | 'volumes'>,
  restore: Restore,
  use: VolumeUse,
  place: VolumePlacement,
): ListedSnapshot | undefined {
  const { former } = place
  const { all, trusted } = listVolumeSnapshots(site, use, place)
  const ids = listRequestedSnapshots(site, restore).map(({ id }) => id)
  // Prefer the snapshot that the operator accepted, because a newer one may have arrived since they
  // were asked.
  const named =
    all.find(({ id }) => ids.includes(id)) ??
    all.find(({ id }) => isConsentGiven(site, computeReplacementConsentToken(site, use, former, id)))
  if (named !== undefined) return named
  const known = former ? [former] : site.volumes.filter(({ name }) => name === use.name)
  const generationMax = Math.max(...known.map(({ generation }) => generation))
  // A host without room for its own snapshots still knows which ones it has written elsewhere.
  const { direct = [] } = site.members.find(({ label }) => label === former?.host)?.agent.backups ?? {}
  const listedOn = (isWanted: (host: string) => boolean) =>
    trusted.filter(
      ({ id, generation, reason, copies }) =>
        generation <= generationMax &&
        reason !== 'replaced' &&
        (direct.some(each => each.id === id) ||
          copies.some(({ host, isOffsite }) => !isOffsite && isWanted(host))),
    )
  // Others can add snapshots to the bucket, so a snapshot that no trusted host has must be named. While the
  // volume's own host has snapshots, no other host can outvote it.
  const own = listedOn(host => host === former?.host)
  return findLatestSnapshotBefore(site, own.length > 0 ? own : listedOn(() => true), restore.timeMs)
}

/**
 * Returns the IDs of the snapshots to pin. The latest snapshot of a volume is pinned if the volume's
 * contents were lost, if the next release no longer uses the volume, or if a restore or an import is
 * about to replace its contents.
 */
export function listSnapshotsToPin(
  site: Pick<Site, 'facts' | 'members' | 'volumes' | 'transfers'>,
  next: readonly Volume[],
): string[] {
  const keepsContents = (known: KnownVolume) => {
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
  const ending = site.volumes.filter(known => known.isCurrent && !keepsContents(known))
  const places = [
    ...site.members.map(({ agent }) => agent.backups.snapshots),
    site.facts.offsite?.snapshots ?? [],
  ]
  const latest = ending.flatMap(volume =>
    places.flatMap(snapshots => findLatestBackup(snapshots, volume) ?? []),
  )
  return [...new Set(latest.map(originalIdOf))]
}

export function latestHostTimeMs({ members }: Pick<Site, 'members'>): number {
  return Math.max(...members.map(({ agent }) => agent.wallMs))
}

/**
 * Lists a volume's snapshots, both the trusted ones and all of them. A compromised host could invent a
 * snapshot or reuse a real snapshot's ID, so an untrusted host's entry is ignored if a trusted source
 * lists the same ID.
 */
function listVolumeSnapshots(
  site: Pick<Site, 'intent' | 'facts' | 'members'>,
  use: VolumeUse,
  { former, isShared }: VolumePlacement,
) {
  const entitled = [use.host, former?.host, ...listDataAndBackupHosts(site.intent.application)]
  const listOn = (members: readonly Member[]) =>
    listAllSnapshots(site, members, use.host).filter(
      ({ volume, ip }) => volume === use.name && (!isShared || ip === former?.ip),
    )
  const trusted = listOn(site.members.filter(({ label }) => entitled.includes(label)))
  const others = listOn(site.members).filter(({ id }) => trusted.every(each => each.id !== id))
  return { trusted, all: [...trusted, ...others].sort(byNewest) }
}

function findSnapshotsByPrefix(
  site: Pick<Site, 'facts' | 'members'>,
  prefix: string,
): ListedSnapshot[] {
  return listAllSnapshots(site, site.members, '').filter(({ id }) => id.startsWith(prefix))
}

/**
 * Lists the snapshots on the given members and in `backup.repository`, merging the copies of each
 * snapshot.
 * @param preferred the host that will receive the data. Its own copies come first because they need no
 *   transfer, and it is the host that reads from the bucket.
 */
function listAllSnapshots(
  { facts }: Pick<Site, 'facts'>,
  members: readonly Member[],
  preferred: string,
): ListedSnapshot[] {
  const rankOf = ({ label, agent }: Member) =>
    2 * Number(label === preferred) + Number(agent.isBalancer)
  const places = members
    .toSorted((a, b) => rankOf(b) - rankOf(a))
    .map(({ label: host, agent }) => ({ host, isOffsite: false, snapshots: agent.backups.snapshots }))
  return mergeSnapshotCopies([
    ...places,
    { host: preferred, isOffsite: true, snapshots: facts.offsite?.snapshots ?? [] },
  ])
}

/**
 * Returns the latest snapshot taken at or before `timeMs`. A snapshot's date could be wrong, so it is
 * checked against the order in which the snapshots were taken: a snapshot is skipped if an earlier
 * snapshot of the same generation is dated after `timeMs`.
 */
function findLatestSnapshotBefore(
  site: Pick<Site, 'members'>,
  all: readonly ListedSnapshot[],
  timeMs: number | undefined,
) {
  if (timeMs === undefined) return all[0]
  const dated = all.filter(({ atMs }) => atMs <= latestHostTimeMs(site) + SKEW_MS_MAX)
  return dated.find((snapshot, index) =>
    dated
      .slice(index)
      .every(({ generation, atMs }) => generation !== snapshot.generation || atMs <= timeMs),
  )
}
