/**
 * Builds the files and settings that each host gets for a release, from the application's
 * `muster.yaml`. This file does no I/O.
 */
import { createHash, createHmac } from 'node:crypto'
import { posix } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { splitDomain } from '../../base/tools/index.ts'
import { toFullName } from '../../cluster/tags/tags.ts'
import { type Path, listSettingPaths, resolvePaths } from '../../config/index.ts'
import { pairs, serviceScale, splitScale, type WrittenService } from '../../host/supervisor/schema.ts'
import { buildDataDirPath } from '../../host/volumes/index.ts'
import {
  listDataPaths,
  isContainer,
  isDatabase,
  BUILT_IMAGE_REGISTRY,
  listRequiredMounts,
} from '../../replicas/applications/index.ts'
import {
  applicationPaths,
  type Release,
  type ReleasedService,
  type Sections,
  applicationUserName,
  type WrittenBalancer,
} from '../../replicas/applications/schema.ts'
import { FileSchema } from '../../config/schema.ts'
import { isRecord } from '../../config/settings.ts'
import {
  toHostLabel,
  findPoolName,
  isBuildVariable,
  mapSecretsToPaths,
  type ApplicationSpec,
  type ApplicationService,
} from '../file/file.ts'
import { buildRuntimeEnv } from '../file/runtimes.ts'
import { buildWebServerCommand } from './servers.ts'
import { chooseReleasePartForProcesses } from './sites.ts'

/** A host of the application, as its agent describes it. */
export interface PlacedHost {
  readonly destination: string
  /**
   * The host's IP address within the cluster. Undefined if the host was skipped and its address is
   * unknown.
   */
  readonly ip: string | undefined
  readonly stateDir: string
  readonly isBalancer: boolean
  /**
   * True if this application asks for the host to be a load balancer. `isBalancer` can also be true
   * because another application asked for it.
   */
  readonly isNamed?: boolean
  /** The IP addresses at which clients reach the host. */
  readonly publicIps?: readonly string[]
}

export interface BuildCommand {
  readonly command: string
  readonly cwd: string
  readonly env: Record<string, string>
  readonly cloudMetadata?: true | undefined
  readonly hostPaths?: string[] | undefined
  /**
   * The first line of the error message if the command fails. The default message quotes the command.
   */
  readonly failure?: string | undefined
}

/** A directory of assets on one host. */
export interface AssetsPlan {
  /** The directory's path within the `app` tree, or within an image. */
  readonly folder: string
  readonly tree: string
  /**
   * True if the directory is a whole static site. Its pages, and other files without a content hash in
   * their names, are then not shared with other releases.
   */
  readonly isSite: boolean
  /**
   * The name of the previous release's file tree (a stored directory of files). Its assets are added to
   * this directory, so that they are still served.
   */
  readonly earlier?: string | undefined
}

/**
 * Returns the name of the tree (a stored directory of files) that contains a part of a release. A part
 * is one of:
 * - `app` or `site`, in which the processes run
 * - `code`, the repository's files as used by root and by containers
 * - `image-SERVICE`, a Docker image
 * - a name returned by `chooseReleasePartForSecrets` or `choosePartForMountedFiles`
 */
type TreeNameResolver = (part: string) => string

/** The configuration sections that are only sent to load balancers. */
export const BALANCER_SECTIONS = ['balancer', 'acme']

/**
 * Returns the name of the release part that contains the secret files of a configuration section. Only
 * root can read that part.
 */
export function chooseReleasePartForSecrets(section: PropertyKey | undefined): string {
  return BALANCER_SECTIONS.includes(String(section)) ? 'balancer-secrets' : 'secrets'
}

/**
 * Returns true if the file that a setting refers to is deployed with the secret files (see
 * `chooseReleasePartForSecrets`) instead of with the code. All of the load balancer's files are deployed that
 * way, even if they aren't secret. The path of the code changes with every commit, so every deploy
 * would otherwise reload HAProxy.
 */
