/** The rules about volumes: a service stays with its data, and starts on no new or older volume unless the operator says so. */
import { isDeepStrictEqual } from 'node:util'
import { type ApplicationSpec, labelOf, secretFilesOf } from '../../application/index.ts'
import {
  credentialsOf,
  DATA_DIR,
  isBindMount,
  isDumped,
  isServerMount,
  isWithin,
} from '../../host/volumes/index.ts'
import {
  domainNamesOf,
  isDatabase,
  isSameVolume,
  joinUses,
  serviceOfReplica,
  usesOf,
  type VolumeUse,
  writableMountsOf,
} from '../../replicas/applications/index.ts'
import { EMPTY_RELEASE, type Volume } from '../../replicas/applications/schema.ts'
import { type CarryOver, pairVolumes } from './carry-over.ts'
import { aboutVolume, isAccepted } from './consent.ts'
import { labelsOf, type Member } from './facts.ts'
import type { KnownVolume } from './known-volumes.ts'
import type { Refusal } from './sentences.ts'
import { placedOf, type Site } from './site.ts'
import type { Findings, Transfer } from './steps.ts'
import { activeDeployOn } from './switch.ts'
import { keepsPath } from './written-files.ts'

type Service = ApplicationSpec['services'][number]
/** A refusal that the operator can lift, by accepting its token. */
type Doubt = Extract<Refusal, { token: string; volume: string; on: string }>

/** A snapshot that was planted with a higher generation must not use up the numbers. */
const PLAUSIBLE_GENERATION_MAX = 2 ** 31

/**
 * Checks the volumes of the next release against those that the hosts remember.
 * @returns the volumes, with their generations
 */
export function* planVolumes(site: Site, { services }: ApplicationSpec): Findings<Volume[]> {
  const { intent, volumes, facts } = site
  // After a removal, a rollback starts the databases of its own release.
  const keepsDatabases =
    intent.kind === 'rollback' && activeDeployOn(site.members)?.release !== EMPTY_RELEASE
  const next = keepsDatabases ? withRunningDatabases(site, services) : usesIn(services)
  const left = [...checkLeft({ ...site, volumes: afterTransfers(site, next) }, next, services)]
  const doubts = [
    ...left,
    ...next.flatMap(use =>
      isBrought(transferOf(site, use)) ? [] : [...checkTaken(site, use, next, left)],
    ),
    ...next.flatMap(use => [...checkShared(site, use)]),
    ...checkFenced(site),
    ...checkOtherName(site, next),
    ...(intent.kind === 'deploy'
      ? services.filter(isDatabase).flatMap(each => [...checkDatabase(site, each)])
      : []),
  ]
  for (const doubt of withCarryOver(site, next, doubts))
    if (!isAccepted(site, doubt.token)) yield doubt
    else if (doubt.code === 'volume-left')
      yield { code: 'volume-abandoned', volume: doubt.volume, on: doubt.on }
  for (const use of next)
    if (intent.skipped.includes(use.host) && !volumes.some(old => isSameVolume(old, use)))
      yield { code: 'volume-host-skipped', volume: use.name, on: use.host }
  for (const { name: volume, host: on, isCurrent } of volumes)
    if (
      !isCurrent &&
      site.members.some(({ label, agent }) => label === on && agent.application.isFenced)
    )
      yield { code: 'older-copy-kept', volume, on }
  const placed = placedOf(site)
  // Once this deploy has created a lost volume again, only the consent shows that a new generation begins.
  const startsOver = (each: KnownVolume) =>
    each.hasDiverged || isAccepted(site, aboutVolume(site, 'volume-lost', each).token)
  return next.map(use => {
    const same = volumes.filter(({ name }) => name === use.name)
    const kept =
      transferOf(site, use) || doubts.some(({ volume }) => volume === use.name)
        ? undefined
        : same.find(each => each.isCurrent && each.host === use.host && !startsOver(each))
    const saved = (facts.offsite?.snapshots ?? []).filter(
      ({ volume, generation }) => volume === use.name && generation < PLAUSIBLE_GENERATION_MAX,
    )
    const generation =
      kept?.generation ?? Math.max(0, ...[...same, ...saved].map(each => each.generation)) + 1
    return {
      ...use,
      ip: placed.find(({ destination }) => labelOf(destination) === use.host)?.ip,
      generation,
    }
  })
}

