import type { ResponseOf } from '../../../cluster/api/index.ts'
import { type Clock, type Log, messageOf, type Scope, type Timer } from '../../../base/tools/index.ts'
import { HostContainers } from '../../routes/index.ts'
import type { Serf, SerfMember } from '../../../gossip/serf/index.ts'
import type { ProviderAlert } from '../sentences.ts'
import type { ContainerWatcher } from './container-watcher.ts'
import type { DockerProvider } from './docker-provider.ts'
import { otherBalancers, routesVersionIn } from '../../../cluster/tags/index.ts'
import type { PeerRequests } from '../../../cluster/peers/index.ts'

/** The pause before a failed task is tried again. HAProxy or another agent may be restarting. */
const RETRY_MS = 5_000
/** This long after the agent's start, the saved routes of hosts that are not in the cluster are dropped. */
const UNKNOWN_MS_MAX = 60_000

interface FollowDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Pick<Serf, 'local' | 'members' | 'onChange'>
  /** True while a frontend's default pool answers 404, because it has never had a server. */
  readonly hasUnusedPool: () => boolean
  readonly configuring: { applyAgain(actor: string, what: string): Promise<void> }
  readonly peers: Pick<PeerRequests, 'askEach' | 'canAsk'>
  /** False if the balancer's settings give labels no effect. Then no member is asked. */
  readonly usesLabels: () => boolean
  readonly onSettings: (listener: () => void) => () => void
}

/** Reconfigures the balancer whenever the routes in container labels change, on this or another host. */
export function followRoutes(docker: DockerProvider, deps: FollowDeps, scope: Scope): void {
  const { routes, others, watcher: containers } = docker
  const { serf, configuring, clock } = deps
  const self = serf.local().name
  const apply = repeated(
    () => configuring.applyAgain('labels', 'labels of containers'),
    'cannot apply the routes of containers yet',
    deps,
    scope,
  )
  scope.defer(routes.onChange(apply))
  scope.defer(routes.onUsedPools(() => deps.hasUnusedPool() && apply()))
  // HAProxy may refuse one of the saved routes, and a pool may have got its first member since the start.
  if (routes.claims.length > 0 || deps.hasUnusedPool()) apply()

  const updateOwn = () => {
    const own = containers?.routes()
    if (own !== undefined) routes.set(self, own)
  }
  if (containers !== undefined) scope.defer(containers.onChange(updateOwn))
  updateOwn()

  const knownAtMs = clock.nowMs() + UNKNOWN_MS_MAX
  const updateOthers = async () => {
    const members = serf.members().filter(({ name }) => name !== self)
    const names = new Set([self, ...members.map(({ name }) => name)])
    // A new agent does not know all members yet.
    const areAllKnown = members.length > 0 && clock.nowMs() >= knownAtMs
    const known = [...routes.claims.map(({ member }) => member), ...others.names()]
    if (areAllKnown) for (const member of known) if (!names.has(member)) forget(member, docker)
    const changed = members.filter(member => noteMember(member, docker, deps))
    await askForRoutes(
      changed.map(({ name }) => name),
      docker,
      deps,
    )
  }
  const update = repeated(
    updateOthers,
    'cannot ask a host for the routes of its containers yet',
    deps,
    scope,
  )
  scope.defer(serf.onChange(update))
  scope.defer(deps.onSettings(update))
  const timer = clock.after(UNKNOWN_MS_MAX, update)
  scope.defer(() => timer.cancel())
  update()
}

/**
 * Returns an alert if containers on this host have routes that other balancers cannot fetch, because
 * there is no cluster key.
 */
export function routeAlerts(
  containers: ContainerWatcher | undefined,
  serf: Pick<Serf, 'local' | 'members'>,
  hasClusterKey: boolean,
): ProviderAlert[] {
  const hasRoutes = (containers?.routes()?.length ?? 0) > 0
  return hasRoutes && !hasClusterKey && otherBalancers(serf).length > 0
    ? [{ code: 'routes-without-key' }]
    : []
}

/**
 * Updates the stored routes and alerts of a member from its status and its tag `routes`.
 * @returns true if the member must be asked for its routes
 */
function noteMember(
  { name, status, tags }: SerfMember,
  docker: DockerProvider,
  { peers, usesLabels }: FollowDeps,
): boolean {
  const { others } = docker
  const tag = routesVersionIn(tags)
  const ignore = (problem?: ProviderAlert) => {
    forget(name, docker)
    others.setProblem(name, problem)
  }
  if (status === 'left') ignore()
  else if (status !== 'alive' || tag === '?') others.setProblem(name)
  else if (tag === undefined) ignore()
  else if (!peers.canAsk('GET /internal/routes')) ignore({ code: 'routes-without-key' })
  else if (!usesLabels()) ignore({ code: 'labels-unused', host: name })
  else if (tag === others.versionOf(name)) others.setProblem(name)
  else return true
  return false
}

/**
 * Asks members for their routes and containers, and stores the responses.
 * @throws the first failure, after all members have been asked
 */
async function askForRoutes(
  names: readonly string[],
  { routes, others }: DockerProvider,
  { peers }: FollowDeps,
): Promise<void> {
  const untold = (host: string, problem: string) =>
    others.setProblem(host, { code: 'containers-untold', host, problem })
  const onResponse = (name: string, response: ResponseOf<'GET /internal/routes'>) => {
    // An agent that starts has its tag before it answers. No further change may come, so it is asked again.
    if (response.routes === undefined) throw new Error(`the agent of ${name} has not told them yet`)
    routes.set(name, response.routes)
    const told = HostContainers.safeParse(response).data
    if (told === undefined) untold(name, 'its response is invalid')
    else others.set(name, told)
  }
  const { failures } = await peers.askEach(names, 'GET /internal/routes', {}, { onResponse })
  for (const [name, failure] of failures) untold(name, failure.message)
  const [first] = failures.values()
  if (first !== undefined) throw first
}

function forget(member: string, { routes, others }: DockerProvider): void {
  routes.set(member)
  others.set(member)
}

/**
 * Returns a function that starts `task`. If the task fails, it is tried again after `RETRY_MS`. Calls
 * during a run are merged into one more run.
 */
function repeated(
  task: () => Promise<void>,
  failed: string,
  { clock, log }: Pick<FollowDeps, 'clock' | 'log'>,
  scope: Scope,
): () => void {
  let retry: Timer | undefined
  let isRunning = false
  let isWanted = false
  let isEnded = false
  let lastReason: string | undefined
  const run = async () => {
    isWanted = true
    if (isRunning) return
    isRunning = true
    retry?.cancel()
    while (isWanted && !isEnded) {
      isWanted = false
      try {
        await task()
        lastReason = undefined
      } catch (failure) {
        if (isEnded) break
        const reason = messageOf(failure)
        if (reason !== lastReason) log.warn({ reason }, `${failed}; trying again`)
        lastReason = reason
        retry = clock.after(RETRY_MS, () => void run())
        break
      }
    }
    isRunning = false
  }
  scope.defer(() => {
    isEnded = true
    retry?.cancel()
  })
  return () => void run()
}