export function isStoredInSecretsPart({
  setting,
  isSecret,
}: {
  setting: Path
  isSecret: boolean
}): boolean {
  return isSecret || BALANCER_SECTIONS.includes(String(setting[0]))
}

/**
 * Returns the name of the part of the release that holds the repository files that a container mounts.
 * A database that mounts such files has its own part, and all other containers share the part `code`.
 */
export function choosePartForMountedFiles({ name, hasSettingsPart }: ApplicationService): string {
  return hasSettingsPart ? `settings-${name}` : 'code'
}

type Settings = Record<string, unknown>
/**
 * Builds what one host gets for a release: the agent's settings, and the file trees and secret files
 * that those settings need.
 * @param hosts All the application's hosts.
 */
export function buildHostRelease(
  application: ApplicationSpec,
  host: PlacedHost,
  hosts: readonly PlacedHost[],
  treeOf: TreeNameResolver,
): Release {
  const paths = applicationPaths(host.stateDir, application.name)
  const resolvePartDirectory = (part: string) => `${paths.tree(treeOf(part))}/files`
  const ipsOf = (destinations: readonly string[]) =>
    hosts
      .flatMap(({ destination, ip }) => (destinations.includes(destination) ? (ip ?? []) : []))
      .sort()
  const hostServices = application.services.filter(service => service.hosts.includes(host.destination))
  const configuredServices = hostServices.map(service => {
    const settings = buildServiceSettings(application, service, host.stateDir, treeOf)
    const mounts = listRequiredMounts(service, hostServices)
    return { service, settings: mounts.length > 0 ? { ...settings, mounts } : settings }
  })
  const processes = configuredServices.filter(({ service }) => !isContainer(service))
  const allDataPaths = [...new Set(processes.flatMap(({ service }) => listDataPaths(service)))].sort()
  // Drop paths that are inside another data path, because a symlink inside a symlinked directory would
  // point to itself.
  const dataPaths = allDataPaths.filter(
    path => !allDataPaths.some(other => other !== path && path.startsWith(other.replace(/\/?$/, '/'))),
  )
  const processPart = chooseReleasePartForProcesses(application, host.destination)
  const writableLayer =
    processPart &&
    computeLayerId([treeOf(processPart), ...dataPaths, ...application.packages].join('\n'), processes)
  for (const each of processes)
    each.settings = { ...each.settings, writable_layer: paths.layer(writableLayer ?? '') }
  const { balancer, acme, ...sections } = resolvePaths(
    application.sections,
    [FileSchema],
    resolvePartDirectory('code'),
    (setting, isSecret) =>
      isStoredInSecretsPart({ setting, isSecret })
        ? resolvePartDirectory(chooseReleasePartForSecrets(setting[0]))
        : undefined,
  ) as Sections
  const failover = balancer?.failover
  const ownFailover = failover?.hook ? { failover: { public_ips: host.publicIps, ...failover } } : {}
  const balancerSections = {
    balancer: { ...buildBalancerSettings(application, balancer, ipsOf), ...ownFailover },
    acme,
  }
  // These settings can contain undefined values. The JSON round trip below removes them, so that the
  // result matches the file on the host.
  const settings = {
    ...sections,
    ...(host.isBalancer && balancerSections),
    services: Object.fromEntries(
      configuredServices.map(each => [toFullName(application.name, each.service.name), each.settings]),
    ),
  }
  const referencedPaths = listSettingPaths(settings, FileSchema)
  const parts = [
    ...hostServices.flatMap(
      service => findReleasePartForService(application, service, host.destination) ?? [],
    ),
    ...[
      'code',
      ...hostServices.map(choosePartForMountedFiles),
      ...Object.keys(settings).map(chooseReleasePartForSecrets),
    ].filter(part => referencedPaths.some(({ path }) => path.startsWith(resolvePartDirectory(part)))),
  ]
  const trees = [...new Set(parts)].map(treeOf)
  const databases = hostServices
    .filter(isDatabase)
    .map(({ name }) => toFullName(application.name, name))
  const ips = Object.fromEntries(hosts.map(({ destination, ip }) => [toHostLabel(destination), ip]))
  const balancers = ipsOf(hosts.filter(({ isNamed }) => isNamed).map(({ destination }) => destination))
  const secrets = hostServices.flatMap(service => listSecretMounts(application, service))
  return JSON.parse(
    JSON.stringify({
      trees,
      writableLayer,
      ...(processes.some(({ service }) => service.data) && { dataPaths }),
      ...(secrets.length > 0 && {
        secretFiles: Object.fromEntries(secrets.map(({ file, value }) => [file, value])),
      }),
      hosts: ips,
      balancers,
      databases,
      settings,
    }),
  ) as Release
}

