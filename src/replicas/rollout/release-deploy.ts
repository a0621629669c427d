import { setMaxListeners } from 'node:events'
import { assert, type Clock, formatAge, messageOf, poll } from '../../base/tools/index.ts'
import type { AskOptions, RequestOf, Stage } from '../../cluster/api/index.ts'
import { shortNameOf } from '../../cluster/tags/tags.ts'
import type { DeployEnd, HostOutcome, RolloutOutcome } from './responses.ts'
import type { LeaseReport } from '../applications/responses.ts'
import { hasReached, LEASE_MS } from '../applications/index.ts'
import type { Deploy } from '../applications/schema.ts'
import { type DeployTarget, isSilence, runPreDeploy, waitForRollout } from './client.ts'
import type { DeployHosts } from './hosts.ts'
import { changedPoolsOn, type JudgedHost, Judgement } from './judgement.ts'
import { progressOf, type ProgressReporter } from './progress.ts'
import type { DeployRecord } from './record.ts'

export type ReleaseRequest = RequestOf<'POST /internal/application-deploy'>['body']

interface ReleaseDeps {
  readonly node: string
  readonly hosts: Pick<DeployHosts, 'ask' | 'members'>
  readonly clock: Clock
  readonly record: DeployRecord
  readonly reporter: Pick<ProgressReporter, 'report' | 'stoppedBy'>
  /** Saves the record for the next agent. Never rejects. */
  readonly save: () => Promise<void>
  /** Aborted by Ctrl-C. All hosts go back. */
  readonly interrupt: AbortSignal
  /** Aborted when the agent stops. All hosts are told to go back, and nobody waits for them. */
  readonly agentStop: AbortSignal
}

/** One host of the deploy. */
interface Host {
  readonly node: string
  /** Aborted when the host has been silent for `SILENCE_MS`. */
  readonly loss: AbortController
  /** Aborted by the loss, and when the leases end. */
  readonly signal: AbortSignal
  stage: Stage
  /** The services that this host tries for all hosts. */
  tries: readonly string[]
  servers: JudgedHost['servers']
  services: LeaseReport['services']
  domains: JudgedHost['domains']
  /** The renewals since the host's last response. Undefined before the first request. */
  unanswered?: number
  /** Why the last request has got no response. */
  silence?: string | undefined
}

/** Hosts that switch at the same time. */
interface Group {
  readonly hosts: readonly Host[]
  /** `workers`: the hosts keep their stage, and switch only the workers that they try. */
  readonly stage: Stage | 'workers'
}

type Wish = RequestOf<'POST /internal/lease'>['stage']

const RENEW_MS = LEASE_MS / 10
/** The job counts this time in renewals, so a pause of its own host is not the silence of another. */
const SILENCE_MS = 6 * RENEW_MS
/** A step that takes longer hangs. Without a limit, it would block all later deploys. */
const STEP_MS_MAX = 300_000
const ASK_MS = 5_000
const LOOK_MS = 500
/**
 * The default watch. It takes at least `minMs`, for a crash in the first seconds. Then it ends when
 * the judgement has seen enough. While that is in doubt, the watch goes on until `doubtMs`.
 */
const WATCH = { minMs: 3_000, maxMs: 10_000, doubtMs: 70_000 }

/**
 * Tries an offered release on all hosts of an application, stage by stage (docs/decisions/0054). It keeps
 * no state that matters: if it dies, its leases expire, and the hosts go back by themselves.
 */
export class ReleaseDeploy {
  readonly #request: ReleaseRequest
  readonly #deploy: Deploy
  readonly #deps: ReleaseDeps
  /** In the order of their names, so that two deploys cannot wait for each other. */
  readonly #hosts: readonly Host[]
  /** Aborted by the first failure, and when the leases end. */
  readonly #over = new AbortController()
  /** Aborted when all hosts have completed the deploy, or gone back. The leases are renewed until then. */
  readonly #ended = new AbortController()
  readonly #signal: AbortSignal
  /** Undefined until the migration has run, and if the operator ignores errors. */
  #judgement: Judgement | undefined
  /** The services whose new version has run. A host is watched if it is the first to run one. */
  readonly #seenRunning = new Set<string>()
  /** True when a host has run the release for the whole watch. Only then may a host be lost. */
  #isProved = false

