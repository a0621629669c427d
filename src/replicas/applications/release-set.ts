/** Says which settings an application adds to those of its host. Pure. */
import { isDeepStrictEqual } from 'node:util'
import { splitDomain } from '../../base/tools/index.ts'
import { STAGES, type Stage } from '../../cluster/api/index.ts'
import { shortNameOf } from '../../cluster/tags/tags.ts'
import { writable } from '../../host/volumes/index.ts'
import type { Domain, LeaseReport } from './responses.ts'
import { EMPTY_RELEASE, type Release, type WrittenPool } from './schema.ts'

/** The releases of one application that are active on this host. */
export interface ReleaseSet {
  /** The id of the last complete release. Undefined during the first deploy. */
  readonly complete?: string | undefined
  /** The release of an open lease. The services of `stage` run, and so do those in `tries`. */
  readonly tried?:
    | {
        readonly release: string
        readonly stage: Stage
        readonly tries: readonly string[]
        readonly keepsDatabases?: boolean | undefined
      }
    | undefined
  /** The id of the release whose databases run. */
  readonly databases?: string | undefined
  /** False while this host may have missed a deploy. */
  readonly hasWorkers: boolean
  /** True if another host has taken over data of the complete release. None of its services runs then. */
  readonly isFenced?: true
}

type Settings = Release['settings']
type Service = Settings['services'][string]
type Read = (id: string) => Release

const NO_RELEASE: Release = { databases: [], settings: { services: {} } }

/**
 * Returns the settings of a release set. An open deploy removes only what it replaces on a volume, and adds no domain, so that its way back is
 * always open. It changes no scheduled service either. In its last stage, a domain can move to another pool, while the old one still has its servers.
 * @param read returns the release with an id
 */
export function settingsOf(releaseSet: ReleaseSet, read: Read): Settings {
  const { old: complete, next } = releasesOf(releaseSet, read)
  const old = releaseSet.isFenced
    ? { ...complete, settings: withoutServices(complete.settings) }
    : complete
  const services = { ...old.settings.services }
  const { stage, tries = [] } = releaseSet.tried ?? {}
  for (const [name, service] of Object.entries(next.settings.services)) {
    if (isScheduled(service) || !(hasReached(stage, stageOf(name, next, old)) || tries.includes(name)))
      continue
    for (const other of replacedBy(name, next, old))
      if (services[other] === old.settings.services[other]) delete services[other]
    services[name] = hasReached(stage, 'all') ? service : withFormerSharing(service, services[name])
  }
  const running = Object.entries(services).filter(
    ([name, service]) => releaseSet.hasWorkers || tries.includes(name) || !isWorker(service),
  )
  const balancer = balancerOf(
    old,
    next,
    hasReached(stage, renamesWriter(next, old) ? 'servers' : 'domains'),
  )
  return {
    ...next.settings,
    ...old.settings,
    services: Object.fromEntries(running),
    ...(balancer && { balancer }),
  }
}

/** Keeps the routes, so that no request goes to another application. */
export function withoutServices(settings: Settings | undefined): Settings {
  // Otherwise the last server of a pool would wait for the others to come back.
  const pools = Object.entries(settings?.balancer?.pools ?? {}).map(([name, pool]) => [
    name,
    { ...pool, min_servers: 0 },
  ])
  const balancer = settings?.balancer && { ...settings.balancer, pools: Object.fromEntries(pools) }
  return { ...settings, ...(balancer && { balancer }), services: {} }
}

/** Returns the complete and the tried release, each with the databases that run with it. */
export function releasesOf(
  releaseSet: Omit<ReleaseSet, 'hasWorkers'>,
  read: Read,
): { old: Release; next: Release } {
  const { complete, tried, databases } = releaseSet
  const releaseOf = (id: string | undefined, keepsDatabases = false) => {
    if (id === undefined) return NO_RELEASE
    return keepsDatabases && !id.startsWith(EMPTY_RELEASE)
      ? withDatabases(read(id), databases === undefined ? NO_RELEASE : read(databases))
      : read(id)
  }
  return { old: releaseOf(complete, true), next: releaseOf(tried?.release, tried?.keepsDatabases) }
}

/** Returns `release` with the databases of `newer`, and without the services that those replace. One whose data has left its host since stays away. */
export function withDatabases(release: Release, newer: Release): Release {
  const services = { ...release.settings.services }
  const kept = newer.databases.filter(name => !hasMoved(shortNameOf(name), newer, release))
  for (const name of kept.flatMap(each => replacedBy(each, newer, release))) delete services[name]
  for (const name of kept) services[name] = newer.settings.services[name] ?? {}
  const databases = [...new Set([...release.databases, ...kept])].filter(name => name in services)
  return { ...release, databases, settings: { ...release.settings, services } }
}

