/**
 * Parses the `muster.yaml` in an application's repository. It has the same settings as the agent's
 * configuration, plus the application's name and hosts. This file does no I/O.
 */
import validRange from 'semver/ranges/valid.js'
import * as z from 'zod'
import { PROTECTION_KEYS, clientLimits } from '../../balancer/haproxy/config/schema.ts'
import { formatSpellingHint, respellDomain, shell } from '../../base/tools/index.ts'
import { line, listOf, mapOf, settings, text } from '../../base/tools/schema.ts'
import {
  assertNoProblems,
  checkAgainstSchema,
  type ConfigProblem,
  mergeSources,
  type Path,
  type SettingsSource,
  substituteVariables,
  type Variables,
  parseYamlSource,
} from '../../config/index.ts'
import { service, type WrittenService } from '../../host/supervisor/schema.ts'
import { detectDataMounts, parseMount, filterWritableMounts } from '../../host/volumes/index.ts'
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
/**
 * The file with the values for the `${NAME}` references in `muster.yaml`. It never leaves the user's
 * machine.
 */
export const VARIABLES_FILE = '.env.muster'
/** The variable for which a deploy substitutes the application's host names. */
export const DOMAINS_VARIABLE = 'MUSTER_DOMAINS'

const destination = line.regex(/^[^\s-]\S*$/, 'must be an SSH destination, such as root@203.0.113.10')
const destinations = listOf('must be a host', destination)
/** A path that stays inside the repository. */
const repositoryPath = line.regex(
  /^(?![/-])(?!(.*\/)?\.\.(\/|$)).+$/,
  "must be a path inside the application's directory",
)

/** The version must be quoted, because YAML would read 3.10 as the number 3.1. */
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
  include: listOf('must be a path', repositoryPath)
    .prefault([])
    .describe('Files and directories to upload even though git ignores them.'),
})

const dockerBuild = settings({
  dockerfile: repositoryPath.default('Dockerfile').describe('The path of the Dockerfile.'),
  context: repositoryPath.default('.').describe('The directory that Docker uses as the build context.'),
  target: line.optional().describe('The Dockerfile stage to build. Default: the last stage.'),
  args: z.record(text, text).default({}).describe("Values for the Dockerfile's `ARG` instructions."),
})

/** The service settings that exist only in `muster.yaml`, and not in the agent's configuration. */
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
  build_env: listOf(
    'must be the name of an environment variable',
    text.regex(/^(\w+\*?|\*)$/, 'must be a name, or a prefix followed by *, such as VITE_*'),
  )
    .optional()
    .describe(
      'The [environment variables that the build command gets](../guides/environment-variables.md#change-a-variable-without-a-build), each as a name or as a prefix followed by `*`. Changing any other variable needs no new build. Default: all of them.',
    ),
  domains: listOf('must be a domain', line)
    .optional()
    .describe(
      'The domains that the service serves, each with an optional path. Muster sets up a pool, a port, routes and certificates for them.',
    ),
  static: repositoryPath
    .optional()
    .describe('A directory that nginx serves as a static site. Use it instead of `command`.'),
  spa: z
    .boolean('must be true or false')
    .optional()
    .describe(
      'Whether a `static` site without a `404.html` is a single-page application, which gets `index.html` for every page that has no file. With `false`, such a page answers 404. Default: `true`.',
    ),
  php: repositoryPath
    .optional()
    .describe(
      'The directory that contains `index.php`, which Apache serves. Use it instead of `command`.',
    ),
  data: z
    .union(
      [z.literal(true), listOf('must be a path', repositoryPath)],
      'must be true, or a list of the files and directories that contain data',
    )
    .optional()
    .describe(
      "Declares that the service stores [data](../guides/data.md). Such a service runs as a single replica and stays on its host, and its old instance stops before a new one starts. Any paths that you list are linked into `DATA_DIR`, so that they survive deploys. `~/` stands for the service's home directory.",
    ),
  public_data: listOf('must be a path', repositoryPath)
    .optional()
    .describe(
      'For a `static` or `php` service, the paths in `data` from which clients may download files. Scripts in these paths are never executed.',
    ),
  executable_data: listOf('must be a path', repositoryPath)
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