  constructor(request: ReleaseRequest, deploy: Deploy, deps: ReleaseDeps) {
    this.#request = request
    this.#deploy = deploy
    this.#deps = deps
    this.#signal = AbortSignal.any([this.#over.signal, deps.interrupt, deps.agentStop])
    setMaxListeners(0, this.#signal, this.#ended.signal)
    this.#hosts = request.hosts.toSorted().map(node => {
      const loss = new AbortController()
      const signal = AbortSignal.any([this.#signal, loss.signal])
      setMaxListeners(0, signal)
      return {
        node,
        loss,
        signal,
        stage: 'open',
        tries: [],
        servers: 'not-begun',
        services: [],
        domains: [],
      }
    })
  }

  /** Resolves when the deploy is over, and its outcome is in the record. Never rejects. */
  async run(): Promise<void> {
    const { record, reporter, save } = this.#deps
    await Promise.all([save(), reporter.report(progressOf(record.state))])
    const isComplete = await this.#try().then(
      () => true,
      (failure: unknown) => {
        this.#fail(messageOf(failure))
        return false
      },
    )
    const end = isComplete ? 'done' : this.#end()
    this.#over.abort()
    await (isComplete ? this.#spread() : this.#goBack())
    this.#ended.abort()
    // A command that sees the end must find it in the history, too.
    await reporter.report(progressOf({ ...record.state, end }))
    record.update({ end, stoppedBy: reporter.stoppedBy })
    await save()
  }

  /** Resolves when this host has saved that the deploy is complete. From then on there is no way back. */
  async #try(): Promise<void> {
    for (const host of this.#hosts) await this.#open(host)
    await this.#advance(this.#hosts, 'prepared')
    await this.#migrate()
    await this.#beginJudgement()
    let trials: Promise<unknown> | undefined
    for (const { hosts, stage } of this.#groups()) {
      const seenBefore = this.#seenRunning.size
      await this.#advance(hosts, stage)
      if (stage === 'workers') trials = Promise.all(hosts.map(host => this.#endTrials(host)))
      await this.#judgement?.askDomains()
      // Workers are watched together with the servers, if any have changed.
      const isWatched = stage === 'servers' || this.#hosts.every(host => !changedOn(host, 'servers')[0])
      if (this.#seenRunning.size > seenBefore && isWatched) await this.#watch(hosts)
    }
    await trials
    this.#signal.throwIfAborted()
    for (const host of this.#hosts)
      for (const { name } of this.#trialsOn(host))
        if (!this.#seenRunning.has(name))
          throw new Error(
            `${shortNameOf(name)} could not be tested, because contact with ${host.node} was lost`,
          )
    this.#isProved = true
    await this.#advance(this.#hosts, 'all')
    await this.#judgement?.askDomains()
    await this.#moveDomains()
    await Promise.all(this.#hosts.map(host => this.#waitFor(host, changedOn(host))))
    await this.#judge()
    this.#signal.throwIfAborted()
    if (this.#judgement !== undefined) this.#deps.record.add(this.#judgement.evidence())
    const own = this.#hosts.find(({ node }) => node === this.#deps.node)
    assert(own !== undefined, 'the host of a job is one of its hosts')
    await this.#reach(own, 'complete', undefined, Number.POSITIVE_INFINITY)
  }

  /** Waits for the second half of the trials of a host's workers. A failure ends the deploy at once. */
  async #endTrials(host: Host): Promise<void> {
    await this.#waitFor(host, this.#trialsOn(host, 'all'), { isHalfEnough: false })
    if (host.loss.signal.aborted) this.#fail(`${host.node}: ${silenceOf(host)}`)
  }

  async #open(host: Host): Promise<void> {
    this.#signal.throwIfAborted()
    const { services, domains = [] } = await this.#reach(host, 'open', host.signal).catch(
      (cause: unknown) => {
        throw new Error(`${host.node}: ${messageOf(cause)}`, { cause })
      },
    )
    host.services = services
    host.domains = domains
  }

  /**
   * Returns the hosts in the order of their switch. The trials of workers come first, so that no visitor sees a
   * release whose worker crashes at its start. A rollback has run before, and its servers are urgent. The servers of
   * the first host switch alone, unless no old ones run. A renamed server with data ends at its switch, so its
   * host and the balancers, which move its domains, switch together and first.
   */
  #groups(): Group[] {
    const workers = this.#hosts.filter(host => this.#trialsOn(host, 'all').length > 0)
    const canary = this.#hosts.find(host => changedOn(host, 'servers').some(({ isNew }) => !isNew))
    const renamed = this.#hosts.flatMap(renamedPoolsOn)
    const first = this.#hosts.filter(host =>
      renamed.length === 0
        ? host === canary
        : renamedPoolsOn(host).length > 0 || host.domains.some(({ pool }) => renamed.includes(pool)),
    )
    const others = this.#hosts.filter(host => !first.includes(host))
    const { atOnce = 1 } = this.#request
    const batches = others.flatMap((_, index) =>
      index % atOnce === 0 ? [others.slice(index, index + atOnce)] : [],
    )
    const servers = (canary === undefined ? [this.#hosts] : [first, ...batches]).map(
      (hosts): Group => ({ hosts, stage: 'servers' }),
    )
    const trials: Group[] = workers.length > 0 ? [{ hosts: workers, stage: 'workers' }] : []
    return this.#deploy.keepsDatabases ? [...servers, ...trials] : [...trials, ...servers]
  }

  /**
   * Returns the services that a host tries for all hosts. That is the first host that runs the service, or else
   * the first one that has it. For a worker, it is the host with the fewest replicas, because they take real jobs.
   */
  #trialsOn(host: Host, ...stages: readonly Stage[]): Host['services'] {
    return changedOn(host, ...stages).filter(({ name, stage }) => {
      const places = this.#hosts.flatMap(other =>
        other.services.flatMap(service => (service.name === name ? { ...service, other } : [])),
      )
      // A new host gets a version that the other hosts have already.
      if (stage === 'prepared' || places.some(({ isChanged }) => !isChanged)) return false
      const running = places.filter(({ replicas }) => replicas > 0)
      if (stage === 'all') running.sort((a, b) => a.replicas - b.replicas)
      return (running[0] ?? places[0])?.other === host
    })
  }

  /** Brings hosts to a stage, and waits until their changed services work. @throws after any failure */
  async #advance(hosts: readonly Host[], stage: Group['stage']): Promise<void> {
    const { record, reporter } = this.#deps
    await reporter.report(
      progressOf(
        record.state,
        hosts.map(({ node }) => node),
      ),
    )
    if (reporter.stoppedBy !== undefined) this.#over.abort()
    this.#signal.throwIfAborted()
    const advance = async (host: Host) => {
      if (host.signal.aborted) return
      const before = switchedOn(host)
      const trials = this.#trialsOn(host, stage === 'workers' ? 'all' : stage)
      host.tries = [...new Set([...host.tries, ...trials.map(({ name }) => name)])]
      if (stage !== 'workers') host.stage = stage
      const hasServers = hasReached(host.stage, 'servers')
      if (hasServers && host.servers === 'not-begun') host.servers = 'begun'
      await this.#reach(host, host.stage, host.signal).catch((failure: unknown) => {
        if (!host.signal.aborted) this.#fail(`${host.node}: ${messageOf(failure)}`)
      })
      const services = switchedOn(host).filter(service => !before.includes(service))
      await this.#waitFor(host, services, { reports: true })
      if (!hasServers || host.signal.aborted) return
      host.servers = 'done'
      this.#noteHost({ ...outcomeOf(this.#request.application), node: host.node })
    }
    await Promise.all(hosts.map(advance))
    this.#signal.throwIfAborted()
  }

