import { isWildcard } from '../../../../base/tools/index.ts'
import { withExec } from '../../../volumes/index.ts'
import { oomScoreOf, type ServiceSpec, variablesOf } from '../../spec.ts'
import { wordsOf } from '../../words.ts'

type Healthcheck = NonNullable<ServiceSpec['healthcheck']>

/**
 * The limits of the engine's own log of a container. Older lines may be deleted, because Muster has
 * already copied them for `muster logs`.
 */
const LOG_FILES = { 'max-size': '10m', 'max-file': '2' }

/** Returns the body of `POST /containers/create`, in the engine's own names. */
export function createOptions(
  spec: ServiceSpec,
  labels: Readonly<Record<string, string>>,
  slice?: string,
  inherited: readonly { readonly volume: string; readonly path: string }[] = [],
) {
  const { image, entrypoint, user, cwd, healthcheck, networks = [], containerPort } = spec
  const command = withExec(wordsOf(spec.command))
  const variables = {
    ...(containerPort !== undefined && { PORT: String(containerPort) }),
    ...variablesOf(spec),
  }
  const [network = 'bridge'] = networks
  const ports = publishedPorts(spec)
  return {
    Image: image,
    ...(command.length > 0 && { Cmd: command }),
    ...(entrypoint !== undefined && { Entrypoint: withExec(wordsOf(entrypoint)) }),
    ...(user !== undefined && { User: user }),
    ...(cwd !== undefined && { WorkingDir: cwd }),
    ...(healthcheck !== undefined && { Healthcheck: healthcheckOf(healthcheck) }),
    Env: Object.entries(variables).map(([name, value]) => `${name}=${value}`),
    Labels: { ...spec.labels, ...labels },
    ExposedPorts: Object.fromEntries(ports.map(({ inside }) => [inside, {}])),
    HostConfig: {
      Init: true, // reaps orphans, and lets a program without a handler for SIGTERM end at once
      RestartPolicy: { Name: 'no' }, // the agent decides
      OomScoreAdj: oomScoreOf(spec),
      LogConfig: { Type: 'json-file', Config: LOG_FILES },
      Binds: spec.volumes ?? [],
      ...(inherited.length > 0 && {
        Mounts: inherited.map(({ volume, path }) => ({ Type: 'volume', Source: volume, Target: path })),
      }),
      NetworkMode: network,
      PortBindings: bindingsOf(ports),
      ...(spec.mem_limit !== undefined && { Memory: spec.mem_limit, MemorySwap: spec.mem_limit }),
      ...(spec.cpus !== undefined && { NanoCpus: Math.round(spec.cpus * 1e9) }),
      ...(spec.pids_limit !== undefined && { PidsLimit: spec.pids_limit }),
      ...(slice !== undefined && { CgroupParent: slice }),
      ...securityOptionsOf(spec),
    },
    ...(networks.length > 0 && {
      NetworkingConfig: { EndpointsConfig: { [network]: { Aliases: aliasesOf(spec) } } },
    }),
  }
}

/** With `NET_RAW`, a container could claim the address of another one on its bridge, by ARP. */
export function securityOptionsOf({
  application,
  no_new_privileges,
}: Pick<ServiceSpec, 'application' | 'no_new_privileges'>) {
  const isOfApplication = application !== undefined
  return {
    ...(isOfApplication && { CapDrop: ['NET_RAW'] }),
    ...((no_new_privileges ?? isOfApplication) && { SecurityOpt: ['no-new-privileges'] }),
  }
}

/**
 * Returns the network aliases by which other containers find the service on a user-defined network. The
 * replica `web.2` gets `web` and `web-2`, because `web.2` is not a valid host name. An application's
 * service also has the name that its file gives it.
 */
export function aliasesOf({ name, replicaOf, application }: ServiceSpec): readonly string[] {
  const own = application === undefined ? [] : [(replicaOf ?? name).slice(application.length + 1)]
  return [...(replicaOf === undefined ? [name] : [replicaOf, name.replace('.', '-')]), ...own]
}

function healthcheckOf({ test, interval, timeout, retries, start_period }: Healthcheck): object {
  const nanoseconds = (ms: number | undefined) => (ms === undefined ? undefined : ms * 1e6)
  return {
    Test: healthTestOf(test),
    Interval: nanoseconds(interval),
    Timeout: nanoseconds(timeout),
    StartPeriod: nanoseconds(start_period),
    Retries: retries,
  }
}

interface Binding {
  /** The port in the container, such as `80/tcp`. */
  readonly inside: string
  /** An empty address stands for all addresses. */
  readonly ip: string
  readonly port: string
}

/** Only a public port is published on all addresses. The host's own processes may use 127.0.0.1 for the other `ports`. */
function publishedPorts(spec: ServiceSpec): Binding[] {
  const { published = [], public_ports = [], port, containerPort, ip } = spec
  const bind = (inside: string, outside: number, ips: readonly string[]) => {
    const isPublic = public_ports.some(open => open.port === outside && inside.endsWith(open.protocol))
    return (isPublic ? [''] : ips).map(ip => ({ inside, ip, port: String(outside) }))
  }
  const ownIps = isWildcard(ip) || ip === '127.0.0.1' ? [ip] : [ip, '127.0.0.1']
  const others = published
    .filter(
      ({ inside, outside, protocol }) =>
        inside !== containerPort || outside !== port || protocol !== 'tcp',
    )
    .flatMap(({ inside, outside, protocol, ip }) =>
      ip === undefined
        ? bind(`${inside}/${protocol}`, outside, ownIps)
        : { inside: `${inside}/${protocol}`, ip, port: String(outside) },
    )
  return port === undefined ? others : [...others, ...bind(`${containerPort}/tcp`, port, [ip])]
}

/** Groups the published ports by the container's port, which can have several ports of the host. */
function bindingsOf(ports: readonly Binding[]): object {
  const bindings: Record<string, object[]> = {}
  for (const { inside, ip, port } of ports)
    (bindings[inside] ??= []).push({ HostIp: ip, HostPort: port })
  return bindings
}

/** Converts `healthcheck.test` from Compose's form, a string or a list, to the engine's list form. */
export function healthTestOf(test: string | readonly string[]): readonly string[] {
  return typeof test === 'string' ? ['CMD-SHELL', test] : test
}
