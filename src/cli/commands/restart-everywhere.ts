import { apiRequest, NotFoundError, type ServiceReport, type TrafficReport } from '../../api/index.ts'
import { messageOf, sleep, systemClock } from '../../base/index.ts'
import { poolsIn } from '../../cluster/tags/tags.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { balancersAmong, DeployReporter } from '../client/deploy-reporter.ts'
import { joinNames } from '../output/drain-text.ts'
import { EXIT } from '../output/exit.ts'
import { formatOf, interruptSignal, printJson, printMessage } from '../output/output.ts'
import { runRelease } from './release.ts'
import { outcomeText, warnIfPoolIsEmpty } from './restart.ts'
import { type RolloutOutcome, waitForRollout } from '../client/rollout-wait.ts'
import { printable } from '../output/table.ts'
import { userName } from '../options/user-name.ts'

/** After the first host, its answers are compared with those of the others for this long. */
const WATCH_MS = 10_000
const WATCH_POLL_MS = 1_000
/** A new version is bad if at least this many requests fail, and this share of them. */
const ERRORS_MIN = 5
const ERROR_SHARE_MIN = 0.05
/** Errors that the other servers have as well are not the new version's fault. */
const TIMES_OTHERS = 3

interface Target {
  readonly socket: string
  readonly service: string
}

/** A member of the service's pool that has failed. */
interface LostHost {
  readonly node: string
  readonly pool: string
  /** True if only its agent has failed, so that a balancer still sends requests. */
  readonly isServing: boolean
}

/**
 * Runs the service's command `release` once. Then restarts it on all hosts that run it: first on one, then on `atOnce` at a time. If a host
 * does not get ready, crashes soon after, or answers many more errors than the others, the remaining
 * hosts keep their version. So they do if somebody stops the deploy on a balancer.
 */
export async function restartEverywhere(
  options: ApiOptions & { readonly release?: boolean },
  service: string,
  atOnce: number,
): Promise<void> {
  const target = { socket: socketOf(options), service }
  const signal = interruptSignal()
  const found = await hostsWith(target).catch((failure: unknown) => {
    printMessage(`nothing was restarted. To do it host by host: muster restart ${printable(service)}`)
    throw failure
  })
  let { hosts, lost, pools } = found
  using reporter = new DeployReporter(target.socket, service, found.balancers)
  printMessage(`restarting ${printable(service)} on ${joinNames(hosts)}`)
  // With `--release`, the first host says so if it has no such command.
  const releaseHost = found.releaseHost ?? (options.release === true ? hosts[0] : undefined)
  if (releaseHost !== undefined && options.release !== false) {
    const step = { done: 0, total: hosts.length, now: `the release on ${releaseHost}` }
    await reporter.report(step)
    let isReleased = false
    try {
      isReleased = await runRelease({ ...target, node: releaseHost }, signal)
    } finally {
      if (!isReleased)
        await reporter.report({ ...step, end: signal.aborted ? 'interrupted' : 'failed' })
    }
    if (!isReleased && formatOf(options) === 'json')
      printJson({ hosts: [], unchanged: hosts, release: 'failed' })
    if (!isReleased) return
  }
  const outcomes = new Map<string, RolloutOutcome>()
  let isProved: boolean = false
  const unchanged = () => hosts.filter(node => !outcomes.has(node))
  const counts = () => ({
    done: [...outcomes.values()].filter(({ state }) => state === 'done').length,
    total: outcomes.size + unchanged().length,
  })
  while (unchanged().length > 0) {
    // One host proves the new version. A drained one cannot, because it gets no requests.
    const group = unchanged().slice(0, isProved ? atOnce : 1)
    const now = group.length > 3 ? `${group.length} hosts` : joinNames(group)
    await reporter.report({ ...counts(), now })
    if (signal.aborted || reporter.stoppedBy !== undefined) break
    const results = await Promise.all(group.map(node => restartOn(target, node, signal)))
    for (const [index, node] of group.entries()) {
      const outcome = results[index] as RolloutOutcome
      const isWatched = !isProved && outcome.state === 'done'
      const watched: RolloutOutcome = isWatched
        ? await watchFirst(target, node, outcome, signal, hosts.length > 1)
        : outcome
      isProved ||= watched.why.code !== 'rollout-drained'
      outcomes.set(node, watched)
      if (!signal.aborted) printMessage(outcomeText(node, watched))
    }
    if (signal.aborted || [...outcomes.values()].some(({ state }) => state !== 'done')) break
    // Meanwhile, a dead host may have come back.
    if (unchanged().length === 0)
      ({ hosts, lost, pools } = await hostsWith(target).catch(() => ({ hosts, lost, pools })))
  }
  const isComplete = [...outcomes.values()].every(({ state }) => state === 'done')
  const othersHaveNewVersion = isComplete && unchanged().length === 0
  const { stoppedBy } = reporter
  const earlyEnd = signal.aborted ? 'interrupted' : isComplete ? 'stopped' : 'failed'
  await reporter.report({ ...counts(), now: '', end: othersHaveNewVersion ? 'done' : earlyEnd })
  if (formatOf(options) === 'json')
    printJson({
      hosts: [...outcomes].map(([node, outcome]) => ({ node, ...outcome })),
      unchanged: unchanged(),
      stoppedBy,
    })
  if (signal.aborted) printMessage(interruptedText(outcomes))
  if (stoppedBy !== undefined)
    printMessage(
      `stopped by ${printable(stoppedBy)}${othersHaveNewVersion ? ', but the last host had begun' : ''}`,
    )
  if (unchanged().length > 0)
    printMessage(`not restarted, so the old version still runs there: ${joinNames(unchanged())}`)
  if (!isComplete && !signal.aborted) {
    await warnIfPoolIsEmpty(target.socket, pools)
    printMessage(
      'warning: if the service crashes on a host, it starts from the files there, which may be the new version',
    )
    printMessage(
      `to go back: put the old version in place on all hosts, then muster restart ${printable(service)} --everywhere${releaseHost === undefined ? '' : ' --no-release'}`,
    )
  }
  for (const host of lost) printMessage(await keepOut(target, host, othersHaveNewVersion))
  if (!othersHaveNewVersion) process.exitCode = EXIT.failed
}

