import type {
  ReportEvent,
  ReportJob,
  ReportMoment,
  HealthReport,
  TrafficHistory,
  TrafficSample,
  Verdict,
} from '../../api/index.ts'
import {
  JobQueue,
  Listeners,
  messageOf,
  MusterError,
  readProcess,
  type Scope,
  sleep,
  sumOf,
} from '../../base/index.ts'
import { isBalancer } from '../../cluster/index.ts'
import type { Journal, JournalRecord } from '../../journal/index.ts'
import type { Supervisor } from '../../supervisor/index.ts'
import type { AgentConfig } from '../../config/index.ts'
import { Heartbeat } from '../drivers/heartbeat.ts'
import { watchLink } from '../drivers/link.ts'
import { lostMembers } from '../findings/cases.ts'
import { byEffect } from '../findings/effects.ts'
import { reachesNoServer } from '../findings/rules.ts'
import { DIAGNOSES } from '../findings/diagnoses/table.ts'
import type { Facts } from '../findings/facts.ts'
import { causeOf, type Finding, nextStepOf, isStarting } from '../findings/finding.ts'
import { findingsOf, sleepingPools } from '../findings/findings.ts'
import type { Warning } from '../../messages/index.ts'
import { rateOf, type Sample } from '../../metrics/index.ts'
import { collectFacts } from '../why/collect.ts'
import { scaleReport } from '../why/scale.ts'
import type { BalancerSource, Sources } from '../why/sources.ts'
import { CHANGE_KINDS, Changes } from './changes.ts'
import { ContainerChanges } from './container-changes.ts'
import { type BalancerHarm, harmOf, HarmTracker, NO_HARM, rankOf } from './harm.ts'
import { Gaps } from './gaps.ts'
import { besideHeadline, mergeByHeadline, type MergedFinding, wordsOf } from './headline.ts'
import { OnHarm } from './on-harm.ts'
import { type HarmMessage, OtherBalancers } from './other-balancers.ts'
import { Past } from './past.ts'
import * as parts from './parts.ts'
import type { SiteTraffic } from './site-traffic.ts'
import { verdictOf } from './verdict.ts'

export interface ReporterDeps {
  readonly sources: Sources
  readonly balancing: BalancerSource
  readonly traffic: SiteTraffic
  readonly supervisor: Supervisor
  readonly journal: Journal
  /** The configuration in force. */
  readonly config: () => AgentConfig
  /** False without a ring key. */
  readonly canAskOthers: boolean
  readonly deploys: () => readonly ReportJob[]
  readonly lastApply: () => HealthReport['lastApply']
}

/** Changes often come together. This pause makes one pass of them. Large sites pause longer. */
const PASS_PAUSE_MS = 50
/** The same from 1,000 servers. A pass then costs as much as a change in HAProxy, which is more urgent. */
const HUGE_PASS_PAUSE_MS = 200
/** Up to this many servers are reported each second. Larger sites are reported less often. */
const SERVERS_PER_SECOND = 40
/** A pass over 5,000 servers reads 4 MB, and delays changes. So from 1,000 servers, the time grows again. */
const SERVERS_PER_SECOND_MAX = 200
/** The time between two passes while there is no harm, no job and no change. */
const QUIET_PASS_SECONDS = 10
/** An agent with a trouble is asked again after this time. `watched`: a page is open. */
const ANSWER_AGE_MS = { watched: 2_000, unwatched: 10_000 }
/** `muster top` does not keep a stream open. After its request, the site counts as watched for this long. */
const WATCHED_MS = 3_000
/** The rate of another balancer counts for this long. */
const RATE_VALID_MS = 5_000
const PROBLEMS_MAX = 20

/** Keeps the report of the whole site up to date: observe the facts, judge the harm, tell everybody. */
export class Reporter {
  readonly past: Past
  readonly #deps: ReporterDeps
  readonly #tracker = new HarmTracker()
  readonly #changes = new Changes()
  readonly #containers = new ContainerChanges()
  readonly #others: OtherBalancers
  readonly #onHarm: OnHarm
  readonly #gaps: Gaps
  readonly #isLinkDown: () => boolean
  #cutOff: readonly Warning[] = []
  readonly #listeners: Listeners<ReportEvent>
  #own: BalancerHarm = NO_HARM
  #moment: ReportMoment | undefined
  #momentJson = ''
  /** The requests a second of this balancer. Undefined in the first second. */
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
  /** Defined as soon as the agent begins to stop. */
  #bye: ReportEvent | undefined

