import { isIPv6 } from 'node:net'
import * as z from 'zod'
import { messageOf, NotTextError, findClosestMatch } from '../base/tools/index.ts'
import { getApplicationPrefix } from '../cluster/tags/tags.ts'
import { checkAgainstSchema } from './check.ts'
import {
  COMMAND_SERVICE,
  COMMAND_VARIABLES,
  buildCommandServiceDefaults,
  buildCommandSource,
} from './command.ts'
import { type CompleteSettings, completeSettings } from './complete.ts'
import { type HostAccess, systemHostAccess } from './drivers/host-access.ts'
import { service } from '../host/supervisor/schema.ts'
import { type ReleaseSets, readReleaseSets, type Tenancy } from './release-sets.ts'
import { assertNoProblems, type ConfigProblem, type ProblemReporter } from './problems.ts'
import { checkPathsUsedByRoot } from './root-paths.ts'
import { FileSchema } from './schema.ts'
import { resolvePath, resolvePaths } from './schema-walk.ts'
import {
  isRecord,
  setAtPath,
  type Setting,
  SETTINGS,
  parseSettingValue,
  toEnvVariableName,
} from './settings.ts'
import { readServicesDirSource } from './services-dir.ts'
import { mergeSources, describeReplacedLists, parseSerfSource, parseYamlSource } from './source.ts'
import { EMPTY_SOURCE, parseYamlOrJson, type SettingsSource } from './text-file.ts'
import type { Variables } from './variables.ts'

/** The file that is read if it exists and no other file is given. */
export const DEFAULT_FILE = '/etc/muster/muster.yaml'

export interface ConfigInput {
  /** Files and directories, in the order of the command line. */
  readonly files?: readonly { readonly kind: 'file' | 'dir'; readonly path: string }[]
  /**
   * The values of each command-line flag, keyed by its name without the leading dash. A repeatable flag
   * can have several values.
   */
  readonly flags?: Readonly<Record<string, readonly string[]>>
  /** The environment variables. Settings are read from those whose names begin with `MUSTER_`. */
  readonly env?: Variables
  /**
   * A program and its arguments, which run as the service `web`. In a container, this is the image's
   * `CMD`.
   */
  readonly command?: readonly string[]
  /** The user that runs `command`, unless `MUSTER_USER` or a file names one. Default: the agent's user. */
  readonly commandUser?: string
  /** Returns the contents of a configuration file. By default, the file is read from disk. */
  readonly textOf?: (path: string) => string
  /**
   * The releases of each application. Defaults to the releases in `state_dir` whose deploys were
   * completed.
   */
  readonly releaseSets?: ReleaseSets
  /** Replaces the defaults of `state_dir` and `run_dir`. */
  readonly dirs?: { readonly state: string; readonly run: string }
}

/** The agent's validated and frozen settings, with all defaults filled in. */
export interface AgentConfig extends CompleteSettings {
  /**
   * The name of the service that runs `ConfigInput.command`. The agent prints this service's output
   * unchanged, and exits when the service has failed permanently.
   */
  readonly mainService: string | undefined
  /** Warnings to log, for example about settings that have no effect. */
  readonly warnings: readonly string[]
  /** The releases whose settings were merged into this configuration, keyed by application. */
  readonly releaseSets: ReleaseSets
  readonly tenants: Readonly<Record<string, Tenancy>>
  /** The secret values in the releases of `releaseSets`. */
  readonly secrets: readonly string[]
  /** The secret values that `notify` may contain. */
  readonly notifySecrets: readonly string[]
  /** The paths of the configuration files, in the order in which they were read. */
  readonly files: readonly string[]
  /** The contents of `files` and of each `env_file`, by path. */
  readonly texts: Readonly<Record<string, string>>
  /**
   * The settings that the user wrote, and a function that returns where each was set, such as
   * `muster.yaml:12:3` or `-join`.
   */
  readonly origin: {
    readonly settings: object
    readonly whereIs: (path: string) => string | undefined
  }
}

/**
 * Loads and validates the settings from files, environment variables and flags. Flags override
 * environment variables, which override files.
 * @throws ConfigError that lists all the problems.
 */
