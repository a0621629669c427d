/** Balancers ask each other for their views: their errors, the impact on their users, and their last notification. */
import type { Summary } from '../../../cluster/api/index.ts'
import type { BalancerView } from '../responses.ts'
import { type Clock, say } from '../../../base/tools/index.ts'
import { balancersIn, isBalancer, otherBalancers } from '../../../cluster/tags/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import { mayKeep } from '../why/other-agents.ts'
import { statusOf } from './impact.ts'
import type { Notified } from './notifier.ts'
import { type NamedImpact, summaryOf } from './summary.ts'

interface Deps {
  readonly serf: Pick<Serf, 'local' | 'members'>
  readonly peers: Pick<Peers, 'canAsk' | 'askEach'>
  readonly clock: Clock
}

/** A balancer's view. Its ages are converted to times of this node's wall clock. */
export type DatedBalancerView = NamedImpact &
  Pick<BalancerView, 'rate' | 'alerts' | 'notifies'> & { readonly notified: Notified | undefined }

/**
 * The polling interval for the views of the other balancers. It depends on the status. Polling is needed
 * because the announcement of a change can get lost. A view expires after `VALID_REPEATS` intervals.
 */
const REPEAT_MS = { ok: 60_000, degraded: 10_000, outage: 2_000, unknown: 0 }
/** A view expires after this many intervals of `REPEAT_MS`. */
const VALID_REPEATS = 4
/** A balancer counts as unreachable after this many unanswered requests in a row. */
const MISSES_MIN = 2
/** An unanswered request is retried without a pause up to this many times. */
const RETRIES_MAX = 5
/** The pause between two questions while the rates of the other balancers are needed. */
const WATCHED_MS = 2_000
const TIMEOUT_MS = 1_000
/**
 * The maximum number of balancers that are asked. A limit is needed, because any member can claim to be
 * a balancer.
 */
const BALANCERS_MAX = 16

/**
 * Keeps the views of the other balancers. Does not poll them while there is no traffic, no error and no
 * open dashboard.
 */
export class OtherBalancerViews {
  readonly #deps: Deps
  readonly #onChange: () => void
  readonly #heard = new Map<
    string,
    { readonly view: DatedBalancerView; readonly atMs: number; readonly bytes: number }
  >()
  /** The number of questions that each balancer has not answered, since its last response. */
  readonly #misses = new Map<string, number>()
  /**
   * The balancers that have announced a change, and whose new view is being fetched. The value is true
   * if the balancer has announced another change in the meantime.
   */
  readonly #following = new Map<string, boolean>()
  #told = { key: '', atMs: Number.NEGATIVE_INFINITY }

  constructor(deps: Deps, onChange: () => void) {
    this.#deps = deps
    this.#onChange = onChange
  }

