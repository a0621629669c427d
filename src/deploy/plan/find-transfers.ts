/**
 * Finds the volumes whose contents have to be replaced, which starts a new generation. A restore, an
 * import, a move and a change of image all work the same way, and differ only in where the new contents
 * come from.
 */
import { toHostLabel } from '../../application/index.ts'
import {
  filterWritableMounts,
  isBindMount,
  isDatabaseServerMount,
  parsePostgresMajor,
} from '../../host/volumes/index.ts'
import { isSameVolume, type VolumeUse, listWritableMounts } from '../../replicas/applications/index.ts'
import { isBackedUp, type ListedSnapshot } from '../../replicas/backups/index.ts'
import { buildVolumeConsent, isConsentGiven, isLossAccepted } from './consent.ts'
import { labelsOf, type Restore } from './facts.ts'
import type { KnownVolume } from './known-volumes.ts'
import type { Site } from './site.ts'
import {
  checkRequestedSnapshots,
  chooseSnapshot,
  isLostSinceRemoval,
  listRequestedSnapshots,
  latestHostTimeMs,
  requireSnapshotChoice,
  type VolumePlacement,
  computeReplacementConsentToken,
} from './snapshots.ts'
import type { RuleResults, Transfer, TransferSource } from './steps.ts'
import { listUsedVolumes } from './volume-rules.ts'
import { findWrittenFilesOfLostHosts } from './written-backups.ts'
import { findWrittenFilesToMove } from './files-outside-volumes.ts'

type ForeignSource = Pick<Transfer, 'source' | 'token'>

export function* findTransfers(
  site: Omit<Site, 'hosts' | 'named' | 'transfers'>,
): RuleResults<Transfer[]> {
  const { application, members, volumes, intent } = site
  const next = listUsedVolumes(application.services)
  const uses = next.filter(({ host }) => labelsOf(members).includes(host))
  const transfers: Transfer[] = []
  for (const use of uses) {
    const former = findFormerVolume(use, next, volumes)
    // A rollback uses the volumes as they are, unless it needs one that isn't in use any more.
    if (intent.kind === 'rollback' && (former !== undefined || intent.isRecovery)) continue
    const { source: foreign, token } = (yield* findForeignSource(site, use, former, next)) ?? {}
    const written = intent.kind === 'rollback' ? undefined : yield* findWrittenFilesToMove(site, use)
    if (foreign && written) yield { code: 'two-changes', volume: use.name }
    const replaced = volumes.find(known => isSameVolume(known, use))
    const source =
      foreign ??
      written ??
      (intent.kind === 'deploy' ? yield* findSourceForImageChange(site, use, replaced) : undefined)
    if (source === undefined) continue
    const { obstacle } = findObservedVolume(site, use) ?? {}
    if (obstacle && source.kind !== 'in-place')
      yield {
        code: 'volume-not-replaceable',
        volume: use.name,
        on: use.host,
        obstacle,
        isUpgrade: source.kind === 'dump',
      }
    transfers.push({
      volume: use.name,
      to: use.host,
      formerHost: foreign ? former?.host : replaced?.isCurrent ? use.host : undefined,
      replacedGeneration: replaced?.generation ?? 0,
      source,
      token,
    })
  }
  if (intent.kind === 'restore') yield* checkRestore(site, intent, next, transfers)
  return transfers
}

/**
 * Finds the database server that uses a volume in the next release, and returns the service and its
 * database engine.
 */
export function findDatabaseInNextRelease(
  { application }: Pick<Site, 'application'>,
  { name, host }: Pick<VolumeUse, 'name' | 'host'>,
) {
  for (const service of application.services.filter(({ hosts }) =>
    hosts.map(toHostLabel).includes(host),
  ))
    for (const mount of listWritableMounts(service))
      if (mount.volume === name && isDatabaseServerMount(mount))
        return { service, engine: mount.engine }
  return undefined
}

