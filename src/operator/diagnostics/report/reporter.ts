import { join } from 'node:path'
import type {
  AlertReport,
  HealthReport,
  ReportEvent,
  ReportJob,
  ReportMoment,
  RequestSender,
  Summary,
  TrafficHistory,
  TrafficSample,
} from '../../../cluster/api/index.ts'
import type { BalancerView, SharedAlert } from '../responses.ts'
import {
  isAtLeast,
  JobQueue,
  Listeners,
  messageOf,
  MusterError,
  readProcess,
  type Scope,
  sleep,
  StateFile,
  sumOf,
} from '../../../base/tools/index.ts'
import { isBalancer } from '../../../cluster/tags/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import type { EventLog, EventLogRecord } from '../../../base/event-log/index.ts'
import type { Supervisor } from '../../../host/supervisor/index.ts'
import { WINDOW_MS } from '../traffic/traffic-watch.ts'
import { titleText, toShared } from '../alerts/groups.ts'
import type { RequestAlert } from '../alerts/request-alert.ts'
import { Heartbeat } from '../drivers/heartbeat.ts'
import { watchLink } from '../drivers/link.ts'
import { lostMembers } from '../alerts/cases.ts'
import { byImpact } from '../alerts/impacts.ts'
import { reachesNoServer } from '../alerts/rules.ts'
import type { Facts, ReportedAlert } from '../alerts/facts.ts'
import { type Alert, codeOf, isStarting, nextStepOf } from '../alerts/alert.ts'
import { alertsOf, sleepingPools } from '../alerts/alerts.ts'
import { rateOf, type Sample } from '../../../balancer/metrics/index.ts'
import { collectFacts } from '../why/collect.ts'
import { SHARED_ALERTS_MAX, withoutSentence } from '../why/own-facts.ts'
import { scaleReport } from '../why/scale.ts'
import type { BalancerSource, Sources } from '../why/sources.ts'
import { CHANGE_KINDS, Changes } from './changes.ts'
import { ContainerChanges } from './container-changes.ts'
import { type BalancerImpact, ImpactTracker, NO_IMPACT } from './impact.ts'
import { Gaps } from './gaps.ts'
import { NOTIFIED, Notifier } from './notifier.ts'
import { OtherBalancerViews, toResponse, type DatedBalancerView } from './other-balancers.ts'
import { Past } from './past.ts'
import type { ClusterTraffic } from './cluster-traffic.ts'
import { summaryOf } from './summary.ts'
import * as parts from './parts.ts'

export interface ReporterDeps {
  readonly sources: Sources
  readonly balancing: BalancerSource
  readonly traffic: ClusterTraffic
  readonly peers: Peers
  readonly supervisor: Supervisor
  readonly eventLog: EventLog
  /** The active configuration. */
  readonly config: () => {
    readonly run_dir: string
    readonly state_dir: string
    readonly notify?: string | undefined
    readonly dashboard: Pick<HealthReport, 'name' | 'colour'>
  }
  readonly deploys: () => readonly ReportJob[]
  readonly releases: () => HealthReport['releases']
}

/**
 * The pause before a pass (one update of the report), so that one pass handles a burst of changes. A pass
 * needs about 0.1 ms for each server and member. So passes leave nine tenths of the time to more urgent work.
 */
const PASS_PAUSE_MS = { min: 50, perServerOrMember: 1 }
/**
 * The report of all servers is sent each second if there are at most this many. Otherwise less often.
 */
const SERVERS_PER_SECOND = 40
/**
 * At most this many servers are reported per second, on average. So very large clusters get fewer reports.
 * The reason: a pass over 5,000 servers reads 4 MB, and delays changes.
 */
const SERVERS_PER_SECOND_MAX = 200
/** The time between two passes while there is no error, no job and no change. */
const QUIET_PASS_SECONDS = 10
/**
 * An agent with an alert is asked for its facts again after this time. The time is `watched` while a
 * dashboard is open, otherwise `unwatched`.
 */
