import { join } from 'node:path'
import {
  type Alert,
  type HealthReport,
  type ReportEvent,
  type ReportJob,
  type ReportMoment,
  type RequestSender,
  computeOverallStatus,
  type Summary,
  summarizeReport,
  type SummaryResponse,
  type TrafficHistory,
  type TrafficSample,
} from '../../../cluster/api/index.ts'
import type { BalancerView, ClusterView } from '../responses.ts'
import {
  bySeverity,
  formatAge,
  isFault,
  Listeners,
  messageOf,
  readProcessStat,
  type Scope,
  sleep,
  StateFile,
} from '../../../base/tools/index.ts'
import { isBalancer } from '../../../cluster/tags/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import type { EventLog, EventLogRecord } from '../../../base/event-log/index.ts'
import type { Sample } from '../../../balancer/metrics/index.ts'
import { isSharedWithOtherHosts, toPublicAlert, toSharedAlert } from '../alerts/alert.ts'
import { findAlerts } from '../alerts/alerts.ts'
import { listUndrainedFailedMembers, makeCases } from '../alerts/cases.ts'
import type { Facts, RaisedAlert } from '../alerts/facts.ts'
import { HOST_CONDITION_REASON } from '../alerts/host-conditions.ts'
import { withCauses } from '../alerts/inhibition.ts'
import { areAllRemoteServersUnreachable } from '../alerts/rules/node.ts'
import { Heartbeat } from '../drivers/heartbeat.ts'
import { createLinkDownCheck } from '../drivers/link.ts'
import { TrafficWatch } from '../traffic/traffic-watch.ts'
import { collectFacts } from '../why/collect.ts'
import { SHARED_ALERTS_MAX } from '../why/own-facts.ts'
import { toScaleReport } from '../why/scale.ts'
import type { BalancerSource, Sources } from '../why/sources.ts'
import { CHANGE_KINDS, RecentChanges } from './changes.ts'
import type { ClusterTraffic } from './cluster-traffic.ts'
import { ContainerChanges } from './container-changes.ts'
import { FiringAlerts } from './firing-alerts.ts'
import { AgentDowntime } from './agent-downtime.ts'
import { NOTIFIED, Notifier } from './notifier.ts'
import { type DatedBalancerView, OtherBalancerViews, toViewResponse } from './other-balancers.ts'
import * as parts from './report-sections.ts'
import { AlertHistory } from './alert-history.ts'
import { UnobservedAlerts } from './unobserved.ts'

export interface ReporterDeps {
  readonly sources: Sources
  readonly balancing: BalancerSource
  readonly traffic: ClusterTraffic
  readonly peers: Peers
  readonly eventLog: EventLog
  /** The active configuration. */
  readonly config: () => {
    readonly run_dir: string
    readonly state_dir: string
    readonly notify?: string | undefined
    readonly notifySecrets?: readonly string[]
    readonly secrets: readonly string[]
    readonly dashboard: Pick<HealthReport, 'name' | 'colour'>
  }
  readonly deploys: () => readonly ReportJob[]
  readonly applications: () => HealthReport['applications']
}

/**
 * The pause before each pass (one update of the report), which lets a single pass handle a burst of
 * changes. The pause is the largest of:
 * - `min`
 * - `perServerOrMember` times the number of servers and members
 * - `timesLastPass` times the duration of the last pass, up to `max`
 *
 * A pass takes about 0.1 ms per server and member, so these values leave nine tenths of the time for
 * more urgent work.
 */
const PASS_PAUSE_MS = { min: 50, perServerOrMember: 1, timesLastPass: 8, max: 1_000 }
/**
 * If there are at most this many servers, the data about all of them is sent every second. If there are
 * more, it is sent less often.
 */
const SERVERS_PER_SECOND = 40
/**
 * Limits how often all servers are reported, in servers per second. For example, 5,000 servers are
 * reported at most every 25 s. Very large clusters need the limit, because one update of the report
 * reads 4 MB for 5,000 servers and delays other changes.
 */
const SERVERS_PER_SECOND_MAX = 200
/**
 * The interval between passes while there are no faults, jobs or changes. Unless someone is watching the
 * report, it grows with the number of servers.
 */
const QUIET_PASS_SECONDS = { min: 10, max: 60, perServer: 0.1 }
/**
 * How often the facts are fetched again from an agent that has an alert. `watched` applies while a
 * dashboard is open, and `unwatched` otherwise.
 */
