/** Reads the `muster.yaml` of an application's repository. It has the hosts' settings, plus its name and its hosts. Pure. */
import validRange from 'semver/ranges/valid.js'
import * as z from 'zod'
import { PROTECTION_KEYS, visitorLimits } from '../../balancer/haproxy/config/schema.ts'
import { hintFor, shell } from '../../base/tools/index.ts'
import { line, listOf, mapOf, settings, text } from '../../base/tools/schema.ts'
import {
  assertNoProblems,
  checkAgainst,
  type ConfigProblem,
  mergeSources,
  type Path,
  type SettingsSource,
  substitute,
  type Variables,
  yamlSource,
} from '../../config/index.ts'
import { service, type WrittenService } from '../../host/supervisor/schema.ts'
import { detectDataMounts, parseMount, writable } from '../../host/volumes/index.ts'
import { runsDatabase } from '../../replicas/applications/index.ts'
import {
  APPLICATION_NAME,
  type DeclaredService,
  type Origin,
  type Sections,
  type WrittenPool,
} from '../../replicas/applications/schema.ts'
import { FileSchema } from '../../config/schema.ts'
import { isRecord } from '../../config/settings.ts'
import { backup, type Backup } from '../../replicas/backups/schema.ts'
import { RUNTIME_NAMES } from './runtimes.ts'

export const APPLICATION_FILE = 'muster.yaml'
/** Has values for the `${NAME}` in an application's file. It never leaves the laptop. */
export const VARIABLES_FILE = '.env.muster'

const destination = line.regex(/^[^\s-]\S*$/, 'takes what ssh takes, such as root@203.0.113.10')
const destinations = listOf('takes a host', destination)
/** A path that stays inside the repository. */
const ownPath = line.regex(/^(?![/-])(?!(.*\/)?\.\.(\/|$)).+$/, 'takes a path inside this folder')

/** YAML would read 3.10 as the number 3.1. */
const RANGE = 'takes a version or a range in quotes, such as "3.13" or ">=1.22"'
const range = z.string(RANGE).refine(written => /\d/.test(written) && validRange(written), RANGE)

const hostSettings = settings({
  public_ip: z
    .union([z.ipv4(), z.ipv6()], 'takes an IP address')
    .optional()
    .describe(
      'Its address for visitors and for the tunnel. Default: a public one of its interfaces, or else the one that `ssh` uses.',
    ),
  node: settings({ name: line.optional().describe("Default: the host's name.") }).optional(),
  cluster: settings({
    bind: z
      .union([z.ipv4(), z.ipv6()], 'takes an IP address')
      .optional()
      .describe(
        'Its address for the other hosts. Default: one of a private network that they share, or else one of the tunnel. For a host that is set up, it confirms an address that has changed.',
      ),
  }).optional(),
})

/** The keys that describe the application as a whole. */
export const head = z.object({
  name: text
    .regex(APPLICATION_NAME, 'takes up to 24 small letters, digits and -, such as shop')
    .refine(
      name => name !== 'site',
      'takes another name, because the pools of container labels begin with site_',
    )
    .describe('The name of the application. On the hosts, its service `web` is called `NAME_web`.'),
  hosts: z
    .union(
      [destinations, z.record(destination, hostSettings.nullable())],
      'takes a list of hosts, or a map from each host to its settings',
    )
    .describe('The hosts, as `ssh` takes them. `node` and `cluster` change only a new host.'),
  balancers: destinations
    .optional()
    .describe('The hosts that run a load balancer. Default: the first two in `hosts`.'),
  wireguard: z
    .boolean('takes true or false')
    .optional()
    .describe(
      'Whether new hosts get a tunnel to the others. Default: those that share no private network with them.',
    ),
  runtimes: z
    .partialRecord(z.enum(RUNTIME_NAMES), range, `takes versions of ${RUNTIME_NAMES.join(', ')}`)
    .prefault({})
    .describe(
      'The version or range of `node`, `bun`, `python`, `ruby`, `go` and `java`, in quotes. Builds and processes find these in their `PATH`.',
    ),
  packages: listOf('takes a package', line.regex(/^[a-z0-9][a-z0-9+.-]+$/, 'is not a package of apt'))
    .prefault([])
    .describe('The packages that apt installs on each host. Their daemons are not started.'),
  include: listOf('takes a path', ownPath)
    .prefault([])
    .describe('Files and folders that git ignores, and that are sent, too.'),
})