/**
 * Finds the source of a volume's new contents if they come from an import, a snapshot or another host,
 * and asks for the operator's consent.
 */
function* findForeignSource(
  site: Pick<Site, 'intent' | 'facts' | 'application' | 'members' | 'history' | 'volumes' | 'done'>,
  use: VolumeUse,
  former: KnownVolume | undefined,
  next: readonly VolumeUse[],
): RuleResults<ForeignSource | undefined> {
  const { intent, members, application } = site
  // There is nothing to transfer if an earlier round of this command or an interrupted command already
  // did it.
  if (isConsentGiven(site, former?.filledBy)) return undefined
  const isShared = next.some(other => other !== use && other.name === use.name)
  const path = intent.kind === 'deploy' ? intent.imports?.[use.name] : undefined
  let source: TransferSource | undefined
  if (path !== undefined)
    source = { kind: 'archive', path, engine: findDatabaseInNextRelease(site, use)?.engine ?? 'files' }
  else if (intent.kind === 'restore') {
    if (isSelectedForRestore(site, intent, use.name, former))
      source = findRestoreSource(site, intent, use, { former, isShared })
  } else if (former && isLeftBehindWithConsent(site, former)) return undefined
  else if (
    former === undefined ||
    isLostSinceRemoval(site, former) ||
    !application.hosts.some(({ destination }) => toHostLabel(destination) === former.host)
  ) {
    const snapshot = yield* requireSnapshotChoice(site, use, { former, isShared })
    source = snapshot && toSnapshotSource(snapshot, use)
  } else return yield* findMoveSourceAndAskConsent(site, use, former)
  if (source === undefined) return undefined
  const token = computeReplacementConsentToken(
    site,
    use,
    former,
    source.kind === 'snapshot' ? source.id : `${source.kind} ${path ?? ''}`,
  )
  const isReached = (host: string) =>
    labelsOf(members).includes(host) || site.facts.skipped?.[host] !== undefined
  const silent = former && !isReached(former.host) ? former.host : undefined
  if (!isConsentGiven(site, token))
    yield {
      code: 'volume-replaced',
      transfer: { volume: use.name, to: use.host, source },
      nowMs: latestHostTimeMs(site),
      silent,
      token,
    }
  return { source, token }
}

/**
 * Returns true if the operator agreed to continue without a volume's data. That consent only cancels the
 * transfers that Muster proposes itself, and never an import or a restore that the operator asked for.
 */
function isLeftBehindWithConsent(site: Pick<Site, 'intent' | 'history'>, former: KnownVolume): boolean {
  const { token } = buildVolumeConsent(site, 'volume-left', former)
  return isConsentGiven(site, token) || isLossAccepted(site, former)
}

/**
 * Finds the source for moving or upgrading a volume. A move to another host always needs consent,
 * because merely reordering `hosts` can change a service's default host.
 */
function* findMoveSourceAndAskConsent(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'history'>,
  use: VolumeUse,
  former: KnownVolume,
): RuleResults<ForeignSource | undefined> {
  const source = chooseMoveSource(site, use, former)
  if (source === undefined || former.host === use.host) return source && { source }
  const about = buildVolumeConsent(site, 'volume-moves', former, use.host)
  if (!isConsentGiven(site, about.token))
    yield { ...about, to: use.host, services: use.users.map(({ service }) => service) }
  return { source }
}

