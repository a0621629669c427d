import { setMaxListeners } from 'node:events'
import { type Clock, messageOf, poll } from '../../base/tools/index.ts'
import type { RequestOf, Stage } from '../../cluster/api/index.ts'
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
  servers: JudgedHost['servers']
  services: LeaseReport['services']
  domains: JudgedHost['domains']
  answeredAtMs: number
}

const RENEW_MS = LEASE_MS / 10
const SILENCE_MS = LEASE_MS / 2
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
  /** Aborted when the leases end. After a failure they stay open until the migration has ended. */
  readonly #closing = new AbortController()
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
    setMaxListeners(0, this.#signal, this.#closing.signal)
    this.#hosts = request.hosts.toSorted().map(node => {
      const loss = new AbortController()
      const signal = AbortSignal.any([this.#signal, loss.signal])
      setMaxListeners(0, signal)
      return {
        node,
        loss,
        signal,
        stage: 'open',
        servers: 'not-begun',
        services: [],
        domains: [],
        answeredAtMs: 0,
      }
    })
  }

  /** Resolves when the deploy is over, and its outcome is in the record. Never rejects. */
  async run(): Promise<void> {
    const { record, reporter, save } = this.#deps
    await save()
    const isComplete = await this.#try().then(
      () => true,
      (failure: unknown) => {
        this.#fail(messageOf(failure))
        return false
      },
    )
    const end = isComplete ? 'done' : this.#end()
    this.#over.abort()
    this.#closing.abort()
    await (isComplete ? this.#spread() : this.#goBack())
    // A command that sees the end must find it in the history, too.
    await reporter.report(progressOf({ ...record.state, end }))
    record.update({ end, stoppedBy: reporter.stoppedBy })
    await save()
  }

  /** Resolves when this host has saved that the deploy is complete. From then on there is no way back. */
  async #try(): Promise<void> {
    const { node } = this.#deps
    for (const host of this.#hosts) await this.#open(host)
    await this.#advance(this.#hosts, 'prepared')
    await this.#migrate()
    await this.#beginJudgement()
    for (const { hosts, stage } of this.#groups()) {
      const seenBefore = this.#seenRunning.size
      await this.#advance(hosts, stage)
      await this.#judgement?.askDomains()
      if (this.#seenRunning.size > seenBefore) await this.#watch(hosts)
    }
    this.#isProved = true
    await this.#advance(this.#hosts, 'all')
    await this.#judgement?.askDomains()
    await this.#moveDomains()
    await Promise.all(this.#hosts.map(host => this.#waitFor(host, changedOn(host))))
    await this.#judge()
    this.#signal.throwIfAborted()
    this.#recordEvidence()
    await this.#ask(node, 'complete', Number.POSITIVE_INFINITY)
  }

  /** Records how many requests have tested the release, and which services have not run at all. */
  #recordEvidence(): void {
    const { record } = this.#deps
    const all = this.#hosts.flatMap(host => host.services)
    for (const service of new Set(all.map(({ name }) => name))) {
      // A new host gets a version that the other hosts have already.
      const isKnown = all.some(({ name, isChanged }) => name === service && !isChanged)
      if (!this.#seenRunning.has(service) && !isKnown) record.add({ code: 'not-tried', service })
    }
    if (this.#judgement !== undefined) record.add(this.#judgement.evidence())
  }

  async #open(host: Host): Promise<void> {
    this.#signal.throwIfAborted()
    const { services, domains = [] } = await this.#ask(host.node, 'open').catch((cause: unknown) => {
      throw new Error(`${host.node}: ${messageOf(cause)}`, { cause })
    })
    host.services = services
    host.domains = domains
    host.answeredAtMs = this.#deps.clock.nowMs()
    void this.#repeat(RENEW_MS, () => this.#tell(host))
  }

  /**
   * Returns the hosts in the order of their switch. The first host switches alone, unless nothing old
   * runs. If no server has changed, the first host's workers switch alone.
   */
  #groups(): { readonly hosts: readonly Host[]; readonly stage: Stage }[] {
    const replacing = (stage: Stage) =>
      this.#hosts.filter(host => changedOn(host, stage).some(({ isNew }) => !isNew))
    const [canary] = replacing('servers')
    if (canary === undefined) {
      const workers = replacing('all').slice(0, 1)
      return [
        workers.length > 0
          ? { hosts: workers, stage: 'all' }
          : { hosts: this.#hosts, stage: 'servers' },
      ]
    }
    const others = this.#hosts.filter(host => host !== canary)
    const { atOnce = 1 } = this.#request
    const groups = others.flatMap((_, index) =>
      index % atOnce === 0 ? [others.slice(index, index + atOnce)] : [],
    )
    return [[canary], ...groups].map(hosts => ({ hosts, stage: 'servers' }))
  }

  /** Brings hosts to a stage, and waits until their changed services work. @throws after any failure */
  async #advance(hosts: readonly Host[], stage: Stage): Promise<void> {
    const { record, reporter, clock } = this.#deps
    await reporter.report(
      progressOf(
        record.state,
        hosts.map(({ node }) => node),
      ),
    )
    if (reporter.stoppedBy !== undefined) this.#over.abort()
    this.#signal.throwIfAborted()
    const advance = async (host: Host) => {
      const passed = [...new Set([host.stage === 'prepared' ? 'servers' : stage, stage] as const)]
      const services = host.stage === stage ? [] : passed.flatMap(each => changedOn(host, each))
      host.stage = stage
      if (stage !== 'prepared' && host.servers === 'not-begun') host.servers = 'begun'
      await poll(() => this.#tell(host), { pauseMs: LOOK_MS, clock, signal: host.signal })
      await this.#waitFor(host, services, { reports: true })
      if (stage === 'prepared' || host.signal.aborted) return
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
      if (preDeploy !== 'done') throw new Error(`the pre_deploy of ${service} has not ended well`)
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
  async #waitFor(host: Host, services: Host['services'], { reports = false } = {}): Promise<void> {
    const { record } = this.#deps
    const { node } = host
    const { signal } = host
    const waitForOne = async ({ name }: Host['services'][number]) => {
      const onProgress = (sentence: string) =>
        reports && record.add({ code: 'host-progress', node, sentence: `${name}: ${sentence}` })
      let outcome = await waitForRollout(this.#target(host, name), signal, onProgress).catch(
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
      this.#fail(`${name} does not work on ${node}`)
    }
    await Promise.all(services.map(waitForOne))
  }

  /** Sends a host its stage, which also renews its lease. @returns true if the host has answered */
  async #tell(host: Host): Promise<boolean> {
    const { clock, record } = this.#deps
    if (host.loss.signal.aborted) return false
    try {
      await this.#ask(host.node, host.stage)
      host.answeredAtMs = clock.nowMs()
      return true
    } catch (failure) {
      const problem = `${host.node}: ${messageOf(failure)}`
      if (!isSilence(failure)) this.#fail(problem)
      else if (clock.nowMs() > host.answeredAtMs + SILENCE_MS && !host.signal.aborted) {
        // A version that is not proved may be what has killed the host.
        if (!this.#isProved) this.#fail(problem)
        else record.add({ code: 'host-lost', node: host.node })
        host.loss.abort()
      }
      return false
    }
  }

  /** Tells the other hosts that the deploy is complete. A host that is silent now learns it from the shared state. */
  async #spread(): Promise<void> {
    const tell = async ({ node, loss }: Host) => {
      if (loss.signal.aborted) this.#noteMissed(node, 'it was lost during the deploy')
      else
        await this.#ask(node, 'complete').catch(failure => this.#noteMissed(node, messageOf(failure)))
    }
    await Promise.all(this.#hosts.map(tell))
  }

  /** Closes all leases, and waits until the former release serves again. The disruption budget gives the hosts their turns. */
  async #goBack(): Promise<void> {
    const { record, agentStop } = this.#deps
    if (this.#hosts.some(({ stage }) => stage !== 'open')) record.add({ code: 'going-back' })
    // The domains return first, so that no request waits for a server that stops.
    const moved = this.#hosts.filter(({ stage }) => stage === 'domains')
    await Promise.allSettled(moved.map(({ node }) => this.#ask(node, 'closed')))
    const goBack = async (host: Host) => {
      await this.#ask(host.node, 'closed')
      const switched = switchedOn(host)
      for (const { name } of switched.filter(({ isNew }) => !isNew)) {
        const { state, sentence } = await waitForRollout(this.#target(host, name), agentStop)
        if (state !== 'done') throw new Error(`${name}: ${sentence}`)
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

  #ask(node: string, stage: RequestOf<'POST /internal/lease'>['stage'], timeoutMs = ASK_MS) {
    const { number, release } = this.#deploy
    const request = {
      application: this.#request.application,
      number,
      release,
      job: this.#deps.node,
      stage,
    }
    return this.#deps.hosts.ask(node, 'POST /internal/lease', request, { timeoutMs })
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

  /** Repeats a step until the leases end. */
  async #repeat(pauseMs: number, step: () => Promise<unknown>): Promise<void> {
    const { clock } = this.#deps
    const { signal } = this.#closing
    await poll(() => step().then(() => false), { firstPauseMs: pauseMs, pauseMs, clock, signal })
  }

  #target({ node }: Host, service: string): DeployTarget {
    const { hosts, clock } = this.#deps
    const ask: DeployTarget['ask'] = (endpoint, request, signal) =>
      hosts.ask(node, endpoint, request, { signal })
    return { ask, clock, service }
  }
}

/** Returns the changed services of a host that switch in one of these stages. Default: in any stage. */
function changedOn({ services }: Host, ...stages: readonly Stage[]): Host['services'] {
  return services.filter(
    ({ isChanged, stage }) => isChanged && (stages.length === 0 || stages.includes(stage)),
  )
}

/** Returns the changed servers and workers that a host has been told to switch. */
function switchedOn(host: Host): Host['services'] {
  return changedOn(host, 'servers', 'all').filter(({ stage }) => hasReached(host.stage, stage))
}

function outcomeOf(service: string): RolloutOutcome {
  return { service, state: 'done', sentence: 'switched', why: { code: 'switched' }, output: [] }
}
