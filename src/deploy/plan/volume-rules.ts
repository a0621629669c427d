/**
 * The rules about volumes. A service stays with its data, and never starts on an empty or outdated
 * volume without the operator's consent.
 */
import { isDeepStrictEqual } from 'node:util'
import { type ApplicationSpec, toHostLabel, mapSecretsToPaths } from '../../application/index.ts'
import {
  fitPostgresMounts,
  hashCredentials,
  parsePostgresMajor,
  POSTGRES_NEW_LAYOUT,
  DATA_DIR,
  isBindMount,
  supportsSqlDump,
  isDatabaseServerMount,
  isWithin,
} from '../../host/volumes/index.ts'
import {
  listDomainNames,
  isDatabase,
  isSameVolume,
  mergeVolumeUses,
  serviceOfReplica,
  listVolumeUses,
  type VolumeUse,
  listWritableMounts,
} from '../../replicas/applications/index.ts'
import type { Volume } from '../../replicas/applications/schema.ts'
import { type CarryOverArguments, pairAbandonedWithEmptyVolumes } from './carry-over.ts'
import { buildLossConsent, buildVolumeConsent, isConsentGiven, isLossAccepted } from './consent.ts'
import { labelsOf, type Member } from './facts.ts'
import type { KnownVolume } from './known-volumes.ts'
import type { Refusal } from './sentences.ts'
import { listHostsWithRoles, type Site } from './site.ts'
import type { RuleResults, Transfer } from './steps.ts'
import { findActiveDeploy, wasRemoved } from './switch.ts'
import { coversWrittenPath } from './files-outside-volumes.ts'

type Service = ApplicationSpec['services'][number]
/** A refusal about a volume. The operator can override it by passing its `token` to `--accept`. */
type VolumeRefusal = Extract<Refusal, { token: string; volume: string; on: string }>

/**
 * Off-site snapshots with a generation this high are ignored. A new generation must be higher than that
 * of any snapshot, so an attacker could otherwise exhaust the numbers with one forged snapshot.
 */
const PLAUSIBLE_GENERATION_MAX = 2 ** 31

/**
 * Checks the next release's volumes against the hosts' records of the existing volumes.
 * @returns the next release's volumes, each with its generation
 */
export function* planVolumes(site: Site, { services }: ApplicationSpec): RuleResults<Volume[]> {
  const { intent, volumes, facts } = site
  const next =
    intent.kind === 'rollback' ? listRollbackVolumes(site, services) : listUsedVolumes(services)
  const left = [
    ...checkExistingVolumes(
      { ...site, volumes: listVolumesAfterTransfers(site, next) },
      next,
      services,
    ),
  ]
  const refusals = [
    ...left,
    ...next.flatMap(use =>
      replacesContents(findTransfer(site, use))
        ? []
        : [...checkVolumeHasNewestData(site, use, next, left)],
    ),
    ...next.flatMap(use => [...checkSharedBindMount(site, use)]),
    ...checkFencedVolumes(site),
    ...checkRenamedApplication(site, next),
    ...(intent.kind === 'deploy'
      ? services.filter(isDatabase).flatMap(each => [...checkDatabaseCredentials(site, each)])
      : []),
  ]
  for (const refusal of withExportAndImportCommands(site, next, refusals))
    if (!isConsentGiven(site, refusal.token)) yield refusal
    else if (refusal.code === 'volume-left')
      yield { code: 'volume-abandoned', volume: refusal.volume, on: refusal.on }
  for (const { name: service, settings } of intent.kind === 'deploy' ? services : []) {
    const { image = '', volumes: lines = [] } = settings
    const fitting = fitPostgresMounts(settings)
    if (!isDeepStrictEqual(fitting, lines) && (parsePostgresMajor(image) ?? 0) >= POSTGRES_NEW_LAYOUT)
      yield { code: 'postgres-mount', service, image, volumes: fitting }
  }
  for (const use of next)
    if (intent.skipped.includes(use.host) && !volumes.some(old => isSameVolume(old, use)))
      yield { code: 'volume-host-skipped', volume: use.name, on: use.host }
  for (const { name: volume, host: on, isCurrent } of volumes)
    if (
      !isCurrent &&
      site.members.some(({ label, agent }) => label === on && agent.application.isFenced)
    )
      yield { code: 'older-copy-kept', volume, on }
  const placed = listHostsWithRoles(site)
  // A volume gets a new generation if it diverged or was lost. A lost volume no longer looks lost once
  // this deploy has recreated it, so check whether the operator accepted its loss instead.
  const startsOver = (each: KnownVolume) => each.hasDiverged || isLossAccepted(site, each)
  return next.map(use => {
    const same = volumes.filter(({ name }) => name === use.name)
    const kept =
      findTransfer(site, use) || refusals.some(({ volume }) => volume === use.name)
        ? undefined
        : same.find(each => each.isCurrent && each.host === use.host && !startsOver(each))
    const saved = (facts.offsite?.snapshots ?? []).filter(
      ({ volume, generation }) => volume === use.name && generation < PLAUSIBLE_GENERATION_MAX,
    )
    const generation =
      kept?.generation ?? Math.max(0, ...[...same, ...saved].map(each => each.generation)) + 1
    return {
      ...use,
      ip: placed.find(({ destination }) => toHostLabel(destination) === use.host)?.ip,
      generation,
    }
  })
}

