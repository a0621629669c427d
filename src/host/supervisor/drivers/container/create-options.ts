import { isWildcard } from '../../../../base/tools/index.ts'
import { addExecToServerCommand } from '../../../volumes/index.ts'
import { chooseOomScore, type ServiceSpec, mergeEnvVariables } from '../../spec.ts'
import { splitCommandLine } from '../../shell-words.ts'

type Healthcheck = NonNullable<ServiceSpec['healthcheck']>

/**
 * The size limits for Docker's own log of a container. Docker may delete older lines, because Muster
 * has already copied them for `muster logs`.
 */
const LOG_FILES = { 'max-size': '10m', 'max-file': '2' }

/**
 * Builds the request body for `POST /containers/create`, with Docker's field names.
 * @param slice the systemd slice to use as the container's cgroup parent
 * @param inherited the anonymous volumes to take over from earlier containers
 */
export function buildCreateOptions(
  spec: ServiceSpec,
  labels: Readonly<Record<string, string>>,
  slice?: string,
  inherited: readonly { readonly volume: string; readonly path: string }[] = [],
) {
  const { image, entrypoint, user, cwd, healthcheck, networks = [], containerPort } = spec
  const command = addExecToServerCommand(splitCommandLine(spec.command))
  const variables = {
    ...(containerPort !== undefined && { PORT: String(containerPort) }),
    ...mergeEnvVariables(spec),
  }
  const [network = 'bridge'] = networks
  const ports = listPortBindings(spec)
  return {
    Image: image,
    ...(command.length > 0 && { Cmd: command }),
    ...(entrypoint !== undefined && {
      Entrypoint: addExecToServerCommand(splitCommandLine(entrypoint)),
    }),
    ...(user !== undefined && { User: user }),
    ...(cwd !== undefined && { WorkingDir: cwd }),
    ...(healthcheck !== undefined && { Healthcheck: toDockerHealthcheck(healthcheck) }),
    Env: Object.entries(variables).map(([name, value]) => `${name}=${value}`),
    Labels: { ...spec.labels, ...labels },
    ExposedPorts: Object.fromEntries(ports.map(({ inside }) => [inside, {}])),
    HostConfig: {
      Init: true, // Reaps orphans, and lets a program without a SIGTERM handler exit at once.
      RestartPolicy: { Name: 'no' }, // The agent handles restarts.
      OomScoreAdj: chooseOomScore(spec),
      LogConfig: { Type: 'json-file', Config: LOG_FILES },
      Binds: spec.volumes ?? [],
      ...(inherited.length > 0 && {
        Mounts: inherited.map(({ volume, path }) => ({ Type: 'volume', Source: volume, Target: path })),
      }),
      NetworkMode: network,
      PortBindings: toDockerPortBindings(ports),
      ...(spec.mem_limit !== undefined && { Memory: spec.mem_limit, MemorySwap: spec.mem_limit }),
      ...(spec.cpus !== undefined && { NanoCpus: Math.round(spec.cpus * 1e9) }),
      ...(spec.pids_limit !== undefined && { PidsLimit: spec.pids_limit }),
      ...(slice !== undefined && { CgroupParent: slice }),
      ...buildSecurityOptions(spec),
    },
    ...(networks.length > 0 && {
      NetworkingConfig: { EndpointsConfig: { [network]: { Aliases: listNetworkAliases(spec) } } },
    }),
  }
}

/**
 * Returns the security options of a container. An application's containers lose the `NET_RAW`
 * capability, because a compromised container could use it for ARP spoofing, and so take over the
 * address of another container on the same bridge.
 */
export function buildSecurityOptions({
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
 * Returns the network aliases by which other containers can reach the service on a user-defined
 * network. The replica `web.2` gets `web` and `web-2`, because `web.2` isn't a valid host name. An
 * application's service is also reachable under its name in `muster.yaml`.
 */
export function listNetworkAliases({ name, replicaOf, application }: ServiceSpec): readonly string[] {
  const shortNames =
    application === undefined ? [] : [(replicaOf ?? name).slice(application.length + 1)]
  return [...(replicaOf === undefined ? [name] : [replicaOf, name.replace('.', '-')]), ...shortNames]
}

function toDockerHealthcheck({ test, interval, timeout, retries, start_period }: Healthcheck): object {
  const nanoseconds = (ms: number | undefined) => (ms === undefined ? undefined : ms * 1e6)
  return {
    Test: toDockerHealthTest(test),
    Interval: nanoseconds(interval),
    Timeout: nanoseconds(timeout),
    StartPeriod: nanoseconds(start_period),
    Retries: retries,
  }
}

interface Binding {
  /** The port in the container, such as `80/tcp`. */
  readonly inside: string
  /** The host address to bind to. An empty string means all addresses. */
  readonly ip: string
  readonly port: string
}

/**
 * Lists the container's port bindings. Public ports are published on all addresses. Other `ports` are
 * published on the service's IP address, and also on 127.0.0.1 for the host's own processes.
 */
function listPortBindings(spec: ServiceSpec): Binding[] {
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

/**
 * Groups the bindings by container port, because one container port can be published on several host
 * ports.
 */
function toDockerPortBindings(ports: readonly Binding[]): object {
  const bindings: Record<string, object[]> = {}
  for (const { inside, ip, port } of ports)
    (bindings[inside] ??= []).push({ HostIp: ip, HostPort: port })
  return bindings
}

/**
 * Converts `healthcheck.test` from Compose's form, a string or a list, to the list that Docker expects.
 */
export function toDockerHealthTest(test: string | readonly string[]): readonly string[] {
  return typeof test === 'string' ? ['CMD-SHELL', test] : test
}
