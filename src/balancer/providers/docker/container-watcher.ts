import { createHash } from 'node:crypto'
import {
  componentLog,
  type Deps,
  ipFromBytes,
  Listeners,
  messageOf,
  probe,
  type ProbeTarget,
  type Scope,
  sleep,
} from '../../../base/tools/index.ts'
import {
  DockerClient,
  DockerError,
  DockerEvent,
  InspectedContainer,
  InspectedImage,
  ListedContainer,
  ListedService,
  runHealthCheck,
} from '../../../base/docker/index.ts'
import { chooseAdvertisedAddress } from '../../../gossip/memberlist/index.ts'
import type { WantedServer } from '../../pool/index.ts'
import {
  CONTAINERS_MAX,
  type HostContainers,
  type LabeledContainer,
  type RouteGroup,
  buildRouteGroups,
  applyTraefikPriorities,
} from '../../routes/index.ts'
import type { ServiceEndpoint } from '../../../host/supervisor/index.ts'
import type { NodeSettings } from '../../../cluster/node/schema.ts'
import type { ProviderAlert } from '../sentences.ts'
import {
  type ContainerServer,
  describeLabeledContainer,
  type FoundContainer,
  buildFoundContainer,
  type ContainerFacts,
  buildContainerFacts,
  type LabelHost,
  findUnreadyReason,
  type ContainerReadiness,
  withoutUnreachablePools,
  toSwarmPlaceholder,
} from './found-container.ts'

/**
 * The longest interval between two listings of the containers. Listing them periodically catches
 * changes for which no Docker event arrived.
 */
const LIST_INTERVAL_MS_MAX = 60_000
/**
 * The delay before the containers are listed again, after an event or after a failed request to Docker.
 */
const RETRY_MS = 1_000
/**
 * The initial interval between listings while a container is not ready. The interval grows up to
 * `UNREADY_MS_MAX`.
 */
const UNREADY_MS_MIN = 100
const UNREADY_MS_MAX = 3_000
/**
 * How long a new container may take to open its port before the closed port is reported as a problem.
 * Most applications start listening within this time.
 */
const STARTUP_GRACE_MS = 10_000
const LIST_MS_MAX = 10_000
const EVENT_REPLAY_SECONDS = 10
const PROBE_MS_MAX = 1_000
const FIRST_LISTING_MS_MAX = 1_000
const EVENTS = [
  'create',
  'update',
  'remove',
  'start',
  'die',
  'destroy',
  'pause',
  'unpause',
  'rename',
  'connect',
  'disconnect',
  'health_status',
]

/**
 * Starts watching the containers on this host. Resolves once the watcher knows which containers are
 * ready, or after one second at the latest.
 */
export async function watchContainers(
  {
    docker,
    cluster,
  }: Pick<NodeSettings, 'cluster'> & {
    readonly docker: { readonly socket: string; readonly exposed_by_default: boolean }
  },
  deps: Deps,
  scope: Scope,
): Promise<ContainerWatcher> {
  const { addr } = chooseAdvertisedAddress(cluster.bind, cluster.advertise, 0)
  const ip = ipFromBytes(addr) ?? cluster.bind.ip
  const log = componentLog(deps.log, 'containers')
  const host = { ip, isExposedByDefault: docker.exposed_by_default }
  const watcher = new ContainerWatcher(new DockerClient(docker.socket), host, { ...deps, log })
  await watcher.start(scope)
  return watcher
}

/**
 * Watches the containers on this host that Muster didn't start, such as those started with
 * `docker run`. Their labels say which requests they should receive. While Docker isn't responding, the
 * watcher keeps the last known list of containers.
 */
export class ContainerWatcher {
  readonly #docker: DockerClient
  readonly #host: LabelHost
  readonly #deps: Deps
  readonly #changes: Listeners
  /**
   * Caches the inspected data of each container, by ID and name. Without the cache, each listing would
   * cost one more request for each container.
   */
  #inspectionCache = new Map<string, ContainerFacts>()
  /** The labeled containers that the last listing found, oldest first. */
  #containers: readonly FoundContainer[] = []
  #hasListed = false
  /** The readiness state of each running container, by container ID. */
  readonly #runs = new Map<string, ContainerReadiness>()
  /**
   * The IDs of containers that have exited. Docker may still list them as running for another second.
   */
  readonly #dying = new Set<string>()
  #lastState = ''
  #problem: string | undefined
  #wake = new AbortController()
  readonly #firstListing = Promise.withResolvers<void>()