const dockerBuild = settings({
  dockerfile: ownPath.default('Dockerfile').describe('The path of the Dockerfile.'),
  context: ownPath.default('.').describe('The folder that Docker builds from.'),
  target: line.optional().describe('The stage to build. Default: the last.'),
  args: z.record(text, text).default({}).describe('The values for `ARG`.'),
})

/** The keys that a service has only in this file. */
export const APPLICATION_KEYS = {
  hosts: destinations
    .optional()
    .describe('The hosts that run it. Default: all hosts or, if it has data, the first host.'),
  build: z
    .union([line.min(1), dockerBuild], 'takes a command, or { dockerfile: Dockerfile }')
    .optional()
    .describe("A command that runs on one host, with the service's variables. Or a Dockerfile."),
  domains: listOf('takes a name', line)
    .optional()
    .describe(
      'Its host names, each with or without a path. They give it a pool, a port, routes and certificates.',
    ),
  static: ownPath
    .optional()
    .describe('A folder with a static site, which nginx serves. It replaces `command`.'),
  php: ownPath
    .optional()
    .describe('The folder with `index.php`, which Apache serves. It replaces `command`.'),
  data: z
    .union(
      [z.literal(true), listOf('takes a path', ownPath)],
      'takes true, or the files and folders with data',
    )
    .optional()
    .describe(
      'The service has data: it runs once, stays on its host, and stops before its next instance starts. The listed paths lead into `DATA_DIR`, so they outlast a deploy. `~/` is its HOME.',
    ),
  public_data: listOf('takes a path', ownPath)
    .optional()
    .describe(
      'With `static` or `php`: the paths in `data` whose files visitors may download. No script runs there.',
    ),
  executable_data: listOf('takes a path', ownPath)
    .optional()
    .describe(
      'With `php`: the paths in `data` whose scripts run, and whose other files are served, as for plugins.',
    ),
  assets: line
    .min(1)
    .optional()
    .describe(
      'A folder of files with hashes in their names. Each release also serves those of the other.',
    ),
  secrets: z
    .record(
      text.regex(/^(\w[\w.-]*|(\/(?!\.\.?(\/|$))[\w.@-]+)+)$/, 'takes a name, or an absolute path'),
      text,
      'takes a map from names to values, such as { db-password: "${DB_PASSWORD}" }',
    )
    .optional()
    .describe(
      'For a container: read-only files with these values. Each key is a name in `/run/secrets`, or an absolute path.',
    ),
}

/** The keys of a service that are settings of its pool. A name can still have variables here. */
export const POOL_KEYS = {
  ...PROTECTION_KEYS,
  client_limits: visitorLimits,
  redirect_from: listOf('takes a name', line)
    .optional()
    .describe(PROTECTION_KEYS.redirect_from.description ?? ''),
}

export const ApplicationFileSchema = z.strictObject({
  ...head.shape,
  services: mapOf(service.in.extend({ ...APPLICATION_KEYS, ...POOL_KEYS })),
  backup,
  // Each host's settings are checked later, when the names have their prefix.
  ...Object.fromEntries(
    (['balancer', 'acme', 'providers', 'firewall', 'log', 'notify'] as const).map(key => [
      key,
      z
        .unknown()
        .optional()
        .describe(FileSchema.shape[key].description ?? ''),
    ]),
  ),
})

export interface HostSpec {
  /** The host as `ssh` takes it. */
  readonly destination: string
  readonly name?: string | undefined
  readonly bind?: string | undefined
  readonly publicIp?: string | undefined
}

export interface ApplicationService extends DeclaredService {
  /** Destinations. */
  readonly hosts: readonly string[]
}

/** The texts of the files in `packaging/servers`, by their names. Both scripts begin with `paths.sh`. */
export type ServerFiles = Readonly<
  Record<'static.sh' | 'nginx.conf' | 'php.sh' | 'apache.conf', string>
>

