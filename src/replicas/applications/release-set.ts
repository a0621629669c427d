/** Computes the settings that an application adds to its host's configuration, without any I/O. */
import { isDeepStrictEqual } from 'node:util'
import { splitDomain } from '../../base/tools/index.ts'
import { STAGES, type Stage } from '../../cluster/api/index.ts'
import { toShortName } from '../../cluster/tags/tags.ts'
import { filterWritableMounts } from '../../host/volumes/index.ts'
import type { Domain, LeaseReport } from './responses.ts'
import { EMPTY_RELEASE, type Release, type WrittenPool } from './schema.ts'

/** The releases of one application that are active on this host. */
export interface ReleaseSet {
  /** The ID of the release of the last completed deploy. Undefined during the first deploy. */
  readonly complete?: string | undefined
  /**
   * The release that is being tested under a lease. A service only runs from this release once `stage`
   * has reached the stage at which that service switches over, or if the service is listed in `tries`.
   */
  readonly tried?:
    | {
        readonly release: string
        readonly stage: Stage
        readonly tries: readonly string[]
        readonly keepsDatabases?: boolean | undefined
      }
    | undefined
  /** A release whose deploy has failed, but that still has servers. Its restrictions still apply. */
  readonly rejected?: string | undefined
  /** The ID of the release that the running databases belong to. */
  readonly databases?: string | undefined
  /** Whether the application's workers may run. False while this host may have missed a deploy. */
  readonly hasWorkers: boolean
  /**
   * True if another host has taken over data that the `complete` release uses. None of that release's
   * services run in this case.
   */
  readonly isFenced?: true
}

type Settings = Release['settings']
type Service = Settings['services'][string]
type ReadRelease = (id: string) => Release

/** The settings of a pool that keep clients away from its servers. */
const ACCESS_RULES = ['basic_auth', 'ip_allow_list']
const RESTRICTIONS = [...ACCESS_RULES, 'rate_limit', 'max_request_body']

const NO_RELEASE: Release = { databases: [], settings: { services: {} } }

/**
 * Computes the settings for a release set.
 *
 * A deploy that is still in progress must be easy to roll back, so its changes are limited. It adds no
 * domains, except to restrict them, and doesn't change scheduled services. It only removes a service if another service takes
 * over that service's volume. In the deploy's last stage, a domain can move to another pool while the
 * old pool still has its servers.
 * @param read returns the release with the given ID
 */
export function computeReleaseSetSettings(releaseSet: ReleaseSet, read: ReadRelease): Settings {
  const { old: complete, next } = readOldAndNextReleases(releaseSet, read)
  const old = releaseSet.isFenced
    ? { ...complete, settings: withoutServices(complete.settings) }
    : complete
  const services = { ...old.settings.services }
  const { stage, tries = [] } = releaseSet.tried ?? {}
  for (const [name, service] of Object.entries(next.settings.services)) {
    if (
      isScheduled(service) ||
      !(hasReachedStage(stage, chooseSwitchStage(name, next, old)) || tries.includes(name))
    )
      continue
    for (const other of listReplacedServices(name, next, old))
      if (services[other] === old.settings.services[other]) delete services[other]
    services[name] = hasReachedStage(stage, 'all')
      ? service
      : withPreviousScaleMode(service, services[name])
  }
  const running = Object.entries(services).filter(
    ([name, service]) => releaseSet.hasWorkers || tries.includes(name) || !isWorker(service),
  )
  const balancer = mergeBalancerSettings(
    old,
    releaseSet.tried || !releaseSet.rejected || !old.origin ? next : read(releaseSet.rejected),
    hasReachedStage(stage, renamesVolumeWriter(next, old) ? 'servers' : 'domains'),
  )
  return {
    ...next.settings,
    ...old.settings,
    services: Object.fromEntries(running),
    ...(balancer && { balancer }),
  }
}

/**
 * Removes all services from the settings. The routes are kept, so that their requests don't go to
 * another application.
 */
export function withoutServices(settings: Settings | undefined): Settings {
  // Set `min_servers` to 0, or the last server of a pool would wait for the other servers to come back
  // before it stops.
  const pools = Object.entries(settings?.balancer?.pools ?? {}).map(([name, pool]) => [
    name,
    { ...pool, min_servers: 0 },
  ])
  const balancer = settings?.balancer && { ...settings.balancer, pools: Object.fromEntries(pools) }
  return { ...settings, ...(balancer && { balancer }), services: {} }
}