const RESPONSE_AGE_MS = { watched: 2_000, unwatched: 10_000 }
/**
 * After a request for the report, assume for this long that someone is watching it. This covers clients
 * that poll instead of keeping a stream open.
 */
const WATCHED_MS = 3_000
/** The time that a host needs after booting to find the other members. */
const JOINED_MS = 20_000
/**
 * HAProxy is considered down after it has missed this many consecutive samples, depending on whether
 * its process is halted or running. A reload can cause one missed sample.
 */
const MISSES_MIN = { halted: 2, running: 3 }

/**
 * Keeps the report of the whole cluster up to date. It collects the facts, derives the alerts, and
 * informs the dashboards, the other load balancers and the notifier.
 */
export class Reporter {
  readonly past: AlertHistory
  readonly notifier: Notifier
  readonly #deps: ReporterDeps
  readonly #traffic = new TrafficWatch()
  readonly #firing = new FiringAlerts()
  readonly #unobserved = new UnobservedAlerts()
  readonly #changes = new RecentChanges()
  readonly #containers = new ContainerChanges()
  readonly #others: OtherBalancerViews
  readonly #gaps: AgentDowntime
  readonly #isLinkDown: () => boolean
  #cutOff: readonly RaisedAlert[] = []
  #haproxyDown: readonly RaisedAlert[] = []
  #misses = 0
  /** The alerts that are firing on this load balancer. */
  #localAlerts: readonly Alert[] = []
  /** True if a fault is pending or firing. */
  #hasFault = false
  #serversSummary = ''
  readonly #listeners: Listeners<ReportEvent>
  #moment: ReportMoment | undefined
  #momentJson = ''
  #seconds = 0
  #watchers = 0
  #askedAtMs = Number.NEGATIVE_INFINITY
  /** The members that have a server whose health checks fail. */
  #downMembers = new Set<string>()
  /** How many times each virtual IP has moved. */
  readonly #moves = new Map<string, number>()
  #addressesJson = '[]'
  /**
   * The most recent pass. Each pass waits for the previous one, so that an older result can't overwrite
   * a newer one.
   */
  #lastPass = Promise.resolve()
  #waitingPass: Promise<void> | undefined
  #passLoop: Promise<void> | undefined
  #isPassRequested = false
  /** The final event to send to open streams. It is set as soon as the agent begins to stop. */
  #bye: ReportEvent | undefined