/**
 * Returns a mount for each of a container's secrets. The file is named after a hash of the value, so
 * that a changed value creates a new container. The hash is salted because every user on the host can
 * read the names of mounts.
 */
function listSecretMounts({ fileSalt = '' }: ApplicationSpec, service: ApplicationService) {
  return Object.entries(mapSecretsToPaths(service))
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([target, value]) => ({
      target,
      value,
      file: createHmac('sha256', fileSalt).update(value).digest('hex'),
    }))
}

/**
 * Computes the ID of the writable layer that the application's processes on a host share. The ID
 * changes if the settings of any process change, or a package that it may load changes, so that all the
 * processes restart in a new layer.
 */
function computeLayerId(
  files: string,
  processes: readonly { readonly settings: ReleasedService }[],
): string {
  const relevant = processes.map(({ settings }) => ({
    ...settings,
    scale: undefined,
    shared_with: undefined,
  }))
  return createHash('sha256')
    .update(JSON.stringify([files, relevant]))
    .digest('hex')
    .slice(0, 12)
}

/**
 * Returns the build commands of all services. Identical commands that run in the same directory are
 * listed only once.
 */
export function listBuildCommands(application: ApplicationSpec, stateDir: string): BuildCommand[] {
  const commands = new Map<string, BuildCommand>()
  for (const service of application.services) {
    const { build: command } = service
    if (typeof command !== 'string') continue
    const variables = Object.entries(service.settings.env ?? {})
    const given = variables.filter(([name]) => isBuildVariable(service, name))
    const forBuild = { ...service, settings: { ...service.settings, env: Object.fromEntries(given) } }
    const {
      cwd = '',
      env,
      cloud_metadata: cloudMetadata,
      host_paths: paths = [],
    } = buildServiceSettings({ ...application, commit: undefined }, forBuild, stateDir, part => part)
    const hostPaths = paths.length > 0 ? [paths].flat() : undefined
    if (!commands.has(`${cwd} ${command}`))
      commands.set(`${cwd} ${command}`, {
        command,
        cwd,
        env: pairs.parse(env) ?? {},
        cloudMetadata,
        hostPaths,
      })
  }
  return [...commands.values()]
}

/** Lists the asset directories of one host's services, each with the release part that contains it. */
export function listAssetDirectories(application: ApplicationSpec, destination: string) {
  return application.services.flatMap(service => {
    const { assets = service.static, hosts, settings } = service
    const part = findReleasePartForService(application, service, destination)
    if (assets === undefined || part === undefined || !hosts.includes(destination)) return []
    const directory = isContainer(service) ? assets : posix.join(settings.cwd ?? '.', assets)
    return { part, folder: directory.replace(/(.)\/$/, '$1'), isSite: service.assets === undefined }
  })
}

/**
 * Returns the directory in an image's tree that holds the assets extracted from `path` in the image.
 */
export function resolveAssetsDirectory(tree: string, path: string): string {
  return `${tree}/assets${path.replace(/\/$/, '').replace(/\W/g, '_')}`
}

/**
 * Returns the Docker build settings for a release part, or undefined if the part is not an image.
 * @returns The settings, plus `builtAs`, the name of the first service that uses them.
 */
