import {
  componentLog,
  deferred,
  type Deps,
  ipFromBytes,
  Listeners,
  messageOf,
  probe,
  type ProbeTarget,
  type Scope,
  sleep,
} from '../../base/index.ts'
import {
  DockerClient,
  EngineError,
  EngineEvent,
  InspectedContainer,
  InspectedImage,
  ListedContainer,
} from '../../docker/index.ts'
import { advertisedAddress } from '../../memberlist/index.ts'
import type { WantedServer } from '../../pool/index.ts'
import type { ServiceEndpoint } from '../../supervisor/index.ts'
import type { AgentConfig } from '../../config/index.ts'
import type { Warning } from '../../messages/index.ts'
import { readContainer } from './read-container.ts'
import type { LabeledServer, LabelProblem, Reading } from './reading.ts'
import type { RouteGroup } from '../routes/route-group.ts'
import { routeGroupsOf } from './route-claims.ts'

/** Finds what events have not told. */
const LOOK_AT_LEAST_EVERY_MS = 60_000
/** The pause while the engine does not answer, and after an event. */
const RETRY_MS = 1_000
/** The pause while a container is not ready. It grows from look to look. */
const UNREADY_MS_MIN = 100
const UNREADY_MS_MAX = 5_000
const LIST_MS_MAX = 10_000
const MISSED_SECONDS = 10
const PROBE_MS_MAX = 1_000
const FIRST_LOOK_MS_MAX = 1_000
const EVENTS = [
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

/** A ready server in a container. */
export interface ContainerServer extends LabeledServer {
  readonly container: string
  readonly ip: string
  /** The port at `ip`. */
  readonly hostPort: number
  /** True if other hosts reach it, too. */
  readonly isPublished: boolean
}

/** The part of a container that only changes with its name. */
type Known = Pick<FoundContainer, 'reading' | 'hasPublishedPort'>

interface Host {
  /** Its address in the cluster. */
  readonly ip: string
  readonly hasBalancer: boolean
}

interface FoundContainer {
  readonly id: string
  readonly name: string
  readonly image: string | undefined
  readonly isRunning: boolean
  readonly isPaused: boolean
  /** Also known while the container is stopped. */
  readonly hasPublishedPort: boolean
  readonly reading: Reading
  readonly servers: readonly ContainerServer[]
}

/** Finds the containers of this host. Resolves when those that are ready are known, at the latest after a second. */
export async function watchContainers(
  { docker, cluster, balancer }: Pick<AgentConfig, 'docker' | 'cluster' | 'balancer'>,
  deps: Deps,
  scope: Scope,
): Promise<ContainerWatcher> {
  const { addr } = advertisedAddress(cluster.bind, cluster.advertise, 0)
  const host = { ip: ipFromBytes(addr) ?? cluster.bind.ip, hasBalancer: balancer !== undefined }
  const log = componentLog(deps.log, 'containers')
  const watcher = new ContainerWatcher(new DockerClient(docker.socket), host, { ...deps, log })
  await watcher.start(scope)
  return watcher
}

/**
 * Watches the containers of this host that others have started, for example by `docker run`. Their labels say which
 * requests they want. If the engine does not answer, the last known containers stay.
 */
export class ContainerWatcher {
  readonly #engine: DockerClient
  readonly #host: Host
  readonly #deps: Deps
  readonly #changes: Listeners
  /** By id and name. To ask again would be one more request for each container. */
  #known = new Map<string, Known>()
  /** The oldest container is first. */
  #found: readonly FoundContainer[] = []
  #hasLooked = false
  /** The ids of containers whose servers have answered since their start. */
  readonly #ready = new Set<string>()
  /** Why running containers are not ready, by id. */
  #unready = new Map<string, LabelProblem>()
  #problem: string | undefined
  #wake = new AbortController()
  readonly #firstLook = deferred()

  constructor(engine: DockerClient, host: Host, deps: Deps) {
    this.#engine = engine
    this.#host = host
    this.#deps = deps
    this.#changes = new Listeners('containers', deps.log)
  }

  /** Reports that `servers` or `routes` may have changed. @returns a function that ends the reports */
  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  /** Returns the servers that are ready. */
  #servers(): ContainerServer[] {
    return this.#found.filter(({ id }) => this.#ready.has(id)).flatMap(({ servers }) => servers)
  }

  /** Returns the servers of all running containers, as services for `GET /v1/host`. */
  running() {
    return this.#found
      .filter(({ isRunning }) => isRunning)
      .flatMap(({ id: containerId, name, image: version, servers }) =>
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

  /** Returns the ready servers that all hosts reach, for the tags of this node. */
  publishedServers(): ServiceEndpoint[] {
    const published = this.#servers().filter(({ isPublished }) => isPublished)
    return published.map(({ pool, hostPort, weight = 1 }) => ({ pool, port: hostPort, weight }))
  }

  /**
   * Returns the ready servers that only this host reaches, for its balancer. Undefined: the engine has not answered yet.
   * @param host this node
   */
  unpublishedServers(host: string): WantedServer[] | undefined {
    if (!this.#hasLooked) return undefined
    const unpublished = this.#servers().filter(({ isPublished }) => !isPublished)
    return unpublished.map(({ pool, container, ip, hostPort, weight = 1 }) => {
      const address = { ip, port: hostPort }
      return {
        pool,
        name: container.slice(0, 64),
        host,
        ...address,
        weight,
        state: 'ready',
        liveness: 'alive',
        isLabeled: true,
      }
    })
  }

  /**
   * Returns the routes of all containers. Also of those that have stopped, so that requests wait for the next start.
   * Undefined: the engine has not answered yet.
   */
  routes(): RouteGroup[] | undefined {
    return this.#routeGroupsOf(this.#found)
  }

  /** Like `routes`, but only of containers with a published port, for the balancers of other hosts. */
  publishedRoutes(): RouteGroup[] | undefined {
    return this.#routeGroupsOf(this.#found.filter(({ hasPublishedPort }) => hasPublishedPort))
  }

  #routeGroupsOf(found: readonly FoundContainer[]): RouteGroup[] | undefined {
    return this.#hasLooked ? routeGroupsOf(found) : undefined
  }

  warnings(): Warning[] {
    const aboutLabels = this.#found.flatMap(container => {
      const unready = this.#unready.get(container.id)
      const problems = [
        ...container.reading.problems,
        ...this.#unreachable(container),
        ...(unready ? [unready] : []),
        ...(container.isPaused
          ? [{ label: 'paused', problem: 'gets no requests until docker unpause' }]
          : []),
      ]
      if (problems.length === 0) return []
      return {
        code: 'container-labels',
        container: container.name,
        problems: textOf(problems),
      } as const
    })
    if (this.#problem === undefined) return aboutLabels
    return [{ code: 'containers-unseen', problem: this.#problem }, ...aboutLabels]
  }

  #unreachable({ isRunning, servers }: FoundContainer): LabelProblem[] {
    if (this.#host.hasBalancer || !isRunning) return []
    const unpublished = servers.filter(({ isPublished }) => !isPublished)
    return [...new Set(unpublished.map(({ port }) => port))].map(port => {
      const problem = `other hosts cannot reach it, and this one has no balancer. Start the container with -p ${port}`
      return { label: `port ${port}`, problem }
    })
  }

  /** Starts to look at the containers. Resolves after the first look. */
  async start(scope: Scope): Promise<void> {
    // An engine that hangs must not hold up the end of the agent.
    scope.run(signal => Promise.race([this.#run(signal), aborted(signal)]))
    const timer = this.#deps.clock.after(FIRST_LOOK_MS_MAX, this.#firstLook.resolve)
    await this.#firstLook.promise
    timer.cancel()
  }

  async #run(signal: AbortSignal): Promise<void> {
    const following = this.#followEvents(signal)
    let unreadyMs = UNREADY_MS_MIN
    while (!signal.aborted) {
      // Docker tells some events, such as `unpause`, before its list shows them.
      const isAfterEvent = this.#wake.signal.aborted
      this.#wake = new AbortController() // an event during `#look` makes one more
      const woken = AbortSignal.any([signal, this.#wake.signal])
      if (await this.#look(signal)) await this.#probeAll(signal)
      this.#firstLook.resolve()
      const isWaiting = this.#unready.size > 0
      const quietMs = isAfterEvent ? RETRY_MS : LOOK_AT_LEAST_EVERY_MS
      const pauseMs = this.#problem !== undefined ? RETRY_MS : isWaiting ? unreadyMs : quietMs
      await sleep(this.#deps.clock, pauseMs, woken).catch(() => undefined)
      unreadyMs =
        isWaiting && !woken.aborted ? Math.min(1.5 * unreadyMs, UNREADY_MS_MAX) : UNREADY_MS_MIN
    }
    await following
  }

  async #followEvents(signal: AbortSignal): Promise<void> {
    const filters = JSON.stringify({ type: ['container', 'network'], event: EVENTS })
    while (!signal.aborted) {
      const now = Math.floor(this.#deps.clock.wallMs() / 1000)
      try {
        // Events since the last look may have been missed, for example while the engine restarted.
        const options = { query: { filters, since: now - MISSED_SECONDS }, timeoutMs: 0, signal }
        for await (const event of this.#engine.lines('GET', '/events', EngineEvent, options)) {
          // Balancers must know an end before the next look, which can wait for slow containers.
          const hasJustEnded = event.Action === 'die' && event.time >= now
          if (hasJustEnded && this.#ready.delete(event.Actor.ID)) this.#changes.notify()
          this.#wake.abort()
        }
      } catch {
        // `#look` reports why the engine does not answer.
      }
      this.#wake.abort()
      await sleep(this.#deps.clock, RETRY_MS, signal).catch(() => undefined)
    }
  }

  /** Asks the engine for all containers. @returns false if it does not answer */
  async #look(signal: AbortSignal): Promise<boolean> {
    const before = this.#state()
    try {
      const listed = await this.#engine.ask('GET', '/containers/json', ListedContainer.array(), {
        query: { all: 1 },
        signal,
        timeoutMs: LIST_MS_MAX,
      })
      const found = await this.#read(listed)
      this.#found = found
      this.#hasLooked = true
      this.#problem = undefined
      for (const id of this.#ready)
        if (!found.some(container => container.id === id && container.isRunning)) this.#ready.delete(id)
    } catch (failure) {
      if (signal.aborted) return false
      const problem = messageOf(failure)
      if (problem !== this.#problem)
        this.#deps.log.warn({ problem }, 'cannot look for containers; all else works')
      this.#problem = problem
      return false
    }
    if (this.#state() !== before) this.#changes.notify()
    return true
  }

  /** Probes the running containers that have not answered yet. */
  async #probeAll(signal: AbortSignal): Promise<void> {
    const unready = new Map<string, LabelProblem>()
    const waiting = this.#found.filter(
      container =>
        container.isRunning && container.servers.length > 0 && !this.#ready.has(container.id),
    )
    const probeContainer = async ({ id, servers }: FoundContainer) => {
      const problem = await this.#probe(servers, signal)
      if (problem === undefined) this.#ready.add(id)
      else unready.set(id, problem)
    }
    await Promise.all(waiting.map(probeContainer))
    this.#unready = unready
    if (unready.size < waiting.length) this.#changes.notify()
  }

  async #read(listed: readonly ListedContainer[]): Promise<FoundContainer[]> {
    const all = new Map<string, Known>()
    const found: FoundContainer[] = []
    // Docker lists the newest first, also within one second.
    for (const container of listed.toReversed().sort((a, b) => (a.Created ?? 0) - (b.Created ?? 0))) {
      const name = (container.Names?.[0] ?? container.Id.slice(0, 12)).replace(/^\//, '')
      const key = `${container.Id} ${name}`
      const known = this.#known.get(key) ?? (await this.#inspect(container.Id, name))
      if (known === undefined) continue
      all.set(key, known)
      const { reading } = known
      if (reading.servers.length + reading.problems.length === 0 || container.State === 'created')
        continue
      const isStarting = /health: starting/.test(container.Status)
      const servers = reading.servers.flatMap(server => this.#locate(server, name, container) ?? [])
      const isRunning = container.State === 'running' && !isStarting
      const isPaused = container.State === 'paused'
      found.push({
        id: container.Id,
        name,
        image: container.Image,
        isRunning,
        isPaused,
        ...known,
        servers,
      })
    }
    this.#known = all
    return found
  }

  /** Returns undefined if the container has just been removed. */
  async #inspect(id: string, name: string): Promise<Known | undefined> {
    const inspected = await this.#engine
      .ask('GET', `/containers/${id}/json`, InspectedContainer)
      .catch(undefinedIfMissing)
    if (inspected === undefined) return undefined
    const { NetworkMode, PublishAllPorts, PortBindings } = inspected.HostConfig
    // Only root can remove the image of a container. Then all labels count as the container's own.
    const image = await this.#engine
      .ask('GET', `/images/${encodeURIComponent(inspected.Image)}/json`, InspectedImage)
      .catch(undefinedIfMissing)
    const ports = Object.keys(inspected.Config.ExposedPorts ?? {}).filter(port => port.endsWith('/tcp'))
    const reading = readContainer({
      name,
      ...labelsAndEnv(inspected),
      image: image && labelsAndEnv(image),
      ports: ports.map(port => Number.parseInt(port, 10)).sort((a, b) => a - b),
      isOnHostNetwork: NetworkMode === 'host',
    })
    for (const { label, problem } of reading.problems)
      this.#deps.log.warn(
        { container: name, label, problem },
        'a label has no effect, or not the wanted one',
      )
    // Podman 4 lists ports that are only exposed, with `null`.
    const hasPorts = PublishAllPorts || Object.values(PortBindings ?? {}).some(Boolean)
    return { reading, hasPublishedPort: hasPorts || NetworkMode === 'host' }
  }

  /** Finds the address of a server. Returns undefined if the container has none. */
  #locate(
    server: LabeledServer,
    container: string,
    listed: ListedContainer,
  ): ContainerServer | undefined {
    const networks = listed.NetworkSettings?.Networks ?? {}
    const here = { ...server, container, ip: this.#host.ip, isPublished: true }
    if (Object.hasOwn(networks, 'host')) return { ...here, hostPort: server.port }
    const published = listed.Ports?.find(
      ({ PrivatePort, PublicPort, Type, IP = '' }) =>
        PrivatePort === server.port &&
        PublicPort !== undefined &&
        Type === 'tcp' &&
        ['', '0.0.0.0', this.#host.ip].includes(IP),
    )
    if (published?.PublicPort !== undefined) return { ...here, hostPort: published.PublicPort }
    const ip = Object.values(networks).find(({ IPAddress }) => IPAddress)?.IPAddress
    return ip === undefined ? undefined : { ...here, ip, hostPort: server.port, isPublished: false }
  }

  /** Returns why a server does not answer, or undefined if all do. */
  async #probe(
    servers: readonly ContainerServer[],
    signal: AbortSignal,
  ): Promise<LabelProblem | undefined> {
    const { clock } = this.#deps
    for (const server of servers) {
      const { problem } = await probe(targetOf(server), { clock, signal, timeoutMs: PROBE_MS_MAX })
      if (problem !== undefined)
        return { label: `port ${server.port}`, problem: `gets no requests yet: ${problem}` }
    }
    return undefined
  }

  #state(): string {
    return JSON.stringify([this.#hasLooked, this.#found, [...this.#ready]])
  }
}

function undefinedIfMissing(failure: unknown): undefined {
  if (failure instanceof EngineError && failure.status === 404) return undefined
  throw failure
}

function labelsAndEnv({ Config }: InspectedImage) {
  const variables = (Config?.Env ?? []).map(text => {
    const [variable = '', ...value] = text.split('=')
    return [variable, value.join('=')] as const
  })
  return { labels: Config?.Labels ?? {}, env: Object.fromEntries(variables) }
}

function aborted(signal: AbortSignal): Promise<void> {
  return new Promise(resolve => {
    signal.addEventListener('abort', () => resolve(), { once: true })
  })
}

function targetOf({ ip, hostPort: port, settings }: ContainerServer): ProbeTarget {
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

/** Names all labels, those with the same problem together. */
function textOf(problems: readonly LabelProblem[]): string {
  const texts = [...new Set(problems.map(({ problem }) => problem))]
  const labelsWith = (text: string) =>
    problems.filter(({ problem }) => problem === text).map(({ label }) => label)
  return texts.map(text => `${labelsWith(text).join(', ')}: ${text}`).join('; ')
}
