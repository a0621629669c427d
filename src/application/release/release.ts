/** Makes each host's part of a release from the application's file. Pure. */
import { createHash, createHmac } from 'node:crypto'
import { posix } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { splitDomain } from '../../base/tools/index.ts'
import { fullNameOf } from '../../cluster/tags/tags.ts'
import { type Path, pathsIn, resolvePaths } from '../../config/index.ts'
import { pairs, serviceScale, splitScale, type WrittenService } from '../../host/supervisor/schema.ts'
import { DATA_DIR, type DataMount, dataDirOf, detectDataMounts } from '../../host/volumes/index.ts'
import {
  dataPathsOf,
  isContainer,
  isDatabase,
  OWN_IMAGES,
  writableMountsOf,
} from '../../replicas/applications/index.ts'
import {
  pathsOf,
  type Release,
  type ReleasedService,
  type Sections,
  userOf,
  type WrittenBalancer,
} from '../../replicas/applications/schema.ts'
import { FileSchema } from '../../config/schema.ts'
import { isRecord } from '../../config/settings.ts'
import {
  labelOf,
  poolOf,
  secretFilesOf,
  type ApplicationSpec,
  type ApplicationService,
} from '../file/file.ts'
import { runtimeVariablesOf } from '../file/runtimes.ts'
import { serverCommandOf } from './servers.ts'
import { processPartOf } from './sites.ts'

/** A host of the application, as its agent describes it. */
export interface PlacedHost {
  readonly destination: string
  /** Its address in the cluster. Undefined for a skipped host whose address nobody knows. */
  readonly ip: string | undefined
  readonly stateDir: string
  readonly isBalancer: boolean
  /** True if the application wants it as a balancer. Another one can have made it one, too. */
  readonly isNamed?: boolean
  /** Its addresses for visitors. */
  readonly publicIps?: readonly string[]
}

export interface BuildCommand {
  readonly command: string
  readonly cwd: string
  readonly env: Record<string, string>
  readonly cloudMetadata?: true | undefined
  /** The first line of its error. Default: one that has the command. */
  readonly failure?: string | undefined
}

/** A folder of assets on one host. */
export interface AssetsPlan {
  /** Its path in the tree `app`, or in an image. */
  readonly folder: string
  readonly tree: string
  /** True if the folder is a whole site. Its pages, and other files without a hash in their names, stay with their release. */
  readonly isSite: boolean
  /** The tree of the release before, whose assets it also serves. */
  readonly earlier?: string | undefined
}

/**
 * Returns the name of the tree for a part of a release. The parts are `app` or `site`, in which the processes run;
 * `code`, which is the repository's files for root and for containers; `image-SERVICE`; and those of `secretsPartOf` and `settingsPartOf`.
 */
type TreeOf = (part: string) => string

/** The sections that only balancers get. */
export const BALANCER_SECTIONS = ['balancer', 'acme']

/** Returns the part of a release with the secret files that a section names. Only root can read it. */
export function secretsPartOf(section: PropertyKey | undefined): string {
  return BALANCER_SECTIONS.includes(String(section)) ? 'balancer-secrets' : 'secrets'
}

/**
 * Tells whether hosts get a file in the part `secretsPartOf`. The balancer's files are there even if they are
 * no secrets: in the code, their paths would change with each commit, and so each deploy would reload HAProxy.
 */
export function isApartFromCode({ setting, isSecret }: { setting: Path; isSecret: boolean }): boolean {
  return isSecret || BALANCER_SECTIONS.includes(String(setting[0]))
}

/** Returns the part from which a container mounts files of the repository. */
export function settingsPartOf({ name, hasSettingsPart }: ApplicationService): string {
  return hasSettingsPart ? `settings-${name}` : 'code'
}

type Settings = Record<string, unknown>
/**
 * Returns one host's part of a release.
 * @param hosts all hosts of the application
 */
