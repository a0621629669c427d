import * as z from 'zod'
import { type Clock, createRetryingTrigger, type Log, type Scope } from '../../../base/tools/index.ts'
import { HostContainers } from '../../routes/index.ts'
import type { Serf, SerfMember } from '../../../gossip/serf/index.ts'
import type { ProviderAlert } from '../sentences.ts'
import type { ContainerWatcher } from './container-watcher.ts'
import type { DockerProvider } from './docker-provider.ts'
import { listOtherBalancers, recordOf } from '../../../cluster/tags/index.ts'
import type { PeerRequests } from '../../../cluster/peers/index.ts'
import type { MemberRecords } from '../../../cluster/records/index.ts'

/**
 * The name of the attachment in a host's record that describes the host's labeled containers. The
 * attachment holds a `HostContainers` document.
 */
export const LABELS_ATTACHMENT = 'labels'

/**
 * How long the agent waits after it starts before dropping the saved routes of hosts that aren't in the
 * cluster.
 */
const UNKNOWN_MEMBER_GRACE_MS = 60_000

interface FollowDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Pick<Serf, 'local' | 'members' | 'onChange'>
  /**
   * Returns true while a frontend's default pool responds with 404 because it has never had a server.
   */
  readonly hasUnusedPool: () => boolean
  readonly configuring: { reapplyBalancer(actor: string, what: string): Promise<void> }
  readonly peers: Pick<PeerRequests, 'canAsk'>
  readonly records: Pick<MemberRecords, 'setWantedAttachment' | 'attachmentOf'>
  /**
   * Returns false if container labels have no effect under the load balancer's settings. In that case,
   * the labels of other members aren't fetched.
   */
  readonly usesLabels: () => boolean
  readonly onSettings: (listener: () => void) => () => void
}

/**
 * Reconfigures the load balancer whenever the routes in container labels change, on this host or on any
 * other.
 */
export function followRoutes(docker: DockerProvider, deps: FollowDeps, scope: Scope): void {
  const { routes, others, watcher: containers } = docker
  const { serf, configuring, clock } = deps
  const self = serf.local().name
  const apply = createRetryingTrigger(
    () => configuring.reapplyBalancer('labels', 'container labels'),
    "cannot apply the containers' routes yet",
    deps,
    scope,
  )
  scope.defer(routes.onChange(apply))
  scope.defer(routes.onUsedPoolsChange(() => deps.hasUnusedPool() && apply()))
  // Apply the routes once at startup, to find out whether HAProxy still accepts the saved ones. This
  // also activates a default pool that got its first server while the agent was down.
  if (routes.claims.length > 0 || deps.hasUnusedPool()) apply()

  const updateOwn = () => {
    const own = containers?.routes()
    if (own !== undefined) routes.setMemberRoutes(self, own)
  }
  if (containers !== undefined) scope.defer(containers.onChange(updateOwn))
  updateOwn()

  const knownAtMs = clock.nowMs() + UNKNOWN_MEMBER_GRACE_MS
  const update = () => {
    const isWanted = deps.usesLabels() && deps.peers.canAsk('GET /internal/record')
    deps.records.setWantedAttachment(isWanted ? LABELS_ATTACHMENT : undefined)
    const members = serf.members().filter(({ name }) => name !== self)
    const names = new Set([self, ...members.map(({ name }) => name)])
    // An agent that has just started doesn't know all members yet, so wait before dropping the routes
    // of unknown members.
    const areAllKnown = members.length > 0 && clock.nowMs() >= knownAtMs
    const known = [...routes.claims.map(({ member }) => member), ...others.names()]
    if (areAllKnown) for (const member of known) if (!names.has(member)) forgetMember(member, docker)
    for (const member of members) syncMemberLabels(member, docker, deps)
  }
  scope.defer(serf.onChange(update))
  scope.defer(deps.onSettings(update))
  const timer = clock.after(UNKNOWN_MEMBER_GRACE_MS, update)
  scope.defer(() => timer.cancel())
  update()
}

/**
 * Returns an alert if containers on this host have routes that other load balancers can't fetch because
 * there is no cluster key.
 */
export function listUnsharedRouteAlerts(
  containers: ContainerWatcher | undefined,
  serf: Pick<Serf, 'local' | 'members'>,
  hasClusterKey: boolean,
): ProviderAlert[] {
  const hasRoutes = (containers?.routes()?.length ?? 0) > 0
  return hasRoutes && !hasClusterKey && listOtherBalancers(serf).length > 0
    ? [{ code: 'routes-without-key' }]
    : []
}

/** Updates the stored routes, containers and alerts of a member from its status and its record. */
function syncMemberLabels(member: SerfMember, docker: DockerProvider, deps: FollowDeps): void {
  const { name, status } = member
  const { routes, others } = docker
  const { attachments, isStale } = recordOf(member)
  const version = attachments.get(LABELS_ATTACHMENT)
  const known = others.get(name)
  if (status === 'left') return forgetMember(name, docker)
  // The version `?` means that Docker hasn't responded yet on the member's host.
  if (status !== 'alive' || version === '?' || (isStale && version === undefined))
    return others.set(name, known && { ...known, problem: undefined })
  if (version === undefined) return forgetMember(name, docker)
  if (!deps.peers.canAsk('GET /internal/record'))
    return forgetMember(name, docker, { code: 'routes-without-key' })
  if (!deps.usesLabels()) return forgetMember(name, docker, { code: 'labels-unused', host: name })
  const attachment = deps.records.attachmentOf(name)
  if (attachment === undefined) return others.set(name)
  if (attachment.version === known?.version) return
  // Call `validate` first, because it stops at the first invalid item. `parse` would collect an error
  // for every item, which can take a lot of memory.
  if (!z.validate(HostContainers, attachment.document)) {
    const problem = { code: 'containers-untold', host: name } as const
    return others.set(name, { ...known, version: attachment.version, problem })
  }
  const reported = HostContainers.parse(attachment.document)
  routes.setMemberRoutes(name, reported.routes)
  others.set(name, { version: attachment.version, containers: reported.containers })
}

function forgetMember(
  member: string,
  { routes, others }: DockerProvider,
  problem?: ProviderAlert,
): void {
  routes.setMemberRoutes(member)
  others.set(member, problem && { problem })
}
