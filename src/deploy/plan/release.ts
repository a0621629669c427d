/** Plans the steps that send a release to the hosts that don't have it, and then switch to it. */
import { isDeepStrictEqual } from 'node:util'
import { recreateApplication, hasAddress } from '../../application/index.ts'
import { listPublicDomains } from '../../balancer/haproxy/index.ts'
import { toShortName } from '../../cluster/tags/tags.ts'
import { isDatabaseServerMount } from '../../host/volumes/index.ts'
import { PROCESSES, listAffectedDatabases, withDatabases } from '../../replicas/applications/index.ts'
import { type Release, releaseNameOf } from '../../replicas/applications/schema.ts'
import { planBackups } from './backups.ts'
import { isRunningBalancer, listOtherBalancers } from './balancers.ts'
import { planBackupBeforeChange } from './changed-starts.ts'
import { listReleaseChanges } from './changes.ts'
import { isConsentGiven, computeConsentToken } from './consent.ts'
import { labelsOf, type Member } from './facts.ts'
import { planHostRemovals } from './former-hosts.ts'
import { listSiteDomains } from './roles.ts'
import { listRemovedHostIps, listHostsWithRoles, type Site } from './site.ts'
import { listSnapshotsToPin } from './snapshots.ts'
import type { SiteAccess, RuleResults, Goal, Switch } from './steps.ts'
import { checkTransfersUnchanged, planStopAndVolumeSwap } from './stop.ts'
import { findActiveDeploy, planReleaseSwitch } from './switch.ts'
import { listNonWildcardDomains, type Target } from './targets.ts'
import { findLeftoverVolumes, replacesContents, findTransfer } from './volume-rules.ts'
import { findWrittenFilesOfLostHosts } from './written-backups.ts'
import { checkWrittenFiles } from './files-outside-volumes.ts'

export function* planRelease(site: Site, target: Target): RuleResults<Goal> {
  const { intent, members } = site
  const isClean = intent.kind === 'deploy' && intent.isClean
  const keepsDatabases = intent.kind === 'rollback'
  const input = buildSwitchInput(site, target, keepsDatabases)
  const hosts = labelsOf(input?.hosts ?? [])
  const lacking = members.filter(({ label }) => hosts.includes(label))
  yield* checkTransfersUnchanged(site)
  yield* checkWrittenFiles(site, target, lacking)
  if (intent.kind === 'deploy') yield* checkDatabaseRestarts(site, target, lacking)
  yield* checkAbsentHosts(site, target)
  const awaitsDns = intent.kind === 'deploy' && (yield* checkFailoverHook(site))
  const removed = new Set<string>()
  for (const host of lacking) {
    const changes = listReleaseChanges(
      host.agent.running,
      computeReleaseToRun(target, host, keepsDatabases),
    )
    for (const { name, how } of changes) if (how === 'removed') removed.add(name)
    if (host.agent.stored.includes(target.id)) continue
    // A rollback sends no salt (the value that is hashed into the names of builds). A deploy with
    // `--clean` replaces the salt so that earlier builds aren't reused, and rolling back must not bring
    // the old salt back.
    const salt = keepsDatabases ? undefined : target.origin?.salt
    yield {
      kind: 'store',
      host: host.label,
      changes,
      input: {
        id: target.id,
        ...target.partOf(host),
        ...buildVolumeInput(site, target, host),
        keepsDatabases,
        salt,
        isClean,
      },
    }
  }
  const services = listRemovedServices(site, target, removed)
  if (services.length > 0 && !target.onlyLoads) yield { code: 'services-removed', services }
  if (intent.kind === 'deploy') {
    yield* planBackups(site, target.volumes)
    yield* planHostRemovals(site)
  }
  if (intent.kind !== 'remove')
    for (const snapshot of findWrittenFilesOfLostHosts(site))
      yield { code: 'written-files-saved', snapshot }
  if (input !== undefined) {
    // `--clean` must not wait for a backup, which an intruder could drag out.
    for (const host of isClean ? [] : lacking)
      yield* planBackupBeforeChange(site, host, computeReleaseToRun(target, host, keepsDatabases))
    if (isClean || site.transfers.length > 0) yield* planStopAndVolumeSwap(site, target, isClean)
    if (!target.onlyLoads)
      yield { kind: 'switch', hosts, input: { ...input, skipsPreDeploy: intent.kind === 'restore' } }
    if (intent.kind !== 'remove') yield { code: 'release-works' }
  }
  yield* planSnapshotsOfDivergedCopies(site)
  const access = buildSiteAccess(site, target, awaitsDns)
  return { id: target.id, commit: target.commit, former: findActiveDeploy(members), access }
}

