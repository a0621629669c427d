/** Adds the settings of applications to those of the operator. The operator's settings win. */
import { isDeepStrictEqual } from 'node:util'
import { messageOf } from '../base/tools/index.ts'
import type { ServiceSpec } from '../host/supervisor/index.ts'
import {
  applicationsIn,
  readPublicIps,
  readRelease,
  type ReleaseSet,
  runsDatabase,
  savedReleaseSetOf,
  settingsOf,
  splitReleasedKeys,
} from '../replicas/applications/index.ts'
import { pathsOf } from '../replicas/applications/schema.ts'
import { contestedNames } from './contested-names.ts'
import { FileSchema } from './schema.ts'
import { isRecord } from './settings.ts'
import { isJoinedList } from './source.ts'
import { EMPTY_SOURCE, type Path, type SettingsSource } from './text-file.ts'

export type ReleaseSets = Readonly<Record<string, ReleaseSet>>

type OfApplication = Pick<
  ServiceSpec,
  'application' | 'applicationFolder' | 'isDatabase' | 'mounts' | 'writableLayer' | 'secrets'
>

interface ReadReleaseSets {
  readonly releaseSets: ReleaseSets
  readonly sources: readonly SettingsSource[]
  readonly secrets: readonly string[]
  /** Maps the name of each service to its application, and to its writable layer if it is a process. */
  readonly applications: ReadonlyMap<string, OfApplication>
}

/**
 * Reads the release sets. Never throws: errors are in the sources.
 * @param operators the operator's settings, which name the folders
 * @param wanted default: the complete release of each application. One that cannot be read is then left
 *   out with a warning, so that the agent still starts
 */
export function readReleaseSets(operators: unknown, wanted: ReleaseSets | undefined): ReadReleaseSets {
  const { state_dir, run_dir, balancer } = operators as Readonly<Record<string, unknown>>
  const stateDir = FileSchema.shape.state_dir.safeParse(state_dir).data ?? ''
  const runDir = FileSchema.shape.run_dir.safeParse(run_dir).data ?? ''
  const releaseSets: Record<string, ReleaseSet> = {}
  const sources: SettingsSource[] = []
  const applications = new Map<string, OfApplication>()
  const secrets: string[] = []
  const claimants: { name: string; balancer: unknown }[] = []
  const publicIps = readPublicIps(stateDir)?.ips
  // Another order would be another file for HAProxy, and cost a reload.
  for (const name of (wanted === undefined ? namesIn(stateDir) : Object.keys(wanted)).sort()) {
    const where = `the release of ${name}`
    try {
      const releaseSet = wanted?.[name] ?? savedReleaseSetOf(stateDir, runDir, name)
      if (releaseSet === undefined) continue
      const key = JSON.stringify([stateDir, name, balancer, publicIps])
      const known = readBefore.get(releaseSet)
      const read =
        known?.key === key
          ? known
          : { key, ...readReleaseSet(stateDir, name, releaseSet, balancer, publicIps) }
      readBefore.set(releaseSet, read)
      const { value, released } = read
      const place = (path: Path) => (has(value, path) ? { where, details: [] } : undefined)
      const problems = sources
        .flatMap(other => conflictsOf(other.value, value, []).map(path => ({ other, path })))
        .map(({ other, path }) => {
          const message = `${path.join('.')}: ${other.place(path)?.where} sets a different value, but a host can only have one value for this setting. Set it in only one application`
          return { path: path.join('.'), where, message }
        })
      const claimant = { name, balancer: value.balancer }
      for (const other of claimants)
        problems.push(...contestedNames(claimant, other).map(problem => ({ ...problem, where })))
      claimants.push(claimant)
      secrets.push(...read.secrets)
      sources.push({ ...EMPTY_SOURCE, value, place, problems })
      releaseSets[name] = releaseSet
      for (const [serviceName, service] of released)
        applications.set(serviceName, {
          application: name,
          applicationFolder: pathsOf(stateDir, name).folder,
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
  return { releaseSets, sources, secrets, applications }
}

/** The settings of the release sets that are in use. A release never changes, so a deploy reads only its own. */
const readBefore = new WeakMap<
  ReleaseSet,
  ReturnType<typeof readReleaseSet> & { readonly key: string }
>()

/** @param balancer the operator's section. Without it, the host is no balancer */
function readReleaseSet(
  stateDir: string,
  name: string,
  releaseSet: ReleaseSet,
  balancer: unknown,
  publicIps: readonly string[] | undefined,
) {
  const secrets: string[] = []
  const whole = settingsOf(releaseSet, id => {
    const release = readRelease(stateDir, name, id)
    secrets.push(...(release.origin?.secrets ?? []))
    return release
  })
  const { settings, released } = splitReleasedKeys(whole)
  const { balancer: pools, ...others } = settings
  const own =
    balancer !== undefined && pools && withFrontendsOf(balancer, withPublicIps(pools, publicIps))
  return { value: { ...others, ...(own && { balancer: own }) }, released, secrets }
}

/** The deploy of another application may have confirmed a newer address than the release has. */
function withPublicIps(
  balancer: Readonly<Record<string, unknown>>,
  ips: readonly string[] | undefined,
) {
  const { failover } = balancer
  return ips && isRecord(failover) && 'public_ips' in failover
    ? { ...balancer, failover: { ...failover, public_ips: ips } }
    : balancer
}

/** Names the operator's frontends first. The first frontend gets the domains of all applications. */
function withFrontendsOf(operators: unknown, own: Readonly<Record<string, unknown>>): object {
  const theirs = isRecord(operators) ? operators['frontends'] : undefined
  if (!isRecord(theirs) || !isRecord(own['frontends'])) return own
  const empty = Object.fromEntries(Object.keys(theirs).map(name => [name, {}]))
  return { ...own, frontends: { ...empty, ...own['frontends'] } }
}

/** A user who cannot read the folder, such as one who only checks a file, sees no application. */
function namesIn(stateDir: string): string[] {
  try {
    return stateDir === '' ? [] : applicationsIn(stateDir)
  } catch {
    return []
  }
}

function has(value: unknown, [key, ...rest]: Path): boolean {
  if (key === undefined || Array.isArray(value)) return true
  return isRecord(value) && Object.hasOwn(value, key) && has(value[String(key)], rest)
}

/** Returns the paths at which one value would silently replace the other. */
function conflictsOf(a: unknown, b: unknown, path: Path): Path[] {
  if (isRecord(a) && isRecord(b))
    return Object.keys(b).flatMap(key => conflictsOf(a[key], b[key], [...path, key]))
  return a === undefined || isJoinedList(path.join('.')) || isDeepStrictEqual(a, b) ? [] : [path]
}
