/**
 * Load balancers exchange their views with each other. A view consists of the faults that are firing on
 * a load balancer, and the last notification that it knows of.
 */
import {
  type Alert,
  computeOverallStatus,
  type SummaryResponse,
  buildSummary,
  unknownSummary,
} from '../../../cluster/api/index.ts'
import { bySeverity, type Clock, say } from '../../../base/tools/index.ts'
import { listAliveBalancers, isBalancer, listOtherBalancers } from '../../../cluster/tags/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import {
  fromSharedAlert,
  restrictUntrustedAlerts,
  toPublicAlert,
  toSharedAlert,
} from '../alerts/alert.ts'
import type { BalancerView } from '../responses.ts'
import { canCacheResponse } from '../why/other-agents.ts'
import type { LastNotification } from './notifier.ts'

interface Deps {
  readonly serf: Pick<Serf, 'local' | 'members'>
  readonly peers: Pick<Peers, 'canAsk' | 'askEach' | 'mayCommand'>
  readonly clock: Clock
}

/** A load balancer's view, with its ages converted to times on this node's wall clock. */
export interface DatedBalancerView {
  readonly balancer: string
  readonly alerts: readonly Alert[]
  readonly notifies: boolean
  readonly notified: LastNotification | undefined
}

/**
 * How often the other load balancers are polled for their alerts, depending on the worst status.
 * Polling keeps the text of those alerts up to date. While the status is `ok`, there is no polling, and
 * a load balancer is only queried when it announces a change.
 */
const REPEAT_MS = { ok: Number.POSITIVE_INFINITY, degraded: 5_000, outage: 2_000, unknown: 0 }
/** A load balancer counts as unreachable after this many consecutive requests without a response. */
const MISSES_MIN = 2
/** A request that gets no response is retried without a pause up to this many times. */
const RETRIES_MAX = 5
const TIMEOUT_MS = 1_000
/**
 * The maximum number of load balancers that are queried. A limit is needed because any member can claim
 * to be a load balancer.
 */
const BALANCERS_MAX = 16

/** Keeps the latest view of each of the other load balancers. */
export class OtherBalancerViews {
  readonly #deps: Deps
  readonly #onChange: () => void
  readonly #storedViews = new Map<
    string,
    { readonly view: DatedBalancerView; readonly atMs: number; readonly bytes: number }
  >()
  /** The number of requests that each load balancer has not responded to since its last response. */
  readonly #misses = new Map<string, number>()
  /**
   * The load balancers that have announced a change, and whose new view is being fetched. The value is
   * true if the load balancer has announced another change in the meantime.
   */
  readonly #following = new Map<string, boolean>()
  #lastExchange = { key: '', atMs: Number.NEGATIVE_INFINITY }

  constructor(deps: Deps, onChange: () => void) {
    this.#deps = deps
    this.#onChange = onChange
  }

  /** Returns the latest views of the other load balancers that are alive and responding. */
  views(): DatedBalancerView[] {
    const alive = listOtherBalancers(this.#deps.serf)
    const unheard = this.listUnresponsive()
    return this.#lastViews().filter(
      ({ balancer }) => alive.includes(balancer) && !unheard.includes(balancer),
    )
  }