/**
 * Finds the hosts that run a service. A host without a pool need not answer: it is a balancer or a plain
 * Serf agent.
 * @throws NotFoundError if no host runs the service, or the error of an agent that does not answer
 */
async function hostsWith({ socket, service }: Target): Promise<{
  readonly hosts: readonly string[]
  /** The first host where the service has a command `release`. */
  readonly releaseHost: string | undefined
  readonly lost: readonly LostHost[]
  /** The pools of the service, usually one. */
  readonly pools: readonly string[]
  readonly balancers: readonly string[]
}> {
  const { members } = await apiRequest(socket, 'GET /v1/members')
  const alive = members.filter(({ status }) => status === 'alive')
  const found = await Promise.all(
    alive.map(async ({ name, tags }) => {
      try {
        const { services, balancer } = await apiRequest(socket, 'GET /v1/status', { node: name })
        return { name, services, pools: balancer?.pools ?? [] }
      } catch (failure) {
        const hasPool = poolsIn(tags).length > 0
        if (!hasPool) return { name, services: [], pools: [] }
        throw failure
      }
    }),
  )
  const isWanted = (one: ServiceReport) => one.name === service
  const hosts = found.filter(({ services }) => services.some(isWanted)).map(({ name }) => name)
  const poolsOfHosts = found.flatMap(one =>
    one.services.filter(isWanted).flatMap(({ pool }) => pool ?? []),
  )
  const pools = [...new Set(poolsOfHosts)]
  const servers = found.flatMap(one => one.pools.flatMap(pool => pool.servers))
  const serving = servers.filter(({ state }) => state === 'ready').map(({ id }) => id)
  const lost = members
    .filter(({ status }) => status === 'failed')
    .flatMap(({ name: node, tags }) => {
      const pool = pools.find(name => poolsIn(tags).includes(name))
      const isServing = serving.some(id => id?.startsWith(`${pool}/${node}:`))
      return pool === undefined ? [] : [{ node, pool, isServing }]
    })
  const withRelease = found.filter(({ services }) =>
    services.some(one => isWanted(one) && one.hasRelease),
  )
  const [releaseHost] = withRelease.map(({ name }) => name).sort()
  if (hosts.length > 0)
    return { hosts: hosts.sort(), releaseHost, lost, pools, balancers: balancersAmong(members) }
  const known = new Set(found.flatMap(({ services }) => services.map(one => one.name)))
  throw new NotFoundError(
    `no host has a service ${service}; services in the ring: ${joinNames([...known]) || 'none'}`,
  )
}