export function findTransfer(
  { transfers }: Pick<Site, 'transfers'>,
  { name, host }: VolumeUse,
): Transfer | undefined {
  return transfers.find(({ volume, to }) => volume === name && to === host)
}

/**
 * Returns true if a transfer replaces a volume's contents with data from elsewhere, rather than
 * starting from the existing contents.
 */
export function replacesContents(transfer: Transfer | undefined): boolean {
  return transfer !== undefined && !['copy', 'in-place', 'written'].includes(transfer.source.kind)
}

/**
 * Returns true if a transfer fills the volume from a SQL dump, an imported archive or a server's files. The
 * next release's database server then creates the data files itself, or is started on them as a test.
 */
function fitsAnyMountPath({ source }: Transfer): boolean {
  return (
    source.kind === 'dump' ||
    source.kind === 'archive' ||
    (source.kind === 'snapshot' && (supportsSqlDump(source.method) || source.image !== undefined))
  )
}

/**
 * Returns the known volumes as they will be after the transfers. A volume that is loaded from a dump
 * takes the next release's mount paths, because a dump can be loaded at any path.
 */
function listVolumesAfterTransfers(
  site: Pick<Site, 'volumes' | 'transfers'>,
  next: readonly VolumeUse[],
): KnownVolume[] {
  return site.volumes.flatMap(known => {
    const transfer = site.transfers.find(
      ({ volume, formerHost }) => volume === known.name && formerHost === known.host,
    )
    if (transfer === undefined) return replacesContents(findTransfer(site, known)) ? [] : known
    const { users } =
      (fitsAnyMountPath(transfer) && next.find(use => findTransfer(site, use) === transfer)) || known
    return { ...known, host: transfer.to, users }
  })
}

/**
 * Refuses to use a fenced host's volumes if newer data may exist. A host is fenced (its application is
 * kept stopped) when a restore replaces its volumes on another host. If that other host isn't queried,
 * the fenced host's outdated copy looks current.
 */
function* checkFencedVolumes(
  site: Pick<Site, 'intent' | 'members' | 'history' | 'volumes'>,
): Generator<VolumeRefusal> {
  const { members, volumes, intent } = site
  for (const { label, agent } of members.filter(member => member.agent.application.isFenced))
    if (
      intent.skipped.length > 0 ||
      (agent.application.inCluster?.number ?? 0) > (findActiveDeploy(members)?.number ?? 0)
    )
      for (const volume of volumes.filter(({ host, isCurrent }) => host === label && isCurrent))
        yield { ...buildVolumeConsent(site, 'volume-older', volume) }
}

/**
 * Checks that each service will find its data where it wrote it. If a service is removed, another
 * service may take over its volume.
 */
