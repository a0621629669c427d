/**
 * Lists what a deploy would change. Environment variables are reported by name only, never with their
 * values.
 */
import { isDeepStrictEqual } from 'node:util'
import { collectStrings } from '../../application/index.ts'
import { toShortName } from '../../cluster/tags/tags.ts'
import { isRecord } from '../../config/settings.ts'
import { BUILT_IMAGE_REGISTRY } from '../../replicas/applications/index.ts'
import { isProcessTree, type Release } from '../../replicas/applications/schema.ts'

type Services = Release['settings']['services']

/**
 * A service or configuration section that differs between two releases. `restarted` means that the
 * service itself is unchanged, but another process in the same writable layer changed.
 */
export interface ReleaseDifference {
  readonly name: string
  readonly how: 'new' | 'removed' | 'changed' | 'restarted'
  readonly isRebuilt?: boolean
  readonly keys?: readonly string[]
  readonly variables?: readonly string[]
}

export function listReleaseChanges(before: Release | undefined, after: Release): ReleaseDifference[] {
  const none: Release['settings'] = { services: {} }
  const { services: old, ...oldSections } =
    before === undefined ? none : settingsWithoutBuildIds(before)
  const { services: next, ...sections } = settingsWithoutBuildIds(after)
  const serviceChanges = Object.keys({ ...next, ...old }).flatMap(
    (fullName): ReleaseDifference | [] => {
      const name = toShortName(fullName)
      const was = old[fullName]
      const is = next[fullName]
      if (before === undefined || was === undefined) return { name, how: 'new' }
      if (is === undefined) return { name, how: 'removed' }
      const isRebuilt = !isDeepStrictEqual(
        listServiceArtifacts(before, fullName),
        listServiceArtifacts(after, fullName),
      )
      const keys = listDifferingKeys(was, is).filter(
        key => !['env', 'mounts', 'writable_layer'].includes(key),
      )
      const variables = diffVariables(was, is)
      if (isRebuilt || keys.length + variables.length > 0)
        return { name, how: 'changed', isRebuilt, keys, variables }
      return was.writable_layer === is.writable_layer ? [] : { name, how: 'restarted' }
    },
  )
  const sectionChanges = listDifferingKeys(oldSections, sections).map(
    (name): ReleaseDifference => ({ name, how: name in oldSections ? 'changed' : 'new' }),
  )
  return [...serviceChanges, ...sectionChanges]
}

/**
 * Returns the names of the environment variables and `secrets` that changed, for the services that
 * exist in both releases.
 */
export function listChangedVariables(before: Release, after: Release): string[] {
  const old = before.settings.services
  return Object.entries(after.settings.services).flatMap(([name, service]) =>
    name in old
      ? [
          ...diffVariables(old[name], service),
          ...listDifferingKeys(findServiceSecrets(before, name), findServiceSecrets(after, name)),
        ]
      : [],
  )
}

function findServiceSecrets({ origin }: Release, fullName: string) {
  return origin?.services.find(({ name }) => name === toShortName(fullName))?.written.secrets
}

/**
 * Returns the names of the environment variables that differ. `SOURCE_COMMIT` is ignored, because it
 * changes whenever the code does.
 */
function diffVariables(a: Services[string] | undefined, b: Services[string]): string[] {
  return listDifferingKeys(a?.env, b.env).filter(name => name !== 'SOURCE_COMMIT')
}

/**
 * Returns the access restrictions (`basic_auth` and `ip_allow_list`) that were changed or removed in
 * the pools that `after` still has.
 */
export function listAccessChanges(
  before: Release,
  after: Release,
): { key: string; pool: string; isRemoved: boolean }[] {
  const old = before.settings.balancer?.pools ?? {}
  return Object.entries(after.settings.balancer?.pools ?? {}).flatMap(([pool, settings]) =>
    listDifferingKeys(old[pool], settings)
      .filter(key => ['basic_auth', 'ip_allow_list'].includes(key) && old[pool]?.[key])
      .map(key => ({ key, pool, isRemoved: !settings[key] })),
  )
}

/** Returns the trees and the image from which a service runs. */
function listServiceArtifacts({ trees = [], settings }: Release, name: string): unknown[] {
  const service = settings.services[name] ?? {}
  const isUsed = (tree: string) =>
    collectStrings(service).some(text => text.includes(tree)) ||
    (isProcessTree(tree) && 'writable_layer' in service)
  return [
    service.image?.startsWith(BUILT_IMAGE_REGISTRY) && service.image,
    ...trees.filter(isBuildTree).filter(isUsed),
  ]
}

/**
 * Returns a release's settings without the names that a build generates: the names of its directories
 * (`trees`) and the tags of its images. A change to those names is reported once, as a rebuild, rather
 * than in every setting that mentions them.
 */
function settingsWithoutBuildIds({ trees = [], settings }: Release): Release['settings'] {
  const strip = (value: unknown): unknown => {
    if (typeof value === 'string')
      return value.startsWith(BUILT_IMAGE_REGISTRY)
        ? BUILT_IMAGE_REGISTRY
        : trees.filter(isBuildTree).reduce((rest, tree) => rest.replaceAll(tree, ''), value)
    if (Array.isArray(value)) return value.map(strip)
    if (!isRecord(value)) return value
    return Object.fromEntries(Object.entries(value).map(([key, child]) => [key, strip(child)]))
  }
  return strip(settings) as Release['settings']
}

function isBuildTree(tree: string): boolean {
  return !tree.startsWith('settings-')
}

function listDifferingKeys(a: unknown, b: unknown): string[] {
  const [first, second] = [a ?? {}, b ?? {}] as [Record<string, unknown>, Record<string, unknown>]
  return Object.keys({ ...first, ...second }).filter(key => !isDeepStrictEqual(first[key], second[key]))
}
