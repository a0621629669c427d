import type { Deps, Scope, Timer } from '../../base/tools/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { listOtherBalancers } from '../tags/index.ts'

const INTERVAL_MS = 1_000
/**
 * The average number of pings that each load balancer receives per second, from all members combined.
 */
const PINGS_PER_SECOND = 4

/**
 * Pings the load balancers in turn, sending at most one ping per second. A load balancer that has just
 * restarted may not know any members until one of them pings it. Without these pings, it would have to
 * wait several seconds for a regular gossip probe.
 */
export function pingBalancers(serf: Serf, { clock, random }: Deps, scope: Scope): void {
  let round = random.below(1000) // so that members start with different load balancers
  let timer: Timer | undefined
  const ping = () => {
    if (serf.state() === 'shutdown') return
    timer = clock.after(INTERVAL_MS, ping)
    const balancers = listOtherBalancers(serf)
    const balancer = balancers[round++ % balancers.length]
    const probability = (PINGS_PER_SECOND * balancers.length) / serf.members().length
    if (balancer !== undefined && random.float() < probability) serf.memberlist.pingMember(balancer)
  }
  timer = clock.after(INTERVAL_MS, ping)
  scope.defer(() => timer?.cancel())
}
