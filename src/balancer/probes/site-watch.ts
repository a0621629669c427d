/**
 * Lets a load balancer probe its own sites, so that `notify` and the dashboard report the same problems
 * that `muster status` would find. A load balancer behind NAT or a firewall may never be able to reach
 * its own public address, so a failed connection counts as an outage only for a site that it has
 * reached before.
 */
import * as z from 'zod'
import { type Clock, isLoopback, isPrivate, type StateFile } from '../../base/tools/index.ts'
import { type AskForLogs, verifyProbesAgainstLogs, type Probe } from './judge.ts'
import type { SiteAlert } from './sentences.ts'

/** The schema of the state file, which lists the URLs that this load balancer has reached. */
export const WATCHED_SITES = z.array(z.string())

export interface WatchedSite {
  readonly url: string
  readonly application: string
  readonly pool: string
  /**
   * True if the site's service can scale down to zero replicas. Probes then don't request the page,
   * because their requests would keep a replica running.
   */
  readonly mayWake: boolean
}

interface SiteWatchDeps {
  readonly clock: Clock
  readonly sites: () => readonly WatchedSite[]
  readonly probe: (site: WatchedSite, all: readonly WatchedSite[]) => Promise<Probe[]>
  /**
   * Asks the load balancers whether a probe appears in their access logs.
   * @param marks The strings by which the probe can be found in an access log.
   * @param agoMs The time since the probe started.
   */
  readonly ask: (marks: readonly string[], agoMs: number) => ReturnType<AskForLogs>
  readonly file: Pick<StateFile<string[]>, 'read' | 'write'>
}

interface SiteProbeState {
  dueMs: number
  /** The number of consecutive probes that weren't good. */
  failures: number
  alerts: readonly SiteAlert[]
}

/**
 * The pauses between probes of a site. Normally the pause is `usual`, or `perSite` times the number of
 * sites if that is longer, so that many sites don't cause more probes per minute. `doubtful` applies
 * after a failed probe, until further probes confirm the failure. `failing` applies while the site is
 * down.
 */
const PAUSE_MS = { usual: 60_000, perSite: 6_000, doubtful: 5_000, failing: 20_000 }
const FAILURES_MIN = 3

export class SiteWatch {
  readonly #deps: SiteWatchDeps
  readonly #watches = new Map<string, SiteProbeState>()
  #reached = new Set<string>()

  constructor(deps: SiteWatchDeps) {
    this.#deps = deps
  }

  async load(): Promise<void> {
    this.#reached = new Set(await this.#deps.file.read().catch(() => undefined))
  }

  alerts(): SiteAlert[] {
    return [...this.#watches.values()].flatMap(({ alerts }) => alerts)
  }

  /**
   * Probes the most overdue site, if any site is due. Call it once a second, but only after the
   * previous call has resolved.
   */
  async probeNextDueSite(): Promise<void> {
    const { clock, probe, ask } = this.#deps
    const sites = this.#deps.sites()
    const startMs = clock.nowMs()
    const [site] = this.#syncAndListDueSites(sites, startMs)
    const watch = site && this.#watches.get(site.url)
    if (site === undefined || watch === undefined) return
    const { probes, ownIps } = await verifyProbesAgainstLogs(await probe(site, sites), {
      ask: marks => ask(marks, Math.ceil(clock.nowMs() - startMs)),
      clock,
    })
    const wasReached = this.#reached.has(site.url)
    const alerts = findAlerts(site, probes, ownIps, wasReached)
    watch.failures = alerts.length === 0 ? 0 : watch.failures + 1
    const isConfirmed = watch.failures === 0 || watch.failures >= FAILURES_MIN
    // An inconclusive probe doesn't clear an existing outage alert.
    const isUnclear = alerts.length > 0 && !alerts.some(isDown)
    if (isConfirmed && !(isUnclear && watch.alerts.some(isDown))) watch.alerts = alerts
    const usualMs = Math.max(PAUSE_MS.usual, sites.length * PAUSE_MS.perSite)
    const pauseMs = watch.alerts.some(isDown) ? PAUSE_MS.failing : usualMs
    watch.dueMs = clock.nowMs() + (isConfirmed ? pauseMs : PAUSE_MS.doubtful)
    if (!wasReached && probes.some(({ isOurs }) => isOurs)) await this.#recordReached(site, sites)
  }

  /**
   * Adds and removes entries in `#watches` to match `sites`.
   * @returns The sites that are due for a probe, most overdue first.
   */
  #syncAndListDueSites(sites: readonly WatchedSite[], nowMs: number): WatchedSite[] {
    const urls = new Set(sites.map(({ url }) => url))
    for (const url of this.#watches.keys()) if (!urls.has(url)) this.#watches.delete(url)
    for (const url of urls)
      if (!this.#watches.has(url))
        this.#watches.set(url, { dueMs: nowMs + PAUSE_MS.usual, failures: 0, alerts: [] })
    const dueMsOf = ({ url }: WatchedSite) => this.#watches.get(url)?.dueMs ?? nowMs
    return sites.filter(site => dueMsOf(site) <= nowMs).sort((a, b) => dueMsOf(a) - dueMsOf(b))
  }

  async #recordReached({ url }: WatchedSite, sites: readonly WatchedSite[]): Promise<void> {
    const kept = sites.flatMap(site => (this.#reached.has(site.url) ? site.url : []))
    this.#reached = new Set([...kept, url])
    // Ignore write errors. If the file is missing after a restart, the only effect is that failed
    // connections don't count as an outage until a probe has reached the site again.
    await this.#deps.file.write([...this.#reached]).catch(() => undefined)
  }
}

function findAlerts(
  { application, pool }: WatchedSite,
  probes: readonly Probe[],
  ownIps: readonly string[],
  wasReached: boolean,
): SiteAlert[] {
  const failed = probes.filter(({ outcome }) => outcome !== 'good' && outcome !== 'skipped')
  const works = probes.some(({ outcome }) => outcome === 'good')
  // A response from a server outside the cluster suggests that the domain points to the wrong place.
  // But if no load balancer has a public IP address, the cluster is behind NAT, and the response may
  // just come from the router, which can answer requests for its own public address.
  const hasPublicIp = ownIps.some(ip => !ip.includes(':') && !isPrivate(ip) && !isLoopback(ip))
  const provesOutage = ({ outcome, isOurs, ip = '' }: Probe) => {
    if (outcome === 'unclear') return false
    if (outcome === 'elsewhere' && !ownIps.includes(ip) && (hasPublicIp || works)) return true
    return isOurs || (wasReached && !works)
  }
  const down = failed.find(provesOutage)
  if (down !== undefined) {
    const isPartial = works || (down.outcome === 'elsewhere' && !wasReached)
    return [{ ...down, code: 'site-down', isPartial, application, pool }]
  }
  return failed.slice(0, 1).map(probe => ({ ...probe, code: 'site-unverified', application, pool }))
}

function isDown({ code }: SiteAlert): boolean {
  return code === 'site-down'
}