export function findDockerBuild(application: ApplicationSpec, part: string) {
  const service = application.services.find(({ name }) => part === `image-${name}`)
  return typeof service?.build === 'object' ? { ...service.build, builtAs: service.name } : undefined
}

/**
 * Returns the Docker image name for one of a release's file trees, given the tree's name (such as
 * `image-web.DIGEST`). Returns undefined if the tree doesn't contain an image.
 */
export function toImageName(application: string, tree: string): string | undefined {
  const [, service, tag = 'latest'] = /^image-([^.]+)(?:\.(\w+))?/.exec(tree) ?? []
  return (
    service &&
    `${BUILT_IMAGE_REGISTRY}/${application}/${service.toLowerCase().replace(/[_-]+/g, '-')}:${tag}`
  )
}

/**
 * Returns the name of the release part that a service runs from, or undefined if it runs a pulled
 * image. Services with the same Docker build settings share a part.
 */
function findReleasePartForService(
  application: ApplicationSpec,
  service: ApplicationService,
  destination = '',
): string | undefined {
  if (!isContainer(service)) return chooseReleasePartForProcesses(application, destination)
  return (
    service.build &&
    `image-${application.services.find(({ build }) => isDeepStrictEqual(build, service.build))?.name}`
  )
}

/**
 * Converts a service from `muster.yaml` to the settings that the agent runs it with, by applying
 * defaults, prefixing names and resolving paths.
 */
function buildServiceSettings(
  application: ApplicationSpec,
  service: ApplicationService,
  stateDir: string,
  treeOf: TreeNameResolver,
): ReleasedService {
  const paths = applicationPaths(stateDir, application.name)
  const { settings: given, assets } = service
  const { commit } = application
  const written: WrittenService = {
    ...given,
    // Don't set `SOURCE_COMMIT` for a pulled image, because every new commit would then restart the
    // container.
    ...(commit && given.image === undefined && { env: { SOURCE_COMMIT: commit, ...given.env } }),
    ...(service.data && { stop: { ...given.stop, first: true } }),
  }
  const pool = findPoolName(service)
  const common =
    pool === undefined
      ? written
      : { ...written, pool: toFullName(application.name, pool), ready: chooseReadinessCheck(service) }
  const resolved = (settings: WrittenService, base: string) =>
    (
      resolvePaths({ services: { settings } }, [FileSchema], base) as {
        services: { settings: WrittenService }
      }
    ).services.settings
  if (!isContainer(service)) {
    const cwd = posix.resolve(`${paths.current}/app`, written.cwd ?? '.')
    const own = Object.entries(written.env ?? {}).map(([key, text]) => [
      key,
      String(text).replaceAll('${DATA_DIR}', buildDataDirPath(paths.directory)),
    ])
    const env = {
      DATA_DIR: buildDataDirPath(paths.directory),
      ...buildRuntimeEnv(application, paths.current, cwd),
      ...Object.fromEntries(own),
    }
    const defaults: WrittenService = {
      command: buildWebServerCommand(service, application.serverFiles, application.services),
      cwd: '.',
      user: applicationUserName(application.name),
      ...(pool !== undefined && { port: 'auto' }),
      ...(!application.lacksIsolation && { host_paths: [] }),
    }
    return resolved({ ...defaults, ...common, env }, `${paths.current}/app`)
  }
  const own = (items: readonly string[] = []) =>
    items.map(item => prefixUnlessPath(application.name, item))
  const part = findReleasePartForService(application, service)
  const tree = part === undefined ? '' : treeOf(part)
  const volumes = [
    ...own(written.volumes),
    ...listSecretMounts(application, service).map(
      ({ file, target }) => `${paths.secrets}/${file}:${target}:ro`,
    ),
    ...(assets === undefined
      ? []
      : [`${resolveAssetsDirectory(paths.tree(tree), assets)}/served:${assets}:ro`]),
  ]
  const image = toImageName(application.name, tree) ?? written.image
  const lists = {
    volumes: volumes.length > 0 ? volumes : undefined,
    networks: written.networks?.length ? own(written.networks) : chooseDefaultNetworks(application),
  }
  return resolved(
    { ...common, image, ...lists },
    `${paths.tree(treeOf(choosePartForMountedFiles(service)))}/files`,
  )
}