/**
 * The service settings that configure the service's pool. At this stage, a domain can still contain
 * `${NAME}` references.
 */
export const POOL_KEYS = {
  ...PROTECTION_KEYS,
  client_limits: clientLimits,
  redirect_from: listOf('must be a domain', line)
    .optional()
    .describe(PROTECTION_KEYS.redirect_from.description ?? ''),
}

export const ApplicationFileSchema = z.strictObject({
  ...head.shape,
  services: mapOf(service.in.extend({ ...APPLICATION_KEYS, ...POOL_KEYS })),
  backup,
  // These sections are validated later, for each host, once the application's prefix has been added to
  // the names in them.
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
  /** The host as it is passed to `ssh`, such as `root@203.0.113.10`. */
  readonly destination: string
  readonly name?: string | undefined
  readonly bind?: string | undefined
  readonly publicIp?: string | undefined
}

export interface ApplicationService extends DeclaredService {
  /** The SSH destinations of the hosts that run this service. */
  readonly hosts: readonly string[]
}

/**
 * The contents of the files in `packaging/servers`, by file name. `paths.sh` is prepended to both
 * scripts.
 */
export type ServerFiles = Readonly<
  Record<'static.sh' | 'nginx.conf' | 'php.sh' | 'apache.conf', string>
>

export interface ApplicationSpec extends Omit<z.output<typeof head>, 'hosts'> {
  readonly hosts: readonly HostSpec[]
  readonly services: readonly ApplicationService[]
  /**
   * The names of the services that store data and have no `hosts` setting. They run on the first host,
   * unless a restore moved them.
   */
  readonly floating: readonly string[]
  readonly backup: Backup
  /**
   * The versions of the languages that mise installs. Undefined until the hosts have been inspected, or
   * if apt provides all the languages.
   */
  readonly downloads?: Origin['downloads']
  /**
   * The commit from which this code was first deployed. Undefined until the hosts have been inspected.
   */
  readonly commit?: string | undefined
  /**
   * The salt for the names of secret files (see `Origin`). Undefined until the hosts have been
   * inspected.
   */
  readonly fileSalt?: string | undefined
  /**
   * True for a release that was built without `site`, the part of a release that contains only its
   * static sites. Those sites are then served from the full `app` part.
   */
  readonly lacksSitePart?: boolean
  /** True for a release without `Origin.isIsolated`. */
  readonly lacksIsolation?: boolean
  /**
   * The sections of `muster.yaml` that the agent's configuration also has (except `services`), as the
   * user wrote them.
   */
  readonly sections: Sections
  /**
   * Each service's pool settings (`POOL_KEYS`), as the user wrote them. `withSecrets` copies them into
   * the service's pool.
   */
  readonly poolSettings: Readonly<Record<string, WrittenPool>>
  /** The secret values, which must never appear in any output. `withSecrets` fills in this list. */
  readonly secrets: readonly string[]
  /**
   * The web server scripts and configuration files. Undefined until a deploy reads them, because
   * validating the settings doesn't need them.
   */
  readonly serverFiles?: ServerFiles
  /**
   * The paths of all `env_file` settings, including those that a later configuration file overrides.
   */
  readonly envFiles: readonly string[]
  /** The path of the file that is merged over `muster.yaml`, such as `staging.yaml`. */
  readonly secondFile: string | undefined
  readonly place: SettingsSource['place']
  /**
   * Returns true if the last configuration file doesn't set the setting at `path`, so that its value
   * comes from an earlier file. A list is treated as a single setting.
   */
  readonly isInherited: (path: Path) => boolean
}

/**
 * Parses an application's configuration files, merging each file over the previous ones. `${NAME}`
 * references are only replaced in the application-wide keys (`head`) and in lists of hosts, so that
 * commands that only connect to the hosts don't need any secrets.
 * @throws ConfigError listing all the problems that were found.
 */
export function readApplication(
  files: readonly { readonly path: string; readonly text: string }[],
  variables: Variables,
): ApplicationSpec {
  const sources = files.map(file =>
    parseYamlSource(file.path, file.text, [ApplicationFileSchema, FileSchema]),
  )
  const merged = mergeSources(sources)
  assertNoProblems(merged.problems)
  const problems: ConfigProblem[] = []
  const report = (path: Path, message: string) =>
    problems.push({
      path: path.join('.'),
      message: `${path.join('.')}: ${message}`,
      ...merged.place(path),
    })
  const heads = sources.map(({ value }) => pickKeys(value, isApplicationLevelKey))
  if (heads.length > 1 && [undefined, heads[0]?.['name']].includes(heads.at(-1)?.['name']))
    report(
      ['name'],
      `${files.at(-1)?.path} must set its own "name", or deploying it would replace the application in the base file`,
    )
  // These keys are replaced instead of merged, because merging the `hosts` maps would deploy staging to
  // the production hosts.
  const substitutedHead = substituteVariables(
    Object.assign({}, ...heads),
    [],
    variables,
    report,
  ) as object
  const written = { ...(isRecord(merged.value) && merged.value), ...substitutedHead }
  assertNoProblems(problems)
  const { value, problems: schemaProblems } = checkAgainstSchema(ApplicationFileSchema, {
    ...merged,
    value: written,
  })
  assertNoProblems(schemaProblems)
  const checked = value as NonNullable<typeof value>
  const hosts = toHostSpecs(checked.hosts)
  if (hosts.length === 0) report(['hosts'], 'needs at least one host')
  const allDestinations = hosts.map(host => host.destination)
  const find = (names: readonly string[], path: Path) =>
    (substituteVariables(names, path, variables, report) as string[]).flatMap(name => {
      const found = findHost(allDestinations, name)
      if (found === undefined)
        report(
          path,
          `${name} is not one of the application's hosts${formatSpellingHint(name, allDestinations)}`,
        )
      return found ?? []
    })
  const {
    services: writtenServices,
    backup: _,
    ...sections
  } = pickKeys(written, key => !isApplicationLevelKey(key))
  const floating: string[] = []
  const poolSettings: Record<string, WrittenPool> = {}
  const services = Object.entries(checked.services).map(([name, given]): ApplicationService => {
    const { hosts: own, build, domains, assets, php, data } = given
    const keys = (writtenServices as Record<string, unknown>)[name]
    const agentSettings: WrittenService = pickKeys(keys, key => Object.hasOwn(service.in.shape, key))
    poolSettings[name] = pickKeys(keys, key => Object.hasOwn(POOL_KEYS, key))
    const read = {
      name,
      build,
      buildEnv: given.build_env,
      domains: domains?.map(respellDomain),
      assets,
      static: given.static,
      spa: given.spa,
      php,
      data,
      publicData: given.public_data,
      executableData: given.executable_data,
      secrets: given.secrets,
      hasSettingsPart:
        (runsDatabase({ ...agentSettings, mounts: detectDataMounts(agentSettings) }) &&
          agentSettings.volumes?.some(each => each.startsWith('.'))) ||
        undefined,
      settings: agentSettings,
    }
    if (own !== undefined) return { ...read, hosts: find(own, ['services', name, 'hosts']) }
    if (hasData(read)) floating.push(name)
    return { ...read, hosts: hasData(read) ? allDestinations.slice(0, 1) : allDestinations }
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
  const packages = [...new Set([...checked.packages, ...services.flatMap(listWebServerPackages)])]
  const secondFile = files[1]?.path
  const place = merged.place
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
    envFiles: [...new Set(sources.flatMap(({ value }) => listEnvFiles(value)))],
    secondFile,
    place,
    isInherited,
  }
}

/**
 * Returns true if a service stores data, and therefore runs on a single host by default. Writable
 * volumes count as data, unless the service has a `schedule` or a `scale` setting. With `scale`, each
 * host may have its own separate volumes.
 */
export function hasData({ data, settings }: Pick<ApplicationService, 'data' | 'settings'>): boolean {
  const isSingle = settings.scale === undefined && settings.schedule === undefined
  return data !== undefined || (isSingle && listWritableVolumes(settings).length > 0)
}

/** Returns true if a service has a build command, and that command gets this environment variable. */
export function isBuildVariable({ build, buildEnv = ['*'] }: DeclaredService, name: string): boolean {
  const matches = (pattern: string) =>
    pattern.endsWith('*') ? name.startsWith(pattern.slice(0, -1)) : name === pattern
  return typeof build === 'string' && buildEnv.some(matches)
}

/** Returns the named volumes and the bind mount sources that a service writes to. */
export function listWritableVolumes({ volumes = [] }: WrittenService): string[] {
  return filterWritableMounts(volumes.map(parseMount)).map(({ volume }) => volume)
}

/**
 * Returns the values of a container's `secrets`, keyed by their absolute paths inside the container.
 */
export function mapSecretsToPaths({ secrets = {} }: DeclaredService): Record<string, string> {
  return Object.fromEntries(
    Object.entries(secrets).map(([key, value]) => [
      key.startsWith('/') ? key : `/run/secrets/${key}`,
      value,
    ]),
  )
}

/**
 * Returns the name of a service's pool without the application's prefix, or undefined if the service
 * has no pool.
 */
export function findPoolName({ name, domains, settings }: ApplicationService): string | undefined {
  return settings.pool ?? (domains && name)
}

/**
 * Returns the SSH destination in `all` that matches `name`, which may omit the user. Returns undefined
 * if none matches.
 */
export function findHost(all: readonly string[], name: string): string | undefined {
  return all.find(known => known === toSshDestination(name) || toHostLabel(known) === name)
}

/** Adds `ssh://` to a destination such as `root@example.org:2222`, because `ssh` needs that for a port. */
export function toSshDestination(host: string): string {
  return /^([^@/]*@)?([^:@/]+|\[[^\]]+\]):\d+$/.test(host) ? `ssh://${host}` : host
}

/** Returns an SSH destination without its `ssh://` scheme and user name. */
export function toHostLabel(host: string): string {
  return host.replace(/^(ssh:\/\/)?([^@]*@)?/, '')
}

/**
 * Returns the `--file` option to append to a suggested command, or an empty string if only
 * `muster.yaml` is used. Without the option, a command suggested for staging would act on production.
 */
export function formatFileOption({ secondFile }: Pick<ApplicationSpec, 'secondFile'>): string {
  return secondFile === undefined ? '' : shell` --file ${secondFile}`
}

/** Returns all the strings in a value, searching nested objects and arrays. */
export function collectStrings(value: unknown): string[] {
  if (typeof value === 'string') return [value]
  return typeof value === 'object' && value !== null ? Object.values(value).flatMap(collectStrings) : []
}

/** Returns the apt packages for the web server that a `php` or `static` service needs. */
function listWebServerPackages({ php, static: site }: DeclaredService): string[] {
  if (php !== undefined) return ['apache2-bin', 'libapache2-mod-php', 'media-types']
  return site === undefined ? [] : ['nginx']
}

function toHostSpecs(hosts: z.output<typeof head>['hosts']): HostSpec[] {
  if (Array.isArray(hosts))
    return [...new Set(hosts.map(toSshDestination))].map(host => ({ destination: host }))
  return Object.entries(hosts).map(([host, own]) => {
    return {
      destination: toSshDestination(host),
      name: own?.node?.name,
      bind: own?.cluster?.bind,
      publicIp: own?.public_ip,
    }
  })
}

function listEnvFiles(file: unknown): string[] {
  const services = isRecord(file) && isRecord(file['services']) ? Object.values(file['services']) : []
  const paths = services.flatMap(service => (isRecord(service) ? service['env_file'] : []))
  return paths.filter(path => typeof path === 'string')
}

function isApplicationLevelKey(key: string): boolean {
  return Object.hasOwn(head.shape, key)
}

/**
 * Returns a copy of an object with only the keys that `isWanted` accepts, or an empty object if `value`
 * is not an object.
 */
function pickKeys(value: unknown, isWanted: (key: string) => boolean): Record<string, unknown> {
  const entries = isRecord(value) ? Object.entries(value) : []
  return Object.fromEntries(entries.filter(([key]) => isWanted(key)))
}
