import { setMaxListeners } from 'node:events'
import { assert, type Clock, formatAge, messageOf, poll } from '../../base/tools/index.ts'
import type { AskOptions, RequestOf, Stage } from '../../cluster/api/index.ts'
import { toShortName } from '../../cluster/tags/tags.ts'
import type { DeployEnd, HostOutcome, RolloutOutcome } from './responses.ts'
import type { LeaseReport } from '../applications/responses.ts'
import { hasReachedStage, LEASE_MS } from '../applications/index.ts'
import type { Deploy } from '../applications/schema.ts'
import { type DeployTarget, isAgentUnavailable, runPreDeploy, waitForRollout } from './client.ts'
import type { DeployHosts } from './hosts.ts'
import { listChangedPools, type CanaryHost, CanaryCheck } from './canary-check.ts'
import { summarizeProgress, type ProgressReporter } from './progress.ts'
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
  /** Aborts when the user presses Ctrl-C, which makes all hosts roll back. */
  readonly interrupt: AbortSignal
  /**
   * Aborts when the agent stops. All hosts are then told to roll back, but the job doesn't wait for
   * them.
   */
  readonly agentStop: AbortSignal
}

/** One host of the deploy. */
interface Host {
  readonly node: string
  /** Aborted once the host hasn't responded for `SILENCE_MS`. */
  readonly loss: AbortController
  /** Aborts when contact with the host is lost, or when the deploy fails or finishes. */
  readonly signal: AbortSignal
  stage: Stage
  /** The services whose new version is tested on this host before the other hosts get it. */
  tries: readonly string[]
  servers: CanaryHost['servers']
  services: LeaseReport['services']
  domains: CanaryHost['domains']
  /**
   * The number of lease renewals sent since the host last responded. Undefined before the first
   * request.
   */
  unanswered?: number
  /** The reason why the last request got no response. */
  silence?: string | undefined
}

/** Hosts that switch at the same time. */
interface Group {
  readonly hosts: readonly Host[]
  /**
   * The lease stage to advance to. With `workers`, the hosts stay in their current stage and only
   * switch the workers that they are testing.
   */
  readonly stage: Stage | 'workers'
}

type RequestedStage = RequestOf<'POST /internal/lease'>['stage']

const RENEW_MS = LEASE_MS / 10
/**
 * How long a host may fail to respond before it counts as lost. The job counts unanswered lease
 * renewals instead of reading the clock, so that it doesn't blame the other hosts if its own host was
 * paused.
 */
const SILENCE_MS = 6 * RENEW_MS
/** The timeout for one step. Without it, a step that hangs would block all later deploys. */
const STEP_MS_MAX = 300_000
const ASK_MS = 5_000
const POLL_MS = 500
/**
 * The default duration of the canary check. It lasts at least `minMs` to catch early crashes, and then
 * ends once it has seen enough traffic, or after `maxMs`. While the result is inconclusive, it
 * continues for up to `inconclusiveMs`.
 */
const CANARY_DURATION = { minMs: 3_000, maxMs: 10_000, inconclusiveMs: 70_000 }

/**
 * Deploys an offered release to all hosts of an application, stage by stage (docs/decisions/0054).
 * Recovery doesn't depend on this object's state: if the job dies, its leases expire and the hosts roll
 * back on their own.
 */
export class ReleaseDeploy {
  readonly #request: ReleaseRequest
  readonly #deploy: Deploy
  readonly #deps: ReleaseDeps
  /**
   * The hosts, sorted by name. Leases are acquired in this order, so that two deploys can't deadlock.
   */
  readonly #hosts: readonly Host[]
  /** Aborted on the first failure or stop request, or once the release has passed all stages. */
  readonly #over = new AbortController()
  /**
   * Aborted once every host has either completed the deploy or rolled back. The leases are renewed
   * until then.
   */
  readonly #ended = new AbortController()
  readonly #signal: AbortSignal
  /**
   * The canary check. Undefined until the migration has run, or if the operator passed
   * `--ignore-errors`.
   */
  #canaryCheck: CanaryCheck | undefined
  /**
   * The services whose new version has already run on some host. The first host that runs a service's
   * new version gets a canary check.
   */
  readonly #seenRunning = new Set<string>()
  /**
   * True once a host has run the release for a whole canary check. Until then, losing a host fails the
   * deploy.
   */
  #hasPassedCanary = false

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