function buildSwitchInput(
  { members, intent }: Pick<Site, 'intent' | 'members'>,
  target: Target,
  keepsDatabases: boolean,
): Switch | undefined {
  const { id: release, commit, subject } = target
  return planReleaseSwitch(
    members,
    { release, commit, subject, user: intent.user, keepsDatabases },
    host => computeReleaseToRun(target, host, keepsDatabases),
  )
}

function computeReleaseToRun(
  { partOf, origin }: Target,
  host: Member,
  keepsDatabases: boolean,
): Release {
  const { release } = partOf(host)
  const { running } = host.agent
  return keepsDatabases && origin && running ? withDatabases(release, running) : release
}

/**
 * Returns the services to report as removed from the application.
 * @param removed the services that the release removes from at least one host
 */
function listRemovedServices(
  { intent, members }: Pick<Site, 'intent' | 'members'>,
  { origin }: Target,
  removed: ReadonlySet<string>,
): string[] {
  // Databases are only listed when the whole application is removed. A rollback doesn't touch them,
  // and a deploy asks separately before it stops one.
  const databases =
    intent.kind === 'remove'
      ? []
      : members.flatMap(({ agent }) => agent.running?.databases ?? []).map(toShortName)
  return [...removed].filter(
    name => !databases.includes(name) && !origin?.services.some(service => service.name === name),
  )
}

/**
 * When a volume has diverged into several copies, saves each copy that the operator didn't choose as a
 * snapshot. That isn't needed if a transfer replaces the copy, because the `swap` step already saves
 * it.
 */
function* planSnapshotsOfDivergedCopies(site: Pick<Site, 'volumes' | 'transfers'>): RuleResults {
  for (const { name: volume, host, generation, hasDiverged, isCurrent } of site.volumes)
    if (hasDiverged && !isCurrent && !findTransfer(site, { name: volume, host, users: [] }))
      yield { kind: 'keep-copy', host, volume, generation }
}

/**
 * Asks for confirmation if the release restarts a database server, because its clients fail during the
 * restart. Other services restart without confirmation.
 */
function* checkDatabaseRestarts(
  site: Pick<Site, 'intent' | 'application' | 'history' | 'transfers'>,
  target: Target,
  lacking: readonly Member[],
): RuleResults {
  // Don't ask again if the operator has already agreed to replace or move data, because that stops the
  // whole application anyway.
  if (site.transfers.some(({ token, source, to }) => token || ('from' in source && source.from !== to)))
    return
  const touched = lacking.flatMap(host => {
    const { running, application } = host.agent
    if (running === undefined || application.isFenced) return []
    const isServer = (name: string) =>
      running.settings.services[name]?.mounts?.some(isDatabaseServerMount)
    return listAffectedDatabases(running, target.partOf(host).release).filter(isServer)
  })
  const services = [...new Set(touched.map(toShortName))].sort()
  const images = services.map(
    name => site.application.services.find(each => each.name === name)?.settings.image,
  )
  const token = computeConsentToken(site, 'database-restarts', services, images)
  const stopsAll = site.transfers.length > 0
  if (services.length > 0 && !isConsentGiven(site, token))
    yield { code: 'database-restarts', services, stopsAll, token }
}

/**
 * Returns the volume-related input for a host's `store` step. Lost volumes can be listed in
 * `acceptsLoss` without a further check, because `planVolumes` refuses the plan unless the operator
 * accepted the loss or the volume is getting new contents.
 */
