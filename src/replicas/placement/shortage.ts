/** Decides which hosts start the missing replicas. */
import { distributeStarts, type PlacementHost, computeEvictionRank, countReplicas } from './ranking.ts'
import type { ReplicaCause } from './placement-input.ts'
import type { PlacementView } from './view.ts'

/**
 * The delay before missing replicas start. It lets a burst of gossip end, so that all hosts see the same
 * state and reach the same decision.
 */
const START_DELAY_MS = 300
/**
 * If another host should start a replica but doesn't, this host checks after `ASK_AFTER_MS` whether
 * that host is still alive. After `PASS_OVER_AFTER_MS`, that host is skipped in favor of the others.
 */
const ASK_AFTER_MS = 200
const PASS_OVER_AFTER_MS = 10_000

/**
 * Tracks a service's shortage of replicas, and decides how many of the missing replicas this host
 * starts.
 */
export class Shortage {
  #sinceMs: number | undefined
  #lostHost: string | undefined
  /**
   * The other hosts that should start a replica. Each entry holds when the wait for that host began, and
   * the host's replica count at that time.
   */
  #expectedHosts = new Map<string, { sinceMs: number; replicas: number }>()
  readonly #passedOver = new Set<string>()

  /** Records that a host with serving replicas has disappeared. */
  recordLostHost(host: string): void {
    this.#lostHost = host
  }

  /** Returns how many replicas this host must start now. */
  countDueStarts(view: PlacementView): number {
    const { hosts, desired, pass } = view
    const staying = hosts.filter(host => computeEvictionRank(host.local) === 0)
    if (countServingOrStarting(staying) >= desired) {
      this.reset()
      return 0
    }
    this.#sinceMs ??= pass.nowMs
    // Skip the delay if there are no replicas at all, because clients are waiting. Also skip it if a
    // host has stopped responding, because probing that host has already caused a similar delay.
    const isUrgent = countServingOrStarting(hosts) === 0 || view.liveness.isLost(this.#lostHost ?? '')
    if (!isUrgent && !pass.hasReached(this.#sinceMs + START_DELAY_MS)) return 0
    return this.#assignReplicasAndMonitorHosts(view).get(view.self.name) ?? 0
  }

  determineCause({ hosts, desired }: PlacementView): ReplicaCause {
    if (this.#lostHost !== undefined) return { code: 'host-lost', host: this.#lostHost }
    if (countReplicas(hosts, 'failed') > 0) return { code: 'starts-fail' }
    const leaving = hosts.find(({ local }) => computeEvictionRank(local) > 0 && local.serving > 0)
    if (leaving === undefined) return { code: 'too-few', desired }
    return { code: leaving.local.isDrained ? 'host-drained' : 'host-outdated', host: leaving.name }
  }

  reset(): void {
    this.#sinceMs = undefined
    this.#lostHost = undefined
    this.#expectedHosts.clear()
    this.#passedOver.clear()
  }

  /**
   * Distributes the missing replicas over the hosts. A chosen host that doesn't start its replica is
   * probed, and eventually skipped.
   */
  #assignReplicasAndMonitorHosts(view: PlacementView): Map<string, number> {
    const { hosts, self, liveness, pass } = view
    for (const name of this.#passedOver)
      if (!hosts.some(host => host.name === name)) this.#passedOver.delete(name)
    for (const [name, { sinceMs }] of this.#expectedHosts)
      if (pass.nowMs >= sinceMs + PASS_OVER_AFTER_MS) this.#passedOver.add(name)
    const dealt = distributeMissingReplicas(
      view,
      ({ name }) => !this.#passedOver.has(name) && !liveness.isSilent(name),
    )
    const before = this.#expectedHosts
    this.#expectedHosts = new Map()
    for (const host of hosts) {
      if (host === self || !dealt.has(host.name)) continue
      const replicas = countServingOrStarting([host])
      const last = before.get(host.name)
      const expected = last?.replicas === replicas ? last : { sinceMs: pass.nowMs, replicas }
      this.#expectedHosts.set(host.name, expected)
      pass.wakeAt(expected.sinceMs + PASS_OVER_AFTER_MS)
      if (pass.hasReached(expected.sinceMs + ASK_AFTER_MS)) liveness.suspect(host.name, pass)
    }
    return dealt
  }
}

/**
 * Distributes the missing replicas over the first of these groups that can start a replica:
 * - hosts with capacity,
 * - hosts whose starts failed recently,
 * - outdated hosts.
 */
function distributeMissingReplicas(
  { service, hosts, desired }: PlacementView,
  isEligible: (host: PlacementHost) => boolean,
): Map<string, number> {
  const staying = hosts.filter(host => computeEvictionRank(host.local) === 0)
  const missing = desired - countServingOrStarting(staying)
  const withCapacity = staying.filter(host => host.local.capacity > 0 && isEligible(host))
  if (withCapacity.length > 0) return distributeStarts(service, withCapacity, missing)

  // Next, try the hosts whose starts failed recently. Subtract the failed replicas that are still being
  // retried from the missing ones, so that these hosts don't keep adding replicas that fail.
  const barred = staying.filter(host => host.local.unschedulable === 'starts-fail' && isEligible(host))
  const untried = missing - countReplicas(staying, 'failed')
  if (barred.length > 0 && untried > 0) return distributeStarts(service, barred, untried)

  // Only start replicas on outdated hosts if no up-to-date host is serving or about to serve.
  if (countServingOrStarting(staying) > 0 || staying.some(host => host.local.isSettling))
    return new Map()
  const outdated = hosts.filter(host => computeEvictionRank(host.local) === 1)
  const takers = outdated.filter(host => host.local.capacity > 0 && isEligible(host))
  return distributeStarts(service, takers, desired - countServingOrStarting(outdated))
}

function countServingOrStarting(hosts: readonly PlacementHost[]): number {
  return countReplicas(hosts, 'serving') + countReplicas(hosts, 'starting')
}