  /**
   * Returns the last views of the other alive balancers.
   * @param ageMsMax leaves out views that are older. Default: leaves out only expired views
   */
  views(ageMsMax?: number): DatedBalancerView[] {
    const { serf, clock } = this.#deps
    const alive = otherBalancers(serf)
    for (const name of this.#heard.keys()) if (!alive.includes(name)) this.#heard.delete(name)
    return [...this.#heard.values()]
      .filter(
        ({ view, atMs }) =>
          clock.nowMs() - atMs < (ageMsMax ?? VALID_REPEATS * REPEAT_MS[statusOf(view)]),
      )
      .map(({ view }) => view)
  }

  /**
   * Lists the balancers that have stopped answering. Gossip needs some seconds longer to mark them as
   * failed.
   */
  unheard(): string[] {
    const alive = otherBalancers(this.#deps.serf)
    for (const name of this.#misses.keys()) if (!alive.includes(name)) this.#misses.delete(name)
    return [...this.#misses]
      .filter(([name, misses]) => misses >= MISSES_MIN && this.#heard.has(name))
      .map(([name]) => name)
  }

  /** Fetches the view of a balancer that has announced a change. Never throws. */
  async follow(name: string): Promise<void> {
    if (!otherBalancers(this.#deps.serf).includes(name)) return
    if (this.#following.has(name)) return void this.#following.set(name, true)
    do {
      this.#following.set(name, false)
      await this.#ask([name], undefined)
    } while (this.#following.get(name) === true)
    this.#following.delete(name)
  }

  /**
   * Fetches the views of the other balancers when they are old or needed. The same request announces a
   * change of this balancer's own view. Never throws.
   */
  async exchange(own: DatedBalancerView, needsRates: boolean): Promise<void> {
    const { serf, clock } = this.#deps
    const others = otherBalancers(serf)
    const alerts = own.alerts.map(({ id, title, isInhibited }) => [id, title, isInhibited])
    const key = JSON.stringify([others, { ...own, alerts, rate: 0, detail: '', untilMs: 0 }])
    const isIdle =
      own.impact === 'none' && own.evidence === 'nothing' && own.title === '' && !own.gapUntilMs
    const pauseMs = Math.min(
      ...[own, ...this.views()].map(view =>
        view.impact === 'none' ? Infinity : REPEAT_MS[statusOf(view)],
      ),
      isIdle ? Infinity : REPEAT_MS.ok,
      needsRates ? WATCHED_MS : Infinity,
      ...[...this.#misses.values()].map(misses => (misses <= RETRIES_MAX ? 0 : REPEAT_MS.degraded)),
    )
    if (others.length === 0 || (key === this.#told.key && clock.nowMs() - this.#told.atMs < pauseMs))
      return
    const hasChanged = key !== this.#told.key || this.#misses.size > 0
    this.#told = { key, atMs: clock.nowMs() }
    await this.#ask(others, hasChanged ? own.balancer : undefined)
  }

  async #ask(names: readonly string[], changed: string | undefined): Promise<void> {
    if (!this.#deps.peers.canAsk('GET /internal/view')) return
    const askedAtMs = this.#deps.clock.nowMs()
    const views = await askForViews(this.#deps, names, changed, view => this.#store(view, askedAtMs))
    const before = this.unheard().join()
    for (const name of names.filter(name => !views.some(({ balancer }) => balancer === name)))
      if ((this.#heard.get(name)?.atMs ?? 0) < askedAtMs)
        this.#misses.set(name, (this.#misses.get(name) ?? 0) + 1)
    if (this.unheard().join() !== before) this.#onChange()
  }

  #store(view: DatedBalancerView, askedAtMs: number): void {
    const before = this.#heard.get(view.balancer)
    if (before !== undefined && before.atMs > askedAtMs) return // a later question was answered sooner
    const others = [...this.#heard.values()].filter(other => other !== before)
    const fits = mayKeep(JSON.stringify(view).length, others)
    const kept = fits ? view : { ...view, alerts: [], notified: undefined }
    this.#heard.set(view.balancer, { view: kept, atMs: askedAtMs, bytes: JSON.stringify(kept).length })
    const wasUnheard = this.#misses.delete(view.balancer)
    const words = (known?: DatedBalancerView) =>
      [known?.impact, known?.evidence, known?.title, known?.hasFailedLast].join()
    if (view.impact !== 'none' || wasUnheard || words(view) !== words(before?.view)) this.#onChange()
  }
}

/** Asks the balancers for the summary, on a node that is not a balancer. @returns undefined if the cluster has no balancer */
export async function askForSummary(deps: Deps): Promise<Summary | undefined> {
  const balancers = balancersIn(deps.serf)
  if (balancers.length === 0) return summaryWithoutBalancers(deps)
  const hasKey = deps.peers.canAsk('GET /internal/view')
  const views = hasKey ? await askForViews(deps, balancers, undefined) : []
  if (views.length > 0) return summaryOf(views)
  const why = hasKey
    ? 'no balancer has answered'
    : 'this host can ask the balancers only with a cluster key'
  return {
    status: 'unknown',
    title: `Not known: ${why}.`,
    impact: '',
    detail: say`On ${balancers[0]}, run \`muster status\`.`,
  }
}

/** It is not called an outage, because this node may be cut off, and HAProxy serves without its agent. */
function summaryWithoutBalancers({ serf }: Deps): Summary | undefined {
  const absent = serf.members().flatMap(({ name, tags }) => (isBalancer(tags) ? name : []))
  if (absent.length === 0) return undefined
  return {
    status: 'unknown',
    title: 'The site may be down: this host hears no balancer.',
    impact: '',
    detail: say`Check that Muster runs on ${absent}.`,
  }
}

/** Converts a view for sending to another balancer. Its wall clock times become ages. */
export function toResponse(view: DatedBalancerView, nowMs: number): BalancerView {
  const { balancer: _, sinceMs, untilMs, gapSinceMs, gapUntilMs, notified, ...rest } = view
  const ago = (ms: number) => Math.max(0, Math.round(nowMs - ms))
  const hasGap = gapSinceMs !== undefined && gapUntilMs !== undefined
  return {
    ...rest,
    sinceAgoMs: sinceMs === undefined ? undefined : ago(sinceMs),
    untilAgoMs: untilMs === undefined ? undefined : ago(untilMs),
    gap: hasGap ? { sinceAgoMs: ago(gapSinceMs), untilAgoMs: ago(gapUntilMs) } : undefined,
    notified: notified && { agoMs: ago(notified.atMs), alerts: notified.alerts },
  }
}

function fromResponse(balancer: string, response: BalancerView, nowMs: number): DatedBalancerView {
  const { sinceAgoMs, untilAgoMs, gap, notified, ...rest } = response
  const at = (agoMs: number) => Math.max(0, Math.round(nowMs - agoMs))
  return {
    ...rest,
    balancer,
    sinceMs: sinceAgoMs === undefined ? undefined : at(sinceAgoMs),
    untilMs: untilAgoMs === undefined ? undefined : at(untilAgoMs),
    gapSinceMs: gap && at(gap.sinceAgoMs),
    gapUntilMs: gap && at(gap.untilAgoMs),
    notified: notified && { atMs: at(notified.agoMs), alerts: notified.alerts },
  }
}

async function askForViews(
  { peers, clock }: Deps,
  names: readonly string[],
  changed: string | undefined,
  onView?: (view: DatedBalancerView) => void,
): Promise<DatedBalancerView[]> {
  const views: DatedBalancerView[] = []
  const onResponse = (name: string, response: BalancerView) => {
    const view = fromResponse(name, response, clock.wallMs())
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
