/**
 * Uses Docker's responses to decide whether a labeled container is ready, and at which address it can
 * be reached. This file does no I/O.
 */
import { formatAddress } from '../../../base/tools/index.ts'
import {
  analyzeHealthCheckFailure,
  type CheckResult,
  type InspectedContainer,
  type InspectedImage,
  type ListedContainer,
} from '../../../base/docker/index.ts'
import {
  type LabeledContainer,
  type LabeledServer,
  NOTES_MAX,
  sanitizeLabelText,
  formatLabelProblems,
  parseContainerLabels,
  type ParsedLabels,
  refuseContainer,
  routeKey,
  type LabeledPort,
  TEXT_CHARS_MAX,
} from '../../routes/index.ts'
import type { ContainerReason } from '../../routes/sentences.ts'

/** The facts about a container that can be cached, because they change only if it is renamed. */
export interface ContainerFacts {
  readonly reading: ParsedLabels
  readonly project: string | undefined
  readonly service: string | undefined
  /** The command of the container's health check. */
  readonly check?: readonly string[] | undefined
  /**
   * The ID of the container whose address and ports this container uses. This is the container's own
   * ID, unless it shares the network of another container. Undefined for a Swarm service.
   */
  readonly networkId?: string
  /**
   * The ports that other hosts can't reach, each with the reason. This is known even while the
   * container is stopped.
   */
  readonly unpublished: ReadonlyMap<number, ContainerReason>
}

export interface FoundContainer extends ContainerFacts {
  readonly id: string
  readonly name: string
  readonly image?: string | undefined
  readonly health?: LabeledContainer['health']
  /** Why the container is not running, such as stopped or paused. Undefined while it runs. */
  readonly notRunningReason: ContainerReason | undefined
  /** The container's servers that have an address. */
  readonly servers: readonly ContainerServer[]
}

/** A port of a running container. */
export interface ContainerServer extends LabeledServer {
  readonly ip: string
  /** The port at `ip`. */
  readonly hostPort: number
  /** True if other hosts can reach this server, too. */
  readonly isPublished: boolean
  /**
   * The port inside the container, set only if the labels mistakenly specify the host side of a
   * published port. For example, it is 80 if the container runs with `-p 8080:80` and the labels
   * specify 8080.
   */
  readonly innerPort?: number | undefined
}

/** The results of the agent's probes and health checks since the container started. */
export interface ContainerReadiness {
  readonly sinceMs: number
  /** The names of the pools for which the container's port has responded to a probe. */
  readonly answering: Set<string>
  /**
   * The error of the last failed port probe, by pool. Errors are only recorded once the container has
   * had enough time to start.
   */
  readonly silent: Map<string, string>
  /** The result of the container's last health check, whether the agent or Docker ran it. */
  lastCheck?: CheckResult | undefined
  isChecking?: boolean
}

/** The facts about this node that affect how labels are interpreted. */
export interface LabelHost {
  /** The address of this node in the cluster. */
  readonly ip: string
  readonly isExposedByDefault: boolean
}

/**
 * Builds a container's `ContainerFacts` from the inspected container and image.
 * @param network the container itself, or the container whose network it shares
 */
export function buildContainerFacts(
  name: string,
  container: InspectedContainer,
  image: InspectedImage | undefined,
  network: InspectedContainer,
  { ip: hostIp, isExposedByDefault }: LabelHost,
): ContainerFacts {
  const { NetworkMode, PublishAllPorts, PortBindings } = network.HostConfig
  const exposed = ({ Config }: InspectedContainer) =>
    Object.keys(Config.ExposedPorts ?? {})
      .filter(port => port.endsWith('/tcp'))
      .map(port => Number.parseInt(port, 10))
  const { labels, env } = extractLabelsAndEnv(container)
  const reading = parseContainerLabels({
    name,
    labels,
    env,
    image: image && extractLabelsAndEnv(image),
    ports: exposed(container).sort((a, b) => a - b),
    isOnHostNetwork: NetworkMode === 'host',
    isExposedByDefault,
  })
  const unpublished = new Map<number, ContainerReason>()
  for (const { port } of NetworkMode === 'host' ? [] : reading.servers) {
    const ips = (PortBindings?.[`${port}/tcp`] ?? []).map(({ HostIp = '' }) => HostIp)
    if (ips.length === 0 && PublishAllPorts && exposed(network).includes(port)) continue
    if (!ips.some(ip => isReachableFromOtherHosts(ip, hostIp)))
      unpublished.set(port, { code: 'container-unpublished', port, ip: ips[0] })
  }
  return {
    reading,
    ...parseComposeNames(labels),
    check: container.Config.Healthcheck?.Test ?? undefined,
    networkId: network.Id,
    unpublished,
  }
}