/**
 * Drains a host that has missed the restart. When it comes back with its old version, it gets no
 * requests. @returns a sentence about the result
 */
async function keepOut(
  { socket, service }: Target,
  { node, pool, isServing }: LostHost,
  othersHaveNewVersion: boolean,
): Promise<string> {
  const state = `${printable(node)} does not answer, so it keeps its version`
  const advice = `When it is back, run there: muster restart ${printable(service)}`
  if (isServing || !othersHaveNewVersion) return `${state}. ${advice}`
  const reason = `it was away during muster restart ${service} --everywhere, and may have an old version`
  try {
    const user = userName()
    await apiRequest(socket, 'POST /v1/drain', { server: node, pool, reason, user })
    return `${state}, and gets no requests. ${advice}, then: muster drain --undo ${printable(node)}`
  } catch (failure) {
    return `${state}. ${advice}. It could not be drained: ${printable(messageOf(failure))}`
  }
}

async function restartOn(
  { socket, service }: Target,
  node: string,
  signal: AbortSignal,
): Promise<RolloutOutcome> {
  try {
    await apiRequest(socket, 'POST /v1/restart', { service, node, user: userName() })
  } catch (failure) {
    return {
      service,
      state: 'failed',
      sentence: messageOf(failure),
      why: { code: 'refused' },
      output: [],
    }
  }
  return await waitForRollout({ socket, service, node }, signal)
}

/** Watches a new version: it must not crash, or answer many more errors than the other servers. */
async function watchFirst(
  target: Target,
  node: string,
  before: RolloutOutcome,
  signal: AbortSignal,
  hasOthers: boolean,
): Promise<RolloutOutcome> {
  if (before.why.code === 'rollout-drained') return before
  printMessage(`${printable(node)}: ready; watching it for ${WATCH_MS / 1_000} s`)
  let after = before
  let problem: string | undefined
  const untilMs = systemClock.nowMs() + WATCH_MS
  while (problem === undefined && after.state === 'done' && systemClock.nowMs() < untilMs) {
    await sleep(systemClock, WATCH_POLL_MS, signal).catch(() => undefined)
    const next = await waitForRollout({ ...target, node }, signal, true)
    if (signal.aborted) return after // `next` says `running`, but the restart is complete
    after = next
    problem = before.traffic && after.traffic && errorProblem(before.traffic, after.traffic)
  }
  if (problem === undefined) return after
  const sentence = hasOthers ? `${problem}. ${await reject(target, node)}` : problem
  return { ...after, state: 'failed', sentence }
}

/** Takes a bad version out of traffic. @returns a sentence about the result */
async function reject({ socket, service }: Target, node: string): Promise<string> {
  try {
    await apiRequest(socket, 'POST /v1/reject', { service, node, user: userName() })
    return `${node} gets no new requests until its next restart of ${service}`
  } catch (failure) {
    return `${node} still gets requests, because it could not be drained: ${messageOf(failure)}`
  }
}

/** Returns a sentence if the new version answers many more errors than the other servers. */
export function errorProblem(before: TrafficReport, after: TrafficReport): string | undefined {
  // After a reload, HAProxy counts from 0.
  const isReloaded = after.requests < before.requests || after.otherRequests < before.otherRequests
  const since = (count: keyof TrafficReport) => after[count] - (isReloaded ? 0 : before[count])
  const [requests, errors] = [since('requests'), since('errors5xx')]
  const [otherRequests, otherErrors] = [since('otherRequests'), since('otherErrors5xx')]
  const otherShare = otherRequests > 0 ? otherErrors / otherRequests : 0
  const shareMin = Math.max(ERROR_SHARE_MIN, TIMES_OTHERS * otherShare)
  if (errors < ERRORS_MIN || errors / requests < shareMin) return undefined
  return `${errors} of ${requests} requests were answered with an error (5xx); on the other servers ${otherErrors} of ${otherRequests}`
}

function interruptedText(outcomes: ReadonlyMap<string, RolloutOutcome>): string {
  const running = [...outcomes].filter(([, { state }]) => state === 'running').map(([node]) => node)
  if (running.length === 0) return 'interrupted'
  return `interrupted; the restart on ${joinNames(running)} goes on. To continue with the others, run the command again`
}
