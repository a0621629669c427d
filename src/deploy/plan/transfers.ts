/** Finds the volumes that begin a new generation with data from elsewhere. A restore, an import, a move and a new image differ only in that source. */
import { type ApplicationSpec, labelOf } from '../../application/index.ts'
import { isBindMount, isServerMount } from '../../host/volumes/index.ts'
import {
  isSameVolume,
  usesOf,
  type VolumeUse,
  writableMountsOf,
} from '../../replicas/applications/index.ts'
import { isBackedUp } from '../../replicas/backups/index.ts'
import { labelsOf, type Restore } from './facts.ts'
import { consentFor, type KnownVolume } from './known-volumes.ts'
import type { Site } from './site.ts'
import { checkNamedSnapshots, chooseSnapshot, namedSnapshotsOf } from './snapshots.ts'
import type { Findings, Transfer, TransferSource } from './steps.ts'
import { usesIn } from './volumes.ts'
import { findWrittenSource } from './written-files.ts'

/** Gives other hosts to the services whose data a restore brings elsewhere, and to all that only the silent host has run. */
export function withRestoreHosts(site: Site, restore: Restore): ApplicationSpec {
  const { application, hosts, members } = site
  const reached = labelsOf(hosts)
  const services = application.services.map(service => {
    const [host = '', ...others] = service.hosts.map(labelOf)
    const names = usesOf([service]).map(({ name }) => name)
    const own = site.volumes.filter(({ name, isCurrent }) => isCurrent && names.includes(name))
    const isSent =
      restore.to &&
      names.some(name =>
        isChosen(
          site,
          restore,
          name,
          own.find(each => each.name === name),
        ),
      )
    const isLeft = host === restore.from || (names.length > 0 && !reached.includes(host))
    if (others.length > 0 || !(isSent || isLeft)) return service
    const withCopy = members.filter(
      ({ agent }) => agent.isBalancer && agent.backups.snapshots.length > 0,
    )
    const [next] = [
      restore.to,
      ...own.map(each => each.host),
      ...labelsOf(withCopy),
      ...reached,
    ].flatMap(label => hosts.find(each => each.label === label) ?? [])
    return next ? { ...service, hosts: [next.destination] } : service
  })
  return { ...application, services }
}

export function* findTransfers(site: Site, restore: Restore | undefined): Findings<Transfer[]> {
  const { application, members, volumes, intent, facts } = site
  const next = usesIn(application.services)
  const transfers: Transfer[] = []
  const restored: string[] = []
  const without: string[] = []
  if (restore) yield* checkNamedSnapshots(site, restore, next)
  for (const use of next.filter(({ host }) => labelsOf(members).includes(host))) {
    const former = formerOf(use, next, volumes)
    const isAbandoned = former !== undefined && intent.consents.abandon.includes(consentFor(former))
    const isRestored =
      restore !== undefined && !isAbandoned && isChosen(site, restore, use.name, former)
    const foreign = isRestored
      ? yield* findRestoreSource(site, restore, use, former, next)
      : isAbandoned
        ? undefined
        : moveSourceOf(site, use, former)
    if (isRestored) (foreign ? restored : without).push(use.name)
    const written = yield* findWrittenSource(site, use)
    if (foreign && written) yield { code: 'two-changes', volume: use.name }
    const replaced = volumes.find(known => isSameVolume(known, use))
    const source = foreign ?? written ?? (yield* findImageSource(site, use, replaced))
    if (source === undefined) continue
    const { obstacle } = foundOf(site, use) ?? {}
    if (obstacle && source.kind !== 'in-place')
      yield {
        code: 'volume-not-replaceable',
        volume: use.name,
        on: use.host,
        obstacle,
        isUpgrade: source.kind === 'dump',
      }
    const formerHost = foreign ? former?.host : replaced?.isCurrent ? use.host : undefined
    transfers.push({
      volume: use.name,
      to: use.host,
      formerHost,
      replacedGeneration: replaced?.generation ?? 0,
      source,
    })
  }
  if (restore === undefined) return transfers
  const { problem } = facts.offsite ?? {}
  // An earlier attempt has brought the data, and only its deploy is left.
  const isDone =
    without.length === 0 && volumes.some(({ host, isCurrent }) => host === restore.from && !isCurrent)
  const hasOwnRefusal =
    restore.snapshots.length > 0 ||
    (volumes.length === 0 && facts.offsite?.snapshots.some(({ volume }) => without.includes(volume)))
  if (restored.length === 0 && !isDone && !hasOwnRefusal) yield { code: 'nothing-to-restore', problem }
  else if (problem !== undefined) yield { code: 'offsite-unread', problem }
  for (const volume of without) yield { code: 'volume-not-restored', volume }
  return transfers
}

/** Returns the service that is a volume's database server in the next release, and its engine. */
export function nextServerOf({ application }: Site, { name, host }: Pick<VolumeUse, 'name' | 'host'>) {
  for (const service of application.services.filter(({ hosts }) => hosts.map(labelOf).includes(host)))
    for (const mount of writableMountsOf(service))
      if (mount.volume === name && isServerMount(mount)) return { service, engine: mount.engine }
  return undefined
}