function* checkExistingVolumes(
  site: Pick<Site, 'intent' | 'members' | 'history' | 'volumes'>,
  next: readonly VolumeUse[],
  services: readonly Service[],
): Generator<VolumeRefusal> {
  const { volumes, members } = site
  const listNewUsers = (use: VolumeUse) => {
    const before = volumes.find(old => old.isCurrent && isSameVolume(old, use))?.users ?? []
    return use.users.filter(user => !before.some(({ service }) => service === user.service))
  }
  for (const volume of volumes.filter(({ isCurrent }) => isCurrent)) {
    const use = next.find(each => isSameVolume(each, volume)) ?? { ...volume, users: [] }
    const dropped = listDroppedPaths(volume, use)
    const agent = members.find(({ label }) => label === volume.host)?.agent
    const { isLost, hasFiles } = agent?.found[volume.name] ?? {}
    for (const { service, paths, pgData } of volume.users) {
      const isGone = ![
        ...services.map(({ name }) => name),
        ...use.users.map(user => user.service),
      ].includes(service)
      const instead = next
        .filter(
          other =>
            other !== use && listNewUsers(other).some(user => isGone || user.service === service),
        )
        .map(other => ({ volume: other.name, on: other.host }))
      const sameServiceUsers = use.users.filter(user => user.service === service)
      // No data is lost if services merely exchange volumes, for example when two services swap names.
      const isTraded =
        sameServiceUsers.length === 0 &&
        instead.length > 0 &&
        instead.every(({ volume: name, on }) =>
          volumes.some(old => old.isCurrent && old.name === name && old.host === on),
        )
      const nextUsers = isGone || isTraded ? listNewUsers(use) : sameServiceUsers
      const isAbandoned =
        nextUsers.length === 0 && (!isGone || use.users.length === 0 || instead.length > 0)
      const isFound = nextUsers.some(
        nextUser => nextUser.pgData === pgData && paths.every(path => nextUser.paths.includes(path)),
      )
      const [nextUser] = nextUsers
      // True if this deploy fixes a wrong mount path: the volume is empty, and its new path covers
      // files that the service wrote outside its volumes. The deploy moves those files into the volume.
      const isCorrected =
        hasFiles === false && coversWrittenFiles(nextUser?.paths ?? [], service, agent)
      if (isAbandoned && isLost)
        yield {
          ...buildLossConsent(site, volume, false),
          allLost: listLostVolumes(site),
          hasFiles: false,
        }
      else if (isAbandoned || dropped.length > 0)
        yield {
          // Dropping a path is less drastic than abandoning the whole volume, so the user confirms it
          // with a different `--accept` token.
          ...buildVolumeConsent(site, 'volume-left', volume, ...(isAbandoned ? [] : dropped)),
          service,
          paths: [...new Set([...paths, ...dropped])],
          dropped,
          instead,
        }
      else if (nextUser && !isFound && !isCorrected && volume.name !== DATA_DIR)
        yield {
          ...buildVolumeConsent(site, 'volume-remounted', volume),
          service: nextUser.service,
          from: pgData ?? paths.join(),
          to: nextUser.pgData ?? nextUser.paths.join(),
        }
      if (use.users.length === 0 || dropped.length > 0) break
    }
  }
}

/**
 * Returns the paths in the data directory that the next release no longer links to. Returns no paths if
 * the next release doesn't use the data directory at all.
 */
function listDroppedPaths(volume: KnownVolume, use: VolumeUse): string[] {
  if (volume.name !== DATA_DIR || use.users.length === 0) return []
  const linked = use.users.flatMap(user => user.paths)
  const previous = new Set(volume.users.flatMap(user => user.paths))
  return [...previous].filter(path => !linked.some(kept => isWithin(kept, path)))
}

/** Returns true if one of the mount paths covers files that the service wrote outside its volumes. */
function coversWrittenFiles(
  targets: readonly string[],
  service: string,
  agent: Member['agent'] | undefined,
): boolean {
  return (agent?.written ?? []).some(
    ({ replica, paths }) =>
      serviceOfReplica(replica) === service &&
      paths.some(path => targets.some(target => coversWrittenPath(target, path))),
  )
}

/**
 * Checks that a volume of the next release holds the newest data.
 * @param earlierRefusals the refusals from `checkExistingVolumes`. If one of them already says that a
 *   service would switch from its old volume to this one, `volume-split` would only repeat that.
 */