/**
 * Returns the release of the last completed deploy (`old`) and the release being tested (`next`), each
 * combined with the databases that run alongside it.
 */
export function readOldAndNextReleases(
  releaseSet: Omit<ReleaseSet, 'hasWorkers'>,
  read: ReadRelease,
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

/**
 * Returns `release` combined with the database services of `newer`. If one of those databases has taken
 * over a volume from a service of `release`, that service is removed. A database isn't taken from
 * `newer` if `release` has the database's volume on a different host and with a higher generation.
 */
export function withDatabases(release: Release, newer: Release): Release {
  const services = { ...release.settings.services }
  const kept = newer.databases.filter(name => !hasDataMoved(toShortName(name), newer, release))
  for (const name of kept.flatMap(each => listReplacedServices(each, newer, release)))
    delete services[name]
  for (const name of kept) services[name] = newer.settings.services[name] ?? {}
  const databases = [...new Set([...release.databases, ...kept])].filter(name => name in services)
  return { ...release, databases, settings: { ...release.settings, services } }
}

/**
 * Removes `notify_secrets`, and the services' `writable_layer` and `mounts`, because operators aren't
 * allowed to set these keys in the configuration.
 * @returns the remaining `settings`, and in `released` the original services, which still have these
 *   keys
 */
export function splitReleaseOnlySettings({ notify_secrets: notifySecrets, ...settings }: Settings) {
  const services: Settings['services'] = {}
  const released = new Map<string, Service>()
  for (const [name, whole] of Object.entries(settings.services)) {
    const { writable_layer: _layer, mounts: _mounts, ...service } = whole
    services[name] = service
    released.set(name, whole)
  }
  return { settings: { ...settings, services } as Settings, released, notifySecrets }
}

/**
 * Lists the services of a release, each with the stage in which a deploy switches it to that release.
 */
export function listServiceChanges(
  next: Release,
  old: Release | undefined = NO_RELEASE,
  replicasOf: (service: string) => number,
): LeaseReport['services'] {
  return Object.entries(next.settings.services).map(([name, service]) => ({
    name,
    pool: service.pool,
    stage: chooseSwitchStage(name, next, old),
    hasPreDeploy: service.pre_deploy !== undefined,
    isScheduled: isScheduled(service),
    isNew: !Object.hasOwn(old.settings.services, name),
    isChanged: !isSameService(service, old.settings.services[name]),
    replaces: listReplacedServices(name, next, old),
    replicas: replicasOf(name),
  }))
}

/**
 * Lists the domains of the `next` release, each with the pool that serves it in `next` and in `old`.
 */
export function listDomainChanges(next: Release, old: Release = NO_RELEASE): Domain[] {
  const before = listPoolDomains(old)
  return listPoolDomains(next).map(({ name, host, pool, isHttps }) => {
    const ownerOf = (wanted: string) => before.find(claim => claim.name === wanted)?.pool
    const samePool = old.settings.balancer?.pools[pool] && pool
    const oldPool = ownerOf(name) ?? samePool ?? ownerOf(host) ?? ownerOf('*')
    return { name, isHttps, pool, oldPool }
  })
}

/** Returns true if a load balancer restricts more with `next` than with `old`, or differently. */
export function addsRestrictions(next: Release, old: Release): boolean {
  const before = old.settings.balancer?.pools ?? {}
  return Object.entries(next.settings.balancer?.pools ?? {}).some(([name, pool]) =>
    RESTRICTIONS.some(key => pool[key] && !isDeepStrictEqual(pool[key], before[name]?.[key])),
  )
}

/** Returns the databases that would be restarted or stopped if `next` replaced `running`. */
export function listAffectedDatabases(
  running: Pick<Release, 'databases' | 'settings'>,
  next: Release,
): string[] {
  return running.databases.filter(
    name => !isSameService(running.settings.services[name], next.settings.services[name]),
  )
}

/** Returns true if `stage` is the same as or later than `wanted`. */
export function hasReachedStage(stage: Stage | undefined, wanted: Stage): boolean {
  return stage !== undefined && STAGES.indexOf(stage) >= STAGES.indexOf(wanted)
}

/**
 * Returns the deploy stage in which a service switches to the new release.
 * - Databases switch first, because the migration may need them. So does a new service that runs a
 *   pulled image, such as a cache.
 * - Workers switch last, because they get no requests by which the canary check could judge them. Each
 *   worker is tested on a single host before it switches on the others.
 */
function chooseSwitchStage(name: string, next: Release, old: Release): Stage {
  const service = next.settings.services[name] ?? {}
  if (service.pool !== undefined) return 'servers'
  const isNewImage = !Object.hasOwn(old.settings.services, name) && runsPulledImage(service)
  if (isNewImage || next.databases.includes(name)) return 'prepared'
  return listReplacedServices(name, next, old).length > 0 ? 'servers' : 'all'
}

/**
 * Returns the old services that give up a volume that the service `name` takes over. They must exit
 * before that service starts.
 */
function listReplacedServices(
  name: string,
  { settings: next }: Release,
  { settings: old }: Release,
): string[] {
  const service = next.services[name] ?? {}
  return Object.entries(old.services).flatMap(([other, former]) => {
    const takesOverVolume =
      sharesVolume(service, former) && !sharesVolume(old.services[name] ?? {}, former)
    return takesOverVolume && !isScheduled(former) && !sharesVolume(service, next.services[other] ?? {})
      ? other
      : []
  })
}

function sharesVolume(a: Service, b: Service): boolean {
  return filterWritableMounts(a.mounts).some(own =>
    filterWritableMounts(b.mounts).some(({ volume }) => volume === own.volume),
  )
}

/**
 * Returns true if one of the service's volumes moved between the first release and the second, which
 * means that the second release has it on another host and with a higher generation.
 */
function hasDataMoved(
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

/**
 * Returns true if the deploy renames a service that has domains and writes to a volume. The old service
 * must exit before the renamed one starts, so the domains have to switch to the renamed service right
 * away, rather than in the deploy's last stage.
 */
function renamesVolumeWriter(next: Release, old: Release): boolean {
  const writers = (old.volumes ?? []).flatMap(({ users }) => users.map(({ service }) => service))
  const names = next.origin?.services.map(({ name }) => name) ?? writers
  return (old.origin?.services ?? []).some(
    ({ name, written }) => written.domains && writers.includes(name) && !names.includes(name),
  )
}

/**
 * The registry host in the names of the images that `muster deploy` builds. No real registry can have
 * this name (RFC 2606).
 */
export const BUILT_IMAGE_REGISTRY = 'muster.invalid'

/**
 * Returns true if a service counts as a database: it runs a pulled image, writes to a volume, and isn't
 * scheduled.
 */
export function runsDatabase(service: Service): boolean {
  return (
    runsPulledImage(service) && !isScheduled(service) && filterWritableMounts(service.mounts).length > 0
  )
}

function runsPulledImage({ image }: Service): boolean {
  return typeof image === 'string' && !image.startsWith(`${BUILT_IMAGE_REGISTRY}/`)
}

/**
 * Returns true for a service that has to be stopped explicitly when this host is outdated. Other
 * services don't need that, because load balancers keep outdated servers out of rotation, and placement
 * stops outdated replicas.
 */
function isWorker(service: Service): boolean {
  if (runsPulledImage(service) || isScheduled(service)) return false
  return service.pool === undefined && maxTotalReplicasOf(service) === undefined
}

function isScheduled({ schedule }: Service): boolean {
  return schedule !== undefined
}

/**
 * Keeps a service's old `scale` setting if the new release changes it from a replica count per host to
 * a total across all hosts, or the reverse. All hosts must make that change together, in the `all`
 * stage, because a host that changed to a total on its own would start all of the replicas itself.
 *
 * The new setting is used right away if the port changes, because the old setting may not work with the
 * new port. It is also used if either setting has a maximum of 0 replicas, because nothing would be
 * tested.
 */
function withPreviousScaleMode(service: Service, old: Service | undefined): Service {
  const max = maxTotalReplicasOf(service)
  const oldMax = maxTotalReplicasOf(old ?? {})
  const fits = max !== 0 && oldMax !== 0 && (old ?? service).port === service.port
  if ((max === undefined) === (oldMax === undefined) || !fits) return service
  const { scale: _, ...others } = service
  return old?.scale === undefined ? others : { ...others, scale: old.scale }
}

/**
 * Returns the service's maximum number of replicas in total across all hosts. Returns undefined if the
 * number of replicas is set per host.
 */
function maxTotalReplicasOf({ scale }: Service): number | undefined {
  return typeof scale === 'object' ? scale.max : scale
}

function replicasPerHostOf({ scale }: Service): number | undefined {
  return typeof scale === 'object' ? scale.per_host : undefined
}

/** Returns true if changing a service's settings from `a` to `b` wouldn't replace any instance. */
export function isSameService(a: Service | undefined, b: Service | undefined): boolean {
  const relevant = (service: Service | undefined) =>
    service && { ...service, scale: replicasPerHostOf(service), shared_with: undefined }
  return isDeepStrictEqual(relevant(a), relevant(b))
}

/**
 * Merges the load balancer settings of the old and the new release for a deploy that is in progress.
 * Domains stay in their old pools unless `movesDomains` is true. A restriction that the new release adds or
 * changes applies at once, and one that it removes still applies.
 */
function mergeBalancerSettings(
  before: Release,
  after: Release,
  movesDomains: boolean,
): Settings['balancer'] {
  const old = before.settings.balancer
  const next = after.settings.balancer
  if (next === undefined) return old
  const pools = { ...old?.pools }
  for (const [name, pool] of Object.entries(next.pools))
    pools[name] = {
      ...mergeAllowedServers(
        pools[name] ?? { ...pool, domains: [], ...(!!pool['redirect_from'] && { redirect_from: [] }) },
        pool,
      ),
      ...Object.fromEntries(
        Object.entries(pool).filter(([key, value]) => RESTRICTIONS.includes(key) && value),
      ),
    }
  const restricted = listNewlyRestrictedDomains(before, after)
  if (movesDomains || restricted.length > 0) {
    const moving = movesDomains ? listPoolDomains(after) : restricted
    const owners = new Map(moving.map(({ name, pool }) => [name, pool]))
    const claims = listPoolDomains(before)
    claims.push(...restricted.filter(({ name }) => claims.every(claim => claim.name !== name)))
    for (const [name, pool] of Object.entries(pools)) {
      const poolDomains = claims.filter(claim => (owners.get(claim.name) ?? claim.pool) === name)
      // A redirect moves to the new pool together with the domain that it points to.
      const redirects = Object.entries(old?.pools ?? {}).flatMap(([former, { redirect_from = [] }]) =>
        poolDomains.length > 0 && poolDomains[0] === claims.find(claim => claim.pool === former)
          ? redirect_from
          : [],
      )
      const { redirect_from: _, ...others } = pool
      pools[name] = {
        ...others,
        domains: poolDomains.map(({ written }) => written),
        ...(redirects.length > 0 && { redirect_from: redirects }),
      }
    }
  }
  // Leave out a new failover hook until the deploy is complete, because the hook would divert clients
  // from wherever they currently connect.
  const { failover, address: _, ...withoutFailover } = next
  const hasHook = (failover as { hook?: unknown } | undefined)?.hook !== undefined
  return { ...(hasHook ? withoutFailover : next), ...old, pools }
}

/**
 * Lists the domains, such as `example.org/admin`, that get access rules by moving to another pool while
 * their old pool gets the new code. That code would otherwise serve their pages to everyone.
 */
function listNewlyRestrictedDomains(before: Release, after: Release) {
  const { pools = {} } = after.settings.balancer ?? {}
  const oldPools = new Map(listDomainChanges(after, before).map(({ name, oldPool }) => [name, oldPool]))
  return listPoolDomains(after).filter(({ name, pool }) => {
    const former = pools[oldPools.get(name) ?? '']
    const rules = pools[pool] ?? {}
    return former && ACCESS_RULES.some(key => rules[key] && !isDeepStrictEqual(rules[key], former[key]))
  })
}

/** Lists the entries of the `domains` setting of all of the release's pools. */
function listPoolDomains({ settings }: Release) {
  return Object.entries(settings.balancer?.pools ?? {}).flatMap(([pool, { domains }]) =>
    [domains ?? []].flat().map(written => {
      const { host, path, isHttps } = splitDomain(written)
      return { pool, written, host, name: host + path, isHttps }
    }),
  )
}

/**
 * Returns `pool` with the `allow_servers` entries of `other` added. During a deploy, the hosts of both
 * the old and the new release must be allowed, because the new release can add and remove hosts.
 */
function mergeAllowedServers(pool: WrittenPool, other: WrittenPool): WrittenPool {
  const key = 'allow_servers'
  const both = [pool[key] ?? [], other[key] ?? []].flat()
  return pool[key] === undefined ? pool : { ...pool, [key]: [...new Set(both)] }
}