function isChosen(
  site: Site,
  restore: Restore,
  name: string,
  former: KnownVolume | undefined,
): boolean {
  const { volumes, snapshots, from } = restore
  const names = [...volumes, ...namedSnapshotsOf(site, restore).map(({ volume }) => volume)]
  const isNamed = volumes.length + snapshots.length === 0 || names.includes(name)
  return isNamed && (from === undefined || (former?.host ?? from) === from)
}

function foundOf({ members }: Site, { name, host }: Pick<VolumeUse, 'name' | 'host'>) {
  return members.find(({ label }) => label === host)?.agent.found[name]
}

/** A newer image under the same tag is taken only if the operator asks for a restart, because it stops the application. */
function isNewImage(site: Site, use: VolumeUse): boolean {
  const { newImage } = foundOf(site, use) ?? {}
  const { intent } = site
  const isAskedFor =
    intent.kind === 'deploy' &&
    !intent.restore &&
    intent.mayRestart.includes(nextServerOf(site, use)?.service.name ?? '')
  return newImage === 'name' || (newImage === 'tag' && isAskedFor)
}

function* findImageSource(
  site: Site,
  use: VolumeUse,
  known: KnownVolume | undefined,
): Findings<TransferSource | undefined> {
  const { newImage, obstacle, lacksBytes = 0 } = foundOf(site, use) ?? {}
  const server = nextServerOf(site, use)?.service
  const service = server?.name ?? use.users.find(({ isDatabase }) => isDatabase)?.service ?? ''
  const about = { volume: use.name, on: use.host, service }
  if (!isNewImage(site, use)) {
    if (newImage === 'tag') yield { code: 'image-waits', ...about, image: server?.settings.image ?? '' }
    return undefined
  }
  // A bind mount that isn't a database can be a whole disk of films.
  if (server === undefined && isBindMount(use.name)) return undefined
  if (obstacle === undefined && lacksBytes === 0) return { kind: 'copy' }
  const value = consentFor(known ?? { name: use.name, generation: 0 })
  const hasBackup = isBackedUp(use.name, site.application.backup)
  if (!site.intent.consents.confirm.includes(value))
    yield {
      code: 'no-copy-for-image',
      ...about,
      consent: { option: 'confirm', value },
      obstacle,
      bytes: lacksBytes,
      hasBackup,
    }
  return { kind: 'in-place' }
}

/** Returns the volume that has the data of a use today. Undefined if that is not clear, or if another use goes on with it. */
function formerOf(
  use: VolumeUse,
  next: readonly VolumeUse[],
  volumes: readonly KnownVolume[],
): KnownVolume | undefined {
  const current = volumes.filter(({ name, isCurrent }) => isCurrent && name === use.name)
  const left = current.filter(old => !next.some(each => isSameVolume(each, old)))
  const come = next.filter(
    each => each.name === use.name && !current.some(old => isSameVolume(old, each)),
  )
  return (
    current.find(old => isSameVolume(old, use)) ??
    (left.length === 1 && come.length === 1 ? left[0] : undefined)
  )
}

function moveSourceOf(
  site: Site,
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
  const { image = '' } = nextServerOf(site, use)?.service.settings ?? {}
  // The tags of PostgreSQL and PostGIS begin with the major version. Those of other extensions have it after `pg`.
  const major = Number((/:[^/]*pg(\d\d)\b/.exec(image) ?? /:(\d\d)\b[^/]*$/.exec(image))?.[1])
  const isUpgrade = postgresMajor !== undefined && major > 0 && major !== postgresMajor
  const mayMove = isBackedUp(use.name, { ...application.backup, exclude: [] })
  if (former.host === use.host ? !isUpgrade : !mayMove) return undefined
  return isUpgrade ? { kind: 'dump', from: former.host, major } : { kind: 'files', from: former.host }
}

function* findRestoreSource(
  site: Site,
  restore: Restore,
  use: VolumeUse,
  former: KnownVolume | undefined,
  next: readonly VolumeUse[],
): Findings<TransferSource | undefined> {
  const path = restore.archives?.[use.name]
  if (path !== undefined)
    return { kind: 'archive', path, engine: nextServerOf(site, use)?.engine ?? 'files' }
  const isThere =
    former &&
    site.facts.skipped?.[former.host]?.some(
      ({ name, generation }) => name === use.name && generation === former.generation,
    )
  const isNamed = namedSnapshotsOf(site, restore).some(({ volume }) => volume === use.name)
  if (isThere && restore.timeMs === undefined && !isNamed) return { kind: 'files', from: former.host }
  const isShared = next.some(other => other !== use && other.name === use.name)
  const snapshot = yield* chooseSnapshot(site, restore, use, { former, isShared })
  if (snapshot === undefined) return undefined
  const { id, untilMs: atMs, method, bytes, image, copies } = snapshot
  return { kind: 'snapshot', id, atMs, method, bytes, image, copies }
}
