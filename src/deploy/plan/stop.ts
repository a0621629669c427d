/**
 * Plans the steps that require the application to be stopped. A volume can only be replaced while
 * nothing writes to it. `muster deploy --clean` also stops the application, so that an intruder in the
 * old release can't reach the new one. The planner finds out which of these steps are already done from
 * the current state of the hosts.
 */
import { BALANCER_SECTIONS, saltedHash } from '../../application/index.ts'
import { isSameVolume, listDeclaredPaths, withoutServices } from '../../replicas/applications/index.ts'
import { type Deploy, EMPTY_RELEASE, type Volume } from '../../replicas/applications/schema.ts'
import { assert } from '../../base/tools/index.ts'
import { type Facts, labelsOf, type Member } from './facts.ts'
import { guessStateDir } from './setup.ts'
import type { Site } from './site.ts'
import type { RuleResults, Stop, Transfer } from './steps.ts'
import { findActiveDeploy, planReleaseSwitch } from './switch.ts'
import type { Target } from './targets.ts'
import { findDatabaseInNextRelease } from './find-transfers.ts'
import { replacesContents, findTransfer } from './volume-rules.ts'

export function* planStopAndVolumeSwap(
  site: Pick<
    Site,
    'intent' | 'facts' | 'application' | 'members' | 'trustedMembers' | 'volumes' | 'transfers'
  >,
  next: Target,
  isClean: boolean,
): RuleResults {
  const { transfers, members, application, facts } = site
  const active = findActiveDeploy(members)
  const isStopped = members.every(({ agent }) =>
    isStopByThisCommand(facts, agent.application.complete[0]),
  )
  const fences = findHostsToFence(site)
  const early = transfers.filter(transfer => !needsApplicationStopped(transfer, fences))
  const late = transfers.filter(transfer => !early.includes(transfer))
  const release = next.id

  const earlyId = computeStagingId(transfers, 'early')
  if (!areTransfersStaged(members, transfers, earlyId)) {
    const input = { id: earlyId, early, release, stateDir: guessStateDir(site) }
    yield { kind: 'stage', transfers, fences, input }
  }
  if (!isStopped)
    yield {
      kind: 'stop',
      hosts: labelsOf(members),
      isClean,
      moving: transfers.flatMap(({ to, source }) => (source.kind === 'written' ? to : [])),
      startsAgain: isClean || active?.release.startsWith(EMPTY_RELEASE) ? undefined : active,
      input: {
        ...buildStopSwitch(site, undefined, isClean),
        named: listDeclaredPaths(application.services),
      },
    }
  if (isClean) yield { code: 'clean-keeps-data' }
  if (transfers.length === 0) return

  // The staging ID includes the number of the deploy that stopped the application. This prevents
  // reusing data that was staged during an earlier stop, which would lack everything that the
  // application has written since.
  const stop = (isStopped && active?.number) || 0
  const lateId = computeStagingId(late, stop)
  if (!areTransfersStaged(members, late, lateId))
    yield { kind: 'stage-stopped', transfers: late, input: { id: lateId, release } }
  const swap = buildStopSwitch(site, listVolumesAfterSwap(site, next), false)
  const databases = transfers.some(each => needsNextImage(site, next, each)) ? release : undefined
  yield {
    kind: 'swap',
    transfers,
    input: { ...swap, offer: { ...swap.offer, databases }, release, stop },
  }
}

/**
 * Refuses to continue if the required transfers differ from the ones that this command started.
 * Otherwise a new image could run on a volume that was never copied.
 */
export function* checkTransfersUnchanged({
  transfers,
  done,
}: Pick<Site, 'done' | 'transfers'>): RuleResults {
  const begun = done.find(step => step.kind === 'stage')?.transfers
  const expected = done.some(({ kind }) => kind === 'swap') ? [] : begun
  if (expected && computeStagingId(expected, 'early') !== computeStagingId(transfers, 'early'))
    yield { code: 'data-changed' }
}

/**
 * Returns true if a deploy is one that this command made to stop the application or to swap its
 * volumes. Both leave the application stopped.
 */
export function isStopByThisCommand(facts: Pick<Facts, 'fresh'>, deploy: Deploy | undefined): boolean {
  return deploy?.release.startsWith(computeStopReleaseId(facts, undefined)) === true
}

function areTransfersStaged(
  members: readonly Member[],
  transfers: readonly Transfer[],
  id: string,
): boolean {
  return transfers.every(({ to }) =>
    members.some(({ label, agent }) => label === to && agent.staged.includes(id)),
  )
}

/**
 * Computes an ID for a set of staged transfers. A transfer from a snapshot or an archive is identified
 * by its consent token, because the other details of its source can change while the command runs.
 */
function computeStagingId(transfers: readonly Transfer[], when: 'early' | number): string {
  const keys = transfers.map(each => [
    each.volume,
    each.to,
    each.formerHost,
    each.source.kind,
    each.token,
  ])
  return saltedHash('staging', [when, keys]).slice(0, 16)
}

/**
 * Returns the hosts to fence, which means keeping the application stopped there. These are the skipped
 * hosts that are still reachable over SSH, and whose volumes are about to be superseded by new copies
 * on another host.
 */
