/** Balancers find the servers that hang or fail. The hosts of these servers replace them. */
import { type Clock, type Scope, sleep } from '../base/index.ts'
import { balancerViewIn, type Call, type PeerQueries } from '../cluster/index.ts'
import { count, jsonObject, oneOf, optional, row, text, trueOrAbsent } from '../codec/index.ts'
import { OUTLIER_CAUSES, type Outlier } from '../pool/index.ts'
import type { Engine } from '../serf/index.ts'
import type { ServiceStatus, Supervisor } from '../supervisor/index.ts'

/** A balancer's opinion of a server. */
export interface Opinion {
  /** Defined if the fault is confirmed. */
  readonly cause?: Outlier['cause'] | undefined
  /** True if other servers of the pool do better. */
  readonly isEjected: boolean
  /** True if the server has given a good answer in the last seconds. */
  readonly isAnswering: boolean
  /** The pool's `timeouts.server`. */
  readonly timeoutMs: number
}

/** Asks the balancers about a server of a member. */
export const OPINION_CALL: Call<{ pool: string; host: string; port: number }, Opinion> = {
  name: 'outlier',
  request: row({ pool: text(), host: text(), port: count() }),
  answer: jsonObject<Opinion>({
    cause: ['c', optional(oneOf(OUTLIER_CAUSES))],
    isEjected: ['e', trueOrAbsent],
    isAnswering: ['a', trueOrAbsent],
    timeoutMs: ['t', count()],
  }),
  timeoutMs: 1_000,
}

/** Returns the entry of the tag `muster.down` for a server whose fault is confirmed. */
export function outlierEntry(host: string, port: number): string {
  return `${host}:${port} outlier`
}

interface OutlierDeps {
  readonly clock: Clock
  readonly serf: Pick<Engine, 'members' | 'local' | 'onChange'>
  readonly peers: Pick<PeerQueries, 'askBalancers'>
  readonly supervisor: Pick<Supervisor, 'services' | 'replace' | 'answersReadyProbe'>
}

const ASK_PAUSE_MS = 2_000
/** Any member can claim to be a balancer, so its number has a limit. */
const DRAIN_MS_MAX = 3_600_000

/**
 * Replaces this host's instances whose fault a balancer has confirmed. Its tag only says where to look, because
 * a tag can be older than the instance. Nothing runs while no tag names an instance.
 */
export function replaceOutliers(deps: OutlierDeps, scope: Scope): void {
  const { clock, serf } = deps
  const abort = new AbortController()
  let isRunning = false
  const run = async () => {
    isRunning = true
    for (let named = namedInstances(deps); named.length > 0; named = namedInstances(deps)) {
      await Promise.all(named.map(status => replaceIfConfirmed(status, deps)))
      await sleep(clock, ASK_PAUSE_MS, abort.signal)
    }
  }
  scope.defer(() => abort.abort())
  scope.defer(
    serf.onChange(() => {
      if (isRunning) return
      void run()
        .catch(() => undefined) // the agent is stopping
        .then(() => (isRunning = false))
    }),
  )
}

/**
 * Decides from the opinions of all balancers. One that sends the server nothing has no opinion, and blocks nothing.
 * One that gets answers shows that the server is only busy, or that the other balancer has the fault.
 */
export function confirmedIn(opinions: readonly Opinion[]): Opinion | undefined {
  if (opinions.some(({ isAnswering }) => isAnswering)) return undefined
  const confirmed = opinions.filter(({ cause }) => cause !== undefined)
  return confirmed.find(({ isEjected }) => isEjected) ?? confirmed[0]
}

function namedInstances({ serf, supervisor }: OutlierDeps): ServiceStatus[] {
  const views = serf
    .members()
    .flatMap(({ status, tags }) => (status === 'alive' ? (balancerViewIn(tags) ?? []) : []))
  const self = serf.local().name
  return supervisor
    .services()
    .filter(
      ({ endpoint }) => endpoint && views.some(view => view.isDown(outlierEntry(self, endpoint.port))),
    )
}

async function replaceIfConfirmed(
  { state, spec, instance, endpoint }: ServiceStatus,
  deps: OutlierDeps,
) {
  const { serf, peers, supervisor } = deps
  if (state !== 'ready' || instance === undefined || endpoint === undefined) return
  const { pool, port } = endpoint
  const opinions = await peers.askBalancers(OPINION_CALL, { pool, host: serf.local().name, port })
  const { cause, isEjected, timeoutMs = 0 } = confirmedIn([...opinions.values()]) ?? {}
  if (cause === undefined) return
  // If no other server does better, the cause may be a database. Then the process still answers its `ready` page.
  if (!isEjected && (await supervisor.answersReadyProbe(instance.id))) return
  // A server that is not ejected has been silent for `timeouts.server`, so nobody gains by a drain.
  // Any member can give an opinion, so it cannot shorten the drain of an instance that answers.
  supervisor.replace(instance.id, {
    code: cause,
    drainMs: isEjected ? Math.max(spec.stop.drain, Math.min(timeoutMs, DRAIN_MS_MAX)) : 0,
  })
}