function* checkVolumeHasNewestData(
  site: Pick<Site, 'intent' | 'members' | 'history' | 'volumes' | 'done'>,
  use: VolumeUse,
  next: readonly VolumeUse[],
  earlierRefusals: readonly VolumeRefusal[],
): Generator<VolumeRefusal> {
  const { members, volumes, intent } = site
  const { name, host, users } = use
  const agent = members.find(({ label }) => label === host)?.agent
  const same = volumes.filter(old => old.name === name)
  const known = same.find(old => old.host === host)
  if (known?.isCurrent) {
    const paths = known.users.flatMap(user => user.paths)
    const returns =
      name === DATA_DIR &&
      users.some(user => user.paths.some(path => !paths.some(kept => isWithin(kept, path))))
    const hasFiles = agent?.found[name]?.hasFiles === true
    if (hasHostLostVolume(agent, known))
      yield { ...buildLossConsent(site, known, hasFiles), allLost: listLostVolumes(site), hasFiles }
    else if (returns && intent.kind === 'rollback')
      yield { ...buildVolumeConsent(site, 'volume-older', known) }
    return
  }
  yield* checkNewerCopyElsewhere(site, use, next)
  if (known) {
    const code = classifyUnusedVolume(site, known)
    yield buildVolumeConsent(site, code, known)
    // `volume-split` below is only for a host that would start without any data.
    if (code !== 'unused-volume-empty') return
  }
  const isSubstitute = earlierRefusals.some(
    refusal =>
      refusal.code === 'volume-left' &&
      refusal.instead.some(({ volume, on }) => volume === name && on === host),
  )
  if (isSubstitute) return
  const [only, ...others] = same.filter(({ isCurrent }) => isCurrent)
  const holders = labelsOf(members.filter(member => member.agent.found[name]?.hasFiles))
  if (only && others.length === 0) yield { ...buildVolumeConsent(site, 'volume-split', only), to: host }
  else if (
    same.length === 0 &&
    !name.startsWith('/') &&
    holders[0] &&
    !next.some(each => each.name === name && holders.includes(each.host))
  )
    yield {
      ...buildVolumeConsent(site, 'volume-split', { name, host: holders[0], generation: 0 }),
      to: host,
    }
}

/**
 * Refuses to bring an unused volume back on a host other than the one where it was last used, because
 * the newest data would stay behind.
 */
function* checkNewerCopyElsewhere(
  site: Pick<Site, 'intent' | 'history' | 'volumes'>,
  use: VolumeUse,
  next: readonly VolumeUse[],
): Generator<VolumeRefusal> {
  const copies = site.volumes.filter(({ name }) => name === use.name)
  const [latest] = copies
  if (latest === undefined || copies.some(({ isCurrent }) => isCurrent)) return
  if (next.some(each => isSameVolume(each, latest))) return
  // Services on different hosts can have unrelated volumes with the same name.
  const own = copies.find(({ host }) => host === use.host)
  const services = [...use.users, ...(own?.users ?? [])].map(({ service }) => service)
  if (own && !latest.users.some(({ service }) => services.includes(service))) return
  yield { ...buildVolumeConsent(site, 'unused-volume-elsewhere', latest, use.host), to: use.host }
}

/**
 * Returns the refusal code for the state of a volume that an earlier deploy stopped using. Using the
 * volume again always needs the operator's consent, because an intact volume is outdated, and a deleted
 * one looks the same as one whose disk isn't mounted. The consent token includes this code, so consent
 * to one state doesn't apply to another.
 */
export function classifyUnusedVolume(site: Pick<Site, 'members' | 'done'>, volume: KnownVolume) {
  const agent = site.members.find(({ label }) => label === volume.host)?.agent
  const found = agent?.found[volume.name]
  if (found === undefined) return 'unused-volume-unchecked'
  if (!found.hasFiles || isFilledByBuild(site, volume)) return 'unused-volume-empty'
  if (hasHostLostVolume(agent, volume)) return 'unused-volume-replaced'
  // A volume stops looking lost as soon as a deploy accepts the loss, even if that deploy then fails.
  const lastUse = agent?.volumes.volumes.find(own => own.name === volume.name && own.ip === volume.ip)
  const wasLostSince = (found.lostAfterDeploy ?? -1) >= (lastUse?.deploy ?? 0)
  return wasLostSince ? 'unused-volume-replaced' : 'volume-older'
}

/**
 * Returns true if the volume was empty until this command started a database on it for a build. The
 * files in such a volume are new, so they must not be mistaken for an old copy of the data.
 */
function isFilledByBuild({ done }: Pick<Site, 'done'>, { name, host }: VolumeUse): boolean {
  return done
    .flatMap(step => (step.kind === 'build' ? step.input.databases : []))
    .some(databases => databases.host === host && databases.request.newVolumes.includes(name))
}

/**
 * Detects a renamed application that would start without its data. An application that takes over
 * another application's domain is assumed to be the same one under a new name.
 */