  /**
   * Runs the deploy. Resolves when the deploy has finished and its outcome is in the record. Never
   * rejects.
   */
  async run(): Promise<void> {
    const { record, reporter, save } = this.#deps
    await Promise.all([save(), reporter.report(summarizeProgress(record.state))])
    const isComplete = await this.#runStages().then(
      () => true,
      (failure: unknown) => {
        this.#fail(messageOf(failure))
        return false
      },
    )
    const end = isComplete ? 'done' : this.#determineFailureOutcome()
    this.#over.abort()
    await (isComplete ? this.#announceCompletion() : this.#rollBack())
    this.#ended.abort()
    // Report the outcome before updating `record`. A command that sees in `record` that the deploy has
    // finished can then also find the outcome in the event log.
    await reporter.report(summarizeProgress({ ...record.state, end }))
    record.update({ end, stoppedBy: reporter.stoppedBy })
    await save()
  }

  /**
   * Takes the hosts through all stages of the deploy. Resolves once this host has saved the deploy as
   * complete, after which the deploy can no longer roll back.
   */
  async #runStages(): Promise<void> {
    for (const host of this.#hosts) await this.#openLease(host)
    await this.#advanceToStage(this.#hosts, 'prepared')
    await this.#runPreDeployCommands()
    await this.#startCanaryCheck()
    let trials: Promise<unknown> | undefined
    for (const { hosts, stage } of this.#planSwitchOrder()) {
      const seenBefore = this.#seenRunning.size
      await this.#advanceToStage(hosts, stage)
      if (stage === 'workers')
        trials = Promise.all(hosts.map(host => this.#waitForWorkerTrialPeriods(host)))
      await this.#canaryCheck?.testDomains()
      // Don't run a separate canary check for workers, because the servers' canary check covers them
      // too. Workers only get their own check if no server has changed.
      const isWatched =
        stage === 'servers' || this.#hosts.every(host => !listChangedServices(host, 'servers')[0])
      if (this.#seenRunning.size > seenBefore && isWatched) await this.#waitForCanaryCheck(hosts)
    }
    await trials
    this.#signal.throwIfAborted()
    for (const host of this.#hosts)
      for (const { name } of this.#listServicesToTest(host))
        if (!this.#seenRunning.has(name))
          throw new Error(
            `${toShortName(name)} could not be tested, because contact with ${host.node} was lost`,
          )
    this.#hasPassedCanary = true
    await this.#advanceToStage(this.#hosts, 'all')
    await this.#canaryCheck?.testDomains()
    await this.#moveDomains()
    await Promise.all(this.#hosts.map(host => this.#waitForServices(host, listChangedServices(host))))
    await this.#evaluateTraffic()
    this.#signal.throwIfAborted()
    if (this.#canaryCheck !== undefined) this.#deps.record.add(this.#canaryCheck.summarize())
    const localHost = this.#hosts.find(({ node }) => node === this.#deps.node)
    assert(localHost !== undefined, 'the host of a job is one of its hosts')
    await this.#waitForStage(localHost, 'complete', undefined, Number.POSITIVE_INFINITY)
  }

  /**
   * Waits until the workers that a host is testing have run for their whole trial period. The deploy
   * continues after the first half of that period, so this runs in the background. A failure aborts the
   * deploy immediately.
   */
  async #waitForWorkerTrialPeriods(host: Host): Promise<void> {
    await this.#waitForServices(host, this.#listServicesToTest(host, 'all'), { isHalfEnough: false })
    if (host.loss.signal.aborted) this.#fail(`${host.node}: ${describeLostContact(host)}`)
  }

  async #openLease(host: Host): Promise<void> {
    this.#signal.throwIfAborted()
    const { services, domains = [] } = await this.#waitForStage(host, 'open', host.signal).catch(
      (cause: unknown) => {
        throw new Error(`${host.node}: ${messageOf(cause)}`, { cause })
      },
    )
    host.services = services
    host.domains = domains
  }

  /**
   * Groups the hosts in the order in which they switch to the new release.
   * - Workers are tested first, so that no client sees a release whose worker crashes on startup. In a
   *   rollback, the servers come first instead, because the release has run before and restoring the
   *   site is urgent.
   * - One host switches its servers alone as the canary, unless no old servers are running.
   * - If a service with a volume was renamed, its old server has to stop as soon as its host switches.
   *   That host therefore switches first, together with the load balancers, which move the domains to
   *   the new server.
   */
  #planSwitchOrder(): Group[] {
    const workers = this.#hosts.filter(host => this.#listServicesToTest(host, 'all').length > 0)
    const canary = this.#hosts.find(host =>
      listChangedServices(host, 'servers').some(({ isNew }) => !isNew),
    )
    const renamed = this.#hosts.flatMap(listRenamedPools)
    const first = this.#hosts.filter(host =>
      renamed.length === 0
        ? host === canary
        : listRenamedPools(host).length > 0 || host.domains.some(({ pool }) => renamed.includes(pool)),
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
   * Lists the changed services whose new version is tested on `host` before the other hosts get it. A
   * service is tested on the first host that runs a replica of it, or else on the first host that has
   * it. A worker is tested on the host that runs the fewest replicas of it, because the untested
   * replicas process real jobs.
   */
  #listServicesToTest(host: Host, ...stages: readonly Stage[]): Host['services'] {
    return listChangedServices(host, ...stages).filter(({ name, stage }) => {
      const places = this.#hosts.flatMap(other =>
        other.services.flatMap(service => (service.name === name ? { ...service, other } : [])),
      )
      // No test is needed if another host already has this version, for example when a new host is
      // added.
      if (stage === 'prepared' || places.some(({ isChanged }) => !isChanged)) return false
      const running = places.filter(({ replicas }) => replicas > 0)
      if (stage === 'all') running.sort((a, b) => a.replicas - b.replicas)
      return (running[0] ?? places[0])?.other === host
    })
  }

  /**
   * Advances the hosts to a stage, and waits until their changed services work.
   * @throws If the deploy has failed or was stopped.
   */
  async #advanceToStage(hosts: readonly Host[], stage: Group['stage']): Promise<void> {
    const { record, reporter } = this.#deps
    await reporter.report(
      summarizeProgress(
        record.state,
        hosts.map(({ node }) => node),
      ),
    )
    if (reporter.stoppedBy !== undefined) this.#over.abort()
    this.#signal.throwIfAborted()
    const advance = async (host: Host) => {
      if (host.signal.aborted) return
      const before = listSwitchedServices(host)
      const trials = this.#listServicesToTest(host, stage === 'workers' ? 'all' : stage)
      host.tries = [...new Set([...host.tries, ...trials.map(({ name }) => name)])]
      if (stage !== 'workers') host.stage = stage
      const hasServers = hasReachedStage(host.stage, 'servers')
      if (hasServers && host.servers === 'not-begun') host.servers = 'begun'
      await this.#waitForStage(host, host.stage, host.signal).catch((failure: unknown) => {
        if (!host.signal.aborted) this.#fail(`${host.node}: ${messageOf(failure)}`)
      })
      const services = listSwitchedServices(host).filter(service => !before.includes(service))
      await this.#waitForServices(host, services, { reports: true })
      if (!hasServers || host.signal.aborted) return
      host.servers = 'done'
      this.#recordHostOutcome({ ...buildSwitchedOutcome(this.#request.application), node: host.node })
    }
    await Promise.all(hosts.map(advance))
    this.#signal.throwIfAborted()
  }

  /**
   * Runs the `pre_deploy` command of each changed service once. The command is skipped if some host
   * already has that version of the service, because it has then run before.
   */
  async #runPreDeployCommands(): Promise<void> {
    const { record, reporter, interrupt, agentStop, save } = this.#deps
    const all = this.#hosts.flatMap(host => host.services.map(service => ({ ...service, host })))
    for (const service of new Set(this.#request.skipsPreDeploy ? [] : all.map(({ name }) => name))) {
      const places = all.filter(({ name }) => name === service)
      const [{ host, hasPreDeploy }] = places as [(typeof all)[number]]
      if (!hasPreDeploy || places.some(({ isChanged }) => !isChanged)) continue
      record.update({ preDeployHost: host.node, preDeploy: 'unknown' })
      await Promise.all([save(), reporter.report(summarizeProgress(record.state))])
      const target = this.#createTarget(host, service)
      const { number: deploy, user } = this.#deploy
      const preDeploy = await runPreDeploy(target, {
        begin: () => target.ask('POST /internal/pre-deploy', { service, user, deploy }, agentStop),
        interrupt,
        signal: AbortSignal.any([agentStop, host.loss.signal]),
        onEvent: event => record.add(event),
      })
      record.update({ preDeploy })
      if (preDeploy !== 'done')
        throw new Error(`the pre_deploy command of ${toShortName(service)} did not succeed`)
      this.#signal.throwIfAborted()
    }
  }

  async #waitForCanaryCheck(hosts: readonly Host[]): Promise<void> {
    const { clock, record } = this.#deps
    const { watchFor } = this.#request
    this.#signal.throwIfAborted()
    const watched = hosts.filter(host => listChangedServices(host).length > 0)
    const startMs = clock.nowMs()
    const isOver = () => {
      const ms = clock.nowMs() - startMs
      if (ms < (watchFor ?? CANARY_DURATION.minMs)) return false
      if (this.#canaryCheck?.isInconclusive) return ms >= CANARY_DURATION.inconclusiveMs
      const isEnough = this.#canaryCheck?.hasSeenEnough ?? true
      return watchFor !== undefined || isEnough || ms >= CANARY_DURATION.maxMs
    }
    for (const { node } of watched) record.add({ code: 'host-watched', node, forMs: watchFor ?? 0 })
    const look = async () => {
      await Promise.all(watched.map(host => this.#waitForServices(host, listSwitchedServices(host))))
      return watched.length === 0 || isOver()
    }
    await poll(look, { pauseMs: POLL_MS, clock, signal: this.#signal })
    this.#signal.throwIfAborted()
    this.#hasPassedCanary = true
  }

  /**
   * Moves the domains to services that were renamed, and runs another canary check. The old service
   * keeps running, so that the deploy can still roll back.
   */
  async #moveDomains(): Promise<void> {
    const changed = this.#hosts.flatMap(listChangedPools)
    const movesOn = ({ domains }: Host) =>
      domains.flatMap(({ pool, oldPool = pool }) =>
        pool !== oldPool && changed.includes(pool) ? pool : [],
      )
    const pools = this.#hosts.flatMap(movesOn)
    if (pools.length === 0) return
    await this.#advanceToStage(
      this.#hosts.filter(host => movesOn(host).length > 0),
      'domains',
    )
    await this.#waitForCanaryCheck(
      this.#hosts.filter(host => listChangedPools(host).some(pool => pools.includes(pool))),
    )
  }

  async #startCanaryCheck(): Promise<void> {
    const deps = { ...this.#deps, signal: this.#signal, fail: (message: string) => this.#fail(message) }
    if (this.#request.ignoresErrors !== true) this.#canaryCheck = new CanaryCheck(this.#hosts, deps)
    await this.#canaryCheck?.begin()
    void this.#runPeriodically(POLL_MS, () => this.#evaluateTraffic())
  }

  async #evaluateTraffic(): Promise<void> {
    await this.#canaryCheck?.evaluateTraffic()
    if (this.#deps.reporter.stoppedBy !== undefined) this.#over.abort()
  }

  /** Waits until the given services work on a host. If a service fails, the deploy is aborted. */
  async #waitForServices(
    host: Host,
    services: Host['services'],
    { reports = false, isHalfEnough = true } = {},
  ): Promise<void> {
    const { record } = this.#deps
    const { node, signal } = host
    const waitForOne = async ({ name }: Host['services'][number]) => {
      const onProgress = (sentence: string) =>
        reports &&
        record.add({ code: 'host-progress', node, sentence: `${toShortName(name)}: ${sentence}` })
      let outcome = await waitForRollout(
        this.#createTarget(host, name),
        signal,
        onProgress,
        isHalfEnough,
      ).catch(
        (failure: unknown): RolloutOutcome => ({
          ...buildSwitchedOutcome(name),
          state: 'failed',
          sentence: messageOf(failure),
        }),
      )
      // An ejected server doesn't fail the deploy, because a single client's errors can cause an
      // ejection. The canary check decides whether the release is to blame.
      if (outcome.why.code === 'rollout-ejected') outcome = { ...outcome, state: 'done' }
      if (signal.aborted || (outcome.state === 'done' && !reports)) return
      record.add({ code: 'host-ended', host: { ...outcome, node } })
      if (outcome.why.code !== 'rollout-no-replica') this.#seenRunning.add(name)
      if (outcome.state === 'done') return
      this.#recordHostOutcome({ ...outcome, node })
      this.#fail(`${toShortName(name)} does not work on ${node}`)
    }
    await Promise.all(services.map(waitForOne))
  }

  /**
   * Requests a lease stage repeatedly until the host has reached it. Retries are needed because the
   * host may be slow, or its agent may restart.
   * @throws The host's error, or an error if `signal` aborts or `timeoutMs` passes first.
   */
  async #waitForStage(
    host: Host,
    stage: RequestedStage,
    signal: AbortSignal | undefined,
    timeoutMs = STEP_MS_MAX,
  ): Promise<LeaseReport> {
    const { clock, record } = this.#deps
    if (host.unanswered === undefined)
      void this.#runPeriodically(RENEW_MS, async () => this.#renewLease(host), this.#ended.signal)
    host.unanswered ??= 0
    let slowResponses = 0
    const attempt = async () => {
      const report = await this.#tryLeaseRequest(host, stage, signal)
      if (report?.isWorking !== true) return report
      if (++slowResponses === 2)
        record.add({ code: 'host-progress', node: host.node, sentence: 'is slow, but still working' })
      return undefined
    }
    const report = await poll(attempt, {
      pauseMs: POLL_MS,
      timeoutMs,
      clock,
      ...(signal && { signal }),
    })
    if (report !== undefined) return report
    throw new Error(
      signal?.aborted
        ? describeLostContact(host)
        : `its agent did not finish a step within ${formatAge(timeoutMs)}`,
    )
  }

  /**
   * Renews a host's lease without waiting for earlier renewals. Marks the host as lost if it hasn't
   * responded for `SILENCE_MS`.
   */
  #renewLease(host: Host): void {
    const { node, loss, unanswered = 0 } = host
    if (loss.signal.aborted) return
    if (unanswered < SILENCE_MS / RENEW_MS || node === this.#deps.node) {
      host.unanswered = unanswered + 1
      this.#tryLeaseRequest(host, host.stage, this.#ended.signal).catch((failure: unknown) =>
        this.#fail(`${node}: ${messageOf(failure)}`),
      )
      return
    }
    // Fail the deploy if the release hasn't passed a canary check yet, because the release may have
    // brought the host down.
    if (!this.#hasPassedCanary) this.#fail(`${node}: ${describeLostContact(host)}`)
    else if (!this.#signal.aborted) this.#deps.record.add({ code: 'host-lost', node })
    loss.abort()
  }

  /**
   * Sends one lease request to a host.
   * @returns The host's report, or undefined if the host doesn't respond.
   */
  async #tryLeaseRequest(host: Host, stage: RequestedStage, signal: AbortSignal | undefined) {
    try {
      const report = await this.#sendLeaseRequest(host, stage, { timeoutMs: SILENCE_MS, signal })
      Object.assign(host, { unanswered: 0, silence: undefined })
      return report
    } catch (failure) {
      if (!isAgentUnavailable(failure)) throw failure
      if (!signal?.aborted) host.silence = messageOf(failure)
      return undefined
    }
  }

  /**
   * Tells the other hosts that the deploy is complete. If a host doesn't respond, it finds out later
   * from the shared state.
   */
  async #announceCompletion(): Promise<void> {
    const tell = async (host: Host) => {
      if (host.loss.signal.aborted)
        this.#recordMissedHost(host.node, 'contact with this host was lost during the deploy')
      else
        await this.#endLease(host, 'complete').catch(failure =>
          this.#recordMissedHost(host.node, messageOf(failure)),
        )
    }
    await Promise.all(this.#hosts.filter(({ node }) => node !== this.#deps.node).map(tell))
  }

  /**
   * Closes all leases, and waits until the previous release serves again. It is safe to tell all hosts
   * at once, because the disruption budget keeps too many servers from stopping at the same time.
   */
  async #rollBack(): Promise<void> {
    const { record, agentStop } = this.#deps
    if (this.#hosts.some(({ stage }) => stage !== 'open')) record.add({ code: 'going-back' })
    // If the deploy has moved domains to a renamed service, route them back to the old service first,
    // so that no request waits for a server that is stopping.
    const moved = this.#hosts.filter(({ stage }) => stage === 'domains')
    await Promise.allSettled(moved.map(host => this.#endLease(host, 'closed')))
    const rollBackHost = async (host: Host) => {
      await this.#endLease(host, 'closed')
      const replaced = listSwitchedServices(host).flatMap(({ name, isNew, replaces = [] }) =>
        isNew ? replaces : name,
      )
      for (const name of replaced) {
        const { state, sentence } = await waitForRollout(this.#createTarget(host, name), agentStop)
        if (state !== 'done') throw new Error(`${toShortName(name)}: ${sentence}`)
      }
    }
    await Promise.all(
      this.#hosts.map(host =>
        rollBackHost(host).catch((failure: unknown) => {
          if (host.stage !== 'open') this.#recordMissedHost(host.node, messageOf(failure))
        }),
      ),
    )
  }

  /** Ends a host's lease. The request isn't retried if the host is lost or this agent is stopping. */
  async #endLease(host: Host, stage: 'complete' | 'closed'): Promise<void> {
    const signal = AbortSignal.any([host.loss.signal, this.#deps.agentStop])
    await (signal.aborted
      ? this.#sendLeaseRequest(host, stage, { timeoutMs: ASK_MS })
      : this.#waitForStage(host, stage, signal))
  }

  #sendLeaseRequest({ node, tries }: Host, stage: RequestedStage, options: AskOptions) {
    const { number, release } = this.#deploy
    const { application } = this.#request
    const request = { application, number, release, job: this.#deps.node, stage, tries: [...tries] }
    return this.#deps.hosts.ask(node, 'POST /internal/lease', request, options)
  }

  /**
   * Aborts the deploy with an error. Only the first error is kept, because later ones are usually its
   * consequences.
   */
  #fail(message: string): void {
    if (this.#signal.aborted) return
    this.#deps.record.update({ error: { message } })
    this.#over.abort()
  }

  #determineFailureOutcome(): DeployEnd {
    const { record, interrupt, agentStop } = this.#deps
    if (record.state.error !== undefined) return 'failed'
    if (agentStop.aborted) return 'agent-stopped'
    return interrupt.aborted ? 'interrupted' : 'stopped'
  }

  #recordHostOutcome(outcome: HostOutcome): void {
    const { record } = this.#deps
    const { hosts, unchanged } = record.state
    record.update({
      hosts: [...hosts.filter(({ node }) => node !== outcome.node), outcome],
      unchanged: unchanged.filter(node => node !== outcome.node),
    })
  }

  #recordMissedHost(node: string, problem: string): void {
    const { record } = this.#deps
    record.update({ missed: [...record.state.missed, { node, problem }] })
  }

  /** Repeats a step until `signal` aborts. */
  async #runPeriodically(
    pauseMs: number,
    step: () => Promise<unknown>,
    signal = this.#signal,
  ): Promise<void> {
    const { clock } = this.#deps
    await poll(() => step().then(() => false), { firstPauseMs: pauseMs, pauseMs, clock, signal })
  }

  #createTarget({ node }: Host, service: string): DeployTarget {
    const { hosts, clock } = this.#deps
    const ask: DeployTarget['ask'] = (endpoint, request, signal) =>
      hosts.ask(node, endpoint, request, { signal, timeoutMs: SILENCE_MS })
    return { ask, clock, service }
  }
}

/**
 * Lists a host's changed services that switch in one of the given stages, or in any stage if none is
 * given. Scheduled services are excluded.
 */
function listChangedServices({ services }: Host, ...stages: readonly Stage[]): Host['services'] {
  return services.filter(
    ({ isChanged, isScheduled, stage }) =>
      isChanged && !isScheduled && (stages.length === 0 || stages.includes(stage)),
  )
}

/**
 * Lists the pools of a host's renamed services. A service counts as renamed if it takes over a volume
 * from a service with a different name.
 */
function listRenamedPools({ services }: Host): string[] {
  return services.flatMap(({ pool, replaces = [] }) => (replaces.length > 0 ? (pool ?? []) : []))
}

/** Returns the changed services that a host has been told to switch. */
function listSwitchedServices(host: Host): Host['services'] {
  return listChangedServices(host).filter(
    ({ name, stage }) => hasReachedStage(host.stage, stage) || host.tries.includes(name),
  )
}

function describeLostContact({ silence }: Host): string {
  return silence ?? 'its agent is not responding'
}

function buildSwitchedOutcome(service: string): RolloutOutcome {
  return { service, state: 'done', sentence: 'switched', why: { code: 'switched' }, output: [] }
}
