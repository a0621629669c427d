/**
 * Plans a restore. A restore only changes data and runs the release that the hosts already have, so it
 * needs no secrets, build or commit.
 */
import {
  recreateApplication,
  toHostLabel,
  hashService,
  withCurrentVolumes,
} from '../../application/index.ts'
import { fitPostgresMounts, isDatabaseServerMount } from '../../host/volumes/index.ts'
import { isDatabase, listVolumeUses, listWritableMounts } from '../../replicas/applications/index.ts'
import type { Origin } from '../../replicas/applications/schema.ts'
import { labelsOf, type Restore } from './facts.ts'
import { type PastRelease, toReleaseRef } from './history.ts'
import { listMissingPackages, planInstall } from './hosts.ts'
import type { KnownVolume } from './known-volumes.ts'
import { planRelease } from './release.ts'
import { findRollbackTrees } from './rollback.ts'
import { chooseBackupHost, listEntitledHosts } from './secrets.ts'
import type { Site } from './site.ts'
import type { RuleResults, Goal, Transfer } from './steps.ts'
import { buildTarget } from './targets.ts'
import { findTransfers } from './find-transfers.ts'
import { planVolumes } from './volume-rules.ts'

export function* planRestore(site: Site, restore: Restore): RuleResults<Goal | undefined> {
  const { history, members } = site
  const [past] = history.releases
  if (past === undefined) {
    yield { code: 'nothing-deployed' }
    return
  }
  // Refuse a release that no load balancer confirms, because another host could have invented it in
  // order to run its own code on the others.
  if (!past.isTrusted && members.length > 1) {
    yield {
      code: 'restore-unconfirmed',
      hosts: labelsOf(members.filter(each => each !== past.host)),
    }
    return
  }
  const current = site.volumes.filter(
    ({ isCurrent, isTrusted }) => isCurrent && (isTrusted || !past.isTrusted),
  )
  const running = withRunningDatabases(site, past, current)
  const standbys = yield* chooseReplacementHosts(site, running, current, restore)
  const today = standbys && (yield* history.resolveCurrentOrigin(running, current, standbys))
  if (today === undefined) return undefined

  const place = (origin: Origin) =>
    withCurrentVolumes(recreateApplication(origin, site.application), current)
  const transfers = yield* findTransfers({ ...site, application: place(today) })
  const origin = withSnapshotImages(transfers, today)
  const restoring = { ...site, application: place(origin), transfers }
  const { application } = restoring
  const trees = yield* findRollbackTrees(restoring, past, origin, application)
  const volumes = yield* planVolumes(restoring, application)
  for (const host of members.filter(({ label }) => [...(standbys?.values() ?? [])].includes(label)))
    yield* planInstall(site, host, listMissingPackages(host, host.agent.isBalancer, application), false)
  yield* reportFollowUpTasks(site, restoring)
  for (const on of new Set(standbys?.values())) yield { code: 'no-backup-host', on }
  const deploy = { ...past.deploy, keepsDatabases: true }
  return yield* planRelease(
    restoring,
    buildTarget(site, past.name, deploy, { ...origin, trees }, volumes),
  )
}

/**
 * Returns `past` with its databases replaced by the ones that last ran. After a rollback or a failed
 * deploy, the running databases belong to a different release, and they are the ones that have to load
 * the restored data.
 */
function withRunningDatabases(
  { history }: Pick<Site, 'history'>,
  past: PastRelease,
  current: readonly KnownVolume[],
): PastRelease {
  const names = current.flatMap(({ users }) =>
    users.flatMap(user => (user.isDatabase ? user.service : [])),
  )
  let { origin } = past
  for (const name of new Set(names)) {
    const database = history.findDatabase(name)
    if (database === undefined) continue
    const { service, trees, secrets } = database
    const databaseVolumes = listVolumeUses([{ ...service.written, hosts: [''] }]).map(use => use.name)
    const isReplaced = ({ name: other, written }: Origin['services'][number]) =>
      other === name ||
      (!names.includes(other) &&
        isDatabase(written) &&
        listVolumeUses([{ ...written, hosts: [''] }]).some(use => databaseVolumes.includes(use.name)))
    const index = origin.services.findIndex(isReplaced)
    const entry = { ...service, digest: hashService(origin.salt, service.written) }
    origin = {
      ...origin,
      services: index < 0 ? [...origin.services, entry] : origin.services.with(index, entry),
      trees: { ...origin.trees, ...trees },
      ports: { ...origin.ports, ...database.ports },
      secrets: [...(origin.secrets ?? []), ...secrets],
    }
  }
  return { ...past, origin }
}

