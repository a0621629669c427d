/**
 * Substitutes the secrets into an application's settings, and validates the result. This file does no
 * I/O.
 */
import { isDeepStrictEqual } from 'node:util'
import {
  describeReadFailure,
  formatSpellingHint,
  hasCode,
  hostOf,
  parseEnvFile,
  respellDomain,
} from '../../base/tools/index.ts'
import { getApplicationPrefix, toShortName } from '../../cluster/tags/tags.ts'
import {
  assertNoProblems,
  checkAgainstSchema,
  type ConfigProblem,
  EMPTY_SOURCE,
  type Path,
  substituteVariables,
  type Variables,
} from '../../config/index.ts'
import { FileSchema } from '../../config/schema.ts'
import { isRecord } from '../../config/settings.ts'
import { pairs } from '../../host/supervisor/index.ts'
import {
  DATA_DIR,
  detectDataMounts,
  isDatabaseServerMount,
  isWithin,
  normalizePath,
} from '../../host/volumes/index.ts'
import {
  listDataPaths,
  isContainer,
  isDatabase,
  splitReleaseOnlySettings,
  listVolumeUses,
} from '../../replicas/applications/index.ts'
import type { Release, Sections } from '../../replicas/applications/schema.ts'
import { toAddressVariableNames, hasAddress } from '../file/addresses.ts'
import {
  type ApplicationService,
  type ApplicationSpec,
  DOMAINS_VARIABLE,
  POOL_KEYS,
  findPoolName,
  collectStrings,
  listWritableVolumes,
} from '../file/file.ts'
import { checkPaths } from '../file/paths.ts'
import { buildHostRelease } from './release.ts'

type Settings = Record<string, unknown>
type Report = (path: Path, message: string) => void

/** A secret whose environment variable is not set on the user's machine. */
export interface UnsetVariable {
  readonly variable: string
  /**
   * The path of the setting that needs the secret, such as
   * `['services', 'web', 'env', 'DATABASE_URL']`.
   */
  readonly setting: readonly string[]
}

/** The variables that an env file may refer to without defining them, because a deploy sets them. */
export const DEFERRED_NAME = /^(DATA_DIR|MUSTER_DOMAINS|\w+_SERVICE_(HOST|PORT))$/

const PASSWORD_LENGTH_MIN = 12
const ANY_HOST = { ip: '10.0.0.1', stateDir: '/var/lib/muster', isBalancer: true }

/**
 * Replaces the `${NAME}` references in `env`, `secrets`, `domains`, `basic_auth`, `redirect_from`,
 * `failover.env`, `backup` and `notify`, reads each `env_file`, and validates all settings.
 * @param readText Reads a file, given its path relative to `muster.yaml`.
 * @returns The application with its secrets, and a list of the secrets that are not set. If that list
 *   isn't empty, the application is not fully validated and must not be deployed.
 * @throws ConfigError listing all the problems that were found.
 */
