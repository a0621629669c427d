/** Replaces or removes the secret values in a release that was deployed earlier. This file does no I/O. */
import { isDeepStrictEqual } from 'node:util'
import { hasSecretName } from '../../base/tools/index.ts'
import { toShortName } from '../../cluster/tags/tags.ts'
import { supportsSqlDump } from '../../host/volumes/index.ts'
import type {
  DeclaredService,
  Origin,
  Release,
  ReleasedService,
  Sections,
} from '../../replicas/applications/schema.ts'
import { collectStrings, isBuildVariable } from '../file/file.ts'
import { hashService, saltedHash, withoutBalancerSections } from './origin.ts'
import { BALANCER_SECTIONS, chooseReleasePartForSecrets } from './release.ts'

type Values = Readonly<Record<string, unknown>> | undefined

/** A shorter secret only counts as a whole value, because it could be part of any text by chance. */
const CONTAINED_LENGTH_MIN = 4

/** The secrets that a host has to give back. */
export interface Withdrawal {
  /** The services that `muster.yaml` assigns to other hosts. */
  readonly services: readonly string[]
  /** True if the host isn't a load balancer. */
  readonly routes: boolean
  /** True if the application no longer runs on the host at all. */
  readonly everything: boolean
}

/**
 * Returns an earlier release with the values that its secrets have in the current one. A secret that no
 * longer exists keeps its earlier value.
 * @returns also the names of the secrets that changed, and of those that the earlier build was given
 */
export function withCurrentSecrets(earlier: Origin, current: Origin) {
  const secrets = [...(earlier.secrets ?? []), ...(current.secrets ?? [])]
  const kept = new Set<string>()
  const built = new Set<string>()
  const merge = <T extends Values>(
    old: T,
    now: Values,
    isSecret: typeof isSecretValue,
    isBuilt = (_name: string) => false,
  ): T => {
    const changed = Object.entries(now ?? {}).filter(
      ([name, value]) =>
        old !== undefined &&
        Object.hasOwn(old, name) &&
        old[name] !== value &&
        [old[name], value].some(each => isSecret(name, each, secrets)),
    )
    for (const [name] of changed)
      for (const names of isBuilt(name) ? [kept, built] : [kept]) names.add(name)
    return changed.length === 0 ? old : { ...old, ...Object.fromEntries(changed) }
  }
  const services = earlier.services.map(service => {
    const old = service.written
    const now = current.services.find(({ name }) => name === service.name)?.written
    const env = merge(old.settings.env, now?.settings.env, isSecretValue, name =>
      isBuildVariable(old, name),
    )
    const files = merge(old.secrets, now?.secrets, () => true)
    if (env === old.settings.env && files === old.secrets) return service
    const written = { ...old, secrets: files, settings: { ...old.settings, env } }
    return { ...service, written, digest: hashService(earlier.salt, written) }
  })
  const sections: Record<string, unknown> = structuredClone(earlier.sections)
  const { balancer } = sections as Sections
  for (const [name, pool] of Object.entries(balancer?.pools ?? {})) {
    // All users are taken over, so that one who was removed stays locked out.
    const users = current.sections.balancer?.pools?.[name]?.['basic_auth']
    if (!pool['basic_auth'] || !users || isDeepStrictEqual(pool['basic_auth'], users)) continue
    Object.assign(pool, { basic_auth: users })
    kept.add('basic_auth')
  }
  if (balancer?.failover?.env)
    Object.assign(balancer.failover, {
      env: merge(
        balancer.failover.env as Values,
        current.sections.balancer?.failover?.env as Values,
        isSecretValue,
      ),
    })
  const { notify, notify_secrets } = current.sections
  if (notify !== undefined && sections['notify'] !== undefined && notify !== sections['notify'])
    if ([notify, sections['notify']].some(command => isSecretValue('notify', command, secrets))) {
      Object.assign(sections, { notify, notify_secrets })
      kept.add('notify')
    }
  const trees = { ...earlier.trees }
  // The secret files are stored under the paths that these sections name.
  const part = chooseReleasePartForSecrets('log')
  const files = current.trees[part]
  const hasSamePaths = ['log', 'providers'].every(key =>
    isDeepStrictEqual(sections[key], current.sections[key]),
  )
  if (files !== undefined && (trees[part] ?? files) !== files && hasSamePaths) {
    trees[part] = files
    kept.add('the secret files')
  }
  const keptSecrets = isDeepStrictEqual(sections, earlier.sections)
    ? earlier.keptSecrets
    : saltedHash(earlier.salt, sections)
  const origin: Origin = {
    ...earlier,
    services,
    sections,
    trees,
    secrets,
    ...(keptSecrets && { keptSecrets }),
  }
  return { origin, kept: [...kept], built: [...built] }
}