export function loadConfig(input: ConfigInput, host: HostAccess = systemHostAccess): AgentConfig {
  const { command = [] } = input
  const { operatorSources, fileSources, files, texts, problems } = readOperatorSources(input, host)
  const operatorSettings = mergeSources(operatorSources).value
  const directories = readServicesDirSource(operatorSettings, host)
  const {
    releaseSets,
    leftOut,
    tenants,
    applications,
    secrets,
    notifySecrets,
    sources: releases,
  } = readReleaseSets(operatorSettings, input.releaseSets)
  const sources = [...releases, directories, ...operatorSources]
  // Validate each source on its own, because an invalid value is an error even if a later source
  // overrides it.
  problems.push(...sources.flatMap(validateSource))
  const all = mergeSources(sources)
  // The operator can override the settings of an application's service. Ignore such settings while the
  // application doesn't run, because they would be a service without a command.
  const overrides = listServicesWithoutCommand(all).filter(name =>
    leftOut.includes(getApplicationPrefix(name)),
  )
  const merged = withoutServices(all, [...directories.down, ...overrides])
  problems.push(
    ...listServicesWithoutCommand(merged).map(name => describeMissingCommand(name, merged)),
    ...operatorSources.flatMap(findPreDeploySettings),
  )
  assertNoProblems(problems)
  const { value: settings, problems: conflicts } = checkAgainstSchema(FileSchema, merged)
  assertNoProblems(conflicts)
  const warnings = [...merged.warnings, ...describeReplacedLists(fileSources)]
  const report: ProblemReporter = {
    problem(path, message) {
      problems.push({ path, message: `${path}: ${message}`, ...merged.place(path.split('.')) })
    },
    warn: sentence => warnings.push(sentence),
  }
  const readEnvFile: HostAccess['readEnvFile'] = (path, user) =>
    (texts[path] = host.readEnvFile(path, user))
  const checked = settings as NonNullable<typeof settings>
  const config = completeSettings(checked, { ...host, readEnvFile }, report)
  checkPathsUsedByRoot(config, files, host, report)
  assertNoProblems(problems)
  const userSettings = withoutDefaults(settings, merged.value) as object
  const whereIs = (path: string) => merged.place(path.split('.'))?.where
  const mainService = command.length === 0 ? undefined : COMMAND_SERVICE
  return freezeDeep({
    ...config,
    balancer: config.balancer && {
      ...config.balancer,
      writtenSettings: listKeyPaths(
        isRecord(operatorSettings) ? operatorSettings['balancer'] : undefined,
      ),
      fixedTimeouts: listKeyPaths(isRecord(merged.value) ? merged.value['balancer'] : undefined)
        .map(path => path.join('.'))
        .filter(path => /\.(?:timeouts\.connect|check\.timeout)$/.test(path)),
    },
    services: config.services.map(spec => ({
      ...spec,
      ...applications.get(spec.replicaOf ?? spec.name),
    })),
    releaseSets,
    tenants,
    secrets,
    notifySecrets,
    mainService,
    warnings,
    files,
    texts,
    origin: { settings: userSettings, whereIs },
  })
}

/**
 * Returns the state and run directories and Docker's settings, without reading anything in those
 * directories. Works even if the rest of the configuration is invalid.
 * @returns undefined if the setting of a directory is invalid itself
 */
export function locateDirectories(input: ConfigInput, host: HostAccess = systemHostAccess) {
  const keepDirectories = (text: string) => text.match(/^(state|run)_dir:.*/gm)?.join('\n') ?? '{}'
  const textOf = (path: string) => {
    try {
      const text = host.readText(path)
      return parseYamlOrJson(path, text).problems.length === 0 ? text : keepDirectories(text)
    } catch (failure) {
      if (failure instanceof NotTextError) return keepDirectories(failure.salvage())
      throw failure
    }
  }
  const { value } = mergeSources(readOperatorSources({ ...input, textOf }, host).operatorSources)
  const { state_dir, run_dir, docker } = FileSchema.shape
  return z.object({ state_dir, run_dir, docker: docker.optional().catch(undefined) }).safeParse(value)
    .data
}

/** Lists the `env_file` paths in the operator's files, even if the rest of the configuration is invalid. */
export function listEnvFiles(input: ConfigInput, host: HostAccess = systemHostAccess) {
  const { value } = mergeSources(readOperatorSources(input, host).operatorSources)
  const { env_file, user, image } = service.in.shape
  const services = z.record(z.string(), z.object({ env_file, user, image }).catch({}))
  return Object.values(z.object({ services }).safeParse(value).data?.services ?? {}).flatMap(each =>
    (each.env_file ?? []).map(path => ({
      path,
      user: each.image === undefined ? each.user : undefined,
    })),
  )
}