/** Takes `writable_layer` and `mounts` out of the services, because no operator may write them. @returns `released`: the services with those keys */
export function splitReleasedKeys(settings: Settings) {
  const services: Settings['services'] = {}
  const released = new Map<string, Service>()
  for (const [name, whole] of Object.entries(settings.services)) {
    const { writable_layer: _layer, mounts: _mounts, ...service } = whole
    services[name] = service
    released.set(name, whole)
  }
  return { settings: { ...settings, services }, released }
}

/** Lists the services of a release, and says when a deploy switches each of them. */
export function servicesOf(
  next: Release,
  old: Release | undefined = NO_RELEASE,
  replicasOf: (service: string) => number,
): LeaseReport['services'] {
  return Object.entries(next.settings.services).map(([name, service]) => ({
    name,
    pool: service.pool,
    stage: stageOf(name, next, old),
    hasPreDeploy: service.pre_deploy !== undefined,
    isScheduled: isScheduled(service),
    isNew: !Object.hasOwn(old.settings.services, name),
    isChanged: !isSameService(service, old.settings.services[name]),
    replaces: replacedBy(name, next, old),
    replicas: replicasOf(name),
  }))
}

/** Lists the domains of a release, each with its pool in both releases. */
export function domainsOf(next: Release, old: Release = NO_RELEASE): Domain[] {
  const before = claimsOf(old)
  return claimsOf(next).map(({ name, host, pool, isHttps }) => {
    const ownerOf = (wanted: string) => before.find(claim => claim.name === wanted)?.pool
    const samePool = old.settings.balancer?.pools[pool] && pool
    const oldPool = ownerOf(name) ?? samePool ?? ownerOf(host) ?? ownerOf('*')
    return { name, isHttps, pool, oldPool }
  })
}

/** Returns the databases that would be restarted or stopped if `next` replaced `running`. */
export function touchedDatabases(
  running: Pick<Release, 'databases' | 'settings'>,
  next: Release,
): string[] {
  return running.databases.filter(
    name => !isSameService(running.settings.services[name], next.settings.services[name]),
  )
}

export function hasReached(stage: Stage | undefined, wanted: Stage): boolean {
  return stage !== undefined && STAGES.indexOf(stage) >= STAGES.indexOf(wanted)
}

/** The migration may need a database, or a new cache. Workers come last, because traffic cannot judge them. One host tries each of them earlier. */
function stageOf(name: string, next: Release, old: Release): Stage {
  const service = next.settings.services[name] ?? {}
  if (service.pool !== undefined) return 'servers'
  const isNewImage = !Object.hasOwn(old.settings.services, name) && isPulled(service)
  if (isNewImage || next.databases.includes(name)) return 'prepared'
  return replacedBy(name, next, old).length > 0 ? 'servers' : 'all'
}

/** Returns the services that leave a volume to which this one comes. They must end before it starts. */
function replacedBy(name: string, { settings: next }: Release, { settings: old }: Release): string[] {
  const service = next.services[name] ?? {}
  return Object.entries(old.services).flatMap(([other, former]) => {
    const comes = sharesVolume(service, former) && !sharesVolume(old.services[name] ?? {}, former)
    return comes && !isScheduled(former) && !sharesVolume(service, next.services[other] ?? {})
      ? other
      : []
  })
}

function sharesVolume(a: Service, b: Service): boolean {
  return writable(a.mounts).some(own => writable(b.mounts).some(({ volume }) => volume === own.volume))
}

function hasMoved(
  service: string,
  { volumes: before = [] }: Release,
  { volumes: after = [] }: Release,
): boolean {
  return before
    .filter(({ users }) => users.some(user => user.service === service))
    .some(({ name, ip, generation }) => {
      const same = after.filter(volume => volume.name === name)
      return same.length > 0 && same.every(volume => volume.ip !== ip && volume.generation > generation)
    })
}

/** True if a server ends before the one with its new name starts. Its domains cannot wait for the last stage. */
function renamesWriter(next: Release, old: Release): boolean {
  const writers = (old.volumes ?? []).flatMap(({ users }) => users.map(({ service }) => service))
  const names = next.origin?.services.map(({ name }) => name) ?? writers
  return (old.origin?.services ?? []).some(
    ({ name, written }) => written.domains && writers.includes(name) && !names.includes(name),
  )
}