const RESPONSE_AGE_MS = { watched: 2_000, unwatched: 10_000 }
/** A client can poll instead of keeping a stream open. After its request, the report counts as watched for this long. */
const WATCHED_MS = 3_000
/** The request rate that another balancer has reported is valid for this long. */
const RATE_VALID_MS = 5_000
const ALERTS_MAX = 20

/** Keeps the report of the whole cluster up to date: observe the facts, find the alerts and their impact, tell everybody. */
export class Reporter {
  readonly past: Past
  readonly #deps: ReporterDeps
  readonly #tracker = new ImpactTracker()
  readonly #changes = new Changes()
  readonly #containers = new ContainerChanges()
  readonly #others: OtherBalancerViews
  readonly #notifier: Notifier
  readonly #gaps: Gaps
  readonly #isLinkDown: () => boolean
  #cutOff: readonly RequestAlert[] = []
  #alerts: readonly Alert[] = []
  /** The errors of this balancer, in the form that is sent to other balancers. */
  #shared: readonly SharedAlert[] = []
  /** The balancers that had failed or did not answer in the last pass. */
  #unheard: readonly string[] = []
  #serversSummary = ''
  readonly #listeners: Listeners<ReportEvent>
  #own: BalancerImpact = NO_IMPACT
  #moment: ReportMoment | undefined
  #momentJson = ''
  /** This balancer's requests per second. Undefined until the first sample. */
  #rate: number | undefined
  #seconds = 0
  #watchers = 0
  #askedAtMs = Number.NEGATIVE_INFINITY
  /** Members with a server that fails its checks. */
  #downMembers = new Set<string>()
  /** Shared address → the number of its moves. */
  readonly #moves = new Map<string, number>()
  #addressesJson = '[]'
  /** Passes never overlap, so that an older one cannot overwrite a newer one. */
  readonly #passQueue = new JobQueue()
  #passLoop: Promise<void> | undefined
  #isPassRequested = false
  /** The last event for open streams. It is set as soon as the agent begins to stop. */
  #bye: ReportEvent | undefined