  /** Runs each changed command `pre_deploy` once. If a host has the service unchanged, it has run before. */
  async #migrate(): Promise<void> {
    const { record, reporter, interrupt, agentStop, save } = this.#deps
    const all = this.#hosts.flatMap(host => host.services.map(service => ({ ...service, host })))
    for (const service of new Set(this.#request.skipsPreDeploy ? [] : all.map(({ name }) => name))) {
      const places = all.filter(({ name }) => name === service)
      const [{ host, hasPreDeploy }] = places as [(typeof all)[number]]
      if (!hasPreDeploy || places.some(({ isChanged }) => !isChanged)) continue
      record.update({ preDeployHost: host.node, preDeploy: 'unknown' })
      await Promise.all([save(), reporter.report(progressOf(record.state))])
      const target = this.#target(host, service)
      const { number: deploy, user } = this.#deploy
      const preDeploy = await runPreDeploy(target, {
        begin: () => target.ask('POST /internal/pre-deploy', { service, user, deploy }, agentStop),
        interrupt,
        signal: AbortSignal.any([agentStop, host.loss.signal]),
        onEvent: event => record.add(event),
      })
      record.update({ preDeploy })
      if (preDeploy !== 'done')
        throw new Error(`the pre_deploy command of ${shortNameOf(service)} did not succeed`)
      this.#signal.throwIfAborted()
    }
  }

