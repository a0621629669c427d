/**
 * Probes the public ports of the other load balancers, so that a closed port is found before a failover
 * depends on it.
 *
 * A failed probe doesn't prove that users can't connect, because a firewall may admit only a CDN. A
 * port therefore counts as `closed` only if the probe in the opposite direction succeeds, which
 * suggests that there is no such firewall. Otherwise, a failing port that used to be open counts as
 * `lost`. A lost port raises the same alert as a closed one, but doesn't prevent a failover.
 */
import type { OtherBalancers } from './other-balancers.ts'
import type { PortReport, Report } from './report.ts'
import type { PartitionDetectorDeps } from './partition.ts'

const PAUSE_MS = { open: 30_000, failing: 3_000 }
const FAILURES_MIN = 3

interface Check {
  /** The number of consecutive failed probes for each port. */
  failures: ReadonlyMap<number, number>
  /**
   * A fingerprint of the other load balancer's ports, and of the ports that it found open on this host.
   * A change triggers a new probe, because the firewalls of both hosts may have changed.
   */
  key: string
  dueMs: number
  /**
   * The result of the last probe. It is only used once a later report from the other load balancer
   * shows that it is still running, so that a stopped load balancer isn't mistaken for a closed port.
   */
  result?: { readonly open: ReadonlyMap<number, boolean>; seenAtMs?: number } | undefined
}

type Deps = Pick<PartitionDetectorDeps, 'node' | 'probes' | 'ports'>

export class PortChecks {
  readonly #others: OtherBalancers
  readonly #deps: Deps
  readonly #checks = new Map<string, Check>()
  /** The ports that were open at some point, keyed by the name of the load balancer. */
  readonly #wereOpen = new Map<string, number[]>()

  constructor(others: OtherBalancers, deps: Deps) {
    this.#others = others
    this.#deps = deps
  }

  /**
   * Starts the probes that are due. Call this in every pass.
   * @returns the probe results so far, for this load balancer's report
   */
  update(nowMs: number): PortReport {
    const sharing = this.#others.reports().filter(({ addresses }) => addresses.length > 0)
    for (const name of this.#checks.keys())
      if (sharing.every(({ node }) => node !== name)) {
        this.#checks.delete(name)
        this.#wereOpen.delete(name)
      }
    return {
      ...this.#deps.ports(),
      others: sharing.map(report => this.#updateCheckForBalancer(report, nowMs)),
    }
  }

  #updateCheckForBalancer(report: Report, nowMs: number): PortReport['others'][number] {
    const { node, health, ports, addresses } = report
    const check: Check = this.#checks.get(node) ?? { failures: new Map(), key: '', dueMs: 0 }
    this.#checks.set(node, check)
    const openHere = ports?.others.find(other => other.node === this.#deps.node.name)?.open ?? []
    const key = JSON.stringify([openHere, ports?.httpPort, ports?.httpsPort, addresses[0]?.source])
    const isRunning = !['down', 'unresponsive', 'leaving'].includes(health)
    if (!isRunning || !this.#others.listRespondingNodes(nowMs).includes(node))
      this.#checks.set(node, { failures: check.failures, key, dueMs: 0 })
    else if (check.result !== undefined)
      this.#applyProbeResult(check, this.#others.heardAtMs(node), nowMs)
    else if (nowMs >= check.dueMs || (key !== check.key && check.dueMs < Infinity))
      void this.#probe(Object.assign(check, { key, dueMs: Infinity }), report)
    const portsWith = (test: (failures: number) => boolean) =>
      [...check.failures].flatMap(([port, failures]) => (test(failures) ? port : []))
    const open = portsWith(failures => failures === 0)
    const earlier = (this.#wereOpen.get(node) ?? []).filter(port => check.failures.has(port))
    const wereOpen = [...new Set([...earlier, ...open])]
    this.#wereOpen.set(node, wereOpen)
    const failing = portsWith(failures => failures >= FAILURES_MIN)
    const closed = failing.filter(port => openHere.includes(port))
    const lost = failing.filter(port => !closed.includes(port) && wereOpen.includes(port))
    return { node, open, closed, ...(lost.length > 0 && { lost }) }
  }

  async #probe(check: Check, { ports, addresses }: Report): Promise<void> {
    const ip = addresses[0]?.source
    const tries = [ports?.httpPort, ports?.httpsPort].flatMap(port =>
      ip === undefined || port === undefined
        ? []
        : this.#deps.probes
            .isOpen({ ip, port }, port === ports?.httpPort)
            .then(isOpen => [port, isOpen] as const),
    )
    check.result = { open: new Map(await Promise.all(tries)) }
  }

  #applyProbeResult(check: Check, heardAtMs: number, nowMs: number): void {
    const { result, failures } = check
    if (result === undefined || heardAtMs <= (result.seenAtMs ??= nowMs)) return
    check.failures = new Map(
      [...result.open].map(([port, isOpen]) => [port, isOpen ? 0 : (failures.get(port) ?? 0) + 1]),
    )
    check.dueMs = nowMs + PAUSE_MS[[...result.open.values()].every(Boolean) ? 'open' : 'failing']
    check.result = undefined
  }
}

/**
 * Lists the ports of load balancer `node` that at least one report lists as closed, and that no report
 * lists as open.
 * @param withLost if true, also counts the ports in a report's `lost` list. These used to be open and
 *   now fail their probes, but aren't confirmed as closed
 */
export function findClosedPorts(
  node: string,
  reports: readonly Pick<Report, 'ports'>[],
  withLost = false,
): number[] {
  const all = reports.flatMap(({ ports }) => ports?.others.find(other => other.node === node) ?? [])
  const ports = new Set(
    all.flatMap(({ closed, lost = [] }) => (withLost ? [...closed, ...lost] : closed)),
  )
  return [...ports].filter(port => all.every(({ open }) => !open.includes(port)))
}