/** Reads the defaults, files, environment variables and flags, in the order in which they override. */
function readOperatorSources(input: ConfigInput, host: HostAccess) {
  const { textOf = (path: string) => host.readText(path), command = [] } = input
  const texts: Record<string, string> = {}
  const problems: ConfigProblem[] = []
  const files = listConfigFiles(input, host, problems)
  const workingDirectory = host.workingDirectory()
  const env = withDockerSecrets(input.env ?? {}, host, problems)
  const isLikeSerf = files.length === 0 && command.length === 0
  const defaults = {
    ...buildCommandServiceDefaults(command, env, input.commandUser),
    ...(input.dirs && { state_dir: input.dirs.state, run_dir: input.dirs.run }),
    // An agent that is started without a configuration file or a command acts as a replacement for
    // HashiCorp's Serf. Serf has no port for API requests from other agents, so that port is off by
    // default.
    ...(isLikeSerf && { api: { peer_port: false } }),
  }
  const fileSources = files.map(path => {
    const read = () => (texts[path] = textOf(path))
    return readFileSource(path, read, host, problems)
  })
  const operatorSources = [
    withAbsolutePaths({ ...EMPTY_SOURCE, value: defaults }, workingDirectory),
    ...fileSources,
    withAbsolutePaths(buildEnvironmentSource(env), workingDirectory),
    buildCommandSource(command, env),
    withAbsolutePaths(buildFlagSource(input.flags ?? {}), workingDirectory),
  ].map(source => withIpAddresses(source, host))
  return { operatorSources, fileSources, files, texts, problems }
}

/**
 * Reloads a configuration with different releases. It reuses the file contents from the current
 * configuration instead of reading the operator's files again, so that a deploy neither fails because
 * of a mistake in them nor applies a half-finished edit.
 * @throws ConfigError if the resulting configuration is invalid.
 */
export function reloadWithReleaseSets(
  input: ConfigInput,
  { texts }: AgentConfig,
  releaseSets: ReleaseSets,
  host: HostAccess = systemHostAccess,
): AgentConfig {
  const textOf = (path: string) => texts[path] ?? '{}'
  return loadConfig(
    { ...input, releaseSets, textOf },
    { ...host, readEnvFile: path => texts[path] ?? '' },
  )
}

/**
 * Caches the values that `validateSource` found to be valid, because every deploy would otherwise
 * validate the unchanged settings of all other applications again.
 */
const validValues = new WeakSet<object>()

function validateSource(source: SettingsSource): readonly ConfigProblem[] {
  const { value } = source
  if (isRecord(value) && validValues.has(value)) return source.problems
  const { problems } = checkAgainstSchema(FileSchema, source, true)
  if (isRecord(value) && problems.length === 0) validValues.add(value)
  return problems
}

/**
 * Lists the services that have neither `command` nor `image`. Pass the merged sources, because a service
 * can have its command in one source, and its other settings in another.
 */
function listServicesWithoutCommand({ value }: SettingsSource): string[] {
  const { services } = value as { readonly services?: unknown }
  return Object.entries(isRecord(services) ? services : {}).flatMap(([name, service]) =>
    !isRecord(service) || 'command' in service || 'image' in service ? [] : name,
  )
}

function describeMissingCommand(name: string, { place }: SettingsSource): ConfigProblem {
  const path = ['services', name]
  const message = `${path.join('.')}: "command" is missing. A service needs either a "command" or an "image"`
  return { path: path.join('.'), message, ...place(path) }
}

/**
 * Reports `pre_deploy` settings in the agent's configuration, where they would have no effect because
 * only a deploy uses them.
 */
function findPreDeploySettings({ value, place }: SettingsSource): ConfigProblem[] {
  const services = isRecord(value) ? value['services'] : undefined
  return Object.entries(isRecord(services) ? services : {}).flatMap(([name, service]) =>
    ['pre_deploy', 'pre_deploy_timeout'].flatMap(key => {
      if (!isRecord(service) || !(key in service)) return []
      const path = ['services', name, key]
      const message = `${path.join('.')}: this setting only works with "muster deploy", so it belongs in an application's muster.yaml. On a manually configured host, run the command yourself before you restart the service`
      return { path: path.join('.'), message, ...place(path) }
    }),
  )
}