/** Reports the volumes that a restore doesn't cover, and refuses a restore that would do nothing. */
function* checkRestore(
  site: Pick<Site, 'intent' | 'facts' | 'application' | 'members' | 'trustedMembers' | 'volumes'>,
  restore: Restore,
  next: readonly VolumeUse[],
  transfers: readonly Transfer[],
): RuleResults {
  const { volumes, facts } = site
  const { from } = restore
  if (from !== undefined && volumes.every(({ host }) => host !== from)) {
    const hosts = volumes.flatMap(({ host, isCurrent }) => (isCurrent ? host : []))
    return yield {
      code: 'not-a-data-host',
      from,
      hosts: [...new Set(hosts)],
      written: findWrittenFilesOfLostHosts(site),
    }
  }
  yield* checkRequestedSnapshots(site, restore, next)
  const names = [...new Set(next.map(({ name }) => name))]
  for (const volume of restore.volumes)
    if (!names.includes(volume)) return yield { code: 'volume-unknown', volume, names }
  const unrestored = next.filter(use => {
    const former = findFormerVolume(use, next, volumes)
    const isTransferred = transfers.some(({ volume, to }) => volume === use.name && to === use.host)
    return (
      isSelectedForRestore(site, restore, use.name, former) &&
      !isTransferred &&
      !isConsentGiven(site, former?.filledBy)
    )
  })
  // True if an earlier attempt already restored the data, so that all that remains is to start the
  // application.
  const isDone =
    volumes.some(({ filledBy }) => isConsentGiven(site, filledBy)) ||
    (unrestored.length === 0 && volumes.some(({ host, isCurrent }) => host === from && !isCurrent))
  const { problem } = facts.offsite ?? {}
  if (transfers.length === 0 && !isDone && restore.snapshots.length === 0)
    yield { code: 'nothing-to-restore', problem }
  else if (problem !== undefined) yield { code: 'offsite-unread', problem }
  for (const { name: volume } of unrestored) yield { code: 'volume-not-restored', volume }
}

function isSelectedForRestore(
  site: Pick<Site, 'facts' | 'members' | 'volumes'>,
  restore: Restore,
  name: string,
  former: KnownVolume | undefined,
): boolean {
  const { volumes, snapshots, from } = restore
  const isShared = site.volumes.filter(known => known.isCurrent && known.name === name).length > 1
  const hasSnapshot = listRequestedSnapshots(site, restore).some(
    ({ volume, ip }) => volume === name && (!isShared || ip === former?.ip),
  )
  const isNamed = volumes.length + snapshots.length === 0 || volumes.includes(name) || hasSnapshot
  return isNamed && (from === undefined || (former?.host ?? from) === from)
}

function findObservedVolume(
  { members }: Pick<Site, 'members'>,
  { name, host }: Pick<VolumeUse, 'name' | 'host'>,
) {
  return members.find(({ label }) => label === host)?.agent.found[name]
}

function* findSourceForImageChange(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'history'>,
  use: VolumeUse,
  known: KnownVolume | undefined,
): RuleResults<TransferSource | undefined> {
  const { newImage, obstacle, lacksBytes = 0 } = findObservedVolume(site, use) ?? {}
  const server = findDatabaseInNextRelease(site, use)?.service
  const service = server?.name ?? use.users.find(({ isDatabase }) => isDatabase)?.service ?? ''
  const about = { volume: use.name, on: use.host, service }
  const subject = known ?? { ...use, generation: 0 }
  // If the tag now points to a newer image, only use that image once the operator accepts it, because
  // trying it on the volume stops the application.
  const { token } = buildVolumeConsent(site, 'image-waits', subject)
  if (newImage === 'tag' && !isConsentGiven(site, token)) {
    yield { code: 'image-waits', ...about, image: server?.settings.image ?? '', token }
    return
  }
  if (newImage === undefined) return undefined
  // Don't copy a bind mount unless it belongs to a database server, because it could be huge, such as a
  // whole disk of videos.
  if (server === undefined && isBindMount(use.name)) return undefined
  if (obstacle === undefined && lacksBytes === 0) return { kind: 'copy' }
  const inPlace = buildVolumeConsent(site, 'no-copy-for-image', subject)
  const takesBackup = known !== undefined && canBackUpNow(site, known)
  if (!isConsentGiven(site, inPlace.token))
    yield { ...inPlace, service, obstacle, bytes: lacksBytes, takesBackup }
  return { kind: 'in-place', takesBackup }
}

