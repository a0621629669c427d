import {
  apiRequest,
  type DeployEnd,
  type HostOutcome,
  type MissedHost,
  RefusedError,
  type RequestOf,
  type RestartBegun,
  type RolloutOutcome,
} from '../api/index.ts'
import { type Clock, messageOf, sleep } from '../base/index.ts'
import { isSilence, PATIENCE_MS, runRelease, type Target, waitForRollout } from './client.ts'
import { HostLoss } from './host-loss.ts'
import { branchOf, type DeployPlan, type LostHost } from './plan.ts'
import { progressOf, type ProgressReporter } from './progress.ts'
import type { DeployRecord } from './record.ts'
import { watchNewVersion } from './watch.ts'

interface RunDeps {
  readonly socket: string
  readonly clock: Clock
  readonly record: DeployRecord
  readonly reporter: ProgressReporter
  /** Saves the record for the next agent. Never rejects. */
  readonly save: () => Promise<void>
  /** Plans the same deploy for the ring as it is now. */
  readonly planAgain: () => Promise<DeployPlan>
  /** Ctrl-C: stops a release. Replacements that have begun finish by themselves, and no other begins. */
  readonly interrupt: AbortSignal
  /** Like `interrupt`, but a release runs on, and nothing is waited for. */
  readonly agentStop: AbortSignal
}

const RETRY_MS = 500
const CANARY_ONLY = 'the deploy was stopped, so at most one replica has the new version'

/**
 * Carries out the plan of one deploy. It begins with one replica, the canary. If that does not get ready, crashes
 * soon after, or answers many more errors than the others, all others keep their version. With `scale`, a host that is lost
 * does not end the deploy: others replace its replicas, and it is outdated when it comes back.
 */
export class DeployRun {
  readonly #deps: RunDeps
  /** Aborted by Ctrl-C, and when the agent stops. */
  readonly #signal: AbortSignal
  readonly #number: number
  #plan: DeployPlan
  /** The hosts with `scale` that were lost during their turn. They get no second one. */
  readonly #dropped: string[] = []

  constructor(plan: DeployPlan, deps: RunDeps) {
    this.#plan = plan
    this.#number = plan.number
    this.#deps = deps
    this.#signal = AbortSignal.any([deps.interrupt, deps.agentStop])
  }