/**
 * Maps each lost host to the host that takes over its services, which must be entitled to
 * those services' settings, and already have them. Returns undefined if no host qualifies.
 */
function* chooseReplacementHosts(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'history' | 'volumes'>,
  past: PastRelease,
  current: readonly KnownVolume[],
  { from }: Restore,
): RuleResults<Map<string, string> | undefined> {
  const { application, members, history, intent, volumes } = site
  const standbys = new Map<string, string>()
  const isAbsent = (host: string) => !labelsOf(members).includes(host)
  const isLost = (host: string) =>
    from === undefined ? isAbsent(host) && !intent.skipped.includes(host) : host === from
  const lost = current.filter(({ host }) => isLost(host))
  for (const { host, users } of lost) {
    const services = past.origin.services.filter(({ name }) =>
      users.some(user => user.service === name),
    )
    const candidates = members.filter(member =>
      services.every(
        ({ name }) =>
          listEntitledHosts(site, name).includes(member.label) &&
          history.hostHasServiceSettings(member, name),
      ),
    )
    const standby =
      candidates.find(({ label }) => label === chooseBackupHost(application, host)) ?? candidates[0]
    if (standby === undefined) {
      yield { code: 'no-standby', lost: host, ...toReleaseRef(past) }
      return
    }
    standbys.set(host, standby.label)
  }
  // If this restore has already put a lost host's data on a new host, use that host as the replacement.
  // The lost host's services without volumes still have to move there.
  for (const holder of current.filter(({ filledBy }) => filledBy !== undefined))
    for (const { name, host } of volumes)
      if (name === holder.name && isLost(host) && !standbys.has(host)) standbys.set(host, holder.host)
  return standbys
}

/**
 * Returns the origin with each database's image replaced by the image that wrote the snapshot's raw
 * files. This is how a restore undoes a database upgrade.
 */
function withSnapshotImages(transfers: readonly Transfer[], origin: Origin): Origin {
  const services = origin.services.map(service => {
    const volumes = listVolumeUses([{ ...service.written, hosts: [''] }]).map(({ name }) => name)
    const [image] = transfers.flatMap(({ volume, source }) =>
      source.kind === 'snapshot' && volumes.includes(volume) ? (source.image ?? []) : [],
    )
    if (image === undefined || !listWritableMounts(service.written).some(isDatabaseServerMount))
      return service
    const settings = { ...service.written.settings, image }
    const written = {
      ...service.written,
      settings: { ...settings, volumes: fitPostgresMounts(settings) },
    }
    return { ...service, written, digest: hashService(origin.salt, written) }
  })
  return { ...origin, services }
}

/**
 * Yields notes about what the operator still has to do, because a restore neither updates `muster.yaml`
 * nor runs database migrations.
 */
function* reportFollowUpTasks(
  { application: file, history }: Pick<Site, 'application' | 'history'>,
  { application, transfers }: Site,
): RuleResults {
  const times = transfers.flatMap(({ source }) => (source.kind === 'snapshot' ? source.atMs : []))
  const hasDeployedSince = history.releases.some(
    ({ deploy }) => !deploy.keepsDatabases && deploy.atMs > Math.min(...times),
  )
  for (const { name: service, hosts, settings } of application.services) {
    const written = file.services.find(({ name }) => name === service)
    const [to = ''] = hosts
    if (hosts.length === 1 && written?.hosts.length === 1 && written.hosts[0] !== to)
      yield { code: 'hosts-overridden', service, to: toHostLabel(to) }
    const { image, pre_deploy: command } = settings
    if (
      image !== undefined &&
      transfers.some(({ source }) => source.kind === 'snapshot' && source.image === image) &&
      written?.settings.image !== image
    )
      yield { code: 'image-restored', service, image }
    if (command !== undefined && hasDeployedSince) yield { code: 'pre-deploy-missed', service }
  }
}