export function transferOf(
  { transfers }: Pick<Site, 'transfers'>,
  { name, host }: VolumeUse,
): Transfer | undefined {
  return transfers.find(({ volume, to }) => volume === name && to === host)
}

/** True if a transfer brings contents from elsewhere, instead of building on the volume's own. */
export function isBrought(transfer: Transfer | undefined): boolean {
  return transfer !== undefined && !['copy', 'in-place', 'written'].includes(transfer.source.kind)
}

/** True if the next image writes the files of a volume itself, from a dump. */
function isLoaded({ source }: Transfer): boolean {
  return (
    source.kind === 'dump' ||
    source.kind === 'archive' ||
    (source.kind === 'snapshot' && isDumped(source.method))
  )
}

/** Returns the known volumes as if their data had arrived. A database that has loaded a dump finds it at any path. */
function afterTransfers(
  site: Pick<Site, 'volumes' | 'transfers'>,
  next: readonly VolumeUse[],
): KnownVolume[] {
  return site.volumes.flatMap(known => {
    const transfer = site.transfers.find(
      ({ volume, formerHost }) => volume === known.name && formerHost === known.host,
    )
    if (transfer === undefined) return isBrought(transferOf(site, known)) ? [] : known
    const { users } =
      (isLoaded(transfer) && next.find(use => transferOf(site, use) === transfer)) || known
    return { ...known, host: transfer.to, users }
  })
}

/** A fenced host calls its data current if the host with the newer generation is not asked. */
function* checkFenced(
  site: Pick<Site, 'intent' | 'members' | 'history' | 'volumes'>,
): Generator<Doubt> {
  const { members, volumes, intent } = site
  for (const { label, agent } of members.filter(member => member.agent.application.isFenced))
    if (
      intent.skipped.length > 0 ||
      (agent.application.inCluster?.number ?? 0) > (activeDeployOn(members)?.number ?? 0)
    )
      for (const volume of volumes.filter(({ host, isCurrent }) => host === label && isCurrent))
        yield { ...aboutVolume(site, 'volume-older', volume) }
}

