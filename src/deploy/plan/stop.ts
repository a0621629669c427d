/**
 * Plans the steps that need a stopped application. A volume is replaced only while nobody writes to it, and in a clean
 * start an intruder could otherwise reach the new release. The hosts report how far these steps have come.
 */
import { BALANCER_SECTIONS, saltedHash } from '../../application/index.ts'
import { isSameVolume, namedPathsOf, withoutServices } from '../../replicas/applications/index.ts'
import { type Deploy, EMPTY_RELEASE, type Volume } from '../../replicas/applications/schema.ts'
import { assert } from '../../base/tools/index.ts'
import { type Facts, labelsOf, type Member } from './facts.ts'
import { usualStateDirOf } from './setup.ts'
import type { Site } from './site.ts'
import type { Findings, Stop, Transfer } from './steps.ts'
import { activeDeployOn, switchFor } from './switch.ts'
import type { Target } from './targets.ts'
import { nextServerOf } from './transfers.ts'
import { isBrought, transferOf } from './volumes.ts'

export function* planStop(
  site: Pick<
    Site,
    'intent' | 'facts' | 'application' | 'members' | 'witnesses' | 'volumes' | 'transfers'
  >,
  next: Target,
  isClean: boolean,
): Findings {
  const { transfers, members, application, facts } = site
  const active = activeDeployOn(members)
  const isStopped = members.every(({ agent }) => isOwnStop(facts, agent.application.complete[0]))
  const fences = findFences(site)
  const early = transfers.filter(transfer => !needsStop(transfer, fences))
  const late = transfers.filter(transfer => !early.includes(transfer))
  const release = next.id

  const earlyId = stagingIdOf(transfers, 'early')
  if (!isStaged(members, transfers, earlyId)) {
    const input = { id: earlyId, early, release, stateDir: usualStateDirOf(site) }
    yield { kind: 'stage', transfers, fences, input }
  }
  if (!isStopped)
    yield {
      kind: 'stop',
      hosts: labelsOf(members),
      isClean,
      moving: transfers.flatMap(({ to, source }) => (source.kind === 'written' ? to : [])),
      startsAgain: isClean || active?.release.startsWith(EMPTY_RELEASE) ? undefined : active,
      input: { ...stopOf(site, undefined, isClean), named: namedPathsOf(application.services) },
    }
  if (isClean) yield { code: 'clean-keeps-data' }
  if (transfers.length === 0) return

  // If the application has run since a copy was made, that copy lacks writes. So its ID has the number of the stop.
  const stop = (isStopped && active?.number) || 0
  const lateId = stagingIdOf(late, stop)
  if (!isStaged(members, late, lateId))
    yield { kind: 'stage-stopped', transfers: late, input: { id: lateId, release } }
  const swap = stopOf(site, volumesAfterSwap(site, next), false)
  const databases = transfers.some(each => needsNextImage(site, next, each)) ? release : undefined
  yield {
    kind: 'swap',
    transfers,
    input: { ...swap, offer: { ...swap.offer, databases }, release, stop },
  }
}

/** A command finishes the transfers that it has begun, and no others. Otherwise a new image could get a volume without its copy. */
export function* checkTransfersUnchanged({
  transfers,
  done,
}: Pick<Site, 'done' | 'transfers'>): Findings {
  const begun = done.find(step => step.kind === 'stage')?.transfers
  const expected = done.some(({ kind }) => kind === 'swap') ? [] : begun
  if (expected && stagingIdOf(expected, 'early') !== stagingIdOf(transfers, 'early'))
    yield { code: 'data-changed' }
}

/** True if a deploy is this command's stop, or its swap, which leaves the application stopped. */
export function isOwnStop(facts: Pick<Facts, 'fresh'>, deploy: Deploy | undefined): boolean {
  return deploy?.release.startsWith(stopIdOf(facts, undefined)) === true
}

function isStaged(members: readonly Member[], transfers: readonly Transfer[], id: string): boolean {
  return transfers.every(({ to }) =>
    members.some(({ label, agent }) => label === to && agent.staged.includes(id)),
  )
}

/** A token stands for the snapshot or the archive, whose other fields can change while the command runs. */
function stagingIdOf(transfers: readonly Transfer[], when: 'early' | number): string {
  const ways = transfers.map(each => [
    each.volume,
    each.to,
    each.formerHost,
    each.source.kind,
    each.token,
  ])
  return saltedHash('staging', [when, ways]).slice(0, 16)
}