  constructor(docker: DockerClient, host: LabelHost, deps: Deps) {
    this.#docker = docker
    this.#host = host
    this.#deps = deps
    this.#changes = new Listeners('containers', deps.log)
  }

  /**
   * Calls the listener when servers or routes may have changed.
   * @returns a function that removes the listener
   */
  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  /** Returns the servers that are ready. */
  #listReadyServers(): (ContainerServer & { readonly container: string })[] {
    return this.#containers.flatMap(container =>
      container.servers
        .filter(
          ({ pool }) => findUnreadyReason(container, pool, this.#runs.get(container.id)) === undefined,
        )
        .map(server => ({ container: container.name, ...server })),
    )
  }

  /** Returns the servers of all running containers, as services for `GET /v1/host`. */
  listRunningServers() {
    return this.#containers.flatMap(({ id: containerId, name, image: version, servers }) =>
      servers.map(({ pool, hostPort: port }) => ({
        name,
        pool,
        port,
        version,
        containerId,
        isDiscovered: true,
      })),
    )
  }

  /** Returns the ready servers that other hosts can reach. This node announces them in its record. */
  publishedServers(): ServiceEndpoint[] {
    const published = this.#listReadyServers().filter(({ isPublished }) => isPublished)
    return published.map(({ pool, hostPort, weight = 1 }) => ({ pool, port: hostPort, weight }))
  }

  /**
   * Returns the ready servers that only this host can reach, for use by the load balancer on this host.
   * Returns undefined if Docker hasn't responded yet.
   * @param host the name of this node
   */
  localServers(host: string): WantedServer[] | undefined {
    if (!this.#hasListed) return undefined
    return this.#listReadyServers()
      .filter(({ isPublished }) => !isPublished)
      .map(({ pool, container, ip, hostPort: port, weight = 1 }) => ({
        pool,
        name: container.slice(0, 64),
        host,
        ip,
        port,
        weight,
        state: 'ready',
        liveness: 'alive',
        isLabeled: true,
      }))
  }

  /**
   * Returns the routes of all containers, or undefined if Docker hasn't responded yet. The routes of
   * stopped containers are included, so that requests wait for the container to start again.
   */
  routes(): RouteGroup[] | undefined {
    return this.#hasListed ? buildRouteGroups(this.#containers) : undefined
  }

  /**
   * Describes each container that has labels, with its routes. If a container gets no requests, the
   * description says why.
   * @param isForOtherHosts true to describe the containers as load balancers on other hosts see them
   */
  containers(isForOtherHosts = false): LabeledContainer[] {
    return this.#containers
      .slice(0, CONTAINERS_MAX)
      .map(container =>
        describeLabeledContainer(container, this.#runs.get(container.id), isForOtherHosts),
      )
  }

  /**
   * Returns the document that describes this host's routes and containers to load balancers on other
   * hosts, with a hash of its contents as the version. Returns undefined if Docker hasn't responded
   * yet.
   */
  describeForOtherHosts(): { readonly version: string; readonly document: HostContainers } | undefined {
    if (!this.#hasListed) return undefined
    const routes = buildRouteGroups(this.#containers.map(withoutUnreachablePools))
    const document = { routes, containers: this.containers(true) }
    // Leave the output of health checks out of the hash, because it can differ on every run and would
    // keep changing the version.
    const text = JSON.stringify(document, (key, value: unknown) =>
      key === 'output' ? Boolean(value) : value,
    )
    return { version: createHash('sha256').update(text).digest('hex').slice(0, 6), document }
  }

  alerts(): ProviderAlert[] {
    const aboutLabels = this.containers()
      .filter(({ notes }) => notes.length > 0)
      .map(
        ({ name, notes }) =>
          ({ code: 'container-labels', container: name, problems: notes.join('; ') }) as const,
      )
    if (this.#problem === undefined) return aboutLabels
    return [{ code: 'containers-unseen', problem: this.#problem }, ...aboutLabels]
  }

  /**
   * Starts watching the containers. Resolves after the first listing, or after `FIRST_LISTING_MS_MAX` if
   * that comes first.
   */
  async start(scope: Scope): Promise<void> {
    // Don't let a hung Docker daemon delay the agent's shutdown.
    scope.run(signal => Promise.race([this.#run(signal), waitForAbort(signal)]))
    const timer = this.#deps.clock.after(FIRST_LISTING_MS_MAX, this.#firstListing.resolve)
    await this.#firstListing.promise
    timer.cancel()
  }

  async #run(signal: AbortSignal): Promise<void> {
    const following = this.#followEvents(signal)
    let unreadyMs = UNREADY_MS_MIN
    while (!signal.aborted) {
      // Docker sends some events, such as `unpause`, before the container list reflects them. After an
      // event, we therefore list the containers once more a little later.
      const isAfterEvent = this.#wake.signal.aborted
      this.#wake = new AbortController() // an event during `#refreshContainers` triggers another pass
      const woken = AbortSignal.any([signal, this.#wake.signal])
      if (await this.#refreshContainers(signal)) await this.#probeAll(signal)
      this.#firstListing.resolve()
      const isWaiting = this.#containers.some(
        container => this.#findPendingCondition(container) !== undefined,
      )
      const quietMs = isAfterEvent ? RETRY_MS : LIST_INTERVAL_MS_MAX
      const pauseMs = this.#problem !== undefined ? RETRY_MS : isWaiting ? unreadyMs : quietMs
      await sleep(this.#deps.clock, pauseMs, woken).catch(() => undefined)
      unreadyMs =
        isWaiting && !woken.aborted ? Math.min(1.5 * unreadyMs, UNREADY_MS_MAX) : UNREADY_MS_MIN
    }
    await following
  }

  async #followEvents(signal: AbortSignal): Promise<void> {
    const filters = JSON.stringify({ type: ['container', 'network', 'service'], event: EVENTS })
    while (!signal.aborted) {
      const now = Math.floor(this.#deps.clock.wallMs() / 1000)
      try {
        // Also ask for the events of the last few seconds, because some may have been missed, for
        // example while Docker restarted.
        const options = { query: { filters, since: now - EVENT_REPLAY_SECONDS }, timeoutMs: 0, signal }
        for await (const event of this.#docker.streamJsonLines(
          'GET',
          '/events',
          DockerEvent,
          options,
        )) {
          // Report an exited container to the load balancers right away, because the next listing can
          // be delayed by slow containers.
          const hasJustExited = event.Action === 'die' && event.time >= now
          if (hasJustExited) this.#markExited(event.Actor.ID)
          if (event.Action === 'start') this.#dying.delete(event.Actor.ID)
          this.#wake.abort()
        }
      } catch {
        // Ignore the failure here, because `#refreshContainers` reports why Docker isn't responding.
      }
      this.#dying.clear() // without events, we wouldn't notice if an exited container started again
      this.#wake.abort()
      await sleep(this.#deps.clock, RETRY_MS, signal).catch(() => undefined)
    }
  }

  #markExited(id: string): void {
    this.#dying.add(id)
    this.#containers = this.#applyExits(this.#containers)
    this.#runs.delete(id)
    this.#reportChange()
  }

  #applyExits(found: readonly FoundContainer[]): FoundContainer[] {
    const exited = { notRunningReason: { code: 'container-stopped' }, servers: [] } as const
    return found.map(container =>
      this.#dying.has(container.id) ? { ...container, ...exited } : container,
    )
  }

  /**
   * Lists all containers from Docker, and updates the watcher's state.
   * @returns false if Docker didn't respond
   */
  async #refreshContainers(signal: AbortSignal): Promise<boolean> {
    try {
      const listed = await this.#docker.requestJson(
        'GET',
        '/containers/json',
        ListedContainer.array(),
        {
          query: { all: 1 },
          signal,
          timeoutMs: LIST_MS_MAX,
        },
      )
      const found = [
        ...(await this.#readLabeledContainers(listed)),
        ...(await this.#readSwarmServices(signal)),
      ]
      const checks = await this.#readFailedChecks(found)
      for (const id of this.#dying)
        if (!listed.some(({ Id, State }) => Id === id && State === 'running')) this.#dying.delete(id)
      this.#containers = this.#applyExits(found)
      this.#hasListed = true
      this.#problem = undefined
      const running = new Set(
        this.#containers.filter(({ servers }) => servers.length > 0).map(({ id }) => id),
      )
      for (const id of this.#runs.keys()) if (!running.has(id)) this.#runs.delete(id)
      for (const id of running) {
        const run: ContainerReadiness = this.#runs.get(id) ?? {
          sinceMs: this.#deps.clock.nowMs(),
          answering: new Set(),
          silent: new Map(),
        }
        run.lastCheck = checks.get(id) ?? run.lastCheck
        this.#runs.set(id, run)
      }
    } catch (failure) {
      if (signal.aborted) return false
      const problem = messageOf(failure)
      if (problem !== this.#problem)
        this.#deps.log.warn({ problem }, 'cannot list containers; everything else still works')
      this.#problem = problem
      return false
    }
    this.#reportChange()
    return true
  }

  /**
   * Returns what a running container still needs to become ready: an open port, or a passed health
   * check. This only covers conditions that must be polled, because Docker sends no event for them.
   */
  #findPendingCondition({ id, servers, health }: FoundContainer): 'port' | 'check' | undefined {
    const run = this.#runs.get(id)
    if (run === undefined || health === 'unhealthy') return undefined
    if (servers.some(({ pool }) => !run.answering.has(pool))) return 'port'
    return health === 'starting' && run.lastCheck?.ExitCode !== 0 ? 'check' : undefined
  }

  /** Probes the container ports that haven't responded yet. */
  async #probeAll(signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps
    const probeServer = async (
      server: ContainerServer,
      { answering, silent, sinceMs }: ContainerReadiness,
    ) => {
      if (answering.has(server.pool)) return
      const { problem } = await probe(toProbeTarget(server), { clock, signal, timeoutMs: PROBE_MS_MAX })
      if (problem === undefined) answering.add(server.pool)
      else if (clock.nowMs() - sinceMs >= STARTUP_GRACE_MS) silent.set(server.pool, problem)
    }
    const probeContainer = async (container: FoundContainer) => {
      const run = this.#runs.get(container.id)
      if (run === undefined) return
      if (this.#findPendingCondition(container) === 'port')
        await Promise.all(container.servers.map(server => probeServer(server, run)))
      if (container.health === 'starting' && run.answering.size > 0)
        void this.#runEarlyHealthCheck(container, run, signal)
    }
    await Promise.all(this.#containers.map(probeContainer))
    this.#reportChange()
  }

  /**
   * Runs the health check of a starting container right away, because Docker would wait a whole
   * interval before its first check.
   */
  async #runEarlyHealthCheck(
    { id, check }: FoundContainer,
    run: ContainerReadiness,
    signal: AbortSignal,
  ): Promise<void> {
    if (check === undefined || run.isChecking || (run.lastCheck?.ExitCode ?? 1) <= 0) return
    run.isChecking = true
    // If the check can't be run, keep the previous result. Docker's periodic health check still
    // applies.
    run.lastCheck =
      (await runHealthCheck(this.#docker, id, check, signal).catch(() => undefined)) ?? run.lastCheck
    if (!signal.aborted) this.#reportChange()
    await sleep(this.#deps.clock, RETRY_MS, signal).catch(() => undefined)
    run.isChecking = false
  }

  async #readLabeledContainers(listed: readonly ListedContainer[]): Promise<FoundContainer[]> {
    const all = new Map<string, ContainerFacts>()
    const found: FoundContainer[] = []
    // Sort the oldest container first. Docker lists the newest first, so reversing the list also orders
    // containers that were created in the same second.
    for (const container of listed.toReversed().sort((a, b) => (a.Created ?? 0) - (b.Created ?? 0))) {
      const name = (container.Names?.[0] ?? container.Id.slice(0, 12)).replace(/^\//, '')
      const key = `${container.Id} ${name}`
      const known =
        this.#inspectionCache.get(key) ?? (await this.#inspectAndParseLabels(container.Id, name))
      if (known === undefined) continue
      all.set(key, known)
      const { servers, routes, problems, isOff } = known.reading
      if (servers.length + routes.length + problems.length === 0 && !isOff) continue
      const network = listed.find(({ Id }) => Id === known.networkId)
      found.push(buildFoundContainer(name, known, container, network, this.#host.ip))
    }
    this.#inspectionCache = all
    return applyTraefikPriorities(found).map(container => ({
      ...container,
      servers: container.servers.filter(({ pool }) =>
        container.reading.servers.some(server => server.pool === pool),
      ),
    }))
  }

  /** Finds the Swarm services that have labels. Docker only lists services on a Swarm manager. */
  async #readSwarmServices(signal: AbortSignal): Promise<FoundContainer[]> {
    const services = await this.#docker
      .requestJson('GET', '/services', ListedService.array(), { signal, timeoutMs: RETRY_MS })
      .catch(() => [])
    return services.flatMap(
      ({ Spec: { Name, Labels, TaskTemplate } }) =>
        toSwarmPlaceholder(Name, Labels ?? {}, TaskTemplate?.ContainerSpec?.Labels ?? {}) ?? [],
    )
  }

  /** Returns the result of the last health check of each unhealthy container, by container ID. */
  async #readFailedChecks(found: readonly FoundContainer[]) {
    const unhealthy = found.filter(({ health }) => health === 'unhealthy')
    const read = async ({ id }: FoundContainer) =>
      [id, (await this.#inspect(id))?.State.Health?.Log?.at(-1)] as const
    return new Map(await Promise.all(unhealthy.map(read)))
  }

  /**
   * Inspects a new container and its image, and parses its labels. Returns undefined if the container
   * has just been removed.
   */
  async #inspectAndParseLabels(id: string, name: string): Promise<ContainerFacts | undefined> {
    const container = await this.#inspect(id)
    if (container === undefined) return undefined
    // The image shows which labels the container inherited. If the image is missing, which only happens
    // if root removed it, all labels are treated as having been set on the container itself.
    const image = await this.#docker
      .requestJson('GET', `/images/${encodeURIComponent(container.Image)}/json`, InspectedImage)
      .catch(undefinedIfMissing)
    const sharedWith = /^container:(.+)/.exec(container.HostConfig.NetworkMode)?.[1]
    const network = sharedWith === undefined ? undefined : await this.#inspect(sharedWith)
    const known = buildContainerFacts(name, container, image, network ?? container, this.#host)
    for (const { label, problem } of known.reading.problems)
      this.#deps.log.warn(
        { container: name, label, problem },
        'a container label is ignored or does not work as intended',
      )
    return known
  }

  #inspect(idOrName: string): Promise<InspectedContainer | undefined> {
    const path = `/containers/${encodeURIComponent(idOrName)}/json`
    return this.#docker.requestJson('GET', path, InspectedContainer).catch(undefinedIfMissing)
  }

  #reportChange(): void {
    const state = JSON.stringify([this.#hasListed, this.#containers, this.containers()])
    if (state === this.#lastState) return
    this.#lastState = state
    this.#changes.notify()
  }
}

function undefinedIfMissing(failure: unknown): undefined {
  if (failure instanceof DockerError && failure.status === 404) return undefined
  throw failure
}

function waitForAbort(signal: AbortSignal): Promise<void> {
  return new Promise(resolve => {
    signal.addEventListener('abort', () => resolve(), { once: true })
  })
}

function toProbeTarget({ ip, hostPort: port, settings }: ContainerServer): ProbeTarget {
  const { check } = settings as { check?: { http?: string; host?: string } }
  if (check?.http === undefined || 'server_tls' in settings) return { kind: 'tcp', ip, port }
  return {
    kind: 'http',
    ip,
    port,
    path: check.http,
    ...(check.host !== undefined && { host: check.host }),
  }
}