export function releaseFor(
  application: ApplicationSpec,
  host: PlacedHost,
  hosts: readonly PlacedHost[],
  treeOf: TreeOf,
): Release {
  const paths = pathsOf(host.stateDir, application.name)
  const folderOf = (part: string) => `${paths.tree(treeOf(part))}/files`
  const ipsOf = (destinations: readonly string[]) =>
    hosts
      .flatMap(({ destination, ip }) => (destinations.includes(destination) ? (ip ?? []) : []))
      .sort()
  const own = application.services.filter(service => service.hosts.includes(host.destination))
  const all = own.map(service => {
    const settings = settingsOf(application, service, host.stateDir, treeOf)
    const mounts = mountsAmong(service, own)
    return { service, settings: mounts.length > 0 ? { ...settings, mounts } : settings }
  })
  const processes = all.filter(({ service }) => !isContainer(service))
  const named = [...new Set(processes.flatMap(({ service }) => dataPathsOf(service)))].sort()
  // A link below a link would lead to itself.
  const dataPaths = named.filter(
    path => !named.some(other => other !== path && path.startsWith(other.replace(/\/?$/, '/'))),
  )
  const processPart = processPartOf(application, host.destination)
  const writableLayer =
    processPart &&
    layerIdOf([treeOf(processPart), ...dataPaths, ...application.packages].join('\n'), processes)
  for (const each of processes)
    each.settings = { ...each.settings, writable_layer: paths.layer(writableLayer ?? '') }
  const { balancer, acme, ...sections } = resolvePaths(
    application.sections,
    [FileSchema],
    folderOf('code'),
    (setting, isSecret) =>
      isApartFromCode({ setting, isSecret }) ? folderOf(secretsPartOf(setting[0])) : undefined,
  ) as Sections
  const failover = balancer?.failover
  const ownFailover = failover?.hook ? { failover: { public_ips: host.publicIps, ...failover } } : {}
  const ofBalancer = { balancer: { ...balancerOf(application, balancer, ipsOf), ...ownFailover }, acme }
  // JSON leaves out what is undefined, as the file on the host does.
  const settings = {
    ...sections,
    ...(host.isBalancer && ofBalancer),
    services: Object.fromEntries(
      all.map(each => [fullNameOf(application.name, each.service.name), each.settings]),
    ),
  }
  const opened = pathsIn(settings, FileSchema)
  const parts = [
    ...own.flatMap(service => partOf(application, service, host.destination) ?? []),
    ...['code', ...own.map(settingsPartOf), ...Object.keys(settings).map(secretsPartOf)].filter(part =>
      opened.some(({ path }) => path.startsWith(folderOf(part))),
    ),
  ]
  const trees = [...new Set(parts)].map(treeOf)
  const databases = own.filter(isDatabase).map(({ name }) => fullNameOf(application.name, name))
  const ips = Object.fromEntries(hosts.map(({ destination, ip }) => [labelOf(destination), ip]))
  const balancers = ipsOf(hosts.filter(({ isNamed }) => isNamed).map(({ destination }) => destination))
  const secrets = own.flatMap(service => secretMountsOf(application, service))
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
 * Returns the volumes without which a service must not start: those that it writes to, and those that it only reads
 * but another service of the host writes to. All processes see the links into `DATA_DIR`, even those without `data`.
 */
function mountsAmong(
  service: ApplicationService,
  services: readonly ApplicationService[],
): DataMount[] {
  const written = services.flatMap(writableMountsOf).map(({ volume }) => volume)
  const mounts: DataMount[] = isContainer(service)
    ? detectDataMounts(service.settings)
    : [{ volume: DATA_DIR, target: '', isReadOnly: !service.data, engine: 'files' }]
  return mounts.filter(({ volume }) => written.includes(volume))
}

/** A new value gets a new file, and so a new container. All users can read the names of mounts, so a name has a salt. */
function secretMountsOf({ fileSalt = '' }: ApplicationSpec, service: ApplicationService) {
  return Object.entries(secretFilesOf(service))
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([target, value]) => ({
      target,
      value,
      file: createHmac('sha256', fileSalt).update(value).digest('hex'),
    }))
}