  constructor(deps: ReporterDeps) {
    const { clock, log, serf } = deps.sources
    const { journal, config } = deps
    this.#deps = deps
    this.past = new Past(journal)
    this.#others = new OtherBalancers(deps.sources, () => this.wake())
    this.#onHarm = new OnHarm({
      clock,
      log,
      journal,
      node: serf.local().name,
      command: () => config().on_harm,
    })
    this.#gaps = new Gaps({
      clock,
      journal,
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
    const { sources, balancing, supervisor, journal } = this.#deps
    const wake = () => this.wake()
    for (const record of (await journal.read({ kinds: CHANGE_KINDS, limit: 300 })).records)
      this.#changes.add(record)
    if (this.#deps.config().on_harm !== undefined) await this.#onHarm.load()
    // Each change of a member, a service or a server has a record.
    scope.defer(journal.listeners.add(wake))
    scope.defer(journal.listeners.add(record => this.#changes.add(record)))
    scope.defer(journal.listeners.add(record => this.#countMove(record)))
    scope.defer(sources.serf.onChange(wake))
    scope.defer(
      supervisor.onChange(({ owner, state }) => {
        if (owner === 'balancer' && state === 'backoff') this.#tracker.haproxyEnded(this.#wallMs())
      }),
    )
    scope.defer(this.#others.answer(() => this.#ownMessage()))
    await this.#gaps.start()
    await this.#pass()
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
    this.#onHarm.stop()
    this.#listeners.notify(this.#bye)
  }

  /** @param atMs default: now. @throws NotFoundError if nothing is known of that time */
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

  /** Looks again, so that the answer is as new as the findings of `muster status`. */
  async verdict(): Promise<Verdict> {
    await this.#passQueue.run(() => this.#pass())
    return this.#now().report.verdict
  }

  traffic(): TrafficHistory {
    return this.#deps.balancing.metrics.history()
  }

  /** Calls `listener` at once with `report`, then with each event. @returns a function that ends this */
  watch(listener: (event: ReportEvent) => void): () => void {
    const sample = this.#sample()
    // The other balancers may not have been asked for long. Then their figures follow in a moment.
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

  /** Returns what the traffic and the other balancers show. These warnings become findings. */
  warnings(): Warning[] {
    const worse = this.#others
      .messages()
      .filter(other => rankOf(harmOf(other)) > rankOf(harmOf(this.#own)))
    const ofOthers = worse.map(
      ({ balancer, trouble }) => ({ code: 'other-balancer', balancer, trouble }) as const,
    )
    return [...this.#tracker.traffic.warnings(), ...this.#cutOff, ...ofOthers]
  }

  wake(): void {
    this.#isPassRequested = true
    this.#passLoop ??= this.#runPasses()
  }

  async #runPasses(): Promise<void> {
    const { clock } = this.#deps.sources
    do {
      const seconds = this.#secondsForAllServers()
      await sleep(clock, seconds * (seconds > 5 ? HUGE_PASS_PAUSE_MS : PASS_PAUSE_MS))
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
    const otherRate = sumOf(this.#others.messages(RATE_VALID_MS), 'rate')
    const mayChangeHeadline = this.#tracker.addSecond(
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
    const isQuiet = this.#own.effect === 'none' && jobs.length === 0 && !showsRate
    const isPassDue = isQuiet
      ? second % Math.max(QUIET_PASS_SECONDS, this.#secondsForAllServers()) === 0
      : areServersDue
    if (this.#haveAddressesChanged() || mayChangeHeadline || isPassDue || ended) this.wake()
    if (sample !== undefined && this.#tracker.addBackups(this.#wallMs(), sample.backups)) this.wake()
    this.#rate = sample === undefined ? 0 : rateOf(sample)
    this.#deps.traffic.add(sample, this.report().pools)
    if (this.#watchers > 0) void this.#sendTraffic(areServersDue)
    this.#askOthers()
    void this.#others.tell(
      this.#ownMessage(),
      this.#isWatched() || this.#tracker.traffic.silence.isBeginning,
    )
    const hasFailedLast = [this.#own, ...this.#others.messages()].some(harm => harm.hasFailedLast)
    this.#onHarm.update(this.#now().report.verdict, hasFailedLast)
  }

  /** The first active balancer that this agent sees is no move. */
  #countMove(record: JournalRecord): void {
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
      'cannot judge the harm; requests are not affected',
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
    const rates = this.#others.messages(RATE_VALID_MS).map(({ balancer, rate }) => [balancer, rate])
    return this.#deps.traffic.now(withServers, Object.fromEntries(rates))
  }

  /** Asks the agents of servers for the cause of a trouble. Does not wait for their answers. */
  #askOthers(): void {
    const ageMsMax = this.#isWatched() ? ANSWER_AGE_MS.watched : ANSWER_AGE_MS.unwatched
    void this.#deps.sources.others
      .askChanged(this.#downMembers, ageMsMax)
      .then(hasAsked => hasAsked && this.wake())
  }

  async #pass(): Promise<void> {
    const { balancing } = this.#deps
    const facts = await this.#collectFacts()
    const findings = findingsOf(facts)
    const merged = mergeByHeadline(findings)
    // Count failures now. Otherwise the headline could say "not affected" until the next reading.
    const mayHaveFailures = merged.length > 0 && this.#tracker.isReadable
    const newFailures = mayHaveFailures
      ? await balancing.metrics.countNewFailures().catch(ignoreHaproxyError)
      : 0
    if (this.#bye !== undefined) return
    this.#gaps.beat()
    const atMs = this.#wallMs()
    this.#own = this.#tracker.judge({
      atMs,
      facts,
      findings,
      newFailures: newFailures ?? 0,
      sleepingPools: sleepingPools(facts),
      waitingPools: [...balancing.balancer.countWaiting()]
        .filter(([, { now }]) => now > 0)
        .map(([pool]) => pool),
      unheard: this.#unheardBalancers(facts),
    })
    const down = findings.filter(({ about }) => about.server?.state === 'down')
    this.#downMembers = new Set(down.flatMap(({ about }) => about.member?.name ?? []))
    const alive = facts.members.filter(({ status }) => status === 'alive').map(({ name }) => name)
    for (const change of this.#containers.since(facts.containers ?? [], alive, Math.floor(facts.nowMs)))
      this.#changes.addChange(change)
    const report = this.#reportOf(facts, findings, merged)
    const [{ effect } = this.#own] = [this.#own, ...this.#others.messages()].toSorted(byEffect)
    const isVague = merged.every(({ code }) => DIAGNOSES[code].isVague)
    this.past.record(report.verdict, effect, isVague, atMs)
    const json = JSON.stringify(report)
    if (json === this.#momentJson) return
    this.#momentJson = json
    this.#moment = { atMs, report }
    this.past.add(this.#moment)
    if (this.#watchers > 0)
      this.#listeners.notify({ event: 'report', data: { ...this.#moment, traffic: this.#sample() } })
  }

  /** Adds to the facts whether this balancer is cut off. Checks and questions show that sooner than the ring. */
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
    const warnings = [
      ...facts.cluster.warnings.filter(({ code }) => code !== 'cut-off'),
      ...this.#cutOff,
    ]
    return { ...facts, cluster: { ...facts.cluster, warnings } }
  }

  #unheardBalancers(facts: Facts): string[] {
    const lost = lostMembers({ facts })
    const failed = facts.members.filter(({ name, tags }) => isBalancer(tags) && lost.includes(name))
    return [...failed.map(({ name }) => name), ...this.#others.unheard()]
  }

  /** Says why HAProxy has not answered. A process that runs may only be too busy. */
  #silenceOfHaproxy(): 'halted' | 'silent' {
    const { workerPid } = this.#deps.balancing.status().haproxy
    const state = workerPid === undefined ? undefined : readProcess(workerPid)?.state
    return state === undefined || /[TtZX]/.test(state) ? 'halted' : 'silent'
  }

  #reportOf(
    facts: Facts,
    findings: readonly Finding[],
    merged: readonly MergedFinding[],
  ): HealthReport {
    const { sources, balancing, config, canAskOthers, deploys } = this.#deps
    const { node, cluster, nowMs } = facts
    const pools = parts.poolsFor(facts, balancing.status(), balancing.metrics.backups(), canAskOthers)
    const all = [this.#ownMessage(), ...this.#others.messages()]
    const verdict = verdictOf(all)
    const { isDown } = this.#tracker
    // The headline can also be that of another balancer.
    const isOwn = verdict.trouble === `${this.#own.trouble}.`
    const named = isOwn ? this.#tracker.named : undefined
    const fallback = isOwn ? 'requests-fail' : 'other-balancer'
    const finding = named ?? findings.find(({ code }) => code === fallback)
    const server = finding && parts.serverOf(finding)
    const remaining = finding?.code === 'pool-empty' ? '' : parts.remainingServers(pools, server)
    const summary = verdict.harm === 'none' ? parts.summaryWithoutTrouble(pools, facts) : remaining
    const problems = mergeByHeadline(
      besideHeadline(findings, named?.all ?? (finding ? [finding] : []), isDown),
    )
    const emptyPools = new Set(
      findings
        .filter(({ code, severity }) => code === 'pool-empty' && severity === 'wrong')
        .map(({ about }) => about.pool?.name),
    )
    const sinks = sources.sinks()
    return {
      name: config().dashboard.name,
      colour: config().dashboard.colour,
      node,
      hears: { alive: cluster.alive, all: cluster.alive + cluster.failed.length },
      verdict: { ...verdict, detail: `${verdict.detail} ${summary}`.trim(), server },
      next: finding === undefined || isStarting(finding) ? undefined : nextStepOf(finding),
      problems: problems.slice(0, PROBLEMS_MAX).map(problem => ({
        trouble: `${wordsOf(problem, 'present')}.`,
        sentence: `${wordsOf(problem, 'present')}. ${causeOf(problem)}`,
        server: parts.serverOf(problem),
        isRefusal: problem.all.every(({ about }) => parts.isRefused(about.site)) || undefined,
      })),
      addresses: parts.addressesFor(balancing.settings()),
      balancers: parts.balancersFor(facts, all, merged),
      ...(facts.addresses.length > 0 && {
        sharedAddresses: parts.sharedAddressesFor(facts, findings, this.#moves),
      }),
      pools: pools.map(pool => ({ ...pool, needsServer: emptyPools.has(pool.name) || undefined })),
      scale: facts.scaled.map(scaleReport),
      ...(sinks.length > 0 && { sinks }),
      providers: parts.providersFor(balancing.providers(), sources.warnings()),
      routes: parts.routesFor(balancing.settings(), sources.certificates()),
      refusals: parts.refusalsFor(facts),
      jobs: [...deploys(), ...parts.jobsFor(facts)],
      lastApply: this.#deps.lastApply(),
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

  #ownMessage(): HarmMessage {
    const balancer = this.#deps.sources.serf.local().name
    const { sinceMs: gapSinceMs, untilMs: gapUntilMs } = this.#gaps.recent ?? {}
    return {
      ...this.#own,
      balancer,
      gapSinceMs,
      gapUntilMs,
      rate: Math.ceil(this.#rate ?? 0),
    }
  }

  #isWatched(): boolean {
    return this.#watchers > 0 || this.#deps.sources.clock.nowMs() - this.#askedAtMs < WATCHED_MS
  }

  /** Returns the time between two reports of all servers: 1 to 5 s, and 25 s for 5,000 servers. */
  #secondsForAllServers(): number {
    const servers = this.#moment?.report.pools.reduce((sum, pool) => sum + pool.servers.length, 0) ?? 0
    const secondsMin = Math.max(1, Math.ceil(servers / SERVERS_PER_SECOND_MAX))
    return Math.max(secondsMin, Math.min(5, Math.ceil(servers / SERVERS_PER_SECOND)))
  }
}

/** HAProxy does not answer while it starts again. */
function ignoreHaproxyError(failure: unknown): undefined {
  if (!(failure instanceof MusterError)) throw failure
  return undefined
}