/** Each service must find its data where it has written it. If the service is gone, another one may take its place. */
function* checkLeft(
  site: Pick<Site, 'intent' | 'members' | 'history' | 'volumes'>,
  next: readonly VolumeUse[],
  services: readonly Service[],
): Generator<Doubt> {
  const { volumes, members } = site
  const newUsersOf = (use: VolumeUse) => {
    const before = volumes.find(old => old.isCurrent && isSameVolume(old, use))?.users ?? []
    return use.users.filter(user => !before.some(({ service }) => service === user.service))
  }
  for (const volume of volumes.filter(({ isCurrent }) => isCurrent)) {
    const use = next.find(each => isSameVolume(each, volume)) ?? { ...volume, users: [] }
    for (const { service, paths, pgData } of volume.users) {
      const isGone = ![
        ...services.map(({ name }) => name),
        ...use.users.map(user => user.service),
      ].includes(service)
      const instead = next
        .filter(
          other => other !== use && newUsersOf(other).some(user => isGone || user.service === service),
        )
        .map(other => ({
          volume: other.name,
          on: other.host,
          isOlder: volumes.some(old => !old.isCurrent && isSameVolume(old, other)),
        }))
      const own = use.users.filter(user => user.service === service)
      // If services only trade their volumes, as when two of them swap names, nothing is lost.
      const isTraded =
        own.length === 0 &&
        instead.length > 0 &&
        instead.every(({ volume: name, on }) =>
          volumes.some(old => old.isCurrent && old.name === name && old.host === on),
        )
      const heirs = isGone || isTraded ? newUsersOf(use) : own
      const isLeft = heirs.length === 0 && (!isGone || use.users.length === 0 || instead.length > 0)
      const linked = use.users.flatMap(user => user.paths)
      const dropped =
        volume.name === DATA_DIR && use.users.length > 0
          ? [...new Set(volume.users.flatMap(user => user.paths))].filter(
              path => !linked.some(kept => isWithin(kept, path)),
            )
          : []
      const isFound = heirs.some(
        heir => heir.pgData === pgData && paths.every(path => heir.paths.includes(path)),
      )
      const [heir] = heirs
      const { found, written = [] } = members.find(({ label }) => label === volume.host)?.agent ?? {}
      const { isLost, hasFiles } = found?.[volume.name] ?? {}
      // The volume was at the wrong path, and this deploy moves the files from the right one.
      const isCorrected =
        hasFiles === false &&
        written.some(
          each =>
            serviceOfReplica(each.replica) === service &&
            each.paths.some(path => heir?.paths.some(target => keepsPath(target, path))),
        )
      if (isLeft && isLost)
        yield {
          ...aboutVolume(site, 'volume-lost', volume),
          allLost: lostVolumesOf(site),
          hasFiles: false,
        }
      else if (isLeft || dropped.length > 0)
        yield {
          // Dropping a path is a smaller step than leaving the whole volume, so it has another token.
          ...aboutVolume(site, 'volume-left', volume, ...(isLeft ? [] : dropped)),
          service,
          paths: [...new Set([...paths, ...dropped])],
          dropped,
          instead,
        }
      else if (heir && !isFound && !isCorrected && volume.name !== DATA_DIR)
        yield {
          ...aboutVolume(site, 'volume-remounted', volume),
          service: heir.service,
          from: pgData ?? paths.join(),
          to: heir.pgData ?? heir.paths.join(),
        }
      if (use.users.length === 0 || dropped.length > 0) break
    }
  }
}

/** Checks that a volume of the next release has the newest data. @param left these name what comes in their place already */
function* checkTaken(
  site: Pick<Site, 'intent' | 'members' | 'history' | 'volumes' | 'done'>,
  use: VolumeUse,
  next: readonly VolumeUse[],
  left: readonly Doubt[],
): Generator<Doubt> {
  const { members, volumes, intent } = site
  const { name, host, users } = use
  const agent = members.find(({ label }) => label === host)?.agent
  const same = volumes.filter(old => old.name === name)
  const known = same.find(old => old.host === host)
  const isSubstitute = left.some(
    doubt =>
      doubt.code === 'volume-left' &&
      doubt.instead.some(({ volume, on }) => volume === name && on === host),
  )
  if (known?.isCurrent) {
    const paths = known.users.flatMap(user => user.paths)
    const returns =
      name === DATA_DIR &&
      users.some(user => user.paths.some(path => !paths.some(kept => isWithin(kept, path))))
    if (isLostOn(agent, known))
      yield {
        ...aboutVolume(site, 'volume-lost', known),
        allLost: lostVolumesOf(site),
        hasFiles: agent?.found[name]?.hasFiles === true,
      }
    else if (returns && intent.kind === 'rollback' && !isSubstitute)
      yield { ...aboutVolume(site, 'volume-older', known) }
    return
  }
  if (isSubstitute) return
  const [only, ...others] = same.filter(({ isCurrent }) => isCurrent)
  const holders = labelsOf(members.filter(member => member.agent.found[name]?.hasFiles))
  if (known && (agent?.found[name]?.hasFiles ?? true) && !isFilledByBuild(site, use))
    yield { ...aboutVolume(site, 'volume-older', known) }
  else if (only && others.length === 0) yield { ...aboutVolume(site, 'volume-split', only), to: host }
  else if (
    same.length === 0 &&
    !name.startsWith('/') &&
    holders[0] &&
    !next.some(each => each.name === name && holders.includes(each.host))
  )
    yield {
      ...aboutVolume(site, 'volume-split', { name, host: holders[0], generation: 0 }),
      to: host,
    }
}