/** The processes of a host share one writable layer. So if one of them changes, or a package that it may load, all start in a new one. */
function layerIdOf(
  files: string,
  processes: readonly { readonly settings: ReleasedService }[],
): string {
  const relevant = processes.map(({ settings }) => ({ ...settings, scale: undefined }))
  return createHash('sha256')
    .update(JSON.stringify([files, relevant]))
    .digest('hex')
    .slice(0, 12)
}

/** Returns the build commands of all services. Equal commands in one folder are listed once. */
export function buildCommandsOf(application: ApplicationSpec, stateDir: string): BuildCommand[] {
  const commands = new Map<string, BuildCommand>()
  for (const service of application.services) {
    const { build: command } = service
    if (typeof command !== 'string') continue
    const {
      cwd = '',
      env,
      cloud_metadata: cloudMetadata,
    } = settingsOf({ ...application, commit: undefined }, service, stateDir, part => part)
    if (!commands.has(`${cwd} ${command}`))
      commands.set(`${cwd} ${command}`, { command, cwd, env: pairs.parse(env) ?? {}, cloudMetadata })
  }
  return [...commands.values()]
}

/** Returns the folders of assets of one host's services, and the part that has each. */
export function assetsOf(application: ApplicationSpec, destination: string) {
  return application.services.flatMap(service => {
    const { assets = service.static, hosts, settings } = service
    const part = partOf(application, service, destination)
    if (assets === undefined || part === undefined || !hosts.includes(destination)) return []
    const folder = isContainer(service) ? assets : posix.join(settings.cwd ?? '.', assets)
    return { part, folder: folder.replace(/(.)\/$/, '$1'), isSite: service.assets === undefined }
  })
}

/** Returns the folder in an image's tree that has the assets from one of its paths. */
export function assetsFolderOf(tree: string, path: string): string {
  return `${tree}/assets${path.replace(/\/$/, '').replace(/\W/g, '_')}`
}

/** Returns how Docker builds a part. Undefined if it is no image. @returns `builtAs`: the first service with it */
export function dockerBuildOf(application: ApplicationSpec, part: string) {
  const service = application.services.find(({ name }) => part === `image-${name}`)
  return typeof service?.build === 'object' ? { ...service.build, builtAs: service.name } : undefined
}

/** Returns the name of the image in a tree. Undefined if the tree is no image. */
export function imageNameOf(application: string, tree: string): string | undefined {
  const [, service, tag = 'latest'] = /^image-([^.]+)(?:\.(\w+))?/.exec(tree) ?? []
  return (
    service && `${OWN_IMAGES}/${application}/${service.toLowerCase().replace(/[_-]+/g, '-')}:${tag}`
  )
}

/** Returns the part from which a service runs. Services with the same Dockerfile share one. A pulled image has none. */
function partOf(
  application: ApplicationSpec,
  service: ApplicationService,
  destination = '',
): string | undefined {
  if (!isContainer(service)) return processPartOf(application, destination)
  return (
    service.build &&
    `image-${application.services.find(({ build }) => isDeepStrictEqual(build, service.build))?.name}`
  )
}