/** A host only backs up the volumes that its running release uses, and that aren't lost. */
export function canBackUpNow(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'history'>,
  volume: KnownVolume,
): boolean {
  const { agent } = site.members.find(({ label }) => label === volume.host) ?? {}
  const isInUse = Object.values(agent?.running?.settings.services ?? {}).some(({ mounts }) =>
    filterWritableMounts(mounts).some(mount => mount.volume === volume.name),
  )
  const isLost = agent?.found[volume.name]?.isLost === true || isLossAccepted(site, volume)
  return isInUse && !isLost && isBackedUp(volume.name, site.application.backup)
}

/**
 * Finds the existing volume that holds the data for `use`, a volume of the next release. This is the
 * volume with the same name on the same host. If there is none, it is the volume with that name on a
 * host where the next release no longer uses it. Returns undefined if there is no unambiguous match.
 */
function findFormerVolume(
  use: VolumeUse,
  next: readonly VolumeUse[],
  volumes: readonly KnownVolume[],
): KnownVolume | undefined {
  const current = volumes.filter(({ name, isCurrent }) => isCurrent && name === use.name)
  const removed = current.filter(old => !next.some(each => isSameVolume(each, old)))
  const added = next.filter(
    each => each.name === use.name && !current.some(old => isSameVolume(old, each)),
  )
  return (
    current.find(old => isSameVolume(old, use)) ??
    (removed.length === 1 && added.length === 1 ? removed[0] : undefined)
  )
}

function chooseMoveSource(
  site: Pick<Site, 'application' | 'members'>,
  use: VolumeUse,
  former: KnownVolume | undefined,
): TransferSource | undefined {
  const { members, application } = site
  const { agent } = members.find(({ label }) => label === former?.host) ?? {}
  const { isLost = true, postgresMajor } = agent?.found[use.name] ?? {}
  if (
    !former?.isTrusted ||
    isLost ||
    !agent?.volumes.volumes.some(({ name, ip }) => name === use.name && ip === former.ip)
  )
    return undefined
  const { image = '' } = findDatabaseInNextRelease(site, use)?.service.settings ?? {}
  const major = parsePostgresMajor(image) ?? 0
  const isUpgrade = postgresMajor !== undefined && major > 0 && major !== postgresMajor
  const mayMove = isBackedUp(use.name, { ...application.backup, exclude: [] })
  if (former.host === use.host ? !isUpgrade : !mayMove) return undefined
  return isUpgrade ? { kind: 'dump', from: former.host, major } : { kind: 'files', from: former.host }
}

function findRestoreSource(
  site: Pick<Site, 'intent' | 'facts' | 'members' | 'history' | 'volumes'>,
  restore: Restore,
  use: VolumeUse,
  place: VolumePlacement,
): TransferSource | undefined {
  const { former } = place
  const isThere =
    former &&
    site.facts.skipped?.[former.host]?.some(
      ({ name, generation }) => name === use.name && generation === former.generation,
    )
  const isNamed = listRequestedSnapshots(site, restore).some(({ volume }) => volume === use.name)
  if (isThere && restore.timeMs === undefined && !isNamed) return { kind: 'files', from: former.host }
  const snapshot = chooseSnapshot(site, restore, use, place)
  return snapshot && toSnapshotSource(snapshot, use)
}

function toSnapshotSource(
  { id, format, untilMs: atMs, method, bytes, image, copies }: ListedSnapshot,
  { host }: VolumeUse,
): TransferSource {
  // The image that the snapshot names will run on the volume's host. Only use that name if the snapshot
  // comes from the same host, so that another host can't choose what runs there.
  const isOwn = copies[0]?.host === host && !copies[0].isOffsite
  return { kind: 'snapshot', id, format, atMs, method, bytes, image: isOwn ? image : undefined, copies }
}
