import * as z from 'zod'
import { type Clock, type Log, messageOf, type Scope, type Timer } from '../../../base/tools/index.ts'
import { HostContainers } from '../../routes/index.ts'
import type { Serf, SerfMember } from '../../../gossip/serf/index.ts'
import type { ProviderAlert } from '../sentences.ts'
import type { ContainerWatcher } from './container-watcher.ts'
import type { DockerProvider } from './docker-provider.ts'
import { otherBalancers, recordOf } from '../../../cluster/tags/index.ts'
import type { PeerRequests } from '../../../cluster/peers/index.ts'
import type { MemberRecords } from '../../../cluster/records/index.ts'

/** The attachment of a host's record that describes its containers with labels (`HostContainers`). */
export const LABELS_ATTACHMENT = 'labels'

/** The pause before a failed task is tried again. HAProxy may be restarting. */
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
  readonly peers: Pick<PeerRequests, 'canAsk'>
  readonly records: Pick<MemberRecords, 'want' | 'attachmentOf'>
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
    () => configuring.applyAgain('labels', 'container labels'),
    "cannot apply the containers' routes yet",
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
  const update = () => {
    const isWanted = deps.usesLabels() && deps.peers.canAsk('GET /internal/record')
    deps.records.want(isWanted ? LABELS_ATTACHMENT : undefined)
    const members = serf.members().filter(({ name }) => name !== self)
    const names = new Set([self, ...members.map(({ name }) => name)])
    // A new agent does not know all members yet.
    const areAllKnown = members.length > 0 && clock.nowMs() >= knownAtMs
    const known = [...routes.claims.map(({ member }) => member), ...others.names()]
    if (areAllKnown) for (const member of known) if (!names.has(member)) forget(member, docker)
    for (const member of members) noteMember(member, docker, deps)
  }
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

/** Updates the stored routes, containers and alerts of a member from its status and its record. */
function noteMember(member: SerfMember, docker: DockerProvider, deps: FollowDeps): void {
  const { name, status } = member
  const { routes, others } = docker
  const { attachments, isStale } = recordOf(member)
  const version = attachments.get(LABELS_ATTACHMENT)
  const known = others.get(name)
  if (status === 'left') return forget(name, docker)
  // `?` means that the member's engine has not answered yet.
  if (status !== 'alive' || version === '?' || (isStale && version === undefined))
    return others.set(name, known && { ...known, problem: undefined })
  if (version === undefined) return forget(name, docker)
  if (!deps.peers.canAsk('GET /internal/record'))
    return forget(name, docker, { code: 'routes-without-key' })
  if (!deps.usesLabels()) return forget(name, docker, { code: 'labels-unused', host: name })
  const attachment = deps.records.attachmentOf(name)
  if (attachment === undefined) return others.set(name)
  if (attachment.version === known?.version) return
  // `validate` stops at the first wrong item. `parse` would list them all, with much memory.
  if (!z.validate(HostContainers, attachment.document)) {
    const problem = { code: 'containers-untold', host: name } as const
    return others.set(name, { ...known, version: attachment.version, problem })
  }
  const told = HostContainers.parse(attachment.document)
  routes.set(name, told.routes)
  others.set(name, { version: attachment.version, containers: told.containers })
}

function forget(member: string, { routes, others }: DockerProvider, problem?: ProviderAlert): void {
  routes.set(member)
  others.set(member, problem && { problem })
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