function* checkRenamedApplication(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'history'>,
  next: readonly VolumeUse[],
): Generator<VolumeRefusal> {
  const { application, members } = site
  const domains = listDomainNames(application.services)
  const lastDeploy = Math.max(...members.map(({ agent }) => agent.volumes.deploy))
  if (next.length === 0) return
  const listNameAndPaths = ({ name, users }: VolumeUse) => [
    name,
    ...users.flatMap(({ paths }) => paths),
  ]
  const isAlike = (old: VolumeUse) =>
    next.flatMap(listNameAndPaths).some(mark => listNameAndPaths(old).includes(mark))
  const other = members
    .flatMap(({ agent }) => agent.otherVolumes)
    .filter(({ deploy }) => deploy > lastDeploy)
    .sort((a, b) => b.deploy - a.deploy)
    .find(
      each =>
        each.domains.some(domain => domains.includes(domain)) ||
        (lastDeploy === 0 &&
          each.isRemoved &&
          each.domains.length + domains.length === 0 &&
          each.volumes.some(isAlike)),
    )
  if (other === undefined) return
  // The token for `--accept` normally includes the volume's generation, so that the token stops working
  // once the volume's contents are replaced. This deploy doesn't change the generations of another
  // application's volumes, so use that application's last deploy number instead.
  for (const volume of other.volumes)
    yield {
      ...buildVolumeConsent(site, 'volume-of-other-name', {
        ...volume,
        name: `${other.application}/${volume.name}`,
        generation: other.deploy,
      }),
      other: other.application,
    }
}

/**
 * Refuses a new bind mount that another application also writes to. They would overwrite each other's
 * files, so a staging environment could change production data.
 */
function* checkSharedBindMount(
  site: Pick<Site, 'intent' | 'members' | 'history' | 'volumes'>,
  use: VolumeUse,
): Generator<VolumeRefusal> {
  const { members, volumes } = site
  const known = volumes.find(old => isSameVolume(old, use))
  const { sharedWith = [] } =
    members.find(({ label }) => label === use.host)?.agent.found[use.name] ?? {}
  if (sharedWith.length > 0 && !known?.isCurrent)
    yield {
      ...buildVolumeConsent(site, 'bind-mount-shared', known ?? { ...use, generation: 0 }),
      others: sharedWith,
    }
}

/**
 * Finds the last of the refusals that are about a volume that the deploy would abandon. Adds the export
 * and import commands to it, with which the operator can copy the data to the new volumes.
 */
function withExportAndImportCommands(
  site: Pick<Site, 'application' | 'members' | 'volumes'>,
  next: readonly VolumeUse[],
  refusals: readonly VolumeRefusal[],
): VolumeRefusal[] {
  const { application, volumes, members } = site
  const others = members.flatMap(({ agent }) => agent.otherVolumes)
  const leaving = refusals.filter(
    refusal => refusal.code === 'volume-left' || refusal.code === 'volume-of-other-name',
  )
  const left = leaving.flatMap(refusal => {
    const other =
      'other' in refusal ? others.find(each => each.application === refusal.other) : undefined
    const volume = other
      ? other.volumes.find(({ name }) => `${other.application}/${name}` === refusal.volume)
      : volumes.find(({ name, host }) => name === refusal.volume && host === refusal.on)
    // A volume that only changes hosts needs no export. Either the deploy moves it, or the operator has
    // to restore it from a snapshot.
    const staysInUse = !other && next.some(({ name }) => name === refusal.volume)
    return volume && !staysInUse ? { ...volume, label: refusal.volume, other } : []
  })
  const fresh = next.filter(use => !volumes.some(old => old.isCurrent && isSameVolume(old, use)))
  const pairs = pairAbandonedWithEmptyVolumes(`../${application.name}-export`, left, fresh)
  const last = leaving.at(-1)
  if (last === undefined || pairs.imports.length === 0) return [...refusals]
  const other = left.find(volume => volume.other)?.other
  const carryOver: CarryOverArguments = {
    ...pairs,
    formerName: other?.application,
    mustRemove: other ? !other.isRemoved : members.some(({ agent }) => agent.running?.origin),
    tokens: [...new Set(leaving.map(({ token }) => token))],
  }
  return refusals.map(refusal => (refusal === last ? { ...last, carryOver } : refusal))
}

