import { createHash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import {
  HOST_REPLICAS_MAX,
  isLoopback,
  memoize,
  OOM_SCORES,
  type ProbeTarget,
} from '../../base/tools/index.ts'
import { fullNameOf } from '../../cluster/tags/tags.ts'
import type { PublishedPort } from './container-schema.ts'
import { type ServiceScale, splitScale } from './scale-schema.ts'
import type { ServiceSettings } from './schema.ts'
import {
  type DataMount,
  detectDataMounts,
  isBindMount,
  parseMount,
  writable,
} from '../volumes/index.ts'

/**
 * The part of Muster that a service belongs to: `configuration` for the services of `muster.yaml`, or
 * the name of a component, such as `balancer`. Only the services of `configuration` are drained.
 */
export type Owner = string

/**
 * A service to run: its settings, plus options that are not in `muster.yaml`. A service with `scale` is
 * only a template. Its replicas run once `Supervisor.addReplica` has added them.
 */
export type ServiceSpec = Omit<ServiceSettings, 'port' | 'scale'> & {
  /** Undefined for `scale.per_host`: each of those replicas has a specification of its own. */
  readonly scale?: ServiceScale | undefined
  /** The service's name. The names of its files begin with it. */
  readonly name: string
  /** The application whose release has this service. Undefined for a service of the operator. */
  readonly application?: string | undefined
  /** The folder of that application. */
  readonly applicationFolder?: string | undefined
  /** True if an application's service runs a pulled image, and writes to a volume. */
  readonly isDatabase?: boolean | undefined
  /** The volumes that it uses. Those of an application have the names in its `muster.yaml`. */
  readonly mounts?: readonly DataMount[] | undefined
  /** For an instance whose settings are lost: the volumes in its record. */
  readonly recordedVolumes?: readonly string[] | undefined
  /** The values that no status, alert or deploy may quote from its output. */
  readonly secrets?: readonly string[] | undefined
  /** The folder of the writable layer in which a process of an application runs. It needs a `user`. */
  readonly writableLayer?: string | undefined
  /** The address for the readiness probe. */
  readonly ip: string
  /**
   * True if the setting `ip` is a loopback address. Then only this host's balancer can reach the
   * service.
   */
  readonly isOnLoopback?: boolean
  readonly port?: number | undefined
  /** True for `port: auto`. Each instance gets a port when it starts; `port` is undefined before. */
  readonly hasAutoPort?: boolean
  /** The variables in the files of `env_file`, when they were last read. */
  readonly envFiles?: readonly EnvFile[]
  /**
   * The port inside the container. In contrast, `port` is the port on this host, where balancers reach
   * the service.
   */
  readonly containerPort?: number | undefined
  /** The `ports` of a container, each with its port of the host. Undefined before the first start. */
  readonly published?: readonly PublishedPort[] | undefined
  /** True if two instances must not run at the same time, because they would write the same files. */
  readonly ownsData?: boolean
  /** For a replica such as `web.2`: the name of its service in the configuration, such as `web`. */
  readonly replicaOf?: string
  /** True for a run of a scheduled service. Its end counts also if the settings have changed since its start. */
  readonly isRun?: true
  /**
   * If true, a changed specification does not replace the running instance. Default: false.
   */
  readonly keepWhenChanged?: boolean
  /**
   * The pid of a running process to adopt as ready, if the service's record and lock file reveal no
   * process.
   */
  readonly runningPid?: number
  /**
   * A separate log for the standard output. Its lines are not passed to output listeners, because there
   * can be very many.
   */
  readonly stdoutLog?: { readonly name: string; readonly maxBytes: number }
}

interface EnvFile {
  readonly path: string
  readonly variables: Readonly<Record<string, string>>
}

/** The endpoint that a ready service announces to balancers. */
export interface ServiceEndpoint {
  readonly pool: string
  readonly port: number
  readonly weight: number
}

/** @param ip the address for the readiness probe if the settings have none */
export function specOf(name: string, settings: ServiceSettings, ip: string): ServiceSpec {
  const { port, scale, ...others } = settings
  const { shared } = splitScale(scale)
  const containerPort = settings.image === undefined || port === 'auto' ? undefined : port
  const hostPort = containerPort === undefined ? port : hostPortOf(settings)
  const hasAutoPort = hostPort === 'auto'
  const ownsData =
    settings.stop.first === true || writable(settings.volumes?.map(parseMount)).length > 0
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

/** Returns the specifications of all instances of a service: `web`, `web.2`, `web.3` … For replicas that the hosts share, only the template. */
export function replicasOf(name: string, settings: ServiceSettings, ip: string): ServiceSpec[] {
  const first = specOf(name, settings, ip)
  return Array.from({ length: splitScale(settings.scale).perHost }, (_, index) =>
    replicaSpec(first, replicaName(name, index + 1)),
  )
}

/**
 * Returns a replica's name: `web` for the number 1, and `web.2` for 2. No service has a dot in its name,
 * and no valid host name ends with a dot and a number. So `web.2` cannot be confused with a service or a
 * host.
 */
export function replicaName(service: string, number: number): string {
  return number === 1 ? service : `${service}.${number}`
}

/** Returns 1 for `web`, and 2 for `web.2`. Undefined if no replica of the service can have this name. */
export function replicaNumber(service: string, name: string): number | undefined {
  if (!name.startsWith(service)) return undefined
  const number = name === service ? 1 : Number(name.slice(service.length + 1))
  const isValid = Number.isInteger(number) && number >= 1 && number <= HOST_REPLICAS_MAX
  return isValid && replicaName(service, number) === name ? number : undefined
}

export function replicaSpec(first: ServiceSpec, name: string): ServiceSpec {
  return name === first.name ? first : { ...first, name, replicaOf: first.name }
}

/** Returns the service's `oom_score_adj`. Undefined for HAProxy and keepalived, which keep the agent's. */
export function oomScoreOf({ keepWhenChanged, ownsData }: ServiceSpec): number | undefined {
  if (keepWhenChanged === true) return undefined
  return ownsData === true ? OOM_SCORES.data : OOM_SCORES.replica
}

/** Returns a name for each volume that a service writes to, which is unique on this host. */
export function writtenVolumesOf(spec: ServiceSpec): readonly string[] {
  const { recordedVolumes, mounts, application } = spec
  const nameOf = ({ volume }: DataMount) =>
    application === undefined || isBindMount(volume) ? volume : fullNameOf(application, volume)
  return recordedVolumes ?? writable(mounts).map(nameOf)
}

/** True if the kernel should limit the service. An application has limits with no setting. */
export function hasLimits({ application, cpus, pids_limit }: ServiceSpec): boolean {
  return (application ?? cpus ?? pids_limit) !== undefined
}

/** True if the service uses a fixed port of the host, so two instances cannot run side by side. */
export function hasFixedPort(spec: ServiceSpec): boolean {
  const { port, hasAutoPort, ports = [], public_ports = [] } = spec
  if (port !== undefined && hasAutoPort !== true) return true
  return public_ports.length > 0 || ports.some(({ outside }) => outside !== undefined)
}

/**
 * Returns the specification of a new instance, with all its ports of the host. The engine could choose
 * those of a container, but the firewall must know them before the start.
 */
export function withFreePorts(spec: ServiceSpec, freePort: () => number): ServiceSpec {
  const port = spec.hasAutoPort === true ? freePort() : spec.port
  const published = spec.ports?.map(mapping => {
    const isMain = mapping.inside === spec.containerPort && mapping.protocol === 'tcp'
    return { ...mapping, outside: mapping.outside ?? (isMain ? port : undefined) ?? freePort() }
  })
  return { ...spec, port, published }
}

/** Returns the port of this host where balancers reach a container. */
function hostPortOf({ port, pool, register, ports }: ServiceSettings): number | 'auto' | undefined {
  if (pool === undefined && register === undefined) return undefined
  const published = ports?.find(
    ({ inside, outside, protocol }) => inside === port && outside !== undefined && protocol === 'tcp',
  )
  return published?.outside ?? 'auto'
}

/**
 * Returns the specification of a service that is not in the configuration, such as HAProxy.
 */
export function makeServiceSpec(
  name: string,
  command: readonly string[],
  more: Partial<ServiceSpec> = {},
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
    ...more,
  }
}

/** The suffix of the name under which a service's `pre_deploy` command runs, as in `web.predeploy`. */
export const PRE_DEPLOY_SUFFIX = '.predeploy'
/** The suffix of the name under which a scheduled service runs. */
export const RUN_SUFFIX = '.run'
const PRE_DEPLOY_TIMEOUT_MS = 600_000
/**
 * The suffix of the key of a second instance, which runs beside the first during a replacement. It
 * appears in file names such as `web.b.log`, but not in the service's name.
 */
export const SECOND_SUFFIX = '.b'

/**
 * Returns the specification for running a service's `pre_deploy` command. It has no port and no labels, so
 * it gets no requests.
 */
export function preDeploySpecOf(spec: ServiceSpec): ServiceSpec {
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

/** Returns the specification for one run of a scheduled service. With `on-failure`, a shim saves its exit status. */
export function scheduledSpecOf(spec: ServiceSpec): ServiceSpec {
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
 * Returns the specification for running a step of `before`. A step with `as_root` gets neither the
 * service's directory nor its variables, because the application can often change them.
 */
export function stepSpecOf(spec: ServiceSpec, { command, as_root }: BeforeStep): ServiceSpec {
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

/** Returns undefined if the service is not announced to balancers. */
export function endpointOf({ pool, port, weight }: ServiceSpec): ServiceEndpoint | undefined {
  return pool === undefined || port === undefined ? undefined : { pool, port, weight }
}

/**
 * Returns how long a service keeps running after it was removed from a registry or from Traefik's
 * configuration, in ms.
 */
export function stopDelayOf({ stop }: ServiceSpec): number {
  return stop.delay ?? Math.min(3_000, stop.drain)
}

/** Returns how long uploads and downloads may take to finish when an instance is replaced, in ms. */
export function transferLimitOf({ stop }: Pick<ServiceSpec, 'stop'>): number {
  return Math.max(stop.transfers ?? 300_000, stop.drain)
}

/** True if the service itself says when it is ready: by a line to a file descriptor, or by its health check. */
export function saysWhenReady({ ready: { fd, tcp, http }, healthcheck }: ServiceSpec): boolean {
  return (fd ?? healthcheck) !== undefined && tcp === undefined && http === undefined
}

/** Returns undefined if the service has no readiness probe. Then it is ready once it runs. */
export function readinessOf(spec: ServiceSpec): ProbeTarget | undefined {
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
 * Returns the variables of `env_file` and `env`. A later file overrides an earlier one, and `env`
 * overrides all files.
 */
export function variablesOf({ envFiles = [], env }: ServiceSpec): Record<string, string> {
  return Object.assign({}, ...envFiles.map(file => file.variables), env) as Record<string, string>
}

/** Returns the program and its arguments. A command that is one text runs in a shell. */
export function argvOf({ command }: Pick<ServiceSpec, 'command'>): readonly [string, ...string[]] {
  if (typeof command !== 'string') return command as [string, ...string[]]
  const line = command.trim()
  const startsWithProgram = /^(?!(exec|eval|command|cd|export|\.)\s)["'\w./~-]+(\s|$)/.test(line) // unlike `A=1 program`
  const isOneCommand = !/[;&|\n`(){}]/.test(
    line.replace(/\\.|'[^']*'|"(?:\\.|[^"\\`(])*"|\$\{\w+\}/g, ''),
  )
  // `exec` replaces the shell, so that signals reach the program.
  return ['/bin/sh', '-c', startsWithProgram && isOneCommand ? `exec ${line}` : line]
}

/** True if this instance can start before the one that it replaces stops. */
export function startsFirst(spec: ServiceSpec): boolean {
  const { image, port, hasAutoPort, ownsData, scale } = spec
  if (ownsData === true || hasFixedPort(spec)) return false
  // A process without `port` can still listen on one. A container has its own network, and workers
  // with `scale` run side by side anyway.
  const hasNoPort = image !== undefined || (scale !== undefined && scale.max_per_host !== 1)
  return hasAutoPort === true || (hasNoPort && port === undefined)
}

/** True if only the weight, the stop settings, `scale`, `register` or `pre_deploy` differ. Such a change needs no restart. */
export function canKeepRunning(a: ServiceSpec, b: ServiceSpec): boolean {
  return comparerOf(a)(b)
}

/** Each status compares two specifications. Without this cache, that was a third of a start with 100 services. */
const comparerOf = memoize((a: ServiceSpec) => memoize((b: ServiceSpec) => isSameProcess(a, b)))

function isSameProcess(a: ServiceSpec, b: ServiceSpec): boolean {
  const relevant = (spec: ServiceSpec) => {
    const port = spec.hasAutoPort ? undefined : spec.port
    const variables = { env: variablesOf(spec), envFiles: undefined }
    const preDeploy = { pre_deploy: undefined, pre_deploy_timeout: undefined }
    return {
      ...spec,
      ...variables,
      ...preDeploy,
      weight: 0,
      stop: undefined,
      scale: undefined,
      register: undefined,
      published: undefined,
      port,
      ownsData: undefined,
      secrets: undefined,
    }
  }
  return isDeepStrictEqual(relevant(a), relevant(b))
}

/**
 * Hashes the settings that define a running process. Other versions of Muster compare their hash with
 * the saved one, so never change the input.
 */
export function hashOf(spec: ServiceSpec): string {
  const { command, cwd, user, image } = spec
  const variables = Object.entries(variablesOf(spec)).sort(([a], [b]) => (a < b ? -1 : 1))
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
  ])
  return createHash('sha256').update(input).digest('hex').slice(0, 16)
}