export function withSecrets(
  application: ApplicationSpec,
  variables: Variables,
  readText: (path: string) => string,
): { readonly application: ApplicationSpec; readonly unset: readonly UnsetVariable[] } {
  const problems: ConfigProblem[] = []
  const report: Report = (path, message) =>
    problems.push({
      path: path.join('.'),
      message: `${path.join('.')}: ${message}`,
      ...application.place(path),
    })
  // Secrets are not inherited from the base file, so that a staging environment can't accidentally get
  // the production database.
  const refuseInherited = (path: Path) => {
    if (application.isInherited(path))
      report(
        path,
        `${application.name} does not inherit secrets. Set this secret in the file that you pass with -f, either to a new value or to the value in the base file`,
      )
  }
  const secrets: string[] = []
  const unset: UnsetVariable[] = []
  const reportSecret = (path: Path, message: string, variable?: string) =>
    variable === undefined ? report(path, message) : unset.push({ variable, setting: path.map(String) })
  // Leave references to these environment variables in place. `withAddresses` and
  // `buildServiceSettings` replace them later, once the hosts are known.
  const deferredNames = [
    'DATA_DIR',
    DOMAINS_VARIABLE,
    ...application.services.filter(hasAddress).flatMap(toAddressVariableNames),
  ]
  const substitutions = new Proxy(variables, {
    get: (all, name: string) => (deferredNames.includes(name) ? `\${${name}}` : all[name]),
  })
  const substituteSecrets = (value: unknown, path: Path, name: string) => {
    const used: string[] = []
    const replaced = substituteVariables(value, path, substitutions, reportSecret, found => {
      if (!deferredNames.includes(found.slice(2, -1))) used.push(found)
    })
    if (used.length > 0) refuseInherited([...path, name])
    secrets.push(...used)
    return replaced as Settings
  }
  const substituteAllSecrets = (values: object, ...path: string[]) =>
    Object.assign(
      {},
      ...Object.entries(values).map(
        ([name, text]) => text && substituteSecrets({ [name]: text }, path, name),
      ),
    )
  const substituteDomains = (written: unknown, path: Path): unknown => {
    if (Array.isArray(written))
      return written.map((each, index) => substituteDomains(each, [...path, index]))
    const domain = substituteVariables(written, path, variables, report)
    return typeof domain === 'string' ? respellDomain(domain) : domain
  }
  const services = application.services.map(service => {
    const at = (key: string) => ['services', service.name, key]
    const { env_file, environment, env, ...others } = service.settings
    const all: Record<string, string> = {}
    for (const path of [env_file ?? []].flat())
      try {
        Object.assign(all, parseEnvFile(readText(path), path, { deferred: DEFERRED_NAME }))
      } catch (failure) {
        report(
          at('env_file'),
          hasCode(failure, 'ENOENT')
            ? `there is no ${path} on your machine`
            : describeReadFailure(path, failure),
        )
      }
    if (env_file !== undefined) refuseInherited(at('env_file'))
    secrets.push(...Object.values(all))
    for (const [key, given] of Object.entries({ environment, env }))
      for (const [name, text] of Object.entries(pairs.parse(given) ?? {}))
        Object.assign(all, substituteSecrets({ [name]: text }, at(key), name))
    const written = collectStrings([environment, env])
    const isUsed = (name: string) => written.some(text => text.includes(`\${${name}}`))
    for (const other of application.services.filter(each => !hasAddress(each)))
      if (toAddressVariableNames(other).some(isUsed))
        report(
          at('env'),
          `${other.name} has no address. A service only has an address if it has a "port", lists exactly one host in "hosts", and does not use "domains" or "scale"`,
        )
    if (isContainer(service) && Object.values(all).some(text => text.includes('${DATA_DIR}')))
      report(at('env'), 'a container has no DATA_DIR. Use "volumes" instead')
    const domains = substituteDomains(service.domains, at('domains')) as string[] | undefined
    checkService(service, (key, message) => report(key === '' ? at(key).slice(0, 2) : at(key), message))
    const files = service.secrets && {
      ...service.secrets,
      ...substituteAllSecrets(service.secrets, ...at('secrets')),
    }
    if (collectStrings(files).some(text => deferredNames.some(name => text.includes(`\${${name}}`))))
      report(at('secrets'), 'DATA_DIR and service addresses can only be used in "env"')
    return { ...service, domains, secrets: files, settings: { ...others, env: all } }
  })
  const hostNames = listHostNames(services)
  for (const { env } of services.map(({ settings }) => settings))
    for (const [name, text] of Object.entries(env))
      env[name] = text.replaceAll(`\${${DOMAINS_VARIABLE}}`, hostNames)
  checkPaths(application, report)
  checkVolumeConflicts(services, report)
  const sections = mergePoolSettings(application, report, (key, value, path) => {
    if (key === 'redirect_from') return substituteDomains(value, path)
    if (key !== 'basic_auth' || !isRecord(value)) return value
    const users = Object.keys(value).map(user => substituteSecrets({ [user]: value[user] }, path, user))
    return Object.assign({}, ...users)
  })
  const failover = sections.balancer?.failover
  if (isRecord(failover?.env)) {
    const path = ['balancer', 'failover', 'env']
    const all = Object.entries(failover.env).map(([name, text]) =>
      substituteSecrets({ [name]: text }, path, name),
    )
    sections.balancer = {
      ...sections.balancer,
      failover: { ...failover, env: Object.assign({}, ...all) },
    }
  }
  if (typeof sections['notify'] === 'string') {
    // Escape the `NOTIFY_*` environment variables so that they aren't substituted here, because the
    // agent sets them for each notification.
    const escaped = sections['notify'].replaceAll(/\$+(?=\{?NOTIFY_)/g, () => '$$')
    const used: string[] = []
    sections['notify'] = substituteVariables(escaped, ['notify'], variables, reportSecret, value =>
      used.push(value),
    )
    secrets.push(...used)
    // The agent takes these values out of the command again before it runs it.
    if (used.length > 0) sections['notify_secrets'] = used
  }
  const { repository, password, env } = application.backup
  const backup = {
    ...application.backup,
    ...substituteAllSecrets({ repository, password }, 'backup'),
    env: substituteAllSecrets(env, 'backup', 'env'),
  }
  if (unset.length === 0)
    checkBackupSettings({ ...application, backup }, (key, message) => report(['backup', key], message))
  assertNoProblems(problems)
  const complete = { ...application, backup, sections, services, secrets }
  if (unset.length > 0) return { application: complete, unset }
  const hosts = application.hosts.map(({ destination }) => ({ ...ANY_HOST, destination }))
  for (const host of hosts)
    assertValidRelease(
      application,
      buildHostRelease(complete, host, hosts, part => part),
    )
  return { application: complete, unset }
}

/** Lists the services' host names with commas. As in Django and Rails, `.a.org` stands for `*.a.org`. */
function listHostNames(services: readonly ApplicationService[]): string {
  const names = services.flatMap(({ domains = [] }) => domains.map(hostOf))
  return [...new Set(names)].flatMap(name => name.replace(/^\*/, '') || []).join()
}

/**
 * Returns the configuration sections, with each service's pool settings (`POOL_KEYS`) moved into its
 * pool. Only load balancers get the `balancer` section, so the other hosts never receive a pool's
 * passwords.
 * @param substituteValue Replaces the `${NAME}` references in a pool setting.
 */
function mergePoolSettings(
  { sections, services, poolSettings }: ApplicationSpec,
  report: Report,
  substituteValue: (key: string, written: unknown, path: Path) => unknown,
): { -readonly [Key in keyof Sections]: Sections[Key] } {
  const { balancer } = sections
  const pools = { ...balancer?.pools }
  const move = (settings: unknown, path: Path, pool: string | undefined) => {
    for (const [key, written] of Object.entries(isRecord(settings) ? settings : {})) {
      if (!Object.hasOwn(POOL_KEYS, key)) continue
      const value = substituteValue(key, written, [...path, key])
      const other = path[0] === 'services' ? pools[pool ?? '']?.[key] : undefined
      if (pool === undefined)
        report([...path, key], 'needs "domains", because it only applies to requests')
      else if (other !== undefined && !isDeepStrictEqual(other, value))
        report(
          [...path, key],
          `pool ${pool} already has a different value for this setting; set it in one place only`,
        )
      else pools[pool] = { ...pools[pool], [key]: value }
    }
  }
  for (const [pool, settings] of Object.entries(pools))
    move(settings, ['balancer', 'pools', pool], pool)
  for (const service of services)
    move(poolSettings[service.name], ['services', service.name], findPoolName(service))
  return { ...sections, ...(Object.keys(pools).length > 0 && { balancer: { ...balancer, pools } }) }
}

function checkService(
  service: ApplicationService,
  report: (key: string, message: string) => void,
): void {
  const { build, assets, hosts, data, settings } = service
  const { image, command, user, port } = settings
  const server = (['static', 'php'] as const).find(key => service[key] !== undefined)
  if (
    server !== undefined &&
    (isContainer(service) || [command, service.static, service.php].filter(Boolean).length > 1)
  )
    report(
      server,
      'makes Muster start a web server for this service. Remove "command", "image" or the Dockerfile, and use only one of "static" and "php"',
    )
  if (server !== undefined && findPoolName(service) === undefined) report(server, 'needs "domains"')
  checkDataSettings(service, server, report)
  if (image !== undefined && build !== undefined)
    report('build', '"build" and "image" cannot be used together')
  if (service.spa !== undefined && server !== 'static') report('spa', 'needs "static"')
  if (service.buildEnv !== undefined && typeof build !== 'string')
    report('build_env', 'needs a "build" command. A Dockerfile only gets the values in build.args')
  if (!isContainer(service) && (command ?? server) === undefined)
    report(
      '',
      '"command" is missing. A service needs "command", "static", "php", "image", or a Dockerfile in "build"',
    )
  if (!isContainer(service) && service.secrets !== undefined)
    report('secrets', 'only applies to containers. Pass secrets to a process in "env"')
  if (!isContainer(service) && user !== undefined)
    report('user', 'every application runs as its own user, which cannot be changed; remove this line')
  if (isContainer(service) && findPoolName(service) !== undefined && port === undefined)
    report('', '"port" is missing. Set it to the port on which the container listens')
  if (assets !== undefined && (image !== undefined || assets.startsWith('/') !== isContainer(service)))
    report(
      'assets',
      'must be a directory in the code or, with a Dockerfile, an absolute path in the image',
    )
  if (settings.schedule !== undefined && service.domains !== undefined)
    report('domains', 'a service with a "schedule" cannot receive requests')
  if ((isDatabase(service) || data !== undefined) && hosts.length !== 1)
    report('hosts', 'a service that stores data runs on one host; list exactly one host in "hosts"')
}

function checkDataSettings(
  service: ApplicationService,
  server: 'static' | 'php' | undefined,
  report: (key: string, message: string) => void,
): void {
  const { data, publicData, executableData, settings } = service
  if (data !== undefined && settings.scale !== undefined)
    report('scale', 'a service with "data" can only have one replica; remove this line')
  if (
    data !== undefined &&
    isContainer(service) &&
    (data !== true || listWritableVolumes(settings).length === 0)
  )
    report('data', 'a container keeps its data in "volumes", such as [data:/app/data]')
  if (listDataPaths(service).some(path => /^([.~]\/?$|\/)/.test(path)))
    report('data', 'must list files or directories inside the code directory, not the whole directory')
  if (publicData !== undefined && server === undefined) report('public_data', 'needs "static" or "php"')
  if (executableData !== undefined && server !== 'php') report('executable_data', 'needs "php"')
  for (const [key, paths = []] of Object.entries({
    public_data: publicData,
    executable_data: executableData,
  }))
    for (const path of paths)
      if (typeof data !== 'object' || !data.some(directory => isWithin(directory, path)))
        report(
          key,
          `${path} is not listed in this service's "data", and is not inside a path listed there`,
        )
}

function checkBackupSettings(
  { backup, services }: ApplicationSpec,
  report: (key: string, message: string) => void,
): void {
  const { repository, password } = backup
  const known = listVolumeUses(services).map(({ name }) => name)
  for (const key of ['exclude', 'include'] as const)
    for (const name of backup[key])
      if (!known.includes(normalizePath(name)))
        report(key, `no service uses the volume ${name}${formatSpellingHint(name, known)}`)
  if (repository === undefined ? password !== undefined : !/^\w+:./.test(repository))
    report('repository', 'must be a location outside the hosts, such as s3:s3.example.com/shop')
  else if (repository !== undefined && !password)
    report(
      'repository',
      'needs "password", such as ${BACKUP_PASSWORD}. Choose a long one, and keep a copy somewhere other than your machine',
    )
  else if (password !== undefined && password.length < PASSWORD_LENGTH_MIN)
    report(
      'password',
      `needs at least ${PASSWORD_LENGTH_MIN} characters, because anyone who can read the backup repository can try to guess the password offline. To generate a strong one: muster keygen`,
    )
}

function checkVolumeConflicts(services: readonly ApplicationService[], report: Report): void {
  const servers = services.flatMap(({ name, hosts, settings }) =>
    detectDataMounts(settings)
      .filter(isDatabaseServerMount)
      .map(({ volume: source }) => ({ name, hosts, source })),
  )
  for (const { name, hosts, source } of servers) {
    const first = servers.find(
      other => other.source === source && other.hosts.some(host => hosts.includes(host)),
    )
    if (first && first.name !== name)
      report(
        ['services', name, 'volumes'],
        `${first.name} runs a database server on ${source}, and a second server would destroy the data. Use another volume, or mount this one read-only with :ro`,
      )
  }
  for (const { name, settings } of services)
    if (detectDataMounts(settings).some(({ volume }) => volume === DATA_DIR))
      report(
        ['services', name, 'volumes'],
        `${DATA_DIR} is reserved for the volume of services that run as processes; choose another name`,
      )
}

/**
 * Validates the settings that one host gets for a release against the schema of the agent's
 * configuration.
 * @throws ConfigError with problems that point to the lines that the user wrote in `muster.yaml`.
 */
function assertValidRelease(application: ApplicationSpec, release: Release): void {
  const { settings } = splitReleaseOnlySettings(release.settings)
  const toWrittenPath = (path: Path): Path => {
    const own = path.map(key =>
      getApplicationPrefix(String(key)) === application.name ? toShortName(String(key)) : key,
    )
    const [section, pools, pool, key = ''] = own.map(String)
    const service = application.services.find(
      each =>
        findPoolName(each) === pool &&
        (key === 'domains' ? each.domains : application.poolSettings[each.name]?.[key]) !== undefined,
    )
    if (section !== 'balancer' || pools !== 'pools' || service === undefined) return own
    const isOnlyDomain = key === 'domains' && service.domains?.length === 1
    return ['services', service.name, ...own.slice(3, isOnlyDomain ? 4 : undefined)]
  }
  const place = (path: Path, wrongKey?: string) => application.place(toWrittenPath(path), wrongKey)
  const source = { ...EMPTY_SOURCE, value: settings, place, toWrittenPath }
  // The load balancer's settings are only partly validated here, because they can depend on settings
  // that the host's operator made. Each host validates them fully later.
  assertNoProblems(checkAgainstSchema(FileSchema, source, true).problems)
  assertNoProblems(
    checkAgainstSchema(FileSchema, { ...source, value: { services: settings.services } }).problems,
  )
}