function withoutServices(source: SettingsSource, names: readonly string[]): SettingsSource {
  const { services } = source.value as { readonly services?: object }
  if (names.length === 0 || !isRecord(services)) return source
  const others = Object.entries(services).filter(([name]) => !names.includes(name))
  return { ...source, value: { ...(source.value as object), services: Object.fromEntries(others) } }
}

/**
 * Returns the key path of every value. An array counts as a single value, and keys without a value are
 * omitted.
 */
function listKeyPaths(value: unknown): string[][] {
  if (!isRecord(value)) return value == null ? [] : [[]]
  return Object.entries(value).flatMap(([key, inner]) =>
    listKeyPaths(inner).map(path => [key, ...path]),
  )
}

/** Keeps only the settings that the user has written. */
function withoutDefaults(settings: unknown, written: unknown): unknown {
  if (!isRecord(written) || !isRecord(settings)) return settings
  const keys = Object.keys(written)
  return Object.fromEntries(keys.map(key => [key, withoutDefaults(settings[key], written[key])]))
}

function withAbsolutePaths(source: SettingsSource, directory: string): SettingsSource {
  return { ...source, value: resolvePaths(source.value, [FileSchema], directory) }
}

/**
 * Matches a host name, with or without a port. `localhost` is excluded because the schema accepts it
 * without a DNS lookup.
 */
const HOST_NAME = /^(?!localhost\b)([A-Za-z][\w.-]*)(:\d+)?$/

/**
 * Resolves host names in `cluster.bind`, `advertise` and `rpc` to IP addresses. HashiCorp's Serf
 * accepts host names in these settings, so Muster does too.
 */
function withIpAddresses(source: SettingsSource, hostAccess: HostAccess): SettingsSource {
  const { cluster } = source.value as { readonly cluster?: unknown }
  if (!isRecord(cluster)) return source
  const replaced = { ...cluster }
  for (const key of ['bind', 'advertise', 'rpc']) {
    const text = cluster[key]
    const [, host, port = ''] = (typeof text === 'string' && HOST_NAME.exec(text)) || []
    const ip = host === undefined ? undefined : hostAccess.ipOf(host)
    if (ip !== undefined) replaced[key] = isIPv6(ip) && port !== '' ? `[${ip}]${port}` : `${ip}${port}`
  }
  return { ...source, value: { ...(source.value as object), cluster: replaced } }
}

function listConfigFiles(input: ConfigInput, host: HostAccess, problems: ConfigProblem[]): string[] {
  const { files = [], env = {} } = input
  if (files.length > 0)
    return files.flatMap(({ kind, path }) =>
      kind === 'file' ? [path] : listFilesInDirectory(path, host, problems),
    )
  const path = env['MUSTER_CONFIG_FILE']
  if (path !== undefined && path !== '') return [path]
  return host.exists(DEFAULT_FILE) ? [DEFAULT_FILE] : []
}

function listFilesInDirectory(
  directory: string,
  host: HostAccess,
  problems: ConfigProblem[],
): string[] {
  try {
    const names = host.listFiles(directory).filter(name => /\.(json|ya?ml)$/.test(name))
    return names.sort().map(name => `${directory.replace(/\/$/, '')}/${name}`)
  } catch (error) {
    problems.push({ path: '', where: directory, message: `cannot be read: ${messageOf(error)}` })
    return []
  }
}

/**
 * Reads one configuration file. Relative paths are resolved against the file's directory in a YAML
 * file, and against the working directory in a Serf JSON file.
 */
function readFileSource(
  path: string,
  read: () => string,
  host: HostAccess,
  problems: ConfigProblem[],
): SettingsSource {
  const workingDirectory = host.workingDirectory()
  try {
    const text = read()
    if (path.endsWith('.json')) return withAbsolutePaths(parseSerfSource(path, text), workingDirectory)
    const directory = resolvePath(workingDirectory, path).replace(/\/[^/]*$/, '') || '/'
    const source = parseYamlSource(path, text, [FileSchema])
    if (isRecord(source.value) && 'hosts' in source.value)
      throw new Error(
        'it has the key "hosts", so it is meant for muster deploy rather than for an agent',
      )
    return withAbsolutePaths(source, directory)
  } catch (error) {
    const message = messageOf(error)
    const isNamed = message.startsWith(`${path} `)
    problems.push(
      isNamed
        ? { path: '', message }
        : { path: '', where: path, message: `cannot be read: ${message}` },
    )
    return EMPTY_SOURCE
  }
}

