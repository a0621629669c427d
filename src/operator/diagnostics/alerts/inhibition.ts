/**
 * An error can inhibit others that only follow from it, as in Alertmanager. An inhibited alert is not in the
 * summary, not on the dashboard, and starts no notification. `muster why` and `muster doctor` still show it.
 */
import type { Topic } from '../../../base/tools/index.ts'
import type { Alert } from './alert.ts'
import type { Code } from './types/table.ts'

/**
 * A rule: an error in `source` inhibits the errors in `target`. Both lists hold alert codes and topics.
 */
interface Inhibition {
  readonly source: readonly (Code | Topic)[]
  readonly target: readonly (Code | Topic)[]
  /** Both alerts must have the same subject, or a common pool. Default: they need nothing in common. */
  readonly equal?: 'subject' | 'pool'
}

/**
 * The alerts which mean that the balancer cannot see its servers. While one of them fires, the
 * balancer's alerts about servers may be false.
 */
const BLINDING: readonly Code[] = ['haproxy-halted', 'haproxy-down', 'cut-off', 'partition']

const INHIBITIONS: readonly Inhibition[] = [
  { source: BLINDING, target: ['member', 'container', 'server', 'pool', 'replicas'] },
  { source: ['haproxy-halted', 'haproxy-busy'], target: ['haproxy-down'] },
  { source: ['name-clash'], target: ['alone', 'no-balancer'] },
  { source: ['key-mismatch'], target: ['member', 'server'], equal: 'subject' },
  {
    source: ['member', 'service', 'container', 'server', 'pool', 'replicas'],
    target: ['requests-fail'],
    equal: 'pool',
  },
]

/** Returns the errors that are inhibited by another error in the list. */
export function inhibitedIn(errors: readonly Alert[]): Set<Alert> {
  const inhibited = INHIBITIONS.flatMap(({ source, target, equal }) => {
    const matching = (names: Inhibition['source']) =>
      errors.filter(({ code, type }) => names.includes(code) || names.includes(type.topic))
    const sources = matching(source)
    return matching(target).filter(alert =>
      sources.some(other => other.code !== alert.code && haveInCommon(other, alert, equal)),
    )
  })
  return new Set(inhibited)
}

/**
 * True if the alert means that the balancer cannot see its servers. Such an alert can explain failed
 * requests in any pool.
 */
export function isBlinding({ code }: Pick<Alert, 'code'>): boolean {
  return BLINDING.includes(code)
}

function haveInCommon(a: Alert, b: Alert, equal: Inhibition['equal']): boolean {
  if (equal === 'subject') return a.subject === b.subject
  return equal === undefined || a.pools.some(pool => b.pools.includes(pool))
}
