/**
 * Replaces outliers, which are servers that hang or return errors. The load balancers detect an
 * outlier, and the outlier's host replaces it.
 */
import type { OutlierOpinion } from './responses.ts'
import { type Clock, type Scope, sleep } from '../../base/tools/index.ts'
import { listAliveBalancers, toBalancerAnnouncement } from '../../cluster/tags/index.ts'
import type { PeerRequests } from '../../cluster/peers/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { ServiceStatus, Supervisor } from '../../host/supervisor/index.ts'

/**
 * Returns the entry that a load balancer adds to the `down` section of its record for a confirmed
 * outlier.
 */
export function outlierEntry(host: string, port: number): string {
  return `${host}:${port} outlier`
}

interface OutlierDeps {
  readonly clock: Clock
  readonly serf: Pick<Serf, 'members' | 'local' | 'onChange'>
  readonly peers: Pick<PeerRequests, 'askEach'>
  readonly supervisor: Pick<Supervisor, 'services' | 'replace' | 'respondsToReadyProbe'>
}

const RESPONSE_MS_MAX = 1_000
const ASK_PAUSE_MS = 2_000
/**
 * The upper limit for a drain time that is based on the timeout that a load balancer reports. A
 * malicious member could otherwise pose as a load balancer and report a huge timeout.
 */
const DRAIN_MS_MAX = 3_600_000

/**
 * Replaces this host's instances when a load balancer confirms that they are outliers. Load balancers
 * list outliers in their records, but an entry may refer to an earlier instance on the same port. The
 * load balancers are therefore asked directly before each replacement. Does nothing while no record
 * lists an instance on this host.
 */
export function replaceOutliers(deps: OutlierDeps, scope: Scope): void {
  const { clock, serf } = deps
  const abort = new AbortController()
  let isRunning = false
  const run = async () => {
    isRunning = true
    for (let named = listReportedOutliers(deps); named.length > 0; named = listReportedOutliers(deps)) {
      await Promise.all(named.map(status => replaceIfConfirmedOutlier(status, deps)))
      await sleep(clock, ASK_PAUSE_MS, abort.signal)
    }
  }
  scope.defer(() => abort.abort())
  scope.defer(
    serf.onChange(() => {
      if (isRunning) return
      void run()
        .catch(() => undefined) // The agent is stopping.
        .then(() => (isRunning = false))
    }),
  )
}

/**
 * Returns the opinion that confirms a server's fault, or undefined if the fault isn't confirmed. A load
 * balancer that sends no requests to the server doesn't affect the result. A load balancer that gets
 * good responses vetoes the fault, because the server is then merely busy or the reporting load
 * balancer is at fault.
 */
export function findConfirmingOpinion(opinions: readonly OutlierOpinion[]): OutlierOpinion | undefined {
  if (opinions.some(({ isAnswering }) => isAnswering)) return undefined
  const confirmed = opinions.filter(({ cause }) => cause !== undefined)
  return confirmed.find(({ isEjected }) => isEjected) ?? confirmed[0]
}

function listReportedOutliers({ serf, supervisor }: OutlierDeps): ServiceStatus[] {
  const views = serf
    .members()
    .flatMap(member => (member.status === 'alive' ? (toBalancerAnnouncement(member) ?? []) : []))
  const self = serf.local().name
  return supervisor
    .services()
    .filter(
      ({ endpoint }) => endpoint && views.some(view => view.isDown(outlierEntry(self, endpoint.port))),
    )
}

async function replaceIfConfirmedOutlier(
  { state, spec, instance, endpoint }: ServiceStatus,
  deps: OutlierDeps,
) {
  const { serf, peers, supervisor } = deps
  if (state !== 'ready' || instance === undefined || endpoint === undefined) return
  const { pool, port } = endpoint
  const request = { pool, host: serf.local().name, port }
  const options = { timeoutMs: RESPONSE_MS_MAX, purpose: 'replace' } as const
  const { responses } = await peers.askEach(
    listAliveBalancers(serf),
    'GET /internal/outlier',
    request,
    options,
  )
  const { cause, isEjected, timeoutMs = 0 } = findConfirmingOpinion([...responses.values()]) ?? {}
  if (cause === undefined) return
  // A load balancer only ejects a server if others in the pool do better. If this one wasn't ejected,
  // the cause may be shared, such as a database, so keep the instance if it still passes its readiness
  // check.
  if (!isEjected && (await supervisor.respondsToReadyProbe(instance.id))) return
  // If the server wasn't ejected, it was reported because it hasn't responded for `timeouts.server`, so
  // draining it would be pointless. An ejected server drains for at least `stop.drain`, because
  // `timeoutMs` comes from another member, which could be malicious and report a very low value.
  supervisor.replace(instance.id, {
    code: cause,
    drainMs: isEjected ? Math.max(spec.stop.drain, Math.min(timeoutMs, DRAIN_MS_MAX)) : 0,
  })
}