function* checkDatabaseCredentials(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'history' | 'volumes' | 'transfers'>,
  service: Service,
): Generator<VolumeRefusal> {
  const { members, volumes } = site
  const { name, settings } = service
  for (const use of listUsedVolumes([service])) {
    const transfer = findTransfer(site, use)
    if (transfer?.source.kind === 'snapshot' || transfer?.source.kind === 'archive') continue
    const host = transfer?.formerHost ?? use.host
    const known = volumes.find(old => isSameVolume(old, { ...use, host }))
    const { hasFiles, credentials } =
      members.find(({ label }) => label === host)?.agent.found[use.name] ?? {}
    if (
      !hasFiles ||
      !credentials ||
      !listWritableMounts(service).some(
        mount => mount.volume === use.name && isDatabaseServerMount(mount),
      )
    )
      continue
    const variables = Object.entries(hashCredentials(settings, mapSecretsToPaths(service))).flatMap(
      ([key, digest]) => (credentials[key] === digest ? [] : key),
    )
    const running =
      known?.users.find(user => user.service === name) ?? known?.users.find(user => user.isDatabase)
    const leftovers = members.flatMap(member =>
      member.label === host ? findLeftoverVolumes(site, member) : [],
    )
    if (variables.length > 0 && !leftovers.includes(use.name))
      yield {
        ...buildVolumeConsent(site, 'credentials-change', known ?? { ...use, generation: 0 }),
        service: running?.service ?? name,
        variables,
      }
  }
}

/**
 * Returns the database volumes on a host that are left over from a first deploy that never completed,
 * and that were created with different credentials.
 */
export function findLeftoverVolumes(
  {
    intent,
    application,
    volumes,
    transfers,
  }: Pick<Site, 'intent' | 'application' | 'volumes' | 'transfers'>,
  { label, agent }: Member,
): string[] {
  return (intent.kind === 'deploy' ? application.services : []).flatMap(service =>
    listUsedVolumes([service]).flatMap(({ name, host }) => {
      const { hasFiles, credentials } = agent.found[name] ?? {}
      const isFree =
        volumes.every(known => known.name !== name) && transfers.every(({ volume }) => volume !== name)
      const isOwn =
        host === label &&
        !isBindMount(name) &&
        listWritableMounts(service).some(mount => mount.volume === name && isDatabaseServerMount(mount))
      const next = hashCredentials(service.settings, mapSecretsToPaths(service))
      return isFree && isOwn && hasFiles && credentials && !isDeepStrictEqual(credentials, next)
        ? name
        : []
    }),
  )
}

/**
 * Returns the volumes that a rollback uses. A rollback leaves the running databases in place, so their
 * volumes replace those of the earlier release's databases.
 */
function listRollbackVolumes(
  { volumes }: Pick<Site, 'volumes'>,
  services: readonly Service[],
): VolumeUse[] {
  const running = volumes
    .map(volume => ({ ...volume, users: volume.users.filter(user => user.isDatabase) }))
    .filter(({ isCurrent, isTrusted, users }) => isCurrent && isTrusted && users.length > 0)
  const isReplaced = (service: Service) =>
    running.some(
      volume =>
        volume.users.some(user => user.service === service.name) ||
        (isDatabase(service) && listUsedVolumes([service]).some(use => isSameVolume(use, volume))),
    )
  return mergeVolumeUses([
    ...running,
    ...listUsedVolumes(services.filter(service => !isReplaced(service))),
  ])
}

/**
 * Returns the names of all lost volumes. A restore has to include all of them, because the application
 * can't start while any volume is lost. Returns none for a removed application, which can't be restored.
 */
function listLostVolumes({ volumes, members }: Pick<Site, 'members' | 'volumes'>): string[] {
  if (wasRemoved(members)) return []
  const lost = volumes.filter(
    volume =>
      volume.isCurrent &&
      hasHostLostVolume(members.find(({ label }) => label === volume.host)?.agent, volume),
  )
  return [...new Set(lost.map(({ name }) => name))]
}

/**
 * Returns true if a host has lost a volume. That includes a host with no record of the volume, which
 * means that the host was reinstalled.
 */
export function hasHostLostVolume(
  agent: Member['agent'] | undefined,
  { name, ip }: KnownVolume,
): boolean {
  const isRemembered = agent?.volumes.volumes.some(own => own.name === name && own.ip === ip)
  return agent !== undefined && (!isRemembered || agent.found[name]?.isLost === true)
}

/** Lists the volumes that the given services use, with hosts identified by label. */
export function listUsedVolumes(services: readonly Service[]): VolumeUse[] {
  return listVolumeUses(
    services.map(service => ({ ...service, hosts: service.hosts.map(toHostLabel) })),
  )
}