  /**
   * Returns the IDs of the alerts that were last seen on load balancers that have since failed or
   * stopped responding. It is unknown whether these alerts have ended.
   * @param firing the alerts that are firing on the remaining load balancers. They are left out of the
   *   result and removed from the stored views, because those load balancers will see when they end.
   */
  listUnobservableAlertIds(firing: readonly Alert[]): string[] {
    const heard = this.views()
    return [...this.#storedViews].flatMap(([name, last]) => {
      if (heard.includes(last.view)) return []
      const alerts = last.view.alerts.filter(({ id }) => !firing.some(alert => alert.id === id))
      this.#storedViews.set(name, { ...last, view: { ...last.view, alerts } })
      return alerts.map(({ id }) => id)
    })
  }

  /**
   * Lists the load balancers that have stopped responding. Gossip takes a few seconds longer to mark
   * them as failed.
   */
  listUnresponsive(): string[] {
    const alive = listOtherBalancers(this.#deps.serf)
    for (const name of this.#misses.keys()) if (!alive.includes(name)) this.#misses.delete(name)
    return [...this.#misses]
      .filter(([name, misses]) => misses >= MISSES_MIN && this.#storedViews.has(name))
      .map(([name]) => name)
  }

  /** Fetches the view of a load balancer that has announced a change. Never throws. */
  async fetchChangedView(name: string): Promise<void> {
    if (!listOtherBalancers(this.#deps.serf).includes(name)) return
    if (this.#following.has(name)) return void this.#following.set(name, true)
    do {
      this.#following.set(name, false)
      await this.#fetchViews([name], undefined)
    } while (this.#following.get(name) === true)
    this.#following.delete(name)
  }

  /**
   * Fetches each other load balancer's view (its alerts and the last notification that it knows of) if
   * the stored copies are stale. If this load balancer's own view has changed, the same request tells
   * the others so. Never throws.
   */
  async exchangeViews(own: DatedBalancerView): Promise<void> {
    const { serf, clock } = this.#deps
    const others = listOtherBalancers(serf)
    const key = JSON.stringify([
      others,
      listAlertFieldsToCompare(own),
      own.notifies,
      own.notified?.alerts,
    ])
    const pauseMs = Math.min(
      ...[own, ...this.views()].map(view => REPEAT_MS[computeOverallStatus(view.alerts)]),
      ...[...this.#misses.values()].map(misses => (misses <= RETRIES_MAX ? 0 : REPEAT_MS.degraded)),
    )
    if (
      others.length === 0 ||
      (key === this.#lastExchange.key && clock.nowMs() - this.#lastExchange.atMs < pauseMs)
    )
      return
    const hasChanged = key !== this.#lastExchange.key || this.#misses.size > 0
    this.#lastExchange = { key, atMs: clock.nowMs() }
    await this.#fetchViews(others, hasChanged ? own.balancer : undefined)
  }

  #lastViews(): DatedBalancerView[] {
    const known = this.#deps.serf.members().filter(({ status }) => status !== 'left')
    for (const name of this.#storedViews.keys())
      if (!known.some(member => member.name === name && isBalancer(member.tags)))
        this.#storedViews.delete(name)
    return [...this.#storedViews.values()].map(({ view }) => view)
  }

  async #fetchViews(names: readonly string[], changed: string | undefined): Promise<void> {
    if (!this.#deps.peers.canAsk('GET /internal/view')) return
    const askedAtMs = this.#deps.clock.nowMs()
    const views = await askBalancersForViews(this.#deps, names, changed, view =>
      this.#store(view, askedAtMs),
    )
    const before = this.listUnresponsive().join()
    for (const name of names.filter(name => !views.some(({ balancer }) => balancer === name)))
      if ((this.#storedViews.get(name)?.atMs ?? 0) < askedAtMs)
        this.#misses.set(name, (this.#misses.get(name) ?? 0) + 1)
    if (this.listUnresponsive().join() !== before) this.#onChange()
  }

  #store(view: DatedBalancerView, askedAtMs: number): void {
    const before = this.#storedViews.get(view.balancer)
    // Discard this response if the response to a later request has already arrived.
    if (before !== undefined && before.atMs > askedAtMs) return
    const others = [...this.#storedViews.values()].filter(other => other !== before)
    const fits = canCacheResponse(JSON.stringify(view).length, others)
    const kept = fits ? view : { ...view, alerts: [], notified: undefined }
    this.#storedViews.set(view.balancer, {
      view: kept,
      atMs: askedAtMs,
      bytes: JSON.stringify(kept).length,
    })
    const wasUnheard = this.#misses.delete(view.balancer)
    if (wasUnheard || view.alerts.length + (before?.view.alerts.length ?? 0) > 0) this.#onChange()
  }
}

/**
 * Builds the response to `GET /v1/summary` on a node that is not a load balancer. It queries the load
 * balancers, and uses the view of the one that has the most severe alert.
 */
export async function askForSummary({ serf, peers, clock }: Deps): Promise<SummaryResponse> {
  const balancers = listAliveBalancers(serf).slice(0, BALANCERS_MAX)
  const hasKey = peers.canAsk('GET /internal/cluster-view')
  // Allow extra time, because each load balancer in turn queries the others for their counts.
  const options = { timeoutMs: 2 * TIMEOUT_MS }
  const { responses } = await peers.askEach(
    hasKey ? balancers : [],
    'GET /internal/cluster-view',
    {},
    options,
  )
  const getWorstAlert = ({ alerts }: { alerts: readonly Pick<Alert, 'severity'>[] }) =>
    alerts[0] ?? ({ severity: 'info' } as const)
  const [view] = [...responses.values()].sort((a, b) => bySeverity(getWorstAlert(a), getWorstAlert(b)))
  if (view !== undefined) {
    const alerts = view.alerts.map(alert => toPublicAlert(fromSharedAlert(alert, clock.wallMs())))
    return { summary: buildSummary(alerts, view.count), alerts }
  }
  const known = serf.members().flatMap(({ name, tags }) => (isBalancer(tags) ? name : []))
  if (known.length === 0) return { alerts: [] }
  const why = hasKey
    ? 'No load balancer answers'
    : 'This host needs a cluster key to query the load balancers'
  const next =
    balancers.length === 0
      ? say`This host cannot reach any load balancer. Check that Muster is running on ${known}.`
      : say`${why}. On ${balancers[0]}, run \`muster status\`.`
  return { summary: unknownSummary(next), alerts: [] }
}

/**
 * Converts a load balancer's alerts and last notification to the form that is sent to another load
 * balancer. In that form, wall clock times are replaced with ages.
 */
export function toViewResponse(
  view: DatedBalancerView,
  nowMs: number,
  isRestricted?: boolean,
): BalancerView {
  const { alerts, notifies, notified } = view
  return {
    alerts: alerts.map(alert => toSharedAlert(alert, nowMs, isRestricted)),
    notifies,
    notified: notified && {
      agoMs: Math.max(0, Math.round(nowMs - notified.atMs)),
      alerts: notified.alerts,
    },
  }
}

function fromViewResponse(balancer: string, view: BalancerView, nowMs: number): DatedBalancerView {
  const { alerts, notifies, notified } = view
  return {
    balancer,
    alerts: alerts.map(alert => toPublicAlert(fromSharedAlert(alert, nowMs))),
    notifies,
    notified: notified && {
      atMs: Math.max(0, Math.round(nowMs - notified.agoMs)),
      alerts: [...notified.alerts],
    },
  }
}

function listAlertFieldsToCompare({ alerts }: DatedBalancerView) {
  return alerts.map(({ id, code, severity, cause }) => [id, code, severity, cause])
}

async function askBalancersForViews(
  { peers, clock }: Deps,
  names: readonly string[],
  changed: string | undefined,
  onView?: (view: DatedBalancerView) => void,
): Promise<DatedBalancerView[]> {
  const views: DatedBalancerView[] = []
  const onResponse = (name: string, response: BalancerView) => {
    const received = fromViewResponse(name, response, clock.wallMs())
    // A malicious member could pose as a load balancer and claim that a notification was already sent,
    // so that this load balancer stays silent. An untrusted member's claims about notifications are
    // therefore ignored, and its alerts are limited to warnings.
    const view = peers.mayCommand(name)
      ? received
      : {
          ...received,
          alerts: restrictUntrustedAlerts(received.alerts),
          notifies: false,
          notified: undefined,
        }
    views.push(view)
    onView?.(view)
  }
  await peers.askEach(
    names.slice(0, BALANCERS_MAX),
    'GET /internal/view',
    { changed },
    { timeoutMs: TIMEOUT_MS, onResponse },
  )
  return views
}