/** True if a volume was empty until this command started its database for a build. Its files are then not older data. */
function isFilledByBuild({ done }: Pick<Site, 'done'>, { name, host }: VolumeUse): boolean {
  return done
    .flatMap(step => (step.kind === 'build' ? step.input.databases : []))
    .some(databases => databases.host === host && databases.request.newVolumes.includes(name))
}

/** An application that takes the domain of another one is that one, under another name. */
function* checkOtherName(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'history'>,
  next: readonly VolumeUse[],
): Generator<Doubt> {
  const { application, members } = site
  const domains = domainNamesOf(application.services)
  const own = Math.max(...members.map(({ agent }) => agent.volumes.deploy))
  if (next.length === 0) return
  const marksOf = ({ name, users }: VolumeUse) => [name, ...users.flatMap(({ paths }) => paths)]
  const isAlike = (old: VolumeUse) => next.flatMap(marksOf).some(mark => marksOf(old).includes(mark))
  const other = members
    .flatMap(({ agent }) => agent.otherVolumes)
    .filter(({ deploy }) => deploy > own)
    .sort((a, b) => b.deploy - a.deploy)
    .find(
      each =>
        each.domains.some(domain => domains.includes(domain)) ||
        (own === 0 &&
          each.isRemoved &&
          each.domains.length + domains.length === 0 &&
          each.volumes.some(isAlike)),
    )
  if (other === undefined) return
  // This deploy cannot raise the other application's generations. So the consent has the number of its last deploy.
  for (const volume of other.volumes)
    yield {
      ...aboutVolume(site, 'volume-of-other-name', {
        ...volume,
        name: `${other.application}/${volume.name}`,
        generation: other.deploy,
      }),
      other: other.application,
    }
}

/** Two applications that write to the same directory overwrite each other's files, and staging then changes production. */
function* checkShared(
  site: Pick<Site, 'intent' | 'members' | 'history' | 'volumes'>,
  use: VolumeUse,
): Generator<Doubt> {
  const { members, volumes } = site
  const known = volumes.find(old => isSameVolume(old, use))
  const { sharedWith = [] } =
    members.find(({ label }) => label === use.host)?.agent.found[use.name] ?? {}
  if (sharedWith.length > 0 && !known?.isCurrent)
    yield {
      ...aboutVolume(site, 'bind-mount-shared', known ?? { ...use, generation: 0 }),
      others: sharedWith,
    }
}

/** Adds the commands that carry the data over to the last refusal about a volume that is left behind. */
function withCarryOver(
  site: Pick<Site, 'application' | 'members' | 'volumes'>,
  next: readonly VolumeUse[],
  doubts: readonly Doubt[],
): Doubt[] {
  const { application, volumes, members } = site
  const others = members.flatMap(({ agent }) => agent.otherVolumes)
  const leaving = doubts.filter(
    doubt => doubt.code === 'volume-left' || doubt.code === 'volume-of-other-name',
  )
  const left = leaving.flatMap(doubt => {
    const other = 'other' in doubt ? others.find(each => each.application === doubt.other) : undefined
    const volume = other
      ? other.volumes.find(({ name }) => `${other.application}/${name}` === doubt.volume)
      : volumes.find(({ name, host }) => name === doubt.volume && host === doubt.on)
    // A volume that only changes its host moves by itself, or needs a restore.
    const staysInUse = !other && next.some(({ name }) => name === doubt.volume)
    return volume && !staysInUse ? { ...volume, label: doubt.volume, other } : []
  })
  const fresh = next.filter(use => !volumes.some(old => old.isCurrent && isSameVolume(old, use)))
  const pairs = pairVolumes(`../${application.name}-export`, left, fresh)
  const last = leaving.at(-1)
  if (last === undefined || pairs.imports.length === 0) return [...doubts]
  const other = left.find(volume => volume.other)?.other
  const carryOver: CarryOver = {
    ...pairs,
    formerName: other?.application,
    mustRemove: other ? !other.isRemoved : members.some(({ agent }) => agent.running?.origin),
    tokens: [...new Set(leaving.map(({ token }) => token))],
  }
  return doubts.map(doubt => (doubt === last ? { ...last, carryOver } : doubt))
}