  async #watch(hosts: readonly Host[]): Promise<void> {
    const { clock, record } = this.#deps
    const { watchFor } = this.#request
    this.#signal.throwIfAborted()
    const watched = hosts.filter(host => changedOn(host).length > 0)
    const startMs = clock.nowMs()
    const isOver = () => {
      const ms = clock.nowMs() - startMs
      if (ms < (watchFor ?? WATCH.minMs)) return false
      if (this.#judgement?.isInDoubt) return ms >= WATCH.doubtMs
      const isEnough = this.#judgement?.hasSeenEnough ?? true
      return watchFor !== undefined || isEnough || ms >= WATCH.maxMs
    }
    for (const { node } of watched) record.add({ code: 'host-watched', node, forMs: watchFor ?? 0 })
    const look = async () => {
      await Promise.all(watched.map(host => this.#waitFor(host, switchedOn(host))))
      return watched.length === 0 || isOver()
    }
    await poll(look, { pauseMs: LOOK_MS, clock, signal: this.#signal })
    this.#signal.throwIfAborted()
    this.#isProved = true
  }

  /** Gives a renamed service its domains, and watches it again. The old service still runs, as the way back. */
  async #moveDomains(): Promise<void> {
    const changed = this.#hosts.flatMap(changedPoolsOn)
    const movesOn = ({ domains }: Host) =>
      domains.flatMap(({ pool, oldPool = pool }) =>
        pool !== oldPool && changed.includes(pool) ? pool : [],
      )
    const pools = this.#hosts.flatMap(movesOn)
    if (pools.length === 0) return
    await this.#advance(
      this.#hosts.filter(host => movesOn(host).length > 0),
      'domains',
    )
    await this.#watch(
      this.#hosts.filter(host => changedPoolsOn(host).some(pool => pools.includes(pool))),
    )
  }

  async #beginJudgement(): Promise<void> {
    const deps = { ...this.#deps, signal: this.#signal, fail: (message: string) => this.#fail(message) }
    if (this.#request.ignoresErrors !== true) this.#judgement = new Judgement(this.#hosts, deps)
    await this.#judgement?.begin()
    void this.#repeat(LOOK_MS, () => this.#judge())
  }

  async #judge(): Promise<void> {
    await this.#judgement?.look()
    if (this.#deps.reporter.stoppedBy !== undefined) this.#over.abort()
  }

  /** Waits until services work on a host. A failure ends the deploy. */
  async #waitFor(
    host: Host,
    services: Host['services'],
    { reports = false, isHalfEnough = true } = {},
  ): Promise<void> {
    const { record } = this.#deps
    const { node, signal } = host
    const waitForOne = async ({ name }: Host['services'][number]) => {
      const onProgress = (sentence: string) =>
        reports &&
        record.add({ code: 'host-progress', node, sentence: `${shortNameOf(name)}: ${sentence}` })
      let outcome = await waitForRollout(
        this.#target(host, name),
        signal,
        onProgress,
        isHalfEnough,
      ).catch(
        (failure: unknown): RolloutOutcome => ({
          ...outcomeOf(name),
          state: 'failed',
          sentence: messageOf(failure),
        }),
      )
      // One visitor's errors can eject a server. Only the judgement says whether they are the release's fault.
      if (outcome.why.code === 'rollout-ejected') outcome = { ...outcome, state: 'done' }
      if (signal.aborted || (outcome.state === 'done' && !reports)) return
      record.add({ code: 'host-ended', host: { ...outcome, node } })
      if (outcome.why.code !== 'rollout-no-replica') this.#seenRunning.add(name)
      if (outcome.state === 'done') return
      this.#noteHost({ ...outcome, node })
      this.#fail(`${shortNameOf(name)} does not work on ${node}`)
    }
    await Promise.all(services.map(waitForOne))
  }

  /**
   * Repeats a request until the host has done it. The host may be slow, and its agent may restart.
   * @throws the host's error, or an error after `signal` has aborted or `timeoutMs` has passed
   */
  async #reach(
    host: Host,
    wish: Wish,
    signal: AbortSignal | undefined,
    timeoutMs = STEP_MS_MAX,
  ): Promise<LeaseReport> {
    const { clock, record } = this.#deps
    if (host.unanswered === undefined)
      void this.#repeat(RENEW_MS, async () => this.#renew(host), this.#ended.signal)
    host.unanswered ??= 0
    let slowResponses = 0
    const attempt = async () => {
      const report = await this.#tell(host, wish, signal)
      if (report?.isWorking !== true) return report
      if (++slowResponses === 2)
        record.add({ code: 'host-progress', node: host.node, sentence: 'is slow, but still working' })
      return undefined
    }
    const report = await poll(attempt, {
      pauseMs: LOOK_MS,
      timeoutMs,
      clock,
      ...(signal && { signal }),
    })
    if (report !== undefined) return report
    throw new Error(
      signal?.aborted
        ? silenceOf(host)
        : `its agent did not finish a step within ${formatAge(timeoutMs)}`,
    )
  }