  /** Resolves when the record has its `end`. Never rejects. */
  async run(): Promise<void> {
    const { record, reporter, agentStop, save } = this.#deps
    try {
      if (!this.#signal.aborted) await this.#tell(this.#plan.scaledHosts, 'begun')
      if (await this.#release()) await this.#restartHosts()
    } catch (failure) {
      const error = { message: messageOf(failure), isRefused: failure instanceof RefusedError }
      if (!agentStop.aborted) record.update({ error })
    }
    const end = this.#end()
    const missed = await this.#keepOldVersionsOut(end)
    // A command that sees the end must find it in the history, too.
    await reporter.report(progressOf({ ...record.state, end }))
    record.update({ end, missed, stoppedBy: reporter.stoppedBy })
    await save()
  }

  /** @returns true if the deploy may go on */
  async #release(): Promise<boolean> {
    const { record, reporter, interrupt, agentStop, save } = this.#deps
    const { releaseHost } = this.#plan
    if (releaseHost === undefined || this.#signal.aborted) return true
    record.update({ release: 'unknown' })
    await Promise.all([save(), reporter.report(progressOf(record.state))])
    const release = await runRelease(this.#target(releaseHost), {
      user: record.state.user,
      from: 'in-force',
      interrupt,
      signal: agentStop,
      onEvent: event => record.add(event),
    })
    record.update({ release })
    await save()
    return release === 'done'
  }

  async #restartHosts(): Promise<void> {
    const { record, save } = this.#deps
    let isProved = false
    while (record.state.unchanged.length > 0) {
      const group = record.state.unchanged.slice(0, isProved ? this.#plan.atOnce : 1)
      if (!(await this.#mayGoOn(group))) return
      this.#markBegun(group)
      await save() // first, so that the next agent calls no host unchanged that has begun
      await Promise.all(group.map(node => this.#deployTo(node, { isWatched: !isProved })))
      await save()
      if (this.#signal.aborted || this.#hasFailedHost()) return
      isProved = record.state.hosts.some(canProve)
      if (record.state.unchanged.length === 0) await this.#addReturnedHosts()
    }
  }

  /** Tells the balancers which hosts are next. Their answer tells whether somebody has stopped the deploy. */
  async #mayGoOn(group: readonly string[]): Promise<boolean> {
    const { record, reporter } = this.#deps
    await reporter.report(progressOf(record.state, group))
    return !this.#signal.aborted && reporter.stoppedBy === undefined
  }

  #markBegun(group: readonly string[]): void {
    const { record } = this.#deps
    const { hosts, unchanged } = record.state
    const begun = group.map(node => ({ node, ...this.#outcome('running', 'begun', 'begun') }))
    record.update({ hosts: [...hosts, ...begun], unchanged: unchanged.slice(group.length) })
    record.add({ code: 'hosts-begun', hosts: group })
  }

  async #deployTo(node: string, { isWatched }: { readonly isWatched: boolean }): Promise<void> {
    const { record, agentStop } = this.#deps
    const target = this.#target(node)
    using loss = this.#plan.scaledHosts.includes(node) ? await HostLoss.watch(target) : undefined
    const signal = AbortSignal.any([this.#signal, loss?.signal ?? this.#signal])
    let outcome: RolloutOutcome
    let isOnTrial = false
    const wait = () =>
      waitForRollout(target, signal, sentence => record.add({ code: 'host-progress', node, sentence }))
    try {
      const { stopsFirst, hasRest } = await this.#restart(node, isWatched ? 'canary' : undefined, loss)
      if (stopsFirst === true) record.add({ code: 'host-stops-first', node })
      isOnTrial = isWatched
      outcome = await wait()
      if (isWatched && outcome.state === 'done' && canProve(outcome))
        outcome = await this.#watch(node, outcome, signal)
      if (hasRest === true && outcome.state === 'done') {
        if (await this.#mayGoOn([])) {
          await this.#restart(node, 'rest', loss)
          outcome = await wait()
        } else outcome = this.#outcome('failed', 'canary-only', CANARY_ONLY)
      }
    } catch (failure) {
      if (agentStop.aborted) return // the host may have got the request
      outcome = this.#outcome('failed', 'refused', messageOf(failure))
    }
    if (loss?.signal.aborted === true) {
      const isOnlyHost = record.state.hosts.length + record.state.unchanged.length === 1
      // A version that is not proved may be what has killed the host.
      if (!isOnTrial && !isOnlyHost) return this.#drop(node)
      outcome = this.#outcome('failed', 'lost', 'the host was lost before the new version was proved')
    }
    const ended: HostOutcome = { ...outcome, node }
    record.update({ hosts: record.state.hosts.map(host => (host.node === node ? ended : host)) })
    if (outcome.state !== 'running') record.add({ code: 'host-ended', host: ended })
  }

  #drop(node: string): void {
    const { record } = this.#deps
    this.#dropped.push(node)
    record.update({ hosts: record.state.hosts.filter(host => host.node !== node) })
    record.add({ code: 'host-lost', node })
  }

  /** A host with `scale` is asked until it answers or is lost. It restarts only once for each number and part. */
  async #restart(
    node: string,
    part: RequestOf<'POST /v1/restart'>['part'],
    loss: HostLoss | undefined,
  ): Promise<RestartBegun> {
    const { socket, clock, record, agentStop } = this.#deps
    const { service, user } = record.state
    const request = { service, node, user, part, deploy: loss && this.#number }
    const signal = AbortSignal.any([agentStop, loss?.signal ?? agentStop])
    const untilMs = clock.nowMs() + PATIENCE_MS
    for (let tries = 0; ; tries++) {
      signal.throwIfAborted()
      try {
        return await apiRequest(socket, 'POST /v1/restart', request, signal)
      } catch (failure) {
        const isOver = loss === undefined || this.#signal.aborted || clock.nowMs() > untilMs
        if (isOver || signal.aborted || !isSilence(failure)) throw failure
        if (tries === 0) record.add({ code: 'host-progress', node, sentence: messageOf(failure) })
        await sleep(clock, RETRY_MS, signal)
      }
    }
  }

  async #watch(node: string, before: RolloutOutcome, signal: AbortSignal): Promise<RolloutOutcome> {
    const { watchMs } = this.#plan
    this.#deps.record.add({ code: 'host-watched', node, forMs: watchMs })
    const { outcome, problem } = await watchNewVersion(this.#target(node), before, watchMs, signal)
    return problem === undefined ? outcome : { ...outcome, state: 'failed', sentence: problem }
  }

  /** A host that was dead at the beginning may have come back. */
  async #addReturnedHosts(): Promise<void> {
    const { record, planAgain } = this.#deps
    this.#plan = await planAgain().catch(() => this.#plan)
    const begun = [...record.state.hosts.map(({ node }) => node), ...this.#dropped]
    record.update({ unchanged: this.#plan.hosts.filter(node => !begun.includes(node)) })
  }

  /** @returns the hosts that have missed the deploy */
  async #keepOldVersionsOut(end: DeployEnd): Promise<MissedHost[]> {
    const { lost, lostScaled, scaledHosts } = this.#plan
    const begun = this.#deps.record.state.hosts.map(({ node }) => node)
    const tookPart = scaledHosts.filter(node => begun.includes(node))
    const isOutdated = end === 'done' && (await this.#tell(tookPart, 'complete'))
    const missed: MissedHost[] = [...new Set([...lostScaled, ...this.#dropped])]
      .filter(node => !begun.includes(node))
      .map(node => ({ node, isDrained: false, isOutdated }))
    for (const host of lost.filter(({ node }) => !begun.includes(node)))
      missed.push(await this.#keepOut(host, end))
    return missed
  }

  /** One host is enough, because its tag tells the ring. @returns true if a host has answered */
  async #tell(hosts: readonly string[], step: 'begun' | 'complete'): Promise<boolean> {
    const { socket, record, agentStop } = this.#deps
    const request = { service: record.state.service, deploy: this.#number, step }
    const told = hosts.map(node =>
      apiRequest(socket, 'POST /v1/deploy-step', { ...request, node }, branchOf(agentStop)),
    )
    const results = await Promise.allSettled(told)
    return results.some(({ status }) => status === 'fulfilled')
  }

  /** Drains a host that has missed the deploy. When it comes back with its old version, it gets no requests. */
  async #keepOut({ node, pool, isServing }: LostHost, end: DeployEnd): Promise<MissedHost> {
    if (isServing || end !== 'done') return { node, isDrained: false }
    const { socket, record, agentStop } = this.#deps
    const { service, user } = record.state
    const reason = `it was away during muster restart ${service} --everywhere, and may have an old version`
    try {
      await apiRequest(socket, 'POST /v1/drain', { server: node, pool, reason, user }, agentStop)
      return { node, isDrained: true }
    } catch (failure) {
      return { node, isDrained: false, problem: messageOf(failure) }
    }
  }

  #end(): DeployEnd {
    const { record, interrupt, agentStop } = this.#deps
    const { hosts, unchanged, release = 'done', error } = record.state
    if (unchanged.length === 0 && hosts.every(({ state }) => state === 'done')) return 'done'
    if (interrupt.aborted) return 'interrupted'
    if (this.#hasFailedHost() || release === 'failed' || error !== undefined) return 'failed'
    if (agentStop.aborted) return 'agent-stopped'
    return release === 'done' ? 'stopped' : 'failed'
  }

  #hasFailedHost(): boolean {
    return this.#deps.record.state.hosts.some(
      ({ state, why }) => (state === 'failed' || state === 'stuck') && why.code !== 'canary-only',
    )
  }

  #outcome(state: RolloutOutcome['state'], code: string, sentence: string): RolloutOutcome {
    return { service: this.#deps.record.state.service, state, sentence, why: { code }, output: [] }
  }

  #target(node: string): Target {
    const { socket, clock, record } = this.#deps
    return { socket, clock, service: record.state.service, node }
  }
}

/** One host proves the new version. It cannot do that if it is drained, or runs no replica. */
function canProve({ why }: RolloutOutcome): boolean {
  return why.code !== 'rollout-drained' && why.code !== 'rollout-no-replica'
}