export interface ApplicationSpec extends Omit<z.output<typeof head>, 'hosts'> {
  readonly hosts: readonly HostSpec[]
  readonly services: readonly ApplicationService[]
  /** The services with data whose `hosts` are not written. They run on the first host, unless a restore has moved them. */
  readonly floating: readonly string[]
  readonly backup: Backup
  /** Undefined until the hosts were asked, and if apt has all languages. */
  readonly downloads?: Origin['downloads']
  /** The commit that has first brought this code. Undefined until the hosts were asked. */
  readonly commit?: string | undefined
  /** See `Origin`. Undefined until the hosts were asked. */
  readonly fileSalt?: string | undefined
  /** True for a release that was made without the part `site`. Its static sites run in `app`. */
  readonly lacksSitePart?: boolean
  /** The sections that a host's file also has, except `services`, as they were written. */
  readonly sections: Sections
  /** The `POOL_KEYS` of each service, as they were written. `withSecrets` puts them into its pool. */
  readonly poolSettings: Readonly<Record<string, WrittenPool>>
  /** The values that no output may show. `withSecrets` finds them. */
  readonly secrets: readonly string[]
  /** Undefined until a deploy has read them. A check of the settings needs none. */
  readonly serverFiles?: ServerFiles
  /** The paths in each `env_file`, also those that a later file replaces. */
  readonly envFiles: readonly string[]
  /** The path of the file that is merged over `muster.yaml`, such as `staging.yaml`. */
  readonly secondFile: string | undefined
  readonly place: SettingsSource['place']
  /** True if the last file lacks this setting. A list counts as a whole. */
  readonly isInherited: (path: Path) => boolean
}

/**
 * Reads an application's files. A later file is merged over an earlier one. Variables are replaced only in `head`
 * and in the lists of hosts, so commands that only reach the hosts need no secret.
 * @throws ConfigError with all problems
 */
export function readApplication(
  files: readonly { readonly path: string; readonly text: string }[],
  variables: Variables,
): ApplicationSpec {
  const sources = files.map(file => yamlSource(file.path, file.text))
  const merged = mergeSources(sources)
  assertNoProblems(merged.problems)
  const problems: ConfigProblem[] = []
  const report = (path: Path, message: string) =>
    problems.push({
      path: path.join('.'),
      message: `${path.join('.')}: ${message}`,
      ...merged.place(path),
    })
  const heads = sources.map(({ value }) => keysOf(value, isHeadKey))
  if (heads.length > 1 && [undefined, heads[0]?.['name']].includes(heads.at(-1)?.['name']))
    report(
      ['name'],
      `${files.at(-1)?.path} needs a name of its own, or it would replace this application`,
    )
  // Merged maps of hosts would bring staging to the hosts of production.
  const ownHead = substitute(Object.assign({}, ...heads), [], variables, report) as object
  const written = { ...(isRecord(merged.value) && merged.value), ...ownHead }
  assertNoProblems(problems)
  const { value, problems: wrong } = checkAgainst(ApplicationFileSchema, { ...merged, value: written })
  assertNoProblems(wrong)
  const checked = value as NonNullable<typeof value>
  const hosts = hostsOf(checked.hosts)
  if (hosts.length === 0) report(['hosts'], 'needs a host')
  const all = hosts.map(host => host.destination)
  const find = (names: readonly string[], path: Path) =>
    (substitute(names, path, variables, report) as string[]).flatMap(name => {
      const found = findHost(all, name)
      if (found === undefined)
        report(path, `${name} is not one of the application's hosts${hintFor(name, all)}`)
      return found ?? []
    })
  const { services: writtenServices, backup: _, ...sections } = keysOf(written, key => !isHeadKey(key))
  const floating: string[] = []
  const poolSettings: Record<string, WrittenPool> = {}
  const services = Object.entries(checked.services).map(([name, given]): ApplicationService => {
    const { hosts: own, build, domains, assets, php, data } = given
    const keys = (writtenServices as Record<string, unknown>)[name]
    const others: WrittenService = keysOf(keys, key => Object.hasOwn(service.in.shape, key))
    poolSettings[name] = keysOf(keys, key => Object.hasOwn(POOL_KEYS, key))
    const read = {
      name,
      build,
      domains,
      assets,
      static: given.static,
      php,
      data,
      publicData: given.public_data,
      executableData: given.executable_data,
      secrets: given.secrets,
      hasSettingsPart:
        (runsDatabase({ ...others, mounts: detectDataMounts(others) }) &&
          others.volumes?.some(each => each.startsWith('.'))) ||
        undefined,
      settings: others,
    }
    if (own !== undefined) return { ...read, hosts: find(own, ['services', name, 'hosts']) }
    if (hasData(read)) floating.push(name)
    return { ...read, hosts: hasData(read) ? all.slice(0, 1) : all }
  })
  const [backupHost] = find([checked.backup.host ?? []].flat(), ['backup', 'host'])
  const balancers = checked.balancers && find(checked.balancers, ['balancers'])
  assertNoProblems(problems)
  const isInherited = (path: Path) =>
    path.reduce<unknown>(
      (own, key) => (isRecord(own) ? own[String(key)] : (own ?? undefined)),
      sources.at(-1)?.value,
    ) === undefined
  const { name, include, wireguard, runtimes } = checked
  const packages = [...new Set([...checked.packages, ...services.flatMap(serverPackagesOf)])]
  const [secondFile, place] = [files[1]?.path, merged.place]
  return {
    name,
    hosts,
    balancers,
    wireguard,
    runtimes,
    packages,
    include,
    services,
    floating,
    backup: { ...checked.backup, host: backupHost },
    sections,
    poolSettings,
    secrets: [],
    envFiles: [...new Set(sources.flatMap(({ value }) => envFilesIn(value)))],
    secondFile,
    place,
    isInherited,
  }
}