/**
 * Turns a Swarm service into a placeholder container whose routes are refused, so that reports can tell
 * the operator why the service's labels have no effect.
 * @returns undefined if the service has no routing labels, or if its containers have the same labels
 */
export function toSwarmPlaceholder(
  name: string,
  labels: Record<string, string>,
  containerLabels: Record<string, string>,
): FoundContainer | undefined {
  const serviceOnlyLabels = Object.entries(labels).filter(
    ([label, value]) => containerLabels[label] !== value,
  )
  const { routes, servers, problems } = parseContainerLabels({
    name,
    labels: Object.fromEntries(serviceOnlyLabels),
    env: {},
    ports: [80],
  })
  if (routes.length + servers.length + problems.length === 0) return undefined
  const notRunningReason = { code: 'container-of-swarm' } as const
  return {
    id: name,
    name,
    ...parseComposeNames(labels),
    reading: refuseContainer(routes, []),
    unpublished: new Map(),
    notRunningReason,
    servers: [],
  }
}

/**
 * Combines a container's cached `ContainerFacts` with its current state from Docker's container list.
 * @param network the container itself, or the container whose network it shares
 */
export function buildFoundContainer(
  name: string,
  facts: ContainerFacts,
  listed: ListedContainer,
  network: ListedContainer | undefined,
  hostIp: string,
): FoundContainer {
  const notRunningReason = findNotRunningReason(listed)
  const health = /\((?:health: )?(starting|healthy|unhealthy)\)/.exec(listed.Status)?.[1]
  const locatable = network === undefined || notRunningReason !== undefined ? [] : facts.reading.servers
  return {
    id: listed.Id,
    name,
    image: listed.Image,
    health: notRunningReason === undefined ? (health as FoundContainer['health']) : undefined,
    notRunningReason,
    ...facts,
    servers: locatable.flatMap(
      server => findServerAddress(server, network as ListedContainer, hostIp) ?? [],
    ),
  }
}

/**
 * Returns the reason why the container's port for `pool` gets no requests, or undefined if the port is
 * ready.
 */
export function findUnreadyReason(
  container: FoundContainer,
  pool: string,
  readiness: ContainerReadiness | undefined,
): ContainerReason | undefined {
  const { notRunningReason, health, servers } = container
  if (notRunningReason !== undefined) return notRunningReason
  const server = servers.find(candidate => candidate.pool === pool)
  if (server === undefined) return { code: 'container-no-address' }
  if (health === 'unhealthy') return buildHealthCheckReason('container-unhealthy', readiness, pool)
  const { port, innerPort } = server
  if (!readiness?.answering.has(pool)) {
    if (innerPort !== undefined) return { code: 'container-port-outer', port, innerPort }
    const problem = readiness?.silent.get(pool)
    return problem === undefined
      ? { code: 'container-starting', port }
      : { code: 'container-port-silent', port, problem: sanitizeLabelText(problem) }
  }
  return health === 'starting' && readiness.lastCheck?.ExitCode !== 0
    ? buildHealthCheckReason('container-unchecked', readiness, pool)
    : undefined
}

/**
 * Returns the container as load balancers on other hosts see it. Routes to a port that those hosts
 * can't reach are left without a pool.
 */
export function withoutUnreachablePools(container: FoundContainer): FoundContainer {
  const { reading, unpublished } = container
  const hidden = reading.servers.filter(({ port }) => unpublished.has(port)).map(({ pool }) => pool)
  const routes = reading.routes.map(route =>
    hidden.includes(route.pool ?? '') ? { ...route, pool: undefined } : route,
  )
  return { ...container, reading: { ...reading, routes } }
}

/**
 * Describes a container for reports, including the routes and ports that its labels specify. If a port
 * gets no requests, the description says why.
 * @param isForOtherHosts true to describe the container as load balancers on other hosts see it
 */
