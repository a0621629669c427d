/**
 * Finds the cause of an alert among the others. A cause that is at least as severe inhibits the alert, as
 * in Alertmanager: `muster status`, the page and `notify` leave it out. `why` and `doctor` still show it.
 */
import { bySeverity, groupBy, isFault } from '../../../base/tools/index.ts'
import type { ActiveAlert } from './alert.ts'

/** A rule: an alert in `source` explains the alerts in `target`. Both lists hold codes and topics of faults, or `info CODE`. */
interface Inhibition {
  readonly source: readonly string[]
  readonly target: readonly string[]
  /** Both alerts must have the same subject, a common pool, or a common application. Default: they need nothing in common. */
  readonly equal?: 'subject' | 'pool' | 'application'
  /** The source must have begun at most this long before the target. */
  readonly withinMs?: number
}

/** While one of these alerts fires, the balancer cannot see its servers. */
export const BLINDING = ['haproxy-down', 'partitioned']
const OF_SERVERS = ['service', 'member', 'container', 'server']
const OF_POOLS = ['pool-empty', 'too-few-servers', 'too-few-replicas']

/** The first rule that fits counts. No rule leads back to an earlier target, so causes have no cycle. */
const INHIBITIONS: readonly Inhibition[] = [
  { source: BLINDING, target: ['member', 'container', 'server', 'pool', 'replicas'] },
  { source: [...BLINDING, 'vip-none-active'], target: ['site-down'] },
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
    source: [...OF_SERVERS, 'server-list', 'crashed', 'no-image', 'info drained'],
    target: OF_POOLS,
    equal: 'pool',
  },
  {
    source: ['pool-empty', 'pool-silent', 'crashed', 'outlier', 'overloaded'],
    target: ['requests-fail'],
    equal: 'pool',
  },
  // A host that failed last week does not explain the errors of today.
  {
    source: [...OF_SERVERS, 'info crashed'],
    target: ['requests-fail'],
    equal: 'pool',
    withinMs: 30_000,
  },
]

/** Sets `cause` and `isInhibited`. Of several causes, the worst counts, and then the newest. */
export function withCauses(alerts: readonly ActiveAlert[]): ActiveAlert[] {
  const isIn = (names: readonly string[], { code, topic, severity }: ActiveAlert) =>
    (isFault({ severity }) ? [code, topic ?? ''] : [`info ${code}`]).some(name => names.includes(name))
  const newestFirst = alerts.toSorted((a, b) => bySeverity(a, b) || (b.sinceMs ?? 0) - (a.sinceMs ?? 0))
  const rules = INHIBITIONS.map(rule => ({
    ...rule,
    causeOf: causeFinder(
      rule,
      newestFirst.filter(alert => isIn(rule.source, alert)),
    ),
  }))
  return alerts.map(alert => {
    const [cause] = rules
      .filter(({ target }) => isIn(target, alert))
      .flatMap(({ causeOf }) => causeOf(alert) ?? [])
    if (cause === undefined) return alert
    return { ...alert, cause: cause.id, isInhibited: bySeverity(cause, alert) <= 0 || undefined }
  })
}

/**
 * Returns a function that finds the first source that explains an alert. A member can invent thousands of services
 * and members, so no alert looks at all sources.
 */
function causeFinder(rule: Inhibition, sources: readonly ActiveAlert[]) {
  const keysOf = ({ labels }: ActiveAlert): readonly (string | undefined)[] => {
    if (rule.equal === 'application') return labels.applications
    return rule.equal === 'pool' ? labels.pools : [rule.equal && labels.subject]
  }
  const entries = sources.flatMap((source, rank) => keysOf(source).map(key => ({ key, source, rank })))
  const byKey = groupBy(entries, ({ key }) => key)
  return (target: ActiveAlert) =>
    keysOf(target)
      .flatMap(key => byKey.get(key)?.find(({ source }) => explains(source, target, rule)) ?? [])
      .sort((a, b) => a.rank - b.rank)[0]?.source
}

function explains(source: ActiveAlert, target: ActiveAlert, rule: Inhibition): boolean {
  const { withinMs = Number.POSITIVE_INFINITY } = rule
  if (source.code === target.code || (target.sinceMs ?? 0) - (source.sinceMs ?? 0) > withinMs)
    return false
  return !BLINDING.includes(source.code) || source.topic !== undefined // it blinds only its own agent
}