  constructor(deps: ReporterDeps) {
    const { clock, log, serf } = deps.sources
    const { eventLog, config } = deps
    this.#deps = deps
    this.past = new Past(eventLog)
    this.#others = new OtherBalancerViews({ serf, clock, peers: deps.peers }, () => this.wake())
    this.#notifier = new Notifier({
      clock,
      log,
      eventLog,
      node: serf.local().name,
      file: new StateFile(join(config().state_dir, 'notified.json'), NOTIFIED),
      command: () => config().notify,
    })
    this.#gaps = new Gaps({
      clock,
      eventLog,
      heartbeat: new Heartbeat(config()),
      onGap: gap => {
        this.past.addGap(serf.local().name, gap)
        this.#momentJson = ''
        if (this.#moment !== undefined) this.wake()
      },
    })
    this.#isLinkDown = watchLink(serf.local().ip)
    this.#listeners = new Listeners('report', log)
  }

  async start(scope: Scope): Promise<void> {
    const { sources, balancing, supervisor, eventLog } = this.#deps
    const wake = () => this.wake()
    for (const record of (await eventLog.read({ kinds: CHANGE_KINDS, limit: 300 })).records)
      this.#changes.add(record)
    await this.#notifier.load()
    // Each change of a member, a service or a server has a record.
    scope.defer(eventLog.listeners.add(wake))
    scope.defer(eventLog.listeners.add(record => this.#changes.add(record)))
    scope.defer(eventLog.listeners.add(record => this.#countMove(record)))
    scope.defer(sources.serf.onChange(wake))
    scope.defer(
      supervisor.onChange(({ owner, state }) => {
        if (owner === 'balancer' && state === 'backoff') this.#tracker.haproxyEnded(this.#wallMs())
      }),
    )
    await this.#gaps.start()
    await this.#pass()
    // HAProxy has served without an agent, and `ok` promises that no request has just failed.
    const earlier = balancing.metrics.earlierFailures(WINDOW_MS)
    if (earlier !== undefined && this.#tracker.addSecond(earlier.wallMs, earlier, 0)) wake()
    scope.defer(balancing.metrics.onSample(sample => this.#tick(sample)))
    scope.defer(balancing.metrics.onMiss(() => this.#tick(undefined)))
    scope.defer(async () => {
      this.end('stop')
      await this.#passLoop
    })
  }

  /** Stops updating the report, and sends the event `bye` to each open stream. Only the first call counts. */
  end(why: 'handover' | 'stop'): void {
    if (this.#bye !== undefined) return
    this.#bye = { event: 'bye', data: { why } }
    this.#notifier.stop()
    this.#listeners.notify(this.#bye)
  }

  /**
   * Returns the report and the traffic at one time.
   * @param atMs default: now
   * @throws NotFoundError if nothing is known of that time
   */
  async moment(atMs?: number): Promise<ReportMoment> {
    this.#askedAtMs = this.#deps.sources.clock.nowMs()
    const { traffic } = this.#deps
    if (atMs !== undefined && atMs < this.#wallMs())
      return { ...(await this.past.momentAt(atMs, this.report())), traffic: await traffic.at(atMs) }
    await traffic.ask()
    return { ...this.#now(), traffic: this.#sample() }
  }

  report(): HealthReport {
    return this.#now().report
  }

  /**
   * Updates the report, and returns its summary. So the summary is as fresh as the alerts of
   * `muster status`.
   */
  async summary(): Promise<Summary> {
    await this.#passQueue.run(() => this.#pass())
    return this.#now().report.summary
  }

  traffic(): TrafficHistory {
    return this.#deps.balancing.metrics.history()
  }

  /**
   * Calls `listener` at once with the current report, then with each event.
   * @returns a function that removes the listener
   */
  watch(listener: (event: ReportEvent) => void): () => void {
    const sample = this.#sample()
    // The other balancers may not have been asked for long. Then their metrics follow in a moment.
    listener({
      event: 'report',
      data: { ...this.#now(), traffic: sample?.missing ? undefined : sample },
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

  /** Returns the alerts that are derived from this balancer's requests, and `cut-off` if it applies. */
  raised(): RequestAlert[] {
    return [...this.#tracker.traffic.alerts(), ...this.#cutOff]
  }

  /** Returns the errors of the other balancers. */
  reported(): ReportedAlert[] {
    return this.#others.views().flatMap(reportedBy)
  }

  /** Returns the alerts of the last pass that `muster status` shows. */
  alerts(): Pick<AlertReport, 'code' | 'level'>[] {
    const shown = this.#alerts.filter(alert => alert.level !== 'error' && isAtLeast('notice', alert))
    return [...this.#tracker.firing.alerts, ...shown].map(alert => ({
      code: codeOf(alert),
      level: alert.level,
    }))
  }

  /** Returns the wall clock time since which an error has fired. */
  sinceOf(id: string): number | undefined {
    return this.#tracker.firing.sinceOf(id)
  }

  /**
   * Answers `GET /internal/view`.
   * @param changed the name of a balancer whose own view has changed. That view is then fetched
   */
  view(changed: string | undefined, { isRestricted }: RequestSender): BalancerView {
    if (changed !== undefined) void this.#others.follow(changed)
    const view = toResponse(this.#ownView(), this.#wallMs())
    return isRestricted === true
      ? { ...view, detail: '', alerts: view.alerts.map(withoutSentence) }
      : view
  }

  wake(): void {
    this.#isPassRequested = true
    this.#passLoop ??= this.#runPasses()
  }

  async #runPasses(): Promise<void> {
    const { clock, serf } = this.#deps.sources
    do {
      const count = this.#serverCount() + serf.members().length
      await sleep(clock, Math.max(PASS_PAUSE_MS.min, count * PASS_PAUSE_MS.perServerOrMember))
      this.#isPassRequested = false
      if (this.#bye !== undefined) break
      await this.#passQueue.run(() => this.#pass()).catch(failure => this.#logFailure(failure))
      this.#askOthers()
    } while (this.#isPassRequested)
    this.#passLoop = undefined
  }

  /** Runs each second. @param sample undefined if HAProxy has not answered */
  #tick(sample: Sample | undefined): void {
    if (this.#bye !== undefined) return
    const second = ++this.#seconds
    this.#gaps.beat()
    const otherRate = sumOf(this.#others.views(RATE_VALID_MS), 'rate')
    const mayChangeSummary = this.#tracker.addSecond(
      this.#wallMs(),
      sample ?? this.#silenceOfHaproxy(),
      otherRate,
    )
    const ended = this.#tracker.traffic.silence.takeNews()
    if (ended !== undefined) this.#changes.addEndedTraffic(ended)
    const areServersDue = second % this.#secondsForAllServers() === 0
    const { jobs, scale = [] } = this.#now().report
    // The reason for a number of replicas has the rate of requests.
    const showsRate = this.#isWatched() && scale.some(({ need }) => need !== undefined)
    const isQuiet = this.#own.impact === 'none' && jobs.length === 0 && !showsRate
    const isPassDue = isQuiet
      ? second % Math.max(QUIET_PASS_SECONDS, this.#secondsForAllServers()) === 0
      : areServersDue
    if (this.#haveAddressesChanged() || mayChangeSummary || isPassDue || ended) this.wake()
    if (sample !== undefined && this.#tracker.addBackups(this.#wallMs(), sample.backups)) this.wake()
    this.#rate = sample === undefined ? 0 : rateOf(sample)
    this.#deps.traffic.add(sample, this.report().pools)
    if (this.#watchers > 0) void this.#sendTraffic(areServersDue)
    this.#askOthers()
    void this.#others.exchange(
      this.#ownView(),
      this.#isWatched() || this.#tracker.traffic.silence.isBeginning,
    )
    this.#notify()
  }

  #notify(): void {
    const own = this.#ownView()
    const others = this.#others.views()
    const all = [own, ...others]
    void this.#notifier.update({
      summary: this.#now().report.summary,
      serversSummary: this.#serversSummary,
      alerts: all.flatMap(reportedBy),
      unheard: this.#unheard,
      hasFailedLast: all.some(({ hasFailedLast }) => hasFailedLast),
      position: others.filter(({ notifies, balancer }) => notifies && balancer < own.balancer).length,
      notified: others.flatMap(({ notified }) => notified ?? []),
    })
  }

  /**
   * Counts the moves of each shared address. The first holder that this agent sees is not counted as a
   * move.
   */
  #countMove(record: EventLogRecord): void {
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
      'cannot find the alerts and their impact; requests are not affected',
    )
  }

  /** Asks the other balancers for their traffic, and tells each open stream the sum. */
  async #sendTraffic(withServers: boolean): Promise<void> {
    await this.#deps.traffic.ask(withServers)
    const data = this.#sample(withServers)
    if (data !== undefined && this.#bye === undefined)
      this.#listeners.notify({ event: 'traffic', data })
  }

  #sample(withServers = true): TrafficSample | undefined {
    if (this.#rate === undefined) return undefined
    const rates = this.#others.views(RATE_VALID_MS).map(({ balancer, rate }) => [balancer, rate])
    return this.#deps.traffic.now(withServers, Object.fromEntries(rates))
  }

  /** Asks the agents of servers for their facts. Does not wait for their responses. */
  #askOthers(): void {
    const ageMsMax = this.#isWatched() ? RESPONSE_AGE_MS.watched : RESPONSE_AGE_MS.unwatched
    void this.#deps.sources.others
      .askDue(this.#downMembers, ageMsMax)
      .then(hasNews => hasNews && this.wake())
  }

  async #pass(): Promise<void> {
    const { balancing } = this.#deps
    const facts = await this.#collectFacts()
    const alerts = alertsOf(facts)
    // Count failures now. Otherwise the summary could say "not affected" until the next sample.
    const mayHaveFailures = alerts.some(({ level }) => level === 'error') && this.#tracker.isReadable
    const newFailures = mayHaveFailures
      ? await balancing.metrics.countNewFailures().catch(ignoreHaproxyError)
      : 0
    if (this.#bye !== undefined) return
    this.#gaps.beat()
    const atMs = this.#wallMs()
    this.#unheard = this.#unheardBalancers(facts)
    this.#own = this.#tracker.judge({
      atMs,
      facts,
      alerts,
      newFailures: newFailures ?? 0,
      sleepingPools: sleepingPools(facts),
      waitingPools: [...balancing.balancer.countWaiting()]
        .filter(([, { now }]) => now > 0)
        .map(([pool]) => pool),
      unheard: this.#unheard,
    })
    const down = alerts.filter(({ about }) => about?.server?.state === 'down')
    this.#downMembers = new Set(down.flatMap(({ about }) => about?.member?.name ?? []))
    const alive = facts.members.filter(({ status }) => status === 'alive').map(({ name }) => name)
    for (const change of this.#containers.since(facts.containers ?? [], alive, Math.floor(facts.nowMs)))
      this.#changes.addChange(change)
    const { own } = this.#tracker.firing
    this.#alerts = alerts
    this.#shared = own.slice(0, SHARED_ALERTS_MAX).map(alert => toShared(alert, alert.isInhibited))
    const report = this.#reportOf(facts, alerts)
    const [{ impact } = this.#own] = [this.#own, ...this.#others.views()].toSorted(byImpact)
    const isSymptom = own.every(({ type }) => type.isSymptom)
    this.past.record(report.summary, impact, isSymptom, atMs)
    const json = JSON.stringify(report)
    if (json === this.#momentJson) return
    this.#momentJson = json
    this.#moment = { atMs, report }
    this.past.add(this.#moment)
    if (this.#watchers > 0)
      this.#listeners.notify({ event: 'report', data: { ...this.#moment, traffic: this.#sample() } })
  }

  /**
   * Collects the facts, and adds the alert `cut-off` if this balancer has lost its network. Health
   * checks and requests to other balancers show that sooner than gossip does.
   */
  async #collectFacts(): Promise<Facts> {
    const { sources } = this.#deps
    const fileProblem = () => Promise.resolve(undefined) // a check of the files would start HAProxy
    const facts = await collectFacts({ ...sources, fileProblem }, undefined, { isQuick: true })
    const unheard = this.#unheardBalancers(facts)
    const others = facts.cluster.balancers.filter(name => name !== facts.node)
    const hearsNoBalancer = unheard.length > 0 && others.every(name => unheard.includes(name))
    const isLinkDown = this.#isLinkDown()
    const isCutOff = isLinkDown || (hearsNoBalancer && reachesNoServer(facts))
    this.#cutOff = isCutOff ? [{ code: 'cut-off', isLinkDown }] : []
    return {
      ...facts,
      raised: [...facts.raised.filter(({ code }) => code !== 'cut-off'), ...this.#cutOff],
    }
  }

  #unheardBalancers(facts: Facts): string[] {
    const lost = lostMembers({ facts })
    const failed = facts.members.filter(({ name, tags }) => isBalancer(tags) && lost.includes(name))
    return [...failed.map(({ name }) => name), ...this.#others.unheard()]
  }

  /**
   * Classifies why HAProxy has not answered. `halted`: its process is gone or frozen. `silent`: its
   * process runs, and may only be too busy.
   */
  #silenceOfHaproxy(): 'halted' | 'silent' {
    const { workerPid } = this.#deps.balancing.status().haproxy
    const state = workerPid === undefined ? undefined : readProcess(workerPid)?.state
    return state === undefined || /[TtZX]/.test(state) ? 'halted' : 'silent'
  }

  #reportOf(facts: Facts, alerts: readonly Alert[]): HealthReport {
    const { sources, balancing, config, peers, deploys } = this.#deps
    const { firing } = this.#tracker
    const { node, cluster, nowMs } = facts
    const pools = parts.poolsFor(
      facts,
      balancing.status(),
      balancing.metrics.backups(),
      peers.canAsk('GET /internal/facts'),
    )
    const all = [this.#ownView(), ...this.#others.views()]
    const summary = summaryOf(all)
    // The summary can also be that of another balancer.
    const isOwn = summary.title === `${this.#own.title}.`
    const named = isOwn ? this.#tracker.named : undefined
    const isNamed = (alert: Alert) =>
      named?.alerts.some(({ id }) => id === alert.id) ??
      (isOwn ? alert.code === 'requests-fail' : `${titleText([alert], 'present')}.` === summary.title)
    const alert =
      firing.alerts.find(({ id, code }) => id === named?.alerts[0].id && code === named.code) ??
      firing.alerts.find(isNamed)
    const server = alert && parts.serverOf(alert)
    const remaining = alert?.code === 'pool-empty' ? '' : parts.remainingServers(pools, server)
    this.#serversSummary = parts.serversSummary(pools, facts)
    const servers = summary.status === 'ok' ? this.#serversSummary : remaining
    const others = firing.groupsOf(firing.alerts.filter(other => !isNamed(other)))
    const emptyPools = new Set(
      alerts
        .filter(({ code, level }) => code === 'pool-empty' && level === 'error')
        .map(({ subject }) => subject),
    )
    const sinks = sources.sinks()
    return {
      name: config().dashboard.name,
      colour: config().dashboard.colour,
      node,
      hears: { alive: cluster.alive, all: cluster.alive + cluster.failed.length },
      summary: { ...summary, detail: `${summary.detail} ${servers}`.trim(), server },
      next: alert === undefined || isStarting(alert) ? undefined : nextStepOf(alert),
      alerts: others.slice(0, ALERTS_MAX).map(({ alerts, present, detail }) => ({
        title: `${present}.`,
        sentence: `${present}. ${detail}`,
        server: parts.serverOf(alerts[0]),
        isRefusal: alerts.every(({ about }) => parts.isRefused(about?.labeled)) || undefined,
      })),
      addresses: parts.addressesFor(balancing.settings()),
      balancers: parts.balancersFor(facts, all, firing.own),
      ...(facts.addresses.length > 0 && {
        sharedAddresses: parts.sharedAddressesFor(facts, alerts, this.#moves),
      }),
      pools: pools.map(pool => ({ ...pool, needsServer: emptyPools.has(pool.name) || undefined })),
      scale: facts.scaled.map(scaleReport),
      ...(sinks.length > 0 && { sinks }),
      providers: parts.providersFor(balancing.providers(), facts.raised),
      routes: parts.routesFor(balancing.settings(), sources.certificates()),
      refusals: parts.refusalsFor(facts),
      jobs: [...deploys(), ...parts.jobsFor(facts)],
      releases: this.#deps.releases(),
      changes: this.#changes.list(Math.ceil(nowMs) + 1),
    }
  }

  #now(): ReportMoment {
    const { report } = this.#moment as ReportMoment // `start` has made one
    return { atMs: this.#wallMs(), report }
  }

  #wallMs(): number {
    return Math.round(this.#deps.sources.clock.wallMs())
  }

  #ownView(): DatedBalancerView {
    const balancer = this.#deps.sources.serf.local().name
    const { sinceMs: gapSinceMs, untilMs: gapUntilMs } = this.#gaps.recent ?? {}
    return {
      ...this.#own,
      balancer,
      gapSinceMs,
      gapUntilMs,
      rate: Math.ceil(this.#rate ?? 0),
      alerts: this.#shared,
      notifies: this.#deps.config().notify !== undefined,
      notified: this.#notifier.notified,
    }
  }

  #serverCount(): number {
    return this.#moment?.report.pools.reduce((sum, pool) => sum + pool.servers.length, 0) ?? 0
  }

  #isWatched(): boolean {
    return this.#watchers > 0 || this.#deps.sources.clock.nowMs() - this.#askedAtMs < WATCHED_MS
  }

  /**
   * Returns the seconds between two reports of all servers. Up to 1,000 servers, these are 1 to 5 s.
   * With 5,000 servers, they are 25 s.
   */
  #secondsForAllServers(): number {
    const servers = this.#serverCount()
    const secondsMin = Math.max(1, Math.ceil(servers / SERVERS_PER_SECOND_MAX))
    return Math.max(secondsMin, Math.min(5, Math.ceil(servers / SERVERS_PER_SECOND)))
  }
}

function reportedBy({ balancer: node, alerts }: DatedBalancerView): ReportedAlert[] {
  return alerts.map(alert => ({ ...alert, node }))
}

/** Ignores a `MusterError`, and throws all other errors. HAProxy does not answer while it restarts. */
function ignoreHaproxyError(failure: unknown): undefined {
  if (!(failure instanceof MusterError)) throw failure
  return undefined
}
