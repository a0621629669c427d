import type { ApiBackend } from '../../api/index.ts'
import { type Clock, type Log, messageOf, type Scope, type Timer } from '../../base/index.ts'
import type { Engine, SerfMember } from '../../serf/index.ts'
import type { Discovery } from './discovery.ts'
import { type Sites, sitesTag } from './sites.ts'
import { otherBalancers, SITES_TAG } from '../../cluster/index.ts'
import type { Warning } from '../../messages/index.ts'

/** HAProxy or another agent may be restarting. */
const RETRY_MS = 5_000
/** After this time, a host that is not in the cluster is gone. */
const UNKNOWN_MS_MAX = 60_000

interface FollowDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Pick<Engine, 'local' | 'members' | 'onChange'>
  readonly containers: Discovery | undefined
  readonly configuring: { applyAgain(actor: string, what: string): Promise<void> }
  /** Undefined without a ring key. */
  readonly askNode: ApiBackend['askNode'] | undefined
}

/** Changes the balancer whenever containers of this or another host ask for other sites. */
export function followSites(sites: Sites, deps: FollowDeps, scope: Scope): void {
  const { serf, containers, configuring, askNode, clock } = deps
  const self = serf.local().name
  const apply = repeated(
    () => configuring.applyAgain('labels', 'labels of containers'),
    'cannot apply the sites of containers yet',
    deps,
    scope,
  )
  scope.defer(sites.onChange(apply))
  if (sites.claims.length > 0) apply() // HAProxy may refuse one of the saved sites

  const updateOwn = () => {
    const own = containers?.sites()
    if (own !== undefined) sites.set(self, own)
  }
  if (containers !== undefined) scope.defer(containers.onChange(updateOwn))
  updateOwn()

  const knownAtMs = clock.nowMs() + UNKNOWN_MS_MAX
  const updateOthers = async () => {
    const members = serf.members().filter(({ name }) => name !== self)
    const names = new Set([self, ...members.map(({ name }) => name)])
    // A new agent does not know all members yet.
    const areAllKnown = members.length > 0 && clock.nowMs() >= knownAtMs
    if (areAllKnown) for (const { member } of sites.claims) if (!names.has(member)) sites.set(member)
    await Promise.all(members.map(member => updateFrom(member, sites, askNode)))
  }
  const update = repeated(
    updateOthers,
    'cannot ask a host for the sites of its containers yet',
    deps,
    scope,
  )
  scope.defer(serf.onChange(update))
  const timer = clock.after(UNKNOWN_MS_MAX, update)
  scope.defer(() => timer.cancel())
  update()
}

/** Says that balancers of other hosts cannot learn the host names in labels, if there are any. */
export function sitesWarnings(
  containers: Discovery | undefined,
  serf: Pick<Engine, 'local' | 'members'>,
  hasRingKey: boolean,
): Warning[] {
  const hasSites = (containers?.publishedSites()?.length ?? 0) > 0
  return hasSites && !hasRingKey && otherBalancers(serf).length > 0
    ? [{ code: 'sites-without-key' }]
    : []
}

/** Asks a member for its sites if its tag says that they have changed. @throws the errors of `askNode` */
async function updateFrom(
  { name, status, tags }: SerfMember,
  sites: Sites,
  askNode: FollowDeps['askNode'],
): Promise<void> {
  const tag = tags[SITES_TAG]
  if (status === 'left') return sites.set(name)
  if (status !== 'alive' || tag === '?' || tag === sitesTag(sites.of(name))) return
  if (tag === undefined || askNode === undefined) return sites.set(name)
  const { body } = await askNode(name, { method: 'GET', path: '/v1/sites' })
  const answer = (body as { sites?: unknown } | null)?.sites
  if (answer !== undefined) sites.set(name, answer)
}

/** Returns a function that runs `task`, and after an error again. Calls while it runs cause one more run. */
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