export function describeLabeledContainer(
  container: FoundContainer,
  readiness: ContainerReadiness | undefined,
  isForOtherHosts: boolean,
): LabeledContainer {
  const { name, project, service, image, health, reading, unpublished, notRunningReason } = container
  const routesOf = (pool: string | undefined) =>
    reading.routes.filter(route => route.pool === pool).map(routeKey)
  const ports = reading.servers.map(({ pool, port }): LabeledPort => {
    const reason = findUnreadyReason(container, pool, readiness)
    const hidden = isForOtherHosts ? unpublished.get(port) : undefined
    const isCause = notRunningReason !== undefined || reason?.code === 'container-port-outer'
    if (hidden !== undefined) return { routes: routesOf(pool), reason: isCause ? reason : hidden }
    const server = container.servers.find(candidate => candidate.pool === pool)
    return {
      pool,
      routes: routesOf(pool),
      address: server && formatAddress({ ip: server.ip, port: server.hostPort }),
      reason,
    }
  })
  const unserved = [...new Set(routesOf(undefined))]
  const isRefused = unserved.length > 0 || ports.length === 0
  const refusals = reading.problems.filter(({ isRefusal }) => isRefusal)
  const causes = !isRefused ? [] : refusals.length > 0 ? refusals : reading.problems
  const problems = formatLabelProblems(causes).join('; ').slice(0, TEXT_CHARS_MAX)
  const reason: ContainerReason = reading.isOff
    ? { code: 'container-off' }
    : problems === '' && notRunningReason !== undefined
      ? notRunningReason
      : { code: 'container-refused', problems }
  const notes = formatLabelProblems(reading.problems.filter(problem => !causes.includes(problem)))
  return {
    name: sanitizeLabelText(name),
    project: project && sanitizeLabelText(project),
    service: service && sanitizeLabelText(service),
    image: image && sanitizeLabelText(withDefaultImageTag(image)),
    health,
    notes: notes.slice(0, NOTES_MAX).map(note => note.slice(0, TEXT_CHARS_MAX)),
    ports: isRefused ? [...ports, { routes: unserved, reason }] : ports,
  }
}

function buildHealthCheckReason(
  code: 'container-unhealthy' | 'container-unchecked',
  readiness: ContainerReadiness | undefined,
  pool: string,
): ContainerReason {
  const { cannotRun, lastLine } = analyzeHealthCheckFailure(readiness?.lastCheck ?? {})
  const output = lastLine && sanitizeLabelText(lastLine)
  if (!cannotRun) return { code, output }
  return { code: 'container-check-broken', output, isAnswering: readiness?.answering.has(pool) }
}

function findNotRunningReason({ State, Status }: ListedContainer): ContainerReason | undefined {
  if (State === 'running') return undefined
  if (State === 'paused' || State === 'created') return { code: `container-${State}` }
  const exitStatus = /\((-?\d{1,3})\)/.exec(Status)?.[1]
  return {
    code: 'container-stopped',
    exitStatus: exitStatus === undefined ? undefined : Number(exitStatus),
  }
}

/** Finds the address of a server. Returns undefined if the container has none. */
function findServerAddress(
  server: LabeledServer,
  { NetworkSettings, Ports }: ListedContainer,
  hostIp: string,
): ContainerServer | undefined {
  const networks = NetworkSettings?.Networks ?? {}
  const here = { ...server, ip: hostIp, isPublished: true }
  if (Object.hasOwn(networks, 'host')) return { ...here, hostPort: server.port }
  const published = (Ports ?? []).filter(
    ({ PublicPort, Type }) => PublicPort !== undefined && Type === 'tcp',
  )
  const own = published.filter(({ PrivatePort }) => PrivatePort === server.port)
  const hostPort = own.find(({ IP = '' }) => isReachableFromOtherHosts(IP, hostIp))?.PublicPort
  if (hostPort !== undefined) return { ...here, hostPort }
  const ip = Object.values(networks).find(({ IPAddress }) => IPAddress)?.IPAddress
  const innerPort =
    own.length > 0
      ? undefined
      : published.find(({ PublicPort }) => PublicPort === server.port)?.PrivatePort
  return ip === undefined
    ? undefined
    : { ...server, ip, hostPort: server.port, isPublished: false, innerPort }
}

/** True if other hosts can reach a port that is published on `ip`. */
function isReachableFromOtherHosts(ip: string, hostIp: string): boolean {
  return ['', '0.0.0.0', hostIp].includes(ip)
}

function parseComposeNames(labels: Readonly<Record<string, string>>) {
  return {
    project: labels['com.docker.compose.project'] ?? labels['com.docker.stack.namespace'],
    service: labels['com.docker.compose.service'] ?? labels['com.docker.swarm.service.name'],
  }
}

function withDefaultImageTag(image: string): string {
  return /[:@][^/]*$/.test(image) || /^[0-9a-f]{12,}$/.test(image) ? image : `${image}:latest`
}

function extractLabelsAndEnv({ Config }: InspectedImage) {
  const variables = (Config?.Env ?? []).map(text => {
    const [variable = '', ...value] = text.split('=')
    return [variable, value.join('=')] as const
  })
  return { labels: Config?.Labels ?? {}, env: Object.fromEntries(variables) }
}
