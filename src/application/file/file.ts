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

const destination = line.regex(/^[^\s-]\S*$/, 'must be an SSH destination, such as root@203.0.113.10')
const destinations = listOf('must be a host', destination)
/** A path that stays inside the repository. */
const ownPath = line.regex(
  /^(?![/-])(?!(.*\/)?\.\.(\/|$)).+$/,
  "must be a path inside the application's directory",
)

/** YAML would read 3.10 as the number 3.1. */
const RANGE = 'must be a version or a range in quotes, such as "3.13" or ">=1.22"'
const range = z.string(RANGE).refine(written => /\d/.test(written) && validRange(written), RANGE)

const hostSettings = settings({
  public_ip: z
    .union([z.ipv4(), z.ipv6()], 'must be an IP address')
    .optional()
    .describe(
      "The IP address at which clients and the WireGuard tunnel reach this host. Default: a public address of one of the host's interfaces, or else the address that `ssh` uses.",
    ),
  node: settings({
    name: line.optional().describe("The host's name in the cluster. Default: its hostname."),
  }).optional(),
  cluster: settings({
    bind: z
      .union([z.ipv4(), z.ipv6()], 'must be an IP address')
      .optional()
      .describe(
        'The IP address at which the other hosts reach this host. Default: its address on a private network that the hosts share, or else its WireGuard address. If the address of an existing host has changed, set this to confirm the new address.',
      ),
  }).optional(),
})

/** The keys that describe the application as a whole. */
export const head = z.object({
  name: text
    .regex(APPLICATION_NAME, 'must be up to 24 lowercase letters, digits and hyphens, such as shop')
    .refine(
      name => name !== 'site',
      'must not be "site", because the prefix site_ is reserved for pools that come from container labels',
    )
    .describe(
      'The name of the application. It prefixes service names on the hosts, so the service `web` is called `NAME_web` there.',
    ),
  hosts: z
    .union(
      [destinations, z.record(destination, hostSettings.nullable())],
      'must be a list of hosts, or a map from each host to its settings',
    )
    .describe(
      'The hosts to deploy to, written as you would pass them to `ssh`. The `node` and `cluster` settings of a host only apply when the host is first set up.',
    ),
  balancers: destinations
    .optional()
    .describe('The hosts that run a load balancer. Default: the first two in `hosts`.'),
  wireguard: z
    .boolean('must be true or false')
    .optional()
    .describe(
      'Whether new hosts connect to the other hosts through a WireGuard tunnel. By default, a host only gets a tunnel if it shares no private network with the others.',
    ),
  runtimes: z
    .partialRecord(
      z.enum(RUNTIME_NAMES),
      range,
      `must be a map with versions of ${RUNTIME_NAMES.join(', ')}`,
    )
    .prefault({})
    .describe(
      'The versions of `node`, `bun`, `python`, `ruby`, `go` and `java` to use, each as a version or range in quotes. These runtimes are in the `PATH` of your builds and processes.',
    ),
  packages: listOf(
    'must be a package',
    line.regex(/^[a-z0-9][a-z0-9+.-]+$/, 'is not a valid apt package name'),
  )
    .prefault([])
    .describe(
      'The packages to install with apt on every host. Any daemons that they contain are not started.',
    ),
  include: listOf('must be a path', ownPath)
    .prefault([])
    .describe('Files and directories to upload even though git ignores them.'),
})

const dockerBuild = settings({
  dockerfile: ownPath.default('Dockerfile').describe('The path of the Dockerfile.'),
  context: ownPath.default('.').describe('The directory that Docker uses as the build context.'),
  target: line.optional().describe('The Dockerfile stage to build. Default: the last stage.'),
  args: z.record(text, text).default({}).describe("Values for the Dockerfile's `ARG` instructions."),
})

/** The keys that a service has only in this file. */
export const APPLICATION_KEYS = {
  hosts: destinations
    .optional()
    .describe(
      'The hosts that run this service. Default: all hosts, or only the first host if the service stores data.',
    ),
  build: z
    .union([line.min(1), dockerBuild], 'must be a command, or { dockerfile: Dockerfile }')
    .optional()
    .describe(
      "How to build the service: either a command, which runs on one host with the service's environment variables, or a Dockerfile.",
    ),
  domains: listOf('must be a domain', line)
    .optional()
    .describe(
      'The domains that the service serves, each with an optional path. Muster sets up a pool, a port, routes and certificates for them.',
    ),
  static: ownPath
    .optional()
    .describe('A directory that nginx serves as a static site. Use it instead of `command`.'),
  php: ownPath
    .optional()
    .describe(
      'The directory that contains `index.php`, which Apache serves. Use it instead of `command`.',
    ),
  data: z
    .union(
      [z.literal(true), listOf('must be a path', ownPath)],
      'must be true, or a list of the files and directories that contain data',
    )
    .optional()
    .describe(
      "Declares that the service stores [data](../guides/data.md). Such a service runs as a single replica and stays on its host, and its old instance stops before a new one starts. Any paths that you list are linked into `DATA_DIR`, so that they survive deploys. `~/` stands for the service's home directory.",
    ),
  public_data: listOf('must be a path', ownPath)
    .optional()
    .describe(
      'For a `static` or `php` service, the paths in `data` from which clients may download files. Scripts in these paths are never executed.',
    ),
  executable_data: listOf('must be a path', ownPath)
    .optional()
    .describe(
      'For a `php` service, the paths in `data` in which scripts are executed and other files are served, such as a plugin directory.',
    ),
  assets: line
    .min(1)
    .optional()
    .describe(
      "A directory of files that have content hashes in their names. During a deploy, each release also serves the other release's files from this directory, so that both old and new pages can load their assets.",
    ),
  secrets: z
    .record(
      text.regex(/^(\w[\w.-]*|(\/(?!\.\.?(\/|$))[\w.@-]+)+)$/, 'must be a name, or an absolute path'),
      text,
      'must be a map from names to values, such as { db-password: "${DB_PASSWORD}" }',
    )
    .optional()
    .describe(
      'Secret values to mount into a container as read-only files. Each key is either a file name in `/run/secrets` or an absolute path.',
    ),
}

/** The keys of a service that are settings of its pool. A name can still have variables here. */
export const POOL_KEYS = {
  ...PROTECTION_KEYS,
  client_limits: visitorLimits,
  redirect_from: listOf('must be a domain', line)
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
      `${files.at(-1)?.path} must set its own "name", or deploying it would replace the application in the base file`,
    )
  // Merged maps of hosts would bring staging to the hosts of production.
  const ownHead = substitute(Object.assign({}, ...heads), [], variables, report) as object
  const written = { ...(isRecord(merged.value) && merged.value), ...ownHead }
  assertNoProblems(problems)
  const { value, problems: wrong } = checkAgainst(ApplicationFileSchema, { ...merged, value: written })
  assertNoProblems(wrong)
  const checked = value as NonNullable<typeof value>
  const hosts = hostsOf(checked.hosts)
  if (hosts.length === 0) report(['hosts'], 'needs at least one host')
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