/** The images that `muster deploy` builds have this host in their names. No registry can have it (RFC 2606). */
export const OWN_IMAGES = 'muster.invalid'

/** True for a service that runs a pulled image, and writes to a volume. */
export function runsDatabase(service: Service): boolean {
  return isPulled(service) && !isScheduled(service) && writable(service.mounts).length > 0
}

function isPulled({ image }: Service): boolean {
  return typeof image === 'string' && !image.startsWith(`${OWN_IMAGES}/`)
}

/** Balancers keep outdated servers out of traffic, and placement stops outdated replicas. Nobody else stops a worker. */
function isWorker(service: Service): boolean {
  if (isPulled(service) || isScheduled(service)) return false
  return service.pool === undefined && sharedMaxOf(service) === undefined
}

function isScheduled({ schedule }: Service): boolean {
  return schedule !== undefined
}

/**
 * Hosts begin or cease to share replicas all at once, in the stage `all`. A host that shared them alone would
 * start them all. The former `scale` may not fit another port, and one of 0 would try nothing.
 */
function withFormerSharing(service: Service, old: Service | undefined): Service {
  const [max, oldMax] = [sharedMaxOf(service), sharedMaxOf(old ?? {})]
  const fits = max !== 0 && oldMax !== 0 && (old ?? service).port === service.port
  if ((max === undefined) === (oldMax === undefined) || !fits) return service
  const { scale: _, ...others } = service
  return old?.scale === undefined ? others : { ...others, scale: old.scale }
}

/** Returns the most replicas that the hosts share. Undefined if each host has its own. */
function sharedMaxOf({ scale }: Service): number | undefined {
  return typeof scale === 'object' ? scale.max : scale
}

function perHostOf({ scale }: Service): number | undefined {
  return typeof scale === 'object' ? scale.per_host : undefined
}

/** True if no instance is replaced for the difference between two services. */
export function isSameService(a: Service | undefined, b: Service | undefined): boolean {
  const relevant = (service: Service | undefined) =>
    service && { ...service, scale: perHostOf(service) }
  return isDeepStrictEqual(relevant(a), relevant(b))
}

function balancerOf(before: Release, after: Release, movesDomains: boolean): Settings['balancer'] {
  const [old, next] = [before.settings.balancer, after.settings.balancer]
  if (next === undefined) return old
  const pools = { ...old?.pools }
  for (const [name, pool] of Object.entries(next.pools))
    pools[name] = withServersOfBoth(
      pools[name] ?? { ...pool, domains: [], ...(!!pool['redirect_from'] && { redirect_from: [] }) },
      pool,
    )
  if (movesDomains) {
    const owners = new Map(claimsOf(after).map(({ name, pool }) => [name, pool]))
    const claims = claimsOf(before)
    for (const [name, pool] of Object.entries(pools)) {
      const own = claims.filter(claim => (owners.get(claim.name) ?? claim.pool) === name)
      // A redirect moves with the domain that it leads to.
      const redirects = Object.entries(old?.pools ?? {}).flatMap(([former, { redirect_from = [] }]) =>
        own.length > 0 && own[0] === claims.find(claim => claim.pool === former) ? redirect_from : [],
      )
      const { redirect_from: _, ...others } = pool
      pools[name] = {
        ...others,
        domains: own.map(({ written }) => written),
        ...(redirects.length > 0 && { redirect_from: redirects }),
      }
    }
  }
  // The hook takes the visitors from wherever they go now. So it waits until the deploy is complete.
  const { failover, address: _, ...withoutFailover } = next
  const hasHook = (failover as { hook?: unknown } | undefined)?.hook !== undefined
  return { ...(hasHook ? withoutFailover : next), ...old, pools }
}

/** Lists the setting `domains` of all pools. */
function claimsOf({ settings }: Release) {
  return Object.entries(settings.balancer?.pools ?? {}).flatMap(([pool, { domains }]) =>
    [domains ?? []].flat().map(written => {
      const { host, path, isHttps } = splitDomain(written)
      return { pool, written, host, name: host + path, isHttps }
    }),
  )
}

/** Returns `pool`, with the `allow_servers` of both. Hosts come and go with a release. */
function withServersOfBoth(pool: WrittenPool, other: WrittenPool): WrittenPool {
  const key = 'allow_servers'
  const both = [pool[key] ?? [], other[key] ?? []].flat()
  return pool[key] === undefined ? pool : { ...pool, [key]: [...new Set(both)] }
}