function* checkDatabase(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'history' | 'volumes' | 'transfers'>,
  service: Service,
): Generator<Doubt> {
  const { members, volumes } = site
  const { name, settings } = service
  for (const use of usesIn([service])) {
    const transfer = transferOf(site, use)
    if (transfer?.source.kind === 'snapshot' || transfer?.source.kind === 'archive') continue
    const host = transfer?.formerHost ?? use.host
    const known = volumes.find(old => isSameVolume(old, { ...use, host }))
    const { hasFiles, credentials } =
      members.find(({ label }) => label === host)?.agent.found[use.name] ?? {}
    if (
      !hasFiles ||
      !credentials ||
      !writableMountsOf(service).some(mount => mount.volume === use.name && isServerMount(mount))
    )
      continue
    const variables = Object.entries(credentialsOf(settings, secretFilesOf(service))).flatMap(
      ([key, digest]) => (credentials[key] === digest ? [] : key),
    )
    const running =
      known?.users.find(user => user.service === name) ?? known?.users.find(user => user.isDatabase)
    const leftovers = members.flatMap(member =>
      member.label === host ? findLeftovers(site, member) : [],
    )
    if (variables.length > 0 && !leftovers.includes(use.name))
      yield {
        ...aboutVolume(site, 'credentials-change', known ?? { ...use, generation: 0 }),
        service: running?.service ?? name,
        variables,
      }
  }
}

/** Returns the volumes on a host whose database a first deploy created with other credentials, and then never completed. */
export function findLeftovers(
  {
    intent,
    application,
    volumes,
    transfers,
  }: Pick<Site, 'intent' | 'application' | 'volumes' | 'transfers'>,
  { label, agent }: Member,
): string[] {
  return (intent.kind === 'deploy' ? application.services : []).flatMap(service =>
    usesIn([service]).flatMap(({ name, host }) => {
      const { hasFiles, credentials } = agent.found[name] ?? {}
      const isFree =
        volumes.every(known => known.name !== name) && transfers.every(({ volume }) => volume !== name)
      const isOwn =
        host === label &&
        !isBindMount(name) &&
        writableMountsOf(service).some(mount => mount.volume === name && isServerMount(mount))
      const next = credentialsOf(service.settings, secretFilesOf(service))
      return isFree && isOwn && hasFiles && credentials && !isDeepStrictEqual(credentials, next)
        ? name
        : []
    }),
  )
}

/** A rollback leaves the databases as they are. */
function withRunningDatabases(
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
        (isDatabase(service) && usesIn([service]).some(use => isSameVolume(use, volume))),
    )
  return joinUses([...running, ...usesIn(services.filter(service => !isReplaced(service)))])
}

/** A restore must name all of these, because nothing starts while one of them is lost. */
function lostVolumesOf({ volumes, members }: Pick<Site, 'members' | 'volumes'>): string[] {
  const lost = volumes.filter(
    volume =>
      volume.isCurrent && isLostOn(members.find(({ label }) => label === volume.host)?.agent, volume),
  )
  return [...new Set(lost.map(({ name }) => name))]
}

/** A host that doesn't remember its volume has been reinstalled. */
function isLostOn(agent: Member['agent'] | undefined, { name, ip }: KnownVolume): boolean {
  const isRemembered = agent?.volumes.volumes.some(own => own.name === name && own.ip === ip)
  return agent !== undefined && (!isRemembered || agent.found[name]?.isLost === true)
}

export function usesIn(services: readonly Service[]): VolumeUse[] {
  return usesOf(services.map(service => ({ ...service, hosts: service.hosts.map(labelOf) })))
}
