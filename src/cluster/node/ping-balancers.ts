import type { Deps, Scope, Timer } from '../../base/tools/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { otherBalancers } from '../tags/index.ts'

const INTERVAL_MS = 1_000
/** Average number of pings that each balancer gets per second, from all members together. */
const PINGS_PER_SECOND = 4

/**
 * Pings the balancers in turn, with at most one ping each second. This helps a restarted balancer,
 * which may know no members until one pings it. Without these pings, it would wait some seconds for a
 * normal gossip probe.
 */
export function pingBalancers(serf: Serf, { clock, random }: Deps, scope: Scope): void {
  let round = random.below(1000) // so that members begin with different balancers
  let timer: Timer | undefined
  const ping = () => {
    if (serf.state() === 'shutdown') return
    timer = clock.after(INTERVAL_MS, ping)
    const balancers = otherBalancers(serf)
    const balancer = balancers[round++ % balancers.length]
    const probability = (PINGS_PER_SECOND * balancers.length) / serf.members().length
    if (balancer !== undefined && random.float() < probability) serf.memberlist.pingMember(balancer)
  }
  timer = clock.after(INTERVAL_MS, ping)
  scope.defer(() => timer?.cancel())
}