  constructor(deps: ReporterDeps) {
    const { clock, log, serf } = deps.sources
    const { eventLog, config } = deps
    this.#deps = deps
    this.past = new AlertHistory(eventLog, clock)
    this.#others = new OtherBalancerViews({ serf, clock, peers: deps.peers }, () => this.wake())
    this.notifier = new Notifier({
      clock,
      log,
      eventLog,
      node: serf.local().name,
      file: new StateFile(join(config().state_dir, 'notified.json'), NOTIFIED),
      command: () => config().notify,
      commandSecrets: () => config().notifySecrets,
      secrets: () => config().secrets,
      summaryOf: alerts => this.#buildSummary(alerts),
      serversSummary: () => this.#serversSummary,
    })
    this.#gaps = new AgentDowntime({
      clock,
      eventLog,
      heartbeat: new Heartbeat(config()),
      node: serf.local().name,
    })
    this.#isLinkDown = createLinkDownCheck(serf.local().ip)
    this.#listeners = new Listeners('report', log)
  }

  async start(scope: Scope): Promise<void> {
    const { sources, balancing, eventLog } = this.#deps
    const wake = () => this.wake()
    for (const record of (await eventLog.read({ kinds: CHANGE_KINDS, limit: 300 })).records)
      this.#changes.add(record)
    await this.notifier.load()
    // Every change to a member, service or server produces an event log record, so this listener
    // catches them all.
    scope.defer(eventLog.listeners.add(wake))
    scope.defer(eventLog.listeners.add(record => this.#changes.add(record)))
    scope.defer(eventLog.listeners.add(record => this.#countVirtualIpMove(record)))
    scope.defer(sources.serf.onChange(wake))
    const hasBooted = await new Heartbeat(this.#deps.config()).hasHostRebooted()
    const gapMs = await this.#gaps.start()
    if (hasBooted && gapMs > 0) scope.run(signal => this.#notifyAboutDowntime(gapMs, signal))
    await this.past.load()
    await this.#pass()
    scope.defer(balancing.metrics.onSample(sample => this.#tick(sample)))
    scope.defer(balancing.metrics.onMissedSample(() => this.#tick(undefined)))
    scope.defer(async () => {
      this.end('stop')
      await this.#passLoop
    })
  }

  /**
   * Stops updating the report, and sends the `bye` event to every open stream. Calls after the first
   * have no effect.
   */
  end(why: 'handover' | 'stop'): void {
    if (this.#bye !== undefined) return
    this.#bye = { event: 'bye', data: { why } }
    this.notifier.stop()
    this.#listeners.notify(this.#bye)
  }

  /**
   * Returns the report and the traffic at a point in time.
   * @param atMs the wall clock time. Defaults to the present.
   * @throws NotFoundError if the event log doesn't cover that time
   */
  async fetchReportAt(atMs?: number): Promise<ReportMoment> {
    this.#askedAtMs = this.#deps.sources.clock.nowMs()
    const { traffic } = this.#deps
    if (atMs !== undefined && atMs < this.#wallMs())
      return await this.past.readReportAt(atMs, this.report())
    await traffic.fetchLatestCounts()
    return { ...this.#timestampedReport(), traffic: this.#sample() }
  }

  report(): HealthReport {
    return this.#timestampedReport().report
  }

  /**
   * Builds the response to `GET /v1/summary`. The report is updated first, so that the summary is as
   * current as `GET /v1/status`.
   */
  async summary(): Promise<SummaryResponse> {
    await this.#runOrJoinNextPass()
    const { alerts } = this.report()
    return { summary: await this.#buildSummary(alerts), alerts }
  }

  /** Builds the response to `GET /internal/cluster-view`. */
  async clusterView({ isRestricted }: RequestSender): Promise<ClusterView> {
    const { alerts } = this.report()
    const { count } = await this.#buildSummary(alerts)
    const shared = alerts
      .filter(isFault)
      .map(alert => toSharedAlert(alert, this.#wallMs(), isRestricted))
    return { alerts: shared, count }
  }

  traffic(): TrafficHistory {
    return this.#deps.balancing.metrics.history()
  }

  /**
   * Calls `listener` immediately with the current report, and then with every event.
   * @returns a function that removes the listener
   */
  watch(listener: (event: ReportEvent) => void): () => void {
    const sample = this.#sample()
    // The counts of the other load balancers may be missing if they haven't been fetched for a while.
    // In that case, send the traffic in a separate event shortly afterward.
    listener({
      event: 'report',
      data: { ...this.#timestampedReport(), traffic: sample?.missing ? undefined : sample },
    })
    if (sample?.missing) void this.#sendTraffic(true)
    if (this.#bye !== undefined) listener(this.#bye)
    const stop = this.#listeners.add(listener)
    let isWatching = true
    this.#watchers++
    return () => {
      if (isWatching) this.#watchers--
      isWatching = false
      stop()
    }
  }

  /**
   * Returns the alerts that can only be detected from the traffic samples, plus `partitioned` if it
   * applies.
   */
  raisedAlerts(): RaisedAlert[] {
    return [...this.#haproxyDown, ...this.#cutOff, ...this.#traffic.alerts]
  }

  /** Returns the faults that the other load balancers report. */
  otherBalancerAlerts(): Alert[] {
    return this.#others.views().flatMap(({ alerts }) => alerts)
  }

  /**
   * Returns the wall clock time at which the firing alert with this ID began, or undefined if no such
   * alert is firing.
   */
  getAlertStartMs(id: string): number | undefined {
    return this.#moment?.report.alerts.find(alert => alert.id === id)?.sinceMs
  }

  /**
   * Builds the response to `GET /internal/view`.
   * @param changed the name of a load balancer that announces a change to its own view. That view is
   *   then fetched.
   */
  handleViewRequest(changed: string | undefined, { isRestricted }: RequestSender): BalancerView {
    if (changed !== undefined) void this.#others.fetchChangedView(changed)
    return toViewResponse(this.#ownView(), this.#wallMs(), isRestricted)
  }

  wake(): void {
    this.#isPassRequested = true
    this.#passLoop ??= this.#runPasses()
  }

  async #runPasses(): Promise<void> {
    const { clock, serf } = this.#deps.sources
    let tookMs = 0
    do {
      const count = this.#serverCount() + serf.members().length
      const { min, perServerOrMember, timesLastPass, max } = PASS_PAUSE_MS
      await sleep(
        clock,
        Math.max(min, count * perServerOrMember, Math.min(max, timesLastPass * tookMs)),
      )
      this.#isPassRequested = false
      if (this.#bye !== undefined) break
      const startMs = clock.nowMs()
      await this.#runOrJoinNextPass().catch(failure => this.#logFailure(failure))
      tookMs = clock.nowMs() - startMs
      this.#refreshRemoteFacts()
    } while (this.#isPassRequested)
    this.#passLoop = undefined
  }

  /**
   * After a reboot, sends a notification that says how long this host was down. This is only done if
   * the cluster has no other host, because then nobody could report the outage while it lasted.
   */
  async #notifyAboutDowntime(gapMs: number, signal: AbortSignal): Promise<void> {
    const { clock, serf } = this.#deps.sources
    await sleep(clock, JOINED_MS, signal).catch(() => undefined)
    if (!signal.aborted && serf.members().length === 1 && this.#deps.config().notify !== undefined)
      await this.notifier.sendMessage(
        `This host rebooted. Its sites were down for about ${formatAge(gapMs)}.`,
      )
  }

  /**
   * Handles the sample that arrives every second.
   * @param sample undefined if HAProxy did not respond
   */
  #tick(sample: Sample | undefined): void {
    if (this.#bye !== undefined) return
    const second = ++this.#seconds
    this.#gaps.recordHeartbeat()
    const conditions = () => JSON.stringify(this.raisedAlerts().map(({ code }) => code))
    const before = conditions()
    const readCounts = () => this.#deps.traffic.currentSample(false).recent?.pools ?? {}
    this.#traffic.add(this.#deps.sources.clock.nowMs(), sample, readCounts)
    this.#detectHaproxyDown(sample)
    const areServersDue = second % this.#secondsBetweenAllServerReports() === 0
    const { jobs, scale = [], alerts, pools } = this.report()
    // The explanation of a replica count includes the request rate, so it needs frequent updates while
    // someone is watching.
    const showsRate = this.#isWatched() && scale.some(({ need }) => need !== undefined)
    const isQuiet = !this.#hasFault && jobs.length === 0 && !showsRate
    const isPassDue = isQuiet ? second % this.#secondsBetweenQuietPasses() === 0 : areServersDue
    if (this.#haveAddressesChanged() || conditions() !== before || isPassDue) this.wake()
    this.#deps.traffic.setPools(pools)
    if (this.#watchers > 0) void this.#sendTraffic(areServersDue)
    this.#refreshRemoteFacts()
    const own = this.#ownView()
    const others = this.#others.views()
    void this.#others.exchangeViews(own)
    this.past.record(alerts)
    void this.notifier.update({
      alerts,
      unknown: [
        ...this.#others.listUnobservableAlertIds(alerts),
        ...this.#unobserved.ids,
        ...alerts.flatMap(({ id, labels }) => (labels.reason === HOST_CONDITION_REASON ? id : [])),
      ],
      position: others.filter(({ notifies, balancer }) => notifies && balancer < own.balancer).length,
      notified: others.flatMap(({ notified }) => notified ?? []),
    })
  }

  /**
   * Detects that HAProxy isn't responding by counting missed samples. Samples arrive every second, so
   * this is faster than waiting for the next full report.
   */
  #detectHaproxyDown(sample: Sample | undefined): void {
    this.#misses = sample === undefined ? this.#misses + 1 : 0
    this.#haproxyDown = []
    if (this.#misses < MISSES_MIN.halted) return
    const { workerPid } = this.#deps.balancing.status().haproxy
    const state = workerPid === undefined ? undefined : readProcessStat(workerPid)?.state
    const isHalted = state === undefined || /[TtZX]/.test(state)
    if (isHalted || this.#misses >= MISSES_MIN.running)
      this.#haproxyDown = [{ code: 'haproxy-down', isHalted }]
  }

  async #buildSummary(alerts: readonly Alert[]): Promise<Summary> {
    await this.#deps.traffic.fetchLatestCounts(false)
    return summarizeReport({
      ...this.report(),
      alerts,
      recent: this.#deps.traffic.currentSample(false).recent,
    })
  }

  /**
   * Counts the moves of each virtual IP. The first active load balancer that this agent sees doesn't
   * count as a move.
   */
  #countVirtualIpMove(record: EventLogRecord): void {
    if (record.kind === 'address' && 'from' in record.why && record.why.from !== undefined)
      this.#moves.set(record.address, (this.#moves.get(record.address) ?? 0) + 1)
  }

  #haveAddressesChanged(): boolean {
    const before = this.#addressesJson
    this.#addressesJson = JSON.stringify(this.#deps.sources.addresses())
    return this.#addressesJson !== before
  }

  #logFailure(failure: unknown): void {
    this.#deps.sources.log.error(
      { reason: messageOf(failure) },
      'cannot evaluate the alerts; HAProxy keeps running',
    )
  }

  /** Fetches the traffic of the other load balancers, and sends the total to every open stream. */
  async #sendTraffic(withServers: boolean): Promise<void> {
    await this.#deps.traffic.fetchLatestCounts(withServers)
    const data = this.#sample(withServers)
    if (data !== undefined && this.#bye === undefined)
      this.#listeners.notify({ event: 'traffic', data })
  }

  #sample(withServers = true): TrafficSample | undefined {
    return this.#seconds === 0 ? undefined : this.#deps.traffic.currentSample(withServers)
  }

  /** Requests the facts from the agents on the servers' hosts, without waiting for the responses. */
  #refreshRemoteFacts(): void {
    const ageMsMax = this.#isWatched() ? RESPONSE_AGE_MS.watched : RESPONSE_AGE_MS.unwatched
    void this.#deps.sources.others
      .askMembersIfDue(this.#downMembers, ageMsMax)
      .then(hasNews => hasNews && this.wake())
  }

  /** Resolves after a pass that starts after this call. Concurrent callers share that pass. */
  #runOrJoinNextPass(): Promise<void> {
    this.#waitingPass ??= this.#lastPass.then(() => {
      this.#waitingPass = undefined
      return this.#pass()
    })
    this.#lastPass = this.#waitingPass.catch(() => undefined)
    return this.#waitingPass
  }

  async #pass(): Promise<void> {
    const facts = await this.#collectFacts()
    if (this.#bye !== undefined) return
    const atMs = this.#wallMs()
    const active = findAlerts(facts)
    const firing = this.#firing.update(active, {
      nowMs: this.#deps.sources.clock.nowMs(),
      wallMs: atMs,
    })
    this.#unobserved.update(firing, facts)
    this.#hasFault = active.some(
      alert => isFault(alert) || alert.labels.reason === HOST_CONDITION_REASON,
    )
    this.#localAlerts = withCauses(firing).map(toPublicAlert)
    const down = makeCases(facts).filter(({ server }) => server?.state === 'down')
    this.#downMembers = new Set(down.flatMap(({ member }) => member?.name ?? []))
    const alive = facts.members.filter(({ status }) => status === 'alive').map(({ name }) => name)
    for (const change of this.#containers.findChanges(
      facts.containers ?? [],
      alive,
      Math.floor(facts.nowMs),
    ))
      this.#changes.addChange(change)
    const alerts = mergeAlerts([...this.#localAlerts, ...this.otherBalancerAlerts()])
    this.past.record(alerts)
    const report = this.#buildReport(facts, alerts)
    const json = JSON.stringify(report)
    if (json === this.#momentJson) return
    this.#momentJson = json
    this.#moment = { atMs, report }
    if (this.#watchers > 0)
      this.#listeners.notify({ event: 'report', data: { ...this.#moment, traffic: this.#sample() } })
  }

  /**
   * Collects the facts, and adds the `partitioned` alert if this load balancer has lost its network
   * connection. Health checks and requests to other load balancers reveal this sooner than gossip does.
   */
  async #collectFacts(): Promise<Facts> {
    const { sources } = this.#deps
    // Skip the check of the configuration files, because it would start an HAProxy process.
    const fileProblem = () => Promise.resolve(undefined)
    // Leave out the alerts of other load balancers here. Those load balancers have already applied the
    // waiting periods (`forMs`) and the inhibition rules, which must not be applied twice.
    const localSources = { ...sources, fileProblem, reported: () => [] }
    const facts = await collectFacts(localSources, undefined, { isQuick: true })
    const unheard = this.#listUnreachableBalancers(facts)
    const others = facts.cluster.balancers.filter(name => name !== facts.node)
    const hearsNoBalancer = unheard.length > 0 && others.every(name => unheard.includes(name))
    const evidence = this.#isLinkDown()
      ? 'a network failure: its interface is down or unplugged'
      : hearsNoBalancer &&
        // Require more than two hosts. With only two, getting no responses could just as well mean that
        // the other host has failed.
        facts.cluster.alive + facts.cluster.failed.length > 2 &&
        areAllRemoteServersUnreachable(facts) &&
        'a network failure: it is getting no response from any server or other load balancer'
    this.#cutOff = evidence ? [{ code: 'partitioned', evidence }] : []
    return {
      ...facts,
      raised: [...facts.raised.filter(({ code }) => code !== 'partitioned'), ...this.#cutOff],
    }
  }

  #listUnreachableBalancers(facts: Facts): string[] {
    const lost = listUndrainedFailedMembers({ facts })
    const failed = facts.members.filter(({ name, tags }) => isBalancer(tags) && lost.includes(name))
    return [...failed.map(({ name }) => name), ...this.#others.listUnresponsive()]
  }

  #buildReport(facts: Facts, alerts: readonly Alert[]): HealthReport {
    const { sources, balancing, config, peers, deploys } = this.#deps
    const { node, cluster, nowMs } = facts
    const pools = parts.buildReportPools(
      facts,
      balancing.status(),
      balancing.metrics.backupServers(),
      peers.canAsk('GET /internal/facts'),
    )
    this.#serversSummary = parts.serversSummary(pools, facts)
    const emptyPools = alerts.flatMap(({ code, labels }) => (code === 'pool-empty' ? labels.pools : []))
    const sinks = sources.sinks()
    return {
      name: config().dashboard.name,
      colour: config().dashboard.colour,
      node,
      hears: { alive: cluster.alive, all: cluster.alive + cluster.failed.length },
      status: computeOverallStatus(alerts),
      alerts,
      addresses: parts.listFrontendAddresses(balancing.settings()),
      balancers: parts.buildReportBalancers(facts, alerts),
      ...(facts.addresses.length > 0 && {
        sharedAddresses: parts.buildReportVirtualIps(facts, alerts, this.#moves),
      }),
      pools: pools.map(pool => ({ ...pool, needsServer: emptyPools.includes(pool.name) || undefined })),
      scale: facts.scaled.map(toScaleReport),
      ...(sinks.length > 0 && { sinks }),
      providers: parts.buildReportProviders(balancing.providers(), facts.raised),
      routes: parts.buildReportRoutes(balancing.settings(), sources.certificates()),
      refusals: parts.buildReportRefusals(facts),
      jobs: [...deploys(), ...parts.listWorkInProgress(facts)],
      applications: this.#deps.applications(),
      changes: this.#changes.list(Math.ceil(nowMs) + 1),
    }
  }

  #timestampedReport(): ReportMoment {
    const { report } = this.#moment as ReportMoment // `start` has already created the first report.
    return { atMs: this.#wallMs(), report }
  }

  #wallMs(): number {
    return Math.round(this.#deps.sources.clock.wallMs())
  }

  #ownView(): DatedBalancerView {
    return {
      balancer: this.#deps.sources.serf.local().name,
      alerts: this.#localAlerts.filter(isSharedWithOtherHosts).slice(0, SHARED_ALERTS_MAX),
      notifies: this.#deps.config().notify !== undefined,
      notified: this.notifier.notified,
    }
  }

  #serverCount(): number {
    return this.#moment?.report.pools.reduce((sum, pool) => sum + pool.servers.length, 0) ?? 0
  }

  #isWatched(): boolean {
    return this.#watchers > 0 || this.#deps.sources.clock.nowMs() - this.#askedAtMs < WATCHED_MS
  }

  #secondsBetweenQuietPasses(): number {
    const { min, max, perServer } = QUIET_PASS_SECONDS
    const forSize = this.#isWatched() ? 0 : Math.min(max, Math.round(perServer * this.#serverCount()))
    return Math.max(min, forSize, this.#secondsBetweenAllServerReports())
  }

  /**
   * Returns the interval in seconds between two reports of all servers. It is 1 to 5 s for up to 1,000
   * servers, and 25 s for 5,000 servers.
   */
  #secondsBetweenAllServerReports(): number {
    const servers = this.#serverCount()
    const secondsMin = Math.max(1, Math.ceil(servers / SERVERS_PER_SECOND_MAX))
    return Math.max(secondsMin, Math.min(5, Math.ceil(servers / SERVERS_PER_SECOND)))
  }
}

/**
 * Merges the alerts of all load balancers. If several alerts have the same ID, the most severe is kept.
 * At equal severity, an alert that is not inhibited is preferred.
 */
function mergeAlerts(alerts: readonly Alert[]): Alert[] {
  const sorted = alerts.toSorted(
    (a, b) => bySeverity(a, b) || Number(a.isInhibited ?? false) - Number(b.isInhibited ?? false),
  )
  const unique = [...Map.groupBy(sorted, ({ id }) => id).values()].flatMap(([first]) => first ?? [])
  return unique.slice(0, SHARED_ALERTS_MAX)
}
