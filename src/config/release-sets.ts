/** Merges the settings of deployed applications with the operator's settings, which take precedence. */
import { isDeepStrictEqual } from 'node:util'
import { type Address, messageOf, parseHostPort } from '../base/tools/index.ts'
import type { ServiceSpec } from '../host/supervisor/index.ts'
import {
  listApplications,
  readPublicIps,
  readRelease,
  type ReleaseSet,
  runsDatabase,
  readSavedReleaseSet,
  computeReleaseSetSettings,
  splitReleaseOnlySettings,
} from '../replicas/applications/index.ts'
import { applicationPaths, type Release } from '../replicas/applications/schema.ts'
import { findDomainConflicts } from './domain-conflicts.ts'
import { FileSchema } from './schema.ts'
import { isRecord } from './settings.ts'
import { isConcatenatedListSetting } from './source.ts'
import { EMPTY_SOURCE, type Path, type SettingsSource } from './text-file.ts'

export type ReleaseSets = Readonly<Record<string, ReleaseSet>>

type ApplicationFields = Pick<
  ServiceSpec,
  'application' | 'applicationFolder' | 'isDatabase' | 'mounts' | 'writableLayer' | 'secrets'
>

/** The firewall's inputs from an application's releases. */
export interface Tenancy {
  /** False for a release from before Muster isolated applications. */
  readonly isIsolated: boolean
  readonly addresses: readonly Address[]
}

interface LoadedReleaseSets {
  readonly releaseSets: ReleaseSets
  /** The applications that are deployed on this host, but aren't in `releaseSets`. */
  readonly leftOut: readonly string[]
  readonly tenants: Readonly<Record<string, Tenancy>>
  readonly sources: readonly SettingsSource[]
  readonly secrets: readonly string[]
  readonly notifySecrets: readonly string[]
  /** Maps the name of each service to its application, and to its writable layer if it is a process. */
  readonly applications: ReadonlyMap<string, ApplicationFields>
}

/**
 * Reads each application's release set and converts it to a settings source. Never throws, because
 * errors are returned in the sources.
 * @param operatorSettings The operator's settings, which specify the state and run directories.
 * @param wanted The release sets to read. Defaults to each application's last completed release, in
 *   which case an unreadable release is skipped with a warning so that the agent still starts.
 */
export function readReleaseSets(
  operatorSettings: unknown,
  wanted: ReleaseSets | undefined,
): LoadedReleaseSets {
  const { state_dir, run_dir, balancer } = operatorSettings as Readonly<Record<string, unknown>>
  const stateDir = FileSchema.shape.state_dir.safeParse(state_dir).data ?? ''
  const runDir = FileSchema.shape.run_dir.safeParse(run_dir).data ?? ''
  const releaseSets: Record<string, ReleaseSet> = {}
  const sources: SettingsSource[] = []
  const applications = new Map<string, ApplicationFields>()
  const secrets: string[] = []
  const tenants: Record<string, Tenancy> = {}
  const notifySecrets: string[] = []
  const claimants: { name: string; balancer: unknown }[] = []
  const publicIps = readPublicIps(stateDir)?.ips
  const deployed = listReadableApplications(stateDir)
  // Sort the applications, because a different order would change HAProxy's configuration file and
  // cause an unnecessary reload.
  for (const name of (wanted === undefined ? deployed : Object.keys(wanted)).toSorted()) {
    const where = `the release of ${name}`
    try {
      const releaseSet = wanted?.[name] ?? readSavedReleaseSet(stateDir, runDir, name)
      if (releaseSet === undefined) continue
      const key = JSON.stringify([balancer, publicIps])
      const cached = releaseSetCache.get(releaseSet)
      const stored = cached ?? readReleaseSet(stateDir, name, releaseSet)
      const value =
        cached?.key === key ? cached.value : adaptToHost(stored.settings, balancer, publicIps)
      const read = { ...stored, key, value }
      releaseSetCache.set(releaseSet, read)
      const { released } = read
      const place = (path: Path) => (hasPath(value, path) ? { where, details: [] } : undefined)
      const problems = sources
        .flatMap(other => findConflictingPaths(other.value, value, []).map(path => ({ other, path })))
        .map(({ other, path }) => {
          const message = `${path.join('.')}: ${other.place(path)?.where} sets a different value, but a host can only have one value for this setting. Set it in only one application`
          return { path: path.join('.'), where, message }
        })
      const claimant = { name, balancer: value.balancer }
      for (const other of claimants)
        problems.push(...findDomainConflicts(claimant, other).map(problem => ({ ...problem, where })))
      claimants.push(claimant)
      secrets.push(...read.secrets)
      // A release of format 3 doesn't say which of its secrets are in `notify`. A short one may be there by chance.
      notifySecrets.push(...(read.notifySecrets ?? read.secrets.filter(({ length }) => length >= 8)))
      sources.push({ ...EMPTY_SOURCE, value, place, problems })
      releaseSets[name] = releaseSet
      tenants[name] = read.tenancy
      for (const [serviceName, service] of released)
        applications.set(serviceName, {
          application: name,
          applicationFolder: applicationPaths(stateDir, name).directory,
          isDatabase: runsDatabase(service),
          mounts: service.mounts,
          secrets: read.secrets,
          ...(service.writable_layer && { writableLayer: service.writable_layer }),
        })
    } catch (failure) {
      const message = messageOf(failure)
      const warnings = [`${name} will not run until its next deploy, because ${message}`]
      const problems = [{ path: '', where, message }]
      sources.push({ ...EMPTY_SOURCE, ...(wanted === undefined ? { warnings } : { problems }) })
    }
  }
  const leftOut = deployed.filter(name => !Object.hasOwn(releaseSets, name))
  return { releaseSets, leftOut, tenants, sources, secrets, notifySecrets, applications }
}