/**
 * Returns a host's copy of a release without the withdrawn secrets. It keeps what a database needs to
 * dump its remaining files. Returns the same object if the release has none of those secrets.
 */
export function withoutWithdrawnSecrets(release: Release, withdrawal: Withdrawal): Release {
  const { origin: whole, settings } = release
  if (whole === undefined) return release
  const { everything, routes } = withdrawal
  const { secrets = [] } = whole
  const isWithdrawn = (name: string) => everything || withdrawal.services.includes(name)
  const strip = <T extends DeclaredService['settings']>(service: T): T => ({
    ...service,
    env:
      service.env &&
      Object.fromEntries(
        Object.entries(service.env).filter(([name, value]) => !isSecretValue(name, value, secrets)),
      ),
  })
  const declared = whole.services.map(each =>
    isWithdrawn(each.name)
      ? {
          ...each,
          written: { ...each.written, secrets: undefined, settings: strip(each.written.settings) },
        }
      : each,
  )
  const keeps = (name: string, service: ReleasedService) =>
    !isWithdrawn(toShortName(name)) || needsPassword(service)
  const services = Object.entries(settings.services).map(
    ([name, service]) => [name, keeps(name, service) ? service : strip(service)] as const,
  )
  const needed = collectStrings(
    services.flatMap(([name, service]) => (keeps(name, service) ? service.volumes : [])),
  )
  const isMounted = (file: string) => needed.some(mount => mount.includes(file))
  const isKeptTree = (tree: string) => {
    const [part = ''] = tree.split('.')
    if (part === chooseReleasePartForSecrets('balancer')) return !routes && !everything
    return (
      isMounted(tree) ||
      !(everything || (part.startsWith('settings-') && isWithdrawn(part.slice('settings-'.length))))
    )
  }
  const sections = Object.entries(settings).filter(
    ([key]) => !everything && !(routes && BALANCER_SECTIONS.includes(key)),
  )
  const origin = {
    ...(routes ? withoutBalancerSections(whole) : whole),
    ...(everything && { sections: {} }),
    services: declared,
  }
  const texts = collectStrings([
    origin.sections,
    declared.map(({ written }) => [written.settings.env, written.secrets]),
  ])
  const rest: Release = JSON.parse(
    JSON.stringify({
      ...release,
      trees: release.trees?.filter(isKeptTree),
      standbyTrees: release.standbyTrees?.filter(isKeptTree),
      secretFiles:
        release.secretFiles &&
        Object.fromEntries(Object.entries(release.secretFiles).filter(([file]) => isMounted(file))),
      origin: {
        ...origin,
        secrets: whole.secrets?.filter(secret => texts.some(text => text.includes(secret))),
      },
      settings: { ...Object.fromEntries(sections), services: Object.fromEntries(services) },
    }),
  )
  if (isDeepStrictEqual(rest, JSON.parse(JSON.stringify(release)))) return release
  const lost = whole.services.filter(
    ({ written }, index) => JSON.stringify(written) !== JSON.stringify(declared[index]?.written),
  )
  const lacks = [...new Set([...(release.lacks ?? []), ...lost.map(({ name }) => name)])]
  return lacks.length > 0 || everything ? { ...rest, lacks } : rest
}

/** Returns true for a database whose files can only be exported as a dump with its password. */
export function needsPassword({ mounts = [] }: ReleasedService): boolean {
  return mounts.some(({ engine }) => supportsSqlDump(engine))
}

function isSecretValue(name: string, value: unknown, secrets: readonly string[]): boolean {
  const text = String(value)
  return (
    hasSecretName(name) ||
    secrets.some(
      secret => text === secret || (secret.length >= CONTAINED_LENGTH_MIN && text.includes(secret)),
    )
  )
}
