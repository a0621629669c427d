/** Finds the volumes that begin a new generation with data from elsewhere. A restore, a move and an upgrade differ only in that source. */
import { type ApplicationSpec, labelOf } from '../../application/index.ts'
import { isSameVolume, usesOf, type VolumeUse } from '../../replicas/applications/index.ts'
import { isBackedUp, serverOn } from '../../replicas/backups/index.ts'
import type { Snapshot } from '../../replicas/backups/schema.ts'
import { labelsOf, type Restore } from './facts.ts'
import { consentFor, type KnownVolume } from './known-volumes.ts'
import type { Site } from './site.ts'
import type { Findings, Transfer } from './steps.ts'
import { usesIn } from './volumes.ts'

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
  const without: string[] = []
  for (const use of next.filter(({ host }) => labelsOf(members).includes(host))) {
    const former = formerOf(use, next, volumes)
    if (former && intent.consents.abandon.includes(consentFor(former))) continue
    const isRestored = restore !== undefined && isChosen(restore, use.name, former)
    const source = isRestored
      ? restoreSourceOf(site, restore, use, former, next)
      : moveSourceOf(site, use, former)
    if (source !== undefined)
      transfers.push({ volume: use.name, to: use.host, formerHost: former?.host, source })
    else if (isRestored) without.push(use.name)
  }
  if (restore === undefined) return transfers
  const { problem } = facts.offsite ?? {}
  // An earlier attempt has brought the data, and only its deploy is left.
  const isDone =
    without.length === 0 && volumes.some(({ host, isCurrent }) => host === restore.from && !isCurrent)
  if (transfers.length === 0 && !isDone)
    yield { code: 'nothing-to-restore', undoes: restore.undoes, problem }
  else if (problem !== undefined) yield { code: 'offsite-unread', problem }
  for (const volume of without) yield { code: 'volume-not-restored', volume }
  return transfers
}

function isChosen({ volumes, from }: Restore, name: string, former: KnownVolume | undefined): boolean {
  return (
    (volumes.length === 0 || volumes.includes(name)) &&
    (from === undefined || (former?.host ?? from) === from)
  )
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
  { members, application }: Site,
  use: VolumeUse,
  former: KnownVolume | undefined,
): Transfer['source'] | undefined {
  const { agent } = members.find(({ label }) => label === former?.host) ?? {}
  const { isLost = true, postgresMajor } = agent?.found[use.name] ?? {}
  if (
    !former?.isTrusted ||
    isLost ||
    !agent?.volumes.volumes.some(({ name, ip }) => name === use.name && ip === former.ip)
  )
    return undefined
  const { image = '' } =
    serverOn(
      use.name,
      application.services.map(({ settings }) => settings),
    ) ?? {}
  // The tags of PostgreSQL and PostGIS begin with the major version. Those of other extensions have it after `pg`.
  const major = Number((/:[^/]*pg(\d\d)\b/.exec(image) ?? /:(\d\d)\b[^/]*$/.exec(image))?.[1])
  const isUpgrade = postgresMajor !== undefined && major > 0 && major !== postgresMajor
  const mayMove = isBackedUp(use.name, { ...application.backup, exclude: [] })
  if (former.host === use.host ? !isUpgrade : !mayMove) return undefined
  return isUpgrade ? { kind: 'dump', from: former.host, major } : { kind: 'files', from: former.host }
}

function restoreSourceOf(
  site: Site,
  restore: Restore,
  use: VolumeUse,
  former: KnownVolume | undefined,
  next: readonly VolumeUse[],
): Transfer['source'] | undefined {
  const { members, facts } = site
  if (restore.undoes) {
    const last = Math.max(
      ...members.flatMap(({ agent }) => agent.backups.replaced.map(({ deploy }) => deploy)),
    )
    const { label: from = '', agent } = members.find(({ label }) => label === former?.host) ?? {}
    const isKept = agent?.backups.replaced.some(
      ({ volume, deploy }) => volume === use.name && deploy === last,
    )
    return isKept ? { kind: 'replaced', from, deploy: last } : undefined
  }
  const isThere =
    former &&
    facts.skipped?.[former.host]?.some(
      ({ name, generation }) => name === use.name && generation === former.generation,
    )
  if (isThere && restore.timeMs === undefined) return { kind: 'files', from: former.host }
  const isOwn = ({ volume, ip, atMs, id }: Snapshot) =>
    volume === use.name &&
    atMs <= (restore.timeMs ?? Infinity) &&
    (restore.agreed?.includes(id) ?? true) &&
    (next.every(other => other === use || other.name !== use.name) || ip === former?.ip)
  // A plain host could invent a snapshot, so its word counts only if nobody else has one.
  const stored = (isTrusted: boolean) =>
    members
      .filter(
        ({ label, agent }) =>
          isTrusted === (agent.isBalancer || [use.host, former?.host].includes(label)),
      )
      .sort((a, b) => Number(b.label === use.host) - Number(a.label === use.host))
      .flatMap(({ label: from, agent }) =>
        agent.backups.snapshots
          .filter(each => isOwn(each) && each.generation <= (former?.generation ?? Infinity))
          .map(each => ({ ...each, from, isOffsite: false })),
      )
  const offsite = (facts.offsite?.snapshots ?? [])
    .filter(isOwn)
    .map(each => ({ ...each, from: use.host, isOffsite: true }))
  const trusted = [...stored(true), ...offsite]
  const all = trusted.length > 0 ? trusted : stored(false)
  // A host that was cut off can have gone on with its older generation.
  const [best] = all.toSorted(
    (a, b) => b.generation - a.generation || b.atMs - a.atMs || b.untilMs - a.untilMs,
  )
  if (best === undefined) return undefined
  const copies = all
    .filter(({ atMs, ip }) => atMs === best.atMs && ip === best.ip)
    .map(({ id, from, isOffsite }) => ({ id, from, isOffsite }))
  return { kind: 'snapshot', atMs: best.untilMs, method: best.method, bytes: best.bytes, copies }
}