/**
 * Returns the `ready` setting of a service in a pool. By default, the check requests the page at `/`.
 */
function chooseReadinessCheck(service: ApplicationService): WrittenService['ready'] {
  const domains = (service.domains ?? []).map(splitDomain)
  const checkDomain = domains.find(({ host }) => !host.startsWith('*'))?.host
  const { ready = {}, healthcheck } = service.settings
  const hasOwnCheck = (ready.tcp ?? ready.fd ?? healthcheck) !== undefined
  // A service that only serves some paths of a domain has no page at `/` for the default readiness
  // check to request.
  const hasPage =
    ready.http !== undefined || domains.length === 0 || domains.some(({ path }) => path === '')
  return hasOwnCheck || !hasPage ? ready : { http: '/', host: checkDomain, ...ready }
}

/**
 * Prefixes a named volume or network with the application's name, so that two applications don't share
 * it by accident. A path is returned unchanged.
 */
function prefixUnlessPath(application: string, name: string): string {
  return /^\w/.test(name) ? toFullName(application, name) : name
}

/**
 * Returns the networks of a container that has no `networks` setting. As in Compose, containers find
 * each other by name on the `default` network. The firewall recognizes an application's containers by
 * their networks.
 */
function chooseDefaultNetworks({
  name,
  services,
  lacksIsolation,
}: ApplicationSpec): string[] | undefined {
  const hasInner = services.some(service => isContainer(service) && findPoolName(service) === undefined)
  return lacksIsolation && !hasInner ? undefined : [toFullName(name, 'default')]
}

/**
 * Builds the `balancer` section of the agent's configuration. Adds a pool for each service that has
 * domains, and prefixes every pool name with the application's name.
 */
function buildBalancerSettings(
  application: ApplicationSpec,
  given: WrittenBalancer | undefined,
  ipsOf: (destinations: readonly string[]) => string[],
): Settings {
  const pools = { ...given?.pools }
  for (const pool of new Set(application.services.flatMap(service => findPoolName(service) ?? []))) {
    const services = application.services.filter(service => findPoolName(service) === pool)
    const domains = services.flatMap(service => service.domains ?? [])
    pools[pool] = {
      domains,
      slots: computeSlotCount(services),
      allow_servers: ipsOf(services.flatMap(({ hosts }) => hosts)),
      ...pools[pool],
    }
  }
  const renamed = (value: unknown, key: string): unknown => {
    if (['pool', 'pools', 'plain_pool'].includes(key) && typeof value === 'string')
      return toFullName(application.name, value)
    if (Array.isArray(value)) return value.map(item => renamed(item, key))
    if (!isRecord(value) || key === 'data' || key === 'basic_auth') return value
    const entries = Object.entries(value).map(([name, child]) =>
      key === 'pools'
        ? [toFullName(application.name, name), child ?? {}]
        : [name, renamed(child, name)],
    )
    return Object.fromEntries(entries)
  }
  return renamed({ ...given, pools }, '') as Settings
}

/**
 * Returns the number of HAProxy server slots for a pool. There are enough for three releases at once,
 * so that a deploy doesn't have to reload HAProxy to add slots. A small pool gets fewer slots than the
 * default, because the agent reads every slot once a second.
 */
function computeSlotCount(services: readonly ApplicationService[]): number {
  const replicas = services.map(({ hosts, settings }) => {
    const { shared, perHost } = splitScale(serviceScale.safeParse(settings.scale).data)
    return shared?.max ?? perHost * hosts.length
  })
  return Math.min(100, Math.max(8, 4 * replicas.reduce((sum, count) => sum + count, 0)))
}