function buildFlagSource(flags: Readonly<Record<string, readonly string[]>>): SettingsSource {
  const settings = SETTINGS.filter(({ flag }) => flag !== '' && Object.hasOwn(flags, flag))
  const textsOf = ({ flag }: Setting) => flags[flag] ?? []
  const source = buildSourceFromStrings(settings, textsOf, ({ flag }) => `-${flag}`)
  const hasRole = settings.some(({ flag }) => flag === 'role')
  return hasRole ? { ...source, warnings: ['-role is deprecated; use -tag role=… instead'] } : source
}

const KEY_VARIABLES = ['cluster.encrypt', 'cluster.balancer_key'].map(toEnvVariableName)

/**
 * Returns the environment variables with Docker secrets resolved. For example, if
 * `MUSTER_CLUSTER_ENCRYPT_FILE` names a file, `MUSTER_CLUSTER_ENCRYPT` is set to that file's contents.
 */
function withDockerSecrets(env: Variables, host: HostAccess, problems: ConfigProblem[]): Variables {
  const all = { ...env }
  for (const variable of KEY_VARIABLES) {
    const where = `${variable}_FILE`
    const path = env[where]
    try {
      if (path) all[variable] = host.readText(path).trim()
    } catch (error) {
      problems.push({ path: '', where, message: `cannot read ${path}: ${messageOf(error)}` })
    }
  }
  return all
}

function buildEnvironmentSource(env: Variables): SettingsSource {
  // The role has no environment variable, because it is set as a tag.
  const available = SETTINGS.filter(({ kind }) => kind !== 'role')
  const settings = available
    .filter(({ path }) => (env[toEnvVariableName(path)] ?? '') !== '')
    // Only flags such as `-disable-compression` are inverted. An environment variable such as
    // `MUSTER_CLUSTER_COMPRESS=false` sets the value directly.
    .map(
      (setting): Setting => (setting.kind === 'inverted' ? { ...setting, kind: 'boolean' } : setting),
    )
  const variables = [
    ...available.map(({ path }) => toEnvVariableName(path)),
    'MUSTER_CONFIG_FILE',
    ...KEY_VARIABLES.map(name => `${name}_FILE`),
    ...COMMAND_VARIABLES,
  ]
  const unknown = Object.keys(env).filter(
    name => name.startsWith('MUSTER_') && !variables.includes(name),
  )
  const warnings = unknown.flatMap(name => {
    const similar = findClosestMatch(name, variables)
    if (similar === undefined) return [] // the variable probably belongs to another program
    return [`the environment variable ${name} is not a setting; did you mean ${similar}?`]
  })
  const textsOf = (setting: Setting) =>
    splitEnvValueIntoItems(setting, env[toEnvVariableName(setting.path)] ?? '')
  return {
    ...buildSourceFromStrings(settings, textsOf, ({ path }) => toEnvVariableName(path)),
    warnings,
  }
}

/**
 * Splits an environment variable's value into list items at commas. Event handlers are split at
 * newlines instead, because they can contain commas.
 */
function splitEnvValueIntoItems({ kind, path }: Setting, text: string): string[] {
  if (kind !== 'list' && kind !== 'tags') return [text]
  const parts = text.split(path === 'event_handlers' ? '\n' : ',')
  return parts.map(part => part.trim()).filter(part => part !== '')
}

function buildSourceFromStrings(
  settings: readonly Setting[],
  textsOf: (setting: Setting) => readonly string[],
  nameOf: (setting: Setting) => string,
): SettingsSource {
  const value: Record<string, unknown> = {}
  for (const setting of settings)
    setAtPath(value, setting.path, parseSettingValue(setting, textsOf(setting)))
  const place: SettingsSource['place'] = keys => {
    const wanted = keys.join('.')
    const setting = settings.find(({ path }) => wanted === path || wanted.startsWith(`${path}.`))
    return setting === undefined ? undefined : { where: nameOf(setting), details: [] }
  }
  return { ...EMPTY_SOURCE, value, place }
}

function freezeDeep<T>(value: T): T {
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) return value
  for (const part of Object.values(value)) freezeDeep(part)
  return Object.freeze(value)
}