/** Returns the skipped hosts that SSH still reaches, and whose data is about to be replaced elsewhere. */
function findFences({
  transfers,
  members,
  facts,
}: Pick<Site, 'facts' | 'members' | 'transfers'>): string[] {
  const formerHosts = transfers.filter(isBrought).flatMap(({ formerHost }) => formerHost ?? [])
  return [...new Set(formerHosts)].filter(
    host => !labelsOf(members).includes(host) && facts.skipped?.[host],
  )
}

/** True if the source is live data, whose writers must stop first. */
function needsStop({ source }: Transfer, fences: readonly string[]): boolean {
  if (source.kind === 'snapshot' || source.kind === 'archive') return false
  return !('from' in source && fences.includes(source.from))
}

function volumesAfterSwap(site: Pick<Site, 'volumes' | 'transfers'>, next: Target): Volume[] {
  const isMoved = (old: Volume) =>
    site.transfers.some(({ volume, formerHost }) => volume === old.name && formerHost === old.host)
  return [
    ...currentVolumesOf(site, next).filter(old => !transferOf(site, old) && !isMoved(old)),
    ...next.volumes.flatMap(volume => {
      const transfer = transferOf(site, volume)
      return transfer ? { ...volume, filledBy: transfer.token } : []
    }),
  ]
}

/** Returns the volumes that have the newest data. One that only a plain host knows counts only if the next release has it too. */
function currentVolumesOf({ volumes }: Pick<Site, 'volumes'>, next: Target): Volume[] {
  return volumes
    .filter(({ isCurrent }) => isCurrent)
    .flatMap(known =>
      known.isTrusted ? known : next.volumes.filter(volume => isSameVolume(volume, known)),
    )
    .map(({ name, host, ip, generation, users }) => ({ name, host, ip, generation, users }))
}

/** True if the former image may not read a volume's new contents, or lacks the volume. A rollback must then keep the next release's databases. */
function needsNextImage(
  site: Pick<Site, 'application' | 'members' | 'transfers'>,
  next: Target,
  transfer: Transfer,
): boolean {
  const { volume: name, to: host, source } = transfer
  const hasServer = nextServerOf(site, { name, host }) !== undefined
  const users = next.volumes.flatMap(volume =>
    transferOf(site, volume) === transfer ? volume.users : [],
  )
  switch (source.kind) {
    case 'files':
      return (
        hasServer &&
        site.members.some(({ label, agent }) => label === source.from && agent.found[name]?.newImage)
      )
    case 'copy':
    case 'in-place':
      return hasServer // no other image has run yet
    case 'written':
      return users.some(({ isDatabase }) => isDatabase)
    default:
      return true
  }
}

/** Returns the switch to a release without services that keeps the running routes. @param volumes for a swap, which records them */
function stopOf(
  { members, facts, intent }: Pick<Site, 'intent' | 'facts' | 'members'>,
  volumes: Volume[] | undefined,
  isClean: boolean,
): Stop {
  const id = stopIdOf(facts, volumes)
  const partOf = ({ agent }: Member) => {
    const { hosts, settings: before } = agent.releases[0] ?? {}
    // A former load balancer still has the routes in its last release.
    const kept = Object.entries(withoutServices(before)).filter(
      ([key]) => agent.isBalancer || !BALANCER_SECTIONS.includes(key),
    )
    const settings = { ...Object.fromEntries(kept), services: {} }
    return { ...(hosts && { hosts }), volumes, databases: [], settings }
  }
  const subject = volumes ? 'Volume contents replaced' : `Stopped for a ${intent.kind}`
  const offer = { release: id, subject, user: intent.user, keepsDatabases: true }
  const stop = switchFor(members, offer, partOf)
  assert(stop !== undefined, 'the hosts have not applied this stop yet')
  const deliveries = members.map(host => ({
    host: host.label,
    id,
    release: partOf(host),
    assets: [],
    keepsDatabases: true,
    isClean,
  }))
  return { ...stop, deliveries }
}

/** The ID of a swap begins with that of its command's stop. */
function stopIdOf({ fresh: { salt } }: Pick<Facts, 'fresh'>, volumes: Volume[] | undefined): string {
  const digitsOf = (value: unknown) => saltedHash(salt, value).slice(0, 8)
  return EMPTY_RELEASE + digitsOf('stop') + (volumes ? digitsOf(volumes) : '')
}
