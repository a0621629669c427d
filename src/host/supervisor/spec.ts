import { createHash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import {
  HOST_REPLICAS_MAX,
  isLoopback,
  memoize,
  OOM_SCORES,
  type ProbeTarget,
} from '../../base/tools/index.ts'
import { toFullName } from '../../cluster/tags/tags.ts'
import type { PublishedPort } from './container-schema.ts'
import { type ServiceScale, splitScale } from './scale-schema.ts'
import type { ServiceSettings } from './schema.ts'
import {
  type DataMount,
  detectDataMounts,
  isBindMount,
  parseMount,
  filterWritableMounts,
} from '../volumes/index.ts'

/**
 * Identifies the part of Muster that asked for a service to run. It is `configuration` for the services
 * in `muster.yaml`, and otherwise the name of a component, such as `balancer`. Only the services from
 * `muster.yaml` are drained before they stop.
 */
export type ServiceOwner = string

/**
 * A service to run: its settings, plus options that don't come from `muster.yaml`. A spec with `scale`
 * is only a template, and its replicas don't run until `Supervisor.addReplica` adds them.
 */
export type ServiceSpec = Omit<ServiceSettings, 'port' | 'scale'> & {
  /**
   * Undefined if the service uses `scale.per_host`, because each of its replicas then has a separate
   * spec.
   */
  readonly scale?: ServiceScale | undefined
  /** The service's name, which is also the prefix of its file names. */
  readonly name: string
  /**
   * The application that this service belongs to. Undefined for a service that is defined in the
   * agent's configuration.
   */
  readonly application?: string | undefined
  /** The directory of the service's application. */
  readonly applicationFolder?: string | undefined
  /** True if the service belongs to an application, runs a pulled image, and writes to a volume. */
  readonly isDatabase?: boolean | undefined
  /** The volumes that the service uses. An application's volumes are named as in its `muster.yaml`. */
  readonly mounts?: readonly DataMount[] | undefined
  /**
   * The volumes listed in an instance's saved record. Used for an instance whose settings are no longer
   * known.
   */
  readonly recordedVolumes?: readonly string[] | undefined
  /**
   * Secret values that must be hidden whenever a status, alert or deploy quotes the service's output.
   */
  readonly secrets?: readonly string[] | undefined
  /** The directory of the writable layer in which an application's process runs. Requires `user`. */
  readonly writableLayer?: string | undefined
  /** The address for the readiness probe. */
  readonly ip: string
  /**
   * True if the `ip` setting is a loopback address, in which case only the load balancer on this host
   * can reach the service.
   */
  readonly isOnLoopback?: boolean
  readonly port?: number | undefined
  /**
   * True for `port: auto`. Each instance is assigned a port when it starts, and `port` is undefined
   * until then.
   */
  readonly hasAutoPort?: boolean
  /** The environment variables from each `env_file`, as of the last time that the files were read. */
  readonly envFiles?: readonly EnvFile[]
  /**
   * The port inside the container, as opposed to `port`, which is the host port that load balancers
   * connect to.
   */
  readonly containerPort?: number | undefined
  /** The container's `ports`, each with its assigned host port. Undefined before the first start. */
  readonly published?: readonly PublishedPort[] | undefined
  /** True if two instances must not run at the same time, because they would write the same files. */
  readonly ownsData?: boolean
  /** The name of the service that this replica belongs to, such as `web` for the replica `web.2`. */
  readonly replicaOf?: string
  /**
   * True for a run of a scheduled service. If the run exits while no agent is running, the next agent
   * uses its exit status even if the service's settings have changed since the run started.
   */
  readonly isRun?: true
  /**
   * If true, a changed specification does not replace the running instance. Default: false.
   */
  readonly keepWhenChanged?: boolean
  /**
   * The PID of a process that is already running this service. If neither the service's record nor its
   * lock file identifies a process, the agent takes over this process and treats it as ready.
   */
  readonly runningPid?: number
  /**
   * A separate log for standard output. Its lines aren't passed to output listeners, because there can
   * be a very large number of them.
   */
  readonly stdoutLog?: { readonly name: string; readonly maxBytes: number }
}

interface EnvFile {
  readonly path: string
  readonly variables: Readonly<Record<string, string>>
}

/** The endpoint that a ready service announces to load balancers. */
export interface ServiceEndpoint {
  readonly pool: string
  readonly port: number
  readonly weight: number
}

/**
 * Builds the spec for a service from its settings.
 * @param ip the address for the readiness probe, unless the settings specify one
 */
export function buildServiceSpec(name: string, settings: ServiceSettings, ip: string): ServiceSpec {
  const { port, scale, ...others } = settings
  const { shared } = splitScale(scale)
  const containerPort = settings.image === undefined || port === 'auto' ? undefined : port
  const hostPort = containerPort === undefined ? port : resolveHostPort(settings)
  const hasAutoPort = hostPort === 'auto'
  const ownsData =
    settings.stop.first === true || filterWritableMounts(settings.volumes?.map(parseMount)).length > 0
  return {
    ...others,
    ...(shared && { scale: shared }),
    name,
    ip: settings.ip ?? ip,
    ...(isLoopback(settings.ip ?? '') && { isOnLoopback: true }),
    port: hasAutoPort ? undefined : hostPort,
    hasAutoPort,
    containerPort,
    ownsData,
    ...(settings.volumes && { mounts: detectDataMounts(settings) }),
  }
}

/**
 * Returns a spec for each of a service's replicas on this host: `web`, `web.2`, `web.3` and so on. If
 * `scale` spreads the replicas across hosts, it returns a single spec, which serves as the template for
 * the replicas that are started later.
 */
export function buildReplicaSpecs(name: string, settings: ServiceSettings, ip: string): ServiceSpec[] {
  const first = buildServiceSpec(name, settings, ip)
  return Array.from({ length: splitScale(settings.scale).perHost }, (_, index) =>
    deriveReplicaSpec(first, replicaName(name, index + 1)),
  )
}

/**
 * Returns a replica's name, such as `web` for number 1 and `web.2` for number 2. A name like `web.2`
 * can't be confused with a service or a host, because service names contain no dots, and no valid host
 * name ends with a dot and a number.
 */
export function replicaName(service: string, number: number): string {
  return number === 1 ? service : `${service}.${number}`
}

/**
 * Parses a replica's number from its name, such as 1 for `web` and 2 for `web.2`. Returns undefined if
 * `name` isn't a valid replica name for the service.
 */
export function parseReplicaNumber(service: string, name: string): number | undefined {
  if (!name.startsWith(service)) return undefined
  const number = name === service ? 1 : Number(name.slice(service.length + 1))
  const isValid = Number.isInteger(number) && number >= 1 && number <= HOST_REPLICAS_MAX
  return isValid && replicaName(service, number) === name ? number : undefined
}

/** Returns the spec for the replica called `name`, based on the spec of the service's first replica. */
export function deriveReplicaSpec(first: ServiceSpec, name: string): ServiceSpec {
  return name === first.name ? first : { ...first, name, replicaOf: first.name }
}

/**
 * Returns the service's `oom_score_adj`. The result is undefined for HAProxy and keepalived, which
 * inherit the agent's score.
 */
export function chooseOomScore({ keepWhenChanged, ownsData }: ServiceSpec): number | undefined {
  if (keepWhenChanged === true) return undefined
  return ownsData === true ? OOM_SCORES.data : OOM_SCORES.replica
}

/**
 * Returns the names of the volumes that a service writes to. An application's volumes get their full
 * names, so that each name is unique on this host.
 */
export function listWritableVolumes(spec: ServiceSpec): readonly string[] {
  const { recordedVolumes, mounts, application } = spec
  const nameOf = ({ volume }: DataMount) =>
    application === undefined || isBindMount(volume) ? volume : toFullName(application, volume)
  return recordedVolumes ?? filterWritableMounts(mounts).map(nameOf)
}

/**
 * Returns true if the kernel should enforce CPU or process limits on the service. An application's
 * services always have limits, even if none are configured.
 */
export function hasLimits({ application, cpus, pids_limit }: ServiceSpec): boolean {
  return (application ?? cpus ?? pids_limit) !== undefined
}

/**
 * Returns true if the service uses a fixed host port, which means that two instances cannot run side by
 * side.
 */
export function hasFixedPort(spec: ServiceSpec): boolean {
  const { port, hasAutoPort, ports = [], public_ports = [] } = spec
  if (port !== undefined && hasAutoPort !== true) return true
  return public_ports.length > 0 || ports.some(({ outside }) => outside !== undefined)
}

/**
 * Returns the spec for a new instance, with all of its host ports assigned. Docker could choose a
 * container's host ports itself, but the firewall has to know them before the container starts.
 */
export function withFreePorts(spec: ServiceSpec, freePort: () => number): ServiceSpec {
  const port = spec.hasAutoPort === true ? freePort() : spec.port
  const published = spec.ports?.map(mapping => {
    const isMain = mapping.inside === spec.containerPort && mapping.protocol === 'tcp'
    return { ...mapping, outside: mapping.outside ?? (isMain ? port : undefined) ?? freePort() }
  })
  return { ...spec, port, published }
}

/**
 * Returns the host port on which load balancers reach a container, or `auto` if Muster should choose
 * one. Returns undefined if the service has neither `pool` nor `register`.
 */
function resolveHostPort({
  port,
  pool,
  register,
  ports,
}: ServiceSettings): number | 'auto' | undefined {
  if (pool === undefined && register === undefined) return undefined
  const published = ports?.find(
    ({ inside, outside, protocol }) => inside === port && outside !== undefined && protocol === 'tcp',
  )
  return published?.outside ?? 'auto'
}

/**
 * Creates a spec with default settings for a service that isn't in the configuration, such as HAProxy.
 */
export function makeServiceSpec(
  name: string,
  command: readonly string[],
  overrides: Partial<ServiceSpec> = {},
): ServiceSpec {
  return {
    name,
    command: [...command],
    env: {},
    ip: '127.0.0.1',
    weight: 1,
    ready: {},
    stop: { signal: 'SIGTERM', timeout: 10_000, drain: 30_000, silent: 'proceed' },
    restart: { min: 100, max: 5_000, stable: 10_000, quarantine_after: 0 },
    log_max_bytes: 2 ** 20,
    ...overrides,
  }
}

/** The suffix of the name under which a service's `pre_deploy` command runs, as in `web.predeploy`. */
export const PRE_DEPLOY_SUFFIX = '.predeploy'
/** The suffix of the name under which a scheduled service runs. */
export const RUN_SUFFIX = '.run'
const PRE_DEPLOY_TIMEOUT_MS = 600_000
/**
 * The suffix that is added to the key of a second instance, which runs alongside the first during a
 * replacement. It appears in file names such as `web.b.log`, but not in the service's name.
 */
export const SECOND_SUFFIX = '.b'

/**
 * Returns the spec for running a service's `pre_deploy` command. The spec has no port and no labels, so
 * that the command gets no requests.
 */
export function buildPreDeploySpec(spec: ServiceSpec): ServiceSpec {
  const { name, pre_deploy = [], image } = spec
  return {
    ...spec,
    name: `${name}${PRE_DEPLOY_SUFFIX}`,
    command: pre_deploy,
    pre_deploy_timeout: spec.pre_deploy_timeout ?? PRE_DEPLOY_TIMEOUT_MS,
    stop: { ...spec.stop, to: 'all' },
    before: undefined,
    isDatabase: false,
    mounts: spec.mounts?.map(mount => ({ ...mount, engine: 'files' })),
    ready: {},
    pool: undefined,
    register: undefined,
    public_ports: undefined,
    published: undefined,
    port: undefined,
    containerPort: undefined,
    hasAutoPort: false,
    ...(image !== undefined && { ports: [], labels: {}, healthcheck: { test: ['NONE'] } }),
  }
}

/**
 * Returns the spec for one run of a scheduled service. It sets `restart.when` to `on-failure`, so that
 * the command runs under a shim that saves its exit status.
 */
export function buildScheduledRunSpec(spec: ServiceSpec): ServiceSpec {
  const restart = { ...spec.restart, when: 'on-failure' } as const
  return {
    ...spec,
    name: `${spec.name}${RUN_SUFFIX}`,
    restart,
    pre_deploy_timeout: undefined,
    isRun: true,
  }
}

export type BeforeStep = NonNullable<ServiceSpec['before']>[number]

/**
 * Returns the spec for running one of a service's `before` steps. A step with `as_root` gets neither
 * the service's working directory nor its environment variables. The application can often modify
 * those, and could use them to influence a command that runs as root.
 */
export function buildBeforeStepSpec(spec: ServiceSpec, { command, as_root }: BeforeStep): ServiceSpec {
  const { name, ignore_sigpipe } = spec
  return as_root
    ? { ...placeholderSpec(name), command, cwd: '/', ignore_sigpipe }
    : { ...spec, command }
}

/**
 * Returns a placeholder specification for a running process whose command is unknown. It is never used
 * to start a process.
 */
export function placeholderSpec(name: string): ServiceSpec {
  return makeServiceSpec(name, ['true'])
}

/**
 * Returns the endpoint to announce to load balancers, or undefined if the service has no pool or no
 * port.
 */
export function toServiceEndpoint({ pool, port, weight }: ServiceSpec): ServiceEndpoint | undefined {
  return pool === undefined || port === undefined ? undefined : { pool, port, weight }
}

/**
 * Returns how long a service keeps running after it was removed from a registry or from Traefik's
 * configuration, in ms.
 */
export function resolveStopDelayMs({ stop }: ServiceSpec): number {
  return stop.delay ?? Math.min(3_000, stop.drain)
}

/** Returns how long uploads and downloads may take to finish when an instance is replaced, in ms. */
export function resolveTransferTimeoutMs({ stop }: Pick<ServiceSpec, 'stop'>): number {
  return Math.max(stop.transfers ?? 300_000, stop.drain)
}

/**
 * Returns true if the service reports its own readiness, either by writing a line to a file descriptor
 * or through its container health check.
 */
export function reportsOwnReadiness({ ready: { fd, tcp, http }, healthcheck }: ServiceSpec): boolean {
  return (fd ?? healthcheck) !== undefined && tcp === undefined && http === undefined
}

/**
 * Returns the target of the service's readiness probe. Returns undefined if there is no port to probe.
 */
export function toProbeTarget(spec: ServiceSpec): ProbeTarget | undefined {
  const { ready, ip } = spec
  const port =
    (typeof ready.tcp === 'number' ? ready.tcp : ready.port) ?? spec.port ?? spec.containerPort
  if (port === undefined) return undefined
  if (ready.http === undefined) return { kind: 'tcp', ip, port }
  return {
    kind: 'http',
    ip,
    port,
    path: ready.http,
    ...(ready.host === undefined ? {} : { host: ready.host }),
  }
}

/**
 * Merges the environment variables from `env_file` and `env`. A later file overrides an earlier one,
 * and `env` overrides all files.
 */
export function mergeEnvVariables({ envFiles = [], env }: ServiceSpec): Record<string, string> {
  return Object.assign({}, ...envFiles.map(file => file.variables), env) as Record<string, string>
}

/**
 * Returns the program to run and its arguments. A command that is a single string is run by a shell.
 */
export function buildArgv({ command }: Pick<ServiceSpec, 'command'>): readonly [string, ...string[]] {
  if (typeof command !== 'string') return command as [string, ...string[]]
  const line = command.trim()
  // False for a line such as `A=1 program`.
  const startsWithProgram = /^(?!(exec|eval|command|cd|export|\.)\s)["'\w./~-]+(\s|$)/.test(line)
  const isOneCommand = !/[;&|\n`(){}]/.test(
    line.replace(/\\.|'[^']*'|"(?:\\.|[^"\\`(])*"|\$\{\w+\}/g, ''),
  )
  // `exec` replaces the shell, so that signals reach the program.
  return ['/bin/sh', '-c', startsWithProgram && isOneCommand ? `exec ${line}` : line]
}

/**
 * Returns true if an instance with this spec can start before the instance that it replaces has
 * stopped.
 */
export function canStartBeforeOldStops(spec: ServiceSpec): boolean {
  const { image, port, hasAutoPort, ownsData, scale } = spec
  if (ownsData === true || hasFixedPort(spec)) return false
  // Two instances of a process could conflict even if `port` isn't set, because the process may still
  // listen on a port. Containers can't conflict, because each has its own network. Workers with `scale`
  // are also safe if several of their replicas may already share a host.
  const hasNoPort = image !== undefined || (scale !== undefined && scale.max_per_host !== 1)
  return hasAutoPort === true || (hasNoPort && port === undefined)
}

/**
 * Returns true if two specs differ only in settings that can change without a restart, such as
 * `weight`, `stop`, `scale`, `register` and `pre_deploy`.
 */
export function canChangeWithoutRestart(a: ServiceSpec, b: ServiceSpec): boolean {
  return memoizedComparer(a)(b)
}

/**
 * Caches the results of `haveSameProcessSettings`, because every status report compares two specs. Without the
 * cache, these comparisons took a third of the startup time with 100 services.
 */
const memoizedComparer = memoize((a: ServiceSpec) =>
  memoize((b: ServiceSpec) => haveSameProcessSettings(a, b)),
)

function haveSameProcessSettings(a: ServiceSpec, b: ServiceSpec): boolean {
  const relevant = (spec: ServiceSpec) => {
    const port = spec.hasAutoPort ? undefined : spec.port
    const variables = { env: mergeEnvVariables(spec), envFiles: undefined }
    const preDeploy = { pre_deploy: undefined, pre_deploy_timeout: undefined }
    return {
      ...spec,
      ...variables,
      ...preDeploy,
      weight: 0,
      stop: undefined,
      scale: undefined,
      register: undefined,
      shared_with: undefined,
      published: undefined,
      port,
      ownsData: undefined,
      secrets: undefined,
    }
  }
  return isDeepStrictEqual(relevant(a), relevant(b))
}

/**
 * Hashes the settings that define a running process. Never change what goes into the hash, because it
 * is saved and later compared with hashes computed by other versions of Muster.
 */
export function computeSpecHash(spec: ServiceSpec): string {
  const { command, cwd, user, image } = spec
  const variables = Object.entries(mergeEnvVariables(spec)).sort(([a], [b]) => (a < b ? -1 : 1))
  const { containerPort, entrypoint, ports, volumes, networks, labels, healthcheck, mem_limit, cpus } =
    spec
  const ofContainer = [containerPort, entrypoint, ports, volumes, networks, labels, healthcheck]
  const input = JSON.stringify([
    command,
    variables,
    cwd ?? null,
    user ?? null,
    ...(spec.no_new_privileges === false ? ['new privileges'] : []),
    ...(spec.ignore_sigpipe === true ? ['no SIGPIPE'] : []),
    ...(spec.writableLayer === undefined ? [] : [spec.writableLayer]),
    ...(image === undefined ? [] : [image, ...ofContainer, mem_limit, cpus]),
    ...(image === undefined ? [] : (spec.public_ports ?? [])),
    ...(image === undefined && cpus !== undefined ? [{ cpus }] : []),
    ...(spec.ephemeral === undefined ? [] : [{ ephemeral: spec.ephemeral }]),
    ...(spec.pids_limit === undefined ? [] : [{ pids: spec.pids_limit }]),
    ...(spec.host_paths === undefined ? [] : [{ hostPaths: spec.host_paths }]),
  ])
  return createHash('sha256').update(input).digest('hex').slice(0, 16)
}