function buildVolumeInput(
  site: Pick<
    Site,
    'intent' | 'facts' | 'application' | 'members' | 'trustedMembers' | 'volumes' | 'transfers'
  >,
  { volumes }: Target,
  member: Member,
) {
  const { label, agent } = member
  const hostVolumes = volumes.filter(({ host }) => host === label)
  const lost = hostVolumes.filter(
    volume => agent.found[volume.name]?.isLost && !replacesContents(findTransfer(site, volume)),
  )
  return {
    acceptsLoss: lost.map(({ name }) => name),
    leftovers: findLeftoverVolumes(site, member),
    pins:
      site.intent.kind === 'remove'
        ? []
        : [
            ...listSnapshotsToPin(site, volumes),
            ...findWrittenFilesOfLostHosts(site).map(({ id }) => id),
          ],
    movedPaths: site.transfers.flatMap(({ to, source }) =>
      to === label && source.kind === 'written' && source.replica === PROCESSES ? source.paths : [],
    ),
  }
}

/** Reports the problems and notes that concern the hosts that this command doesn't reach. */
function* checkAbsentHosts(
  site: Pick<Site, 'intent' | 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
  { id, origin, volumes }: Target,
): RuleResults {
  const { hosts, members, intent } = site
  const placed = listHostsWithRoles(site)
  for (const service of origin
    ? recreateApplication(origin, site.application).services.filter(hasAddress)
    : [])
    if (placed.some(({ destination, ip }) => destination === service.hosts[0] && ip === undefined))
      yield { code: 'no-service-address', service: service.name }
  const nodes = listOtherBalancers(hosts).flatMap(({ name, ip, status }) =>
    status === 'alive' && !listRemovedHostIps(site).includes(ip) ? name : [],
  )
  if (nodes.length > 0) yield { code: 'balancer-without-routes', nodes }
  if (intent.skipped.length > 0) {
    const hasNewKey = !hosts.some(isRunningBalancer) && members.some(({ agent }) => agent.isBalancer)
    const release = intent.kind === 'rollback' ? releaseNameOf(id) : undefined
    yield {
      code: 'hosts-skipped',
      hosts: intent.skipped,
      hasNewKey,
      release,
      isRemoval: intent.kind === 'remove',
    }
  }
  for (const { name: volume, host: on } of volumes)
    if (intent.skipped.includes(on)) yield { code: 'data-host-skipped', volume, on }
  const ips = listRemovedHostIps(site)
  if (ips.length > 0 && (intent.kind === 'rollback' || intent.kind === 'restore'))
    yield { code: 'hosts-dropped', ips }
}

/**
 * Warns if the failover hook is about to point domains at this cluster. The hook redirects clients from
 * wherever they go now, even from a site that runs elsewhere.
 * @returns true if the hook will redirect any clients
 */
function* checkFailoverHook({
  members,
  application,
}: Pick<Site, 'application' | 'members'>): RuleResults<boolean> {
  const balancers = members.flatMap(({ agent }) => (agent.isBalancer ? agent : []))
  const hadHook = balancers.some(({ hasFailoverHook }) => hasFailoverHook)
  if (!hadHook && !application.sections.balancer?.failover?.hook) return false
  const before = balancers.flatMap(({ releases }) =>
    listPublicDomains(releases[0]?.settings.balancer?.pools ?? {}),
  )
  const domains = listSiteDomains(application).filter(name => !hadHook || !before.includes(name))
  const withOthers =
    !hadHook &&
    balancers.some(({ applications }) =>
      applications.some(({ name, hasRoutes }) => hasRoutes && name !== application.name),
    )
  if (domains.length === 0 && !withOthers) return false
  yield { code: 'hook-moves-visitors', domains, withOthers }
  return true
}

function buildSiteAccess(
  { members, named }: Pick<Site, 'members' | 'named'>,
  target: Target,
  awaitsDns: boolean,
): SiteAccess | undefined {
  const balancers = members.filter(
    ({ agent, destination }) => agent.isBalancer && named.includes(destination),
  )
  const [first] = balancers
  if (first === undefined) return undefined
  const { ip, releases, httpPort = 80, httpsPort = 443 } = first.agent
  const domains = listNonWildcardDomains(target.partOf(first).release)
  const areDomainsNew = !isDeepStrictEqual(domains, listNonWildcardDomains(releases[0]))
  return {
    balancers: balancers.map(({ label: host, publicIps: ips }) => ({ host, ips })),
    ip,
    httpPort,
    httpsPort,
    domains,
    areDomainsNew,
    awaitsDns,
  }
}