  /** Renews a host's lease, without a wait for earlier requests. Gives the host up if none of them is answered. */
  #renew(host: Host): void {
    const { node, loss, unanswered = 0 } = host
    if (loss.signal.aborted) return
    if (unanswered < SILENCE_MS / RENEW_MS || node === this.#deps.node) {
      host.unanswered = unanswered + 1
      this.#tell(host, host.stage, this.#ended.signal).catch((failure: unknown) =>
        this.#fail(`${node}: ${messageOf(failure)}`),
      )
      return
    }
    // A version that is not proved may be what has killed the host.
    if (!this.#isProved) this.#fail(`${node}: ${silenceOf(host)}`)
    else if (!this.#signal.aborted) this.#deps.record.add({ code: 'host-lost', node })
    loss.abort()
  }

  /** Sends one request. @returns undefined if the host does not answer */
  async #tell(host: Host, wish: Wish, signal: AbortSignal | undefined) {
    try {
      const report = await this.#ask(host, wish, { timeoutMs: SILENCE_MS, signal })
      Object.assign(host, { unanswered: 0, silence: undefined })
      return report
    } catch (failure) {
      if (!isSilence(failure)) throw failure
      if (!signal?.aborted) host.silence = messageOf(failure)
      return undefined
    }
  }

  /** Tells the other hosts that the deploy is complete. A host that is silent now learns it from the shared state. */
  async #spread(): Promise<void> {
    const tell = async (host: Host) => {
      if (host.loss.signal.aborted)
        this.#noteMissed(host.node, 'contact with this host was lost during the deploy')
      else
        await this.#finish(host, 'complete').catch(failure =>
          this.#noteMissed(host.node, messageOf(failure)),
        )
    }
    await Promise.all(this.#hosts.filter(({ node }) => node !== this.#deps.node).map(tell))
  }

  /** Closes all leases, and waits until the former release serves again. The disruption budget gives the hosts their turns. */
  async #goBack(): Promise<void> {
    const { record, agentStop } = this.#deps
    if (this.#hosts.some(({ stage }) => stage !== 'open')) record.add({ code: 'going-back' })
    // The domains return first, so that no request waits for a server that stops.
    const moved = this.#hosts.filter(({ stage }) => stage === 'domains')
    await Promise.allSettled(moved.map(host => this.#finish(host, 'closed')))
    const goBack = async (host: Host) => {
      await this.#finish(host, 'closed')
      const replaced = switchedOn(host).flatMap(({ name, isNew, replaces = [] }) =>
        isNew ? replaces : name,
      )
      for (const name of replaced) {
        const { state, sentence } = await waitForRollout(this.#target(host, name), agentStop)
        if (state !== 'done') throw new Error(`${shortNameOf(name)}: ${sentence}`)
      }
    }
    await Promise.all(
      this.#hosts.map(host =>
        goBack(host).catch((failure: unknown) => {
          if (host.stage !== 'open') this.#noteMissed(host.node, messageOf(failure))
        }),
      ),
    )
  }

  /** Ends a host's lease. It asks only once if the host is lost, or if this agent is stopping. */
  async #finish(host: Host, wish: 'complete' | 'closed'): Promise<void> {
    const signal = AbortSignal.any([host.loss.signal, this.#deps.agentStop])
    await (signal.aborted
      ? this.#ask(host, wish, { timeoutMs: ASK_MS })
      : this.#reach(host, wish, signal))
  }

  #ask({ node, tries }: Host, stage: Wish, options: AskOptions) {
    const { number, release } = this.#deploy
    const { application } = this.#request
    const request = { application, number, release, job: this.#deps.node, stage, tries: [...tries] }
    return this.#deps.hosts.ask(node, 'POST /internal/lease', request, options)
  }

  /** Keeps the first reason. Later failures follow from it. */
  #fail(message: string): void {
    if (this.#signal.aborted) return
    this.#deps.record.update({ error: { message } })
    this.#over.abort()
  }

  #end(): DeployEnd {
    const { record, interrupt, agentStop } = this.#deps
    if (record.state.error !== undefined) return 'failed'
    if (agentStop.aborted) return 'agent-stopped'
    return interrupt.aborted ? 'interrupted' : 'stopped'
  }

  #noteHost(outcome: HostOutcome): void {
    const { record } = this.#deps
    const { hosts, unchanged } = record.state
    record.update({
      hosts: [...hosts.filter(({ node }) => node !== outcome.node), outcome],
      unchanged: unchanged.filter(node => node !== outcome.node),
    })
  }

  #noteMissed(node: string, problem: string): void {
    const { record } = this.#deps
    record.update({ missed: [...record.state.missed, { node, problem }] })
  }

  /** Repeats a step until `signal` aborts. */
  async #repeat(pauseMs: number, step: () => Promise<unknown>, signal = this.#signal): Promise<void> {
    const { clock } = this.#deps
    await poll(() => step().then(() => false), { firstPauseMs: pauseMs, pauseMs, clock, signal })
  }

  #target({ node }: Host, service: string): DeployTarget {
    const { hosts, clock } = this.#deps
    const ask: DeployTarget['ask'] = (endpoint, request, signal) =>
      hosts.ask(node, endpoint, request, { signal, timeoutMs: SILENCE_MS })
    return { ask, clock, service }
  }
}

/** Returns the changed services of a host that switch in one of these stages. Default: in any stage. */
function changedOn({ services }: Host, ...stages: readonly Stage[]): Host['services'] {
  return services.filter(
    ({ isChanged, isScheduled, stage }) =>
      isChanged && !isScheduled && (stages.length === 0 || stages.includes(stage)),
  )
}

/** Returns the pools of the servers that replace a service with another name on a volume. */
function renamedPoolsOn({ services }: Host): string[] {
  return services.flatMap(({ pool, replaces = [] }) => (replaces.length > 0 ? (pool ?? []) : []))
}

/** Returns the changed services that a host has been told to switch. */
function switchedOn(host: Host): Host['services'] {
  return changedOn(host).filter(
    ({ name, stage }) => hasReached(host.stage, stage) || host.tries.includes(name),
  )
}

function silenceOf({ silence }: Host): string {
  return silence ?? 'its agent is not responding'
}

function outcomeOf(service: string): RolloutOutcome {
  return { service, state: 'done', sentence: 'switched', why: { code: 'switched' }, output: [] }
}