function settingsOf(
  application: ApplicationSpec,
  service: ApplicationService,
  stateDir: string,
  treeOf: TreeOf,
): ReleasedService {
  const paths = pathsOf(stateDir, application.name)
  const { settings: given, assets } = service
  const { commit } = application
  const written: WrittenService = {
    ...given,
    // A pulled image gets no commit, because a new one would restart it.
    ...(commit && given.image === undefined && { env: { SOURCE_COMMIT: commit, ...given.env } }),
    ...(service.data && { stop: { ...given.stop, first: true } }),
  }
  const pool = poolOf(service)
  const domains = (service.domains ?? []).map(splitDomain)
  const name = domains.find(({ host }) => !host.startsWith('*'))?.host
  const { ready = {} } = written
  const hasOwnCheck = (ready.tcp ?? ready.fd ?? written.healthcheck) !== undefined
  // A service that has only some paths of a name has no page `/`.
  const hasPage =
    ready.http !== undefined || domains.length === 0 || domains.some(({ path }) => path === '')
  const common =
    pool === undefined
      ? written
      : {
          ...written,
          pool: fullNameOf(application.name, pool),
          ready: hasOwnCheck || !hasPage ? ready : { http: '/', host: name, ...ready },
        }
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
      String(text).replaceAll('${DATA_DIR}', dataDirOf(paths.folder)),
    ])
    const env = {
      DATA_DIR: dataDirOf(paths.folder),
      ...runtimeVariablesOf(application, paths.current, cwd),
      ...Object.fromEntries(own),
    }
    const defaults: WrittenService = {
      command: serverCommandOf(service, application.serverFiles, application.services),
      cwd: '.',
      user: userOf(application.name),
      ...(pool !== undefined && { port: 'auto' }),
    }
    return resolved({ ...defaults, ...common, env }, `${paths.current}/app`)
  }
  const own = (items: readonly string[] = []) => items.map(item => ownNameOf(application.name, item))
  const part = partOf(application, service)
  const tree = part === undefined ? '' : treeOf(part)
  const volumes = [
    ...own(written.volumes),
    ...secretMountsOf(application, service).map(
      ({ file, target }) => `${paths.secrets}/${file}:${target}:ro`,
    ),
    ...(assets === undefined
      ? []
      : [`${assetsFolderOf(paths.tree(tree), assets)}/served:${assets}:ro`]),
  ]
  const image = imageNameOf(application.name, tree) ?? written.image
  const lists = {
    volumes: volumes.length > 0 ? volumes : undefined,
    networks: written.networks ? own(written.networks) : defaultNetworksOf(application),
  }
  return resolved(
    { ...common, image, ...lists },
    `${paths.tree(treeOf(settingsPartOf(service)))}/files`,
  )
}

/** Named volumes and networks get the application's name, so two applications share none by chance. A path stays. */
function ownNameOf(application: string, name: string): string {
  return /^\w/.test(name) ? fullNameOf(application, name) : name
}

/**
 * As in Compose, containers find each other by name in the network `default`. An engine has room for few
 * networks, so an application gets it only if it has a container that no balancer leads to.
 */
function defaultNetworksOf({ name, services }: ApplicationSpec): string[] | undefined {
  const hasInner = services.some(service => isContainer(service) && poolOf(service) === undefined)
  return hasInner ? [fullNameOf(name, 'default')] : undefined
}

/** Adds a pool for each service with domains, and gives the application's name to each pool. */
function balancerOf(
  application: ApplicationSpec,
  given: WrittenBalancer | undefined,
  ipsOf: (destinations: readonly string[]) => string[],
): Settings {
  const pools = { ...given?.pools }
  for (const pool of new Set(application.services.flatMap(service => poolOf(service) ?? []))) {
    const services = application.services.filter(service => poolOf(service) === pool)
    const domains = services.flatMap(service => service.domains ?? [])
    pools[pool] = {
      domains,
      slots: slotsFor(services),
      allow_servers: ipsOf(services.flatMap(({ hosts }) => hosts)),
      ...pools[pool],
    }
  }
  const renamed = (value: unknown, key: string): unknown => {
    if (['pool', 'pools', 'plain_pool'].includes(key) && typeof value === 'string')
      return fullNameOf(application.name, value)
    if (Array.isArray(value)) return value.map(item => renamed(item, key))
    if (!isRecord(value) || key === 'data' || key === 'basic_auth') return value
    const entries = Object.entries(value).map(([name, child]) =>
      key === 'pools'
        ? [fullNameOf(application.name, name), child ?? {}]
        : [name, renamed(child, name)],
    )
    return Object.fromEntries(entries)
  }
  return renamed({ ...given, pools }, '') as Settings
}

/**
 * Returns the slots for the servers of a pool. They hold three versions, so that a deploy needs no reload for
 * more slots. A small pool gets fewer than the default, because the agent reads each slot once a second.
 */
function slotsFor(services: readonly ApplicationService[]): number {
  const replicas = services.map(({ hosts, settings }) => {
    const { shared, perHost } = splitScale(serviceScale.safeParse(settings.scale).data)
    return shared?.max ?? perHost * hosts.length
  })
  return Math.min(100, Math.max(8, 4 * replicas.reduce((sum, count) => sum + count, 0)))
}