/**
 * Caches the settings of the release sets that are in use. Releases never change, so a deploy only has
 * to read the releases of the application that it deploys, and damage to another application's files
 * can't make it fail.
 */
const releaseSetCache = new WeakMap<
  ReleaseSet,
  ReturnType<typeof readReleaseSet> & {
    readonly key: string
    readonly value: ReturnType<typeof adaptToHost>
  }
>()

/** Reads the settings and secrets of one application's release set. */
function readReleaseSet(stateDir: string, name: string, releaseSet: ReleaseSet) {
  const secrets: string[] = []
  // A release is isolated as soon as it is tried, so that the canary check sees the effect.
  const newest = releaseSet.tried?.release ?? releaseSet.complete
  let isIsolated = true
  const addresses: Address[] = []
  const whole = computeReleaseSetSettings(releaseSet, id => {
    const release = readRelease(stateDir, name, id)
    secrets.push(...(release.origin?.secrets ?? []))
    addresses.push(...listServiceAddresses(release))
    if (id === newest && release.origin) isIsolated = release.origin.isIsolated === true
    return release
  })
  return { ...splitReleaseOnlySettings(whole), secrets, tenancy: { isIsolated, addresses } }
}

/** Returns the addresses that a release gives its services in variables such as `DB_SERVICE_HOST`. */
function listServiceAddresses({ settings }: Release): Address[] {
  return Object.values(settings.services).flatMap(({ env = {} }) =>
    Object.keys(env).flatMap(name => {
      const prefix = /^(.+_SERVICE_)HOST$/.exec(name)?.[1]
      const address = prefix && parseHostPort(`${env[name]}:${env[`${prefix}PORT`]}`, 0)
      return address ? { ip: address.host, port: address.port } : []
    }),
  )
}

/**
 * Returns the settings of a release set as they apply to this host.
 * @param balancer The operator's `balancer` section. If it is undefined, this host isn't a load
 *   balancer and the release's `balancer` section is dropped.
 */
function adaptToHost(
  { balancer: pools, ...others }: Release['settings'],
  balancer: unknown,
  publicIps: readonly string[] | undefined,
) {
  const applicationBalancer =
    balancer !== undefined &&
    pools &&
    withOperatorFrontendsFirst(balancer, withPublicIps(pools, publicIps))
  return { ...others, ...(applicationBalancer && { balancer: applicationBalancer }) }
}

/**
 * Replaces the release's `failover.public_ips` with `ips`, the public addresses that are saved on this
 * host. They can be newer than the release, because a deploy of any application may update them.
 */
function withPublicIps(
  balancer: Readonly<Record<string, unknown>>,
  ips: readonly string[] | undefined,
) {
  const { failover } = balancer
  return ips && isRecord(failover) && 'public_ips' in failover
    ? { ...balancer, failover: { ...failover, public_ips: ips } }
    : balancer
}

/**
 * Reorders the application's frontends so that the operator's frontends come first. The order matters
 * because the first frontend serves the domains of all applications.
 */
function withOperatorFrontendsFirst(
  operatorBalancer: unknown,
  applicationBalancer: Readonly<Record<string, unknown>>,
): object {
  const operatorFrontends = isRecord(operatorBalancer) ? operatorBalancer['frontends'] : undefined
  if (!isRecord(operatorFrontends) || !isRecord(applicationBalancer['frontends']))
    return applicationBalancer
  const empty = Object.fromEntries(Object.keys(operatorFrontends).map(name => [name, {}]))
  return { ...applicationBalancer, frontends: { ...empty, ...applicationBalancer['frontends'] } }
}

/**
 * Lists the deployed applications. Returns none if the state directory is unreadable, for example when
 * an unprivileged user is only validating a file.
 */
function listReadableApplications(stateDir: string): string[] {
  try {
    return stateDir === '' ? [] : listApplications(stateDir)
  } catch {
    return []
  }
}

function hasPath(value: unknown, [key, ...rest]: Path): boolean {
  if (key === undefined || Array.isArray(value)) return true
  return isRecord(value) && Object.hasOwn(value, key) && hasPath(value[String(key)], rest)
}

/**
 * Returns the paths at which merging `a` and `b` would silently overwrite a value with a different one.
 */
function findConflictingPaths(a: unknown, b: unknown, path: Path): Path[] {
  if (isRecord(a) && isRecord(b))
    return Object.keys(b).flatMap(key => findConflictingPaths(a[key], b[key], [...path, key]))
  return a === undefined || isConcatenatedListSetting(path.join('.')) || isDeepStrictEqual(a, b)
    ? []
    : [path]
}
