/**
 * Finds the alerts that are caused by other alerts. If the cause is at least as severe, it inhibits the
 * alert, as in Alertmanager. An inhibited alert is left out of `muster status`, the dashboard and
 * `notify`, but `why` and `doctor` still show it.
 */
import { bySeverity, isFault } from '../../../base/tools/index.ts'
import type { ActiveAlert } from './alert.ts'

/**
 * An inhibition rule: an alert that matches `source` is treated as the cause of the alerts that match
 * `target`. A list entry matches a warning or critical alert by its code or topic. An entry of the form
 * `info CODE` matches an informational alert.
 */
interface Inhibition {
  readonly source: readonly string[]
  readonly target: readonly string[]
  /**
   * What the two alerts must have in common: the subject, a pool or an application. By default they
   * don't need to have anything in common.
   */
  readonly equal?: 'subject' | 'pool' | 'application'
  /** The source alert must have started at most this long before the target alert. */
  readonly withinMs?: number
}

/** The codes of alerts during which the load balancer can't observe its servers. */
export const LOST_VISIBILITY_CODES = ['haproxy-down', 'partitioned']
const SERVER_TOPICS = ['service', 'member', 'container', 'server']
const POOL_CAPACITY_CODES = ['pool-empty', 'too-few-servers', 'too-few-replicas']

/**
 * The first matching rule applies. The rules contain no cycles, so an alert can never end up as its own
 * cause.
 */
const INHIBITIONS: readonly Inhibition[] = [
  { source: LOST_VISIBILITY_CODES, target: ['member', 'container', 'server', 'pool', 'replicas'] },
  { source: [...LOST_VISIBILITY_CODES, 'vip-none-active'], target: ['site-down'] },
  { source: ['pool-empty', 'pool-silent', 'requests-fail'], target: ['site-down'], equal: 'pool' },
  { source: ['name-clash'], target: ['alone', 'no-balancer'] },
  { source: ['balancers-down'], target: ['no-balancer'] },
  {
    source: ['volume-lost'],
    target: ['crashed', 'not-ready', 'exited', 'requests-fail'],
    equal: 'application',
  },
  { source: ['key-mismatch'], target: ['member', 'server'], equal: 'subject' },
  {
    source: [...SERVER_TOPICS, 'server-list', 'crashed', 'no-image', 'info drained'],
    target: POOL_CAPACITY_CODES,
    equal: 'pool',
  },
  {
    source: ['pool-empty', 'pool-silent', 'crashed', 'outlier', 'overloaded'],
    target: ['requests-fail'],
    equal: 'pool',
  },
  // Require a recent cause, because a host that failed last week doesn't explain today's errors.
  {
    source: [...SERVER_TOPICS, 'info crashed'],
    target: ['requests-fail'],
    equal: 'pool',
    withinMs: 30_000,
  },
]

/**
 * Returns the alerts with `cause` and `isInhibited` filled in. If an alert has several possible causes,
 * the most severe is chosen, and then the newest.
 */
export function withCauses(alerts: readonly ActiveAlert[]): ActiveAlert[] {
  const matchesAny = (names: readonly string[], { code, topic, severity }: ActiveAlert) =>
    (isFault({ severity }) ? [code, topic ?? ''] : [`info ${code}`]).some(name => names.includes(name))
  const newestFirst = alerts.toSorted((a, b) => bySeverity(a, b) || (b.sinceMs ?? 0) - (a.sinceMs ?? 0))
  const rules = INHIBITIONS.map(rule => ({
    ...rule,
    causeOf: createCauseFinder(
      rule,
      newestFirst.filter(alert => matchesAny(rule.source, alert)),
    ),
  }))
  return alerts.map(alert => {
    const [cause] = rules
      .filter(({ target }) => matchesAny(target, alert))
      .flatMap(({ causeOf }) => causeOf(alert) ?? [])
    if (cause === undefined) return alert
    return { ...alert, cause: cause.id, isInhibited: bySeverity(cause, alert) <= 0 || undefined }
  })
}

/**
 * Returns a function that finds the first source alert that explains a given alert. The sources are
 * indexed so that a lookup doesn't scan them all, because a member could make up thousands of services
 * and members.
 */
function createCauseFinder(rule: Inhibition, sources: readonly ActiveAlert[]) {
  const listMatchKeys = ({ labels }: ActiveAlert): readonly (string | undefined)[] => {
    if (rule.equal === 'application') return labels.applications
    return rule.equal === 'pool' ? labels.pools : [rule.equal && labels.subject]
  }
  const entries = sources.flatMap((source, rank) =>
    listMatchKeys(source).map(key => ({ key, source, rank })),
  )
  const byKey = Map.groupBy(entries, ({ key }) => key)
  return (target: ActiveAlert) =>
    listMatchKeys(target)
      .flatMap(
        key => byKey.get(key)?.find(({ source }) => sourceExplainsTarget(source, target, rule)) ?? [],
      )
      .sort((a, b) => a.rank - b.rank)[0]?.source
}

function sourceExplainsTarget(source: ActiveAlert, target: ActiveAlert, rule: Inhibition): boolean {
  const { withinMs = Number.POSITIVE_INFINITY } = rule
  if (source.code === target.code || (target.sinceMs ?? 0) - (source.sinceMs ?? 0) > withinMs)
    return false
  // An alert such as `haproxy-down` only counts as a cause if it is this agent's own, because another
  // load balancer losing sight of its servers doesn't explain what this one sees. Only this agent's own
  // alerts have a `topic`.
  return !LOST_VISIBILITY_CODES.includes(source.code) || source.topic !== undefined
}