function findHostsToFence({
  transfers,
  members,
  facts,
}: Pick<Site, 'facts' | 'members' | 'transfers'>): string[] {
  const formerHosts = transfers.filter(replacesContents).flatMap(({ formerHost }) => formerHost ?? [])
  return [...new Set(formerHosts)].filter(
    host => !labelsOf(members).includes(host) && facts.skipped?.[host],
  )
}

/** Returns true if a transfer reads live data, so that the application has to stop first. */
function needsApplicationStopped({ source }: Transfer, fences: readonly string[]): boolean {
  if (source.kind === 'snapshot' || source.kind === 'archive') return false
  return !('from' in source && fences.includes(source.from))
}

function listVolumesAfterSwap(site: Pick<Site, 'volumes' | 'transfers'>, next: Target): Volume[] {
  const isMoved = (old: Volume) =>
    site.transfers.some(({ volume, formerHost }) => volume === old.name && formerHost === old.host)
  return [
    ...listCurrentVolumes(site, next).filter(old => !findTransfer(site, old) && !isMoved(old)),
    ...next.volumes.flatMap(volume => {
      const transfer = findTransfer(site, volume)
      return transfer ? { ...volume, filledBy: transfer.token } : []
    }),
  ]
}

/**
 * Returns the volumes that hold the newest data. A volume that no load balancer has a record of is only
 * included if the next release uses it too.
 */
function listCurrentVolumes({ volumes }: Pick<Site, 'volumes'>, next: Target): Volume[] {
  return volumes
    .filter(({ isCurrent }) => isCurrent)
    .flatMap(known =>
      known.isTrusted ? known : next.volumes.filter(volume => isSameVolume(volume, known)),
    )
    .map(({ name, host, ip, generation, users }) => ({ name, host, ip, generation, users }))
}

/**
 * Returns true if the current release's image may be unable to read the volume's new contents, or
 * doesn't use the volume. In that case, the databases must run with the next release's images, even
 * after a rollback.
 */
function needsNextImage(
  site: Pick<Site, 'application' | 'members' | 'transfers'>,
  next: Target,
  transfer: Transfer,
): boolean {
  const { volume: name, to: host, source } = transfer
  const hasServer = findDatabaseInNextRelease(site, { name, host }) !== undefined
  const users = next.volumes.flatMap(volume =>
    findTransfer(site, volume) === transfer ? volume.users : [],
  )
  switch (source.kind) {
    case 'files':
      return (
        hasServer &&
        site.members.some(({ label, agent }) => label === source.from && agent.found[name]?.newImage)
      )
    case 'copy':
    case 'in-place':
      // Only a database server's new image can have changed the files so far, because the server is
      // started on the new contents to verify them. No other new image has run on them yet.
      return hasServer
    case 'written':
      return users.some(({ isDatabase }) => isDatabase)
    default:
      return true
  }
}

/**
 * Builds the input of the step that stops the application. The step switches the hosts to a release
 * that has no services but keeps the current routes.
 * @param volumes the volumes to record in that release. Only given for the `swap` step, which replaces
 *   the volumes' contents while the application is stopped
 */
function buildStopSwitch(
  { members, facts, intent }: Pick<Site, 'intent' | 'facts' | 'members'>,
  volumes: Volume[] | undefined,
  isClean: boolean,
): Stop {
  const id = computeStopReleaseId(facts, volumes)
  const buildStoppedRelease = ({ agent }: Member) => {
    const { hosts, settings: before } = agent.releases[0] ?? {}
    // Drop the routes on a host that is no longer a load balancer, because its last release still
    // contains them.
    const kept = Object.entries(withoutServices(before)).filter(
      ([key]) => agent.isBalancer || !BALANCER_SECTIONS.includes(key),
    )
    const settings = { ...Object.fromEntries(kept), services: {} }
    return { ...(hosts && { hosts }), volumes, databases: [], settings }
  }
  const subject = volumes ? 'Volume contents replaced' : `Stopped for a ${intent.kind}`
  const offer = { release: id, subject, user: intent.user, keepsDatabases: true }
  const stop = planReleaseSwitch(members, offer, buildStoppedRelease)
  assert(stop !== undefined, 'the hosts have not applied this stop yet')
  const deliveries = members.map(host => ({
    host: host.label,
    id,
    release: buildStoppedRelease(host),
    assets: [],
    keepsDatabases: true,
    isClean,
  }))
  return { ...stop, deliveries }
}

/**
 * Computes the ID of a release without services, which is deployed to stop the application. After
 * swapping volumes, the command deploys a second such release to record the new `volumes`. The second
 * ID is the first ID followed by a hash of `volumes`.
 */
function computeStopReleaseId(
  { fresh: { salt } }: Pick<Facts, 'fresh'>,
  volumes: Volume[] | undefined,
): string {
  const digitsOf = (value: unknown) => saltedHash(salt, value).slice(0, 8)
  return EMPTY_RELEASE + digitsOf('stop') + (volumes ? digitsOf(volumes) : '')
}