/** True if a service runs on one host by default. Only `scale` says that each host may have its own volumes. */
export function hasData({ data, settings }: Pick<ApplicationService, 'data' | 'settings'>): boolean {
  const isSingle = settings.scale === undefined && settings.schedule === undefined
  return data !== undefined || (isSingle && writableVolumesOf(settings).length > 0)
}

/** Returns the names of the volumes, and the paths on the host, that a service writes to. */
export function writableVolumesOf({ volumes = [] }: WrittenService): string[] {
  return writable(volumes.map(parseMount)).map(({ volume }) => volume)
}

/** Returns the values in a container's `secrets`, by their paths there. */
export function secretFilesOf({ secrets = {} }: DeclaredService): Record<string, string> {
  return Object.fromEntries(
    Object.entries(secrets).map(([key, value]) => [
      key.startsWith('/') ? key : `/run/secrets/${key}`,
      value,
    ]),
  )
}

/** Returns the name of a service's pool, as the application's file has it. */
export function poolOf({ name, domains, settings }: ApplicationService): string | undefined {
  return settings.pool ?? (domains && name)
}

/** Returns the destination that a name means. The name may lack the user. */
export function findHost(all: readonly string[], name: string): string | undefined {
  return all.find(known => known === name || labelOf(known) === name)
}

/** Returns a destination without its scheme and its user. */
export function labelOf(host: string): string {
  return host.replace(/^(ssh:\/\/)?([^@]*@)?/, '')
}

/** Returns the end of each command in a hint. Without it, a hint about staging would act on production. */
export function fileOptionOf({ secondFile }: Pick<ApplicationSpec, 'secondFile'>): string {
  return secondFile === undefined ? '' : shell` --file ${secondFile}`
}

/** Lists all texts in some settings. */
export function textsIn(value: unknown): string[] {
  if (typeof value === 'string') return [value]
  return typeof value === 'object' && value !== null ? Object.values(value).flatMap(textsIn) : []
}

/** Returns the packages of apt that a service's server needs. */
function serverPackagesOf({ php, static: site }: DeclaredService): string[] {
  if (php !== undefined) return ['apache2-bin', 'libapache2-mod-php', 'media-types']
  return site === undefined ? [] : ['nginx']
}

function hostsOf(hosts: z.output<typeof head>['hosts']): HostSpec[] {
  if (Array.isArray(hosts)) return [...new Set(hosts)].map(host => ({ destination: host }))
  return Object.entries(hosts).map(([host, own]) => {
    return {
      destination: host,
      name: own?.node?.name,
      bind: own?.cluster?.bind,
      publicIp: own?.public_ip,
    }
  })
}

function envFilesIn(file: unknown): string[] {
  const services = isRecord(file) && isRecord(file['services']) ? Object.values(file['services']) : []
  const paths = services.flatMap(service => (isRecord(service) ? service['env_file'] : []))
  return paths.filter(path => typeof path === 'string')
}

function isHeadKey(key: string): boolean {
  return Object.hasOwn(head.shape, key)
}

/** Returns the part of a map that has the wanted keys. It is empty if the value is no map. */
function keysOf(value: unknown, isWanted: (key: string) => boolean): Record<string, unknown> {
  const entries = isRecord(value) ? Object.entries(value) : []
  return Object.fromEntries(entries.filter(([key]) => isWanted(key)))
}
