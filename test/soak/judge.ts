/**
 * Checks a recorded history against Muster's guarantees, as Jepsen's checkers do. It does no I/O, and
 * shares no code with the agent.
 */
import { answersErrors, BUDGETS, CUTS, type Excuse, mustSucceed } from './excuses.ts'
import type { Act, Execution, History, Request, Span } from './history.ts'
import { checkLedger } from './judge-ledger.ts'

/** The longest time that the cluster needs to notice that a host has failed or returned. */
export const DETECTION_MS = 15_000
/** The longest time that the other load balancer needs to take over the virtual IP. */
const FAILOVER_MS = { keepalived: 3_000, hook: 6_000 }
const MINUTE_MS = 60_000
/**
 * The time allowed for clients to move from a load balancer that has no servers to the one that
 * announces the virtual IP.
 */
const ANNOUNCED_MS = 10_000
/**
 * This many failed requests to an application within `spanMs` must raise an alert, which may take up to
 * `lateMs` to fire.
 */
const ALERT = { failures: 5, spanMs: 5_000, lateMs: 10_000 }
/** The status must not be `ok` once an application has had no successful response for this long. */
const OUTAGE_MS = 30_000
/** A power loss can lose the log lines that were written within this time. */
const UNSYNCED_MS = 5_000
/** An agent reports dropped log lines at most once every 10 s. */
const DROP_REPORT_MS = 15_000
/** How much the median of the run's last third may exceed the median of its middle third. */
const GROWTH_MAX = { memoryMib: 20, descriptors: 15, diskMib: 5 } as const
/** Half of the usual traffic. */
const GOOD_REQUESTS_PER_MINUTE_MIN = 600
/** The operator deploys a good version about every three minutes. */
const MINUTES_PER_GOOD_DEPLOY_MAX = 6

export interface Verdict {
  /** A description of each broken guarantee. */
  readonly violations: string[]
  /** The number of successful deploys, not counting each application's first deploy. */
  readonly goodDeploys: number
  /** Each kind of excuse, with the number of failures that it explains. */
  readonly excuses: { readonly excuse: string; readonly used: number; readonly budget: number }[]
}

/** Something that went wrong. It counts as a violation unless it has an excuse. */
interface Failure {
  readonly text: string
  readonly excuse?: Excuse | undefined
}

export function judge(history: History): Verdict {
  const failures = [...checkRequests(history), ...checkRuns(history), ...checkCommands(history)]
  const excuses = Object.entries(BUDGETS).map(([excuse, budgetOf]) => ({
    excuse,
    used: failures.filter(failure => failure.excuse === excuse).length,
    budget: budgetOf(history),
  }))
  const violations = [
    ...failures.flatMap(({ text, excuse }) => (excuse === undefined ? text : [])),
    ...excuses.flatMap(({ excuse, used, budget }) =>
      used > budget ? `an excuse is over its budget: ${excuse}, ${used} of ${budget}` : [],
    ),
    ...[checkMoves, checkStatuses, checkEnd, checkUsage, checkWork, checkLedger].flatMap(check =>
      check(history),
    ),
  ]
  return { violations, goodDeploys: goodDeploysOf(history).length, excuses }
}

/** Checks the state of the hosts after the faults, and returns the violations. */
export function checkEnd(history: History): string[] {
  const { before, after, balancers, services } = history
  const violations: string[] = []
  const holders = after.filter(({ holdsAddress }) => holdsAddress).length
  if (holders !== 1) violations.push(`the address has ${holders} holders`)
  for (const { application, service, replicas } of services) {
    const isOwn = (replica: { application: string; service: string }) =>
      replica.application === application && replica.service === service
    const hosts = after.filter(({ name }) => !balancers.includes(name))
    const counts = hosts.map(host => host.replicas.filter(isOwn).length)
    const total = counts.reduce((sum, count) => sum + count, 0)
    if (total !== replicas || Math.max(...counts) - Math.min(...counts) > 1)
      violations.push(
        `not ${replicas} replicas, evenly spread: ${application} ${service} has ${counts.join('+')}`,
      )
  }
  for (const application of new Set(services.map(service => service.application))) {
    const replicas = after
      .flatMap(host => host.replicas)
      .filter(replica => replica.application === application)
    const versions = [...new Set(replicas.map(({ version }) => version))]
    if (versions.length !== 1 || !possibleVersions(application, history).includes(versions[0]))
      violations.push(`not the one deployed version: ${application} runs ${versions.join(' and ')}`)
  }
  for (const { name, doctor, inventory } of after) {
    if (doctor !== undefined) violations.push(`doctor fails: on ${name}: ${doctor}`)
    const usual = before.find(host => host.name === name)?.inventory ?? []
    const count = (items: readonly string[], item: string) =>
      items.filter(other => other === item).length
    for (const item of new Set(inventory))
      if (count(inventory, item) > count(usual, item)) violations.push(`left over: on ${name}: ${item}`)
  }
  return violations
}

/**
 * Requires a minimum of successful work, without which a run proves nothing, even with valid excuses.
 */
function checkWork(history: History): string[] {
  const { minutes, requests } = history
  const deploys = goodDeploysOf(history)
  const demands = [
    [
      'good requests',
      requests.filter(({ result }) => result === 200),
      minutes * GOOD_REQUESTS_PER_MINUTE_MIN,
    ],
    ['good deploys', deploys, minutes / MINUTES_PER_GOOD_DEPLOY_MAX],
    ['good upgrades', deploys.filter(({ kind }) => kind === 'upgrade'), 1],
  ] as const
  return demands.flatMap(([what, { length }, share]) => {
    const least = Math.max(1, Math.floor(share))
    return length >= least ? [] : `too few ${what}: ${length} of at least ${least}`
  })
}

function goodDeploysOf({ acts }: History): Act[] {
  const deploys = acts.filter(act => act.version !== undefined && mustSucceed(act) && act.status === 0)
  return deploys.filter(act => act !== deploys.find(first => first.application === act.application))
}

function checkRequests(history: History): Failure[] {
  const executions = byId(history.executions)
  const logs = byId(history.logs)
  const failures: Failure[] = []
  for (const request of history.requests) {
    const runs = executions.get(request.id) ?? []
    const records = logs.get(request.id) ?? []
    const fail = (text: string, excuse?: Excuse) =>
      failures.push({ text: `${text}: ${describe(request, runs)}`, excuse })
    if (request.method === 'POST' && runs.length > 1) fail('a POST ran twice')
    if (request.result !== 200) {
      const server = records.find(({ dataset }) => dataset === 'access')?.server
      fail('a request was lost', excuseForRequest(request, runs, server, history))
      if (wasCalledOk(request, history)) fail('the status was ok after failures')
      continue
    }
    if (runs.length === 0) fail('a response came from no application')
    const writers = { service: runs.at(-1)?.host, access: request.balancer }
    for (const [dataset, host = ''] of Object.entries(writers))
      if (!records.some(record => record.dataset === dataset))
        fail(`a line of the ${dataset} log is missing`, excuseForLine(request, host, history))
  }
  return failures
}

/**
 * Finds the exception to "no request is lost" that explains a failed request.
 * @param server the host of the last attempt, according to the access log. It is needed because a
 * frozen host doesn't record an execution
 */
function excuseForRequest(
  request: Request,
  runs: readonly Execution[],
  server: string | undefined,
  history: History,
): Excuse | undefined {
  const { result, method } = request
  if (hadTwoHolders(request, history)) return 'two holders of the address'
  if (wasOpenAtClockStep(request, history)) return 'open at a clock step'
  if (typeof result === 'string')
    return hasLostBalancer(request, history) ? 'open on a failed balancer' : undefined
  const acts = history.acts.filter(act => overlap(act, request))
  const version = runs.at(-1)?.version
  if (result === 500 && acts.some(act => answersErrors(act) && act.version === version))
    return 'answered by a bad version'
  const hosts = [server, ...runs.map(({ host }) => host)].filter(host => host !== undefined)
  const isHit = (act: Act) =>
    act.kind === 'hang'
      ? runs.some(({ host, pid }) => act.hosts.includes(host) && pid === act.pid)
      : request.startMs < act.startMs + DETECTION_MS &&
        hosts.some(host => separates(act, host, request.balancer ?? ''))
  const hits = acts.filter(isHit)
  if (result === 504 && hits.some(({ kind }) => kind === 'hang' || kind === 'freeze'))
    return 'taken by a frozen or hung server'
  if (result !== 502 && result !== 504) return undefined
  if (method === 'POST' && hits.length > 0) return 'POST open on a failed server'
  return hits.length > 1 ? 'GET on two failed servers' : undefined
}

/**
 * HAProxy 2.6 can fail to detect a clock jump, in which case all its timeouts expire at once.
 * libfaketime takes up to 2 s to apply a jump.
 */
function wasOpenAtClockStep(request: Request, { acts, requests }: History): boolean {
  const isTimeoutBeside = ({ result, balancer, endMs }: Request) =>
    result === 504 && balancer === request.balancer && Math.abs(endMs - request.endMs) < 100
  // A queue timeout results in a 503. A request is queued only while others are open on the servers, so
  // a 503 counts only if another request got a 504 at the same time.
  const isTimeout = request.result === 504 || (request.result === 503 && requests.some(isTimeoutBeside))
  if (typeof request.result === 'number' && !isTimeout) return false
  return acts
    .filter(({ kind, hosts }) => kind === 'clock-jump' && hosts.includes(request.balancer ?? ''))
    .flatMap(({ startMs, endMs }) => [startMs, endMs])
    .some(stepMs => Math.abs(request.endMs - stepMs) < 2_500)
}

function separates({ kind, hosts }: Act, server: string, balancer: string): boolean {
  return CUTS.includes(kind) && hosts.includes(server) !== hosts.includes(balancer)
}

/**
 * True if a network partition between the load balancers explains a failure. If both of them can reach
 * servers, connections may break until the partition ends. A load balancer without servers may keep its
 * clients only at the start of the partition.
 */
function hadTwoHolders({ result, openedMs, endMs, balancer }: Request, history: History): boolean {
  return history.acts.some(act => {
    if (act.kind !== 'split' || !act.hosts.some(host => history.balancers.includes(host))) return false
    const isAlone = act.hosts.length === 1
    const span = { ...act, endMs: (isAlone ? act.startMs : act.endMs) + ANNOUNCED_MS }
    const fits = typeof result === 'string' || (isAlone && balancer === act.hosts[0])
    return fits && overlap(span, { startMs: openedMs, endMs })
  })
}

/**
 * True if the connection was open when its load balancer failed, or when a fault on a load balancer
 * moved the virtual IP.
 */
function hasLostBalancer({ openedMs, endMs, balancer = '' }: Request, history: History): boolean {
  const failoverMs = FAILOVER_MS[history.monotonicZeroMs === undefined ? 'keepalived' : 'hook']
  const wasOpenAt = (atMs: number) => openedMs <= atMs + failoverMs && atMs <= endMs + failoverMs
  return history.acts
    .filter(
      ({ kind, hosts }) => CUTS.includes(kind) && hosts.some(host => history.balancers.includes(host)),
    )
    .some(
      act =>
        (act.kind !== 'split' && act.hosts.includes(balancer) && wasOpenAt(act.startMs)) ||
        history.moves.some(
          ({ atMs }) =>
            atMs >= (act.kind === 'split' ? act.endMs - failoverMs : act.startMs) &&
            atMs <= act.endMs + failoverMs &&
            wasOpenAt(atMs),
        ),
    )
}

/**
 * True if a load balancer answered several requests with 5xx, but kept reporting the status `ok`. A
 * single failure doesn't have to raise an alert.
 */
function wasCalledOk(
  { application, endMs, balancer }: Request,
  { statuses, requests }: History,
): boolean {
  const { failures, spanMs, lateMs } = ALERT
  const failed = requests.filter(
    other =>
      other.application === application &&
      other.balancer === balancer &&
      Number(other.result) >= 500 &&
      other.endMs <= endMs &&
      other.endMs > endMs - spanMs,
  )
  const said = statuses.filter(
    said =>
      said.balancer === balancer && said.atMs > endMs - spanMs && said.atMs < endMs + lateMs + spanMs,
  )
  return (
    failed.length >= failures &&
    said.some(({ atMs }) => atMs > endMs + lateMs) &&
    said.every(({ status }) => status === 'ok')
  )
}

/**
 * Checks that the status was never `ok` during an outage. Requests that never arrive don't appear in
 * any of Muster's counters, so this relies only on what the clients received, and allows no excuse.
 */
function checkStatuses({ statuses, requests }: History): string[] {
  return [...new Set(requests.map(({ application }) => application))].flatMap(name => {
    const own = requests.filter(({ application }) => application === name)
    const good = own.flatMap(({ result, endMs }) => (result === 200 ? endMs : []))
    const wrong = statuses.filter(
      ({ status, application = name, atMs, endMs = atMs }) =>
        status === 'ok' &&
        application === name &&
        !good.some(ms => ms > atMs - OUTAGE_MS && ms <= endMs) &&
        own.some(({ startMs }) => startMs <= atMs - OUTAGE_MS) &&
        own.some(
          request => request.result !== 200 && overlap(request, { startMs: atMs - OUTAGE_MS, endMs }),
        ),
    )
    return wrong.map(
      ({ atMs, balancer }) => `the status was ok in an outage: ${timeOf(atMs)} ${name}, on ${balancer}`,
    )
  })
}

/**
 * Finds the excuse for a host not shipping its log line about a request. Except after a power loss, the
 * host must have reported the gap.
 */
function excuseForLine(request: Request, host: string, { acts, logs }: History): Excuse | undefined {
  const faults = acts.filter(({ hosts }) => hosts.includes(host))
  const isNear = (act: Act) => Math.abs(act.startMs - request.endMs) < UNSYNCED_MS
  if (faults.some(act => act.kind === 'power-loss' && isNear(act))) return 'log line at a power loss'
  const hasReported = (dataset: string, { startMs, endMs }: Span) =>
    logs.some(
      record =>
        record.dataset === dataset &&
        record.host === host &&
        record.atMs > startMs &&
        record.atMs < endMs,
    )
  const unshipped = { startMs: request.startMs, endMs: request.endMs + UNSYNCED_MS }
  if (
    faults.some(act => act.kind === 'full-disk' && overlap(act, unshipped)) &&
    hasReported('gap', { ...unshipped, endMs: Infinity })
  )
    return 'log line on a full disk'
  const soon = { startMs: request.startMs, endMs: request.endMs + DROP_REPORT_MS }
  // A record's time comes from its host's clock, so it can't be trusted during a clock jump.
  const hasWrongClock = faults.some(act => act.kind === 'clock-jump' && overlap(act, soon))
  return hasReported('dropped', hasWrongClock ? { startMs: -Infinity, endMs: Infinity } : soon)
    ? 'log line dropped by HAProxy'
    : undefined
}

/**
 * Checks that the scheduled service ran exactly once per minute. It may run twice if a host was cut off
 * or had a wrong clock. Only a wrong clock or a full disk excuses a missed run, because at least one of
 * the service's hosts was always alive.
 */
function checkRuns({ monotonicZeroMs, executions, requests, acts, balancers }: History): Failure[] {
  if (monotonicZeroMs === undefined) return []
  const runs = executions.flatMap(({ id, monotonicMs = 0, host, version }) =>
    id === 'tick' ? { atMs: monotonicZeroMs + monotonicMs, host, version } : [],
  )
  const failures: Failure[] = runs.flatMap(({ atMs, version }) =>
    version.includes('-') ? { text: `a bad version ran by its schedule: ${timeOf(atMs)}` } : [],
  )
  const lastMs = (requests.at(-1)?.startMs ?? 0) - MINUTE_MS
  let startMs = Math.ceil((requests[0]?.startMs ?? Number.POSITIVE_INFINITY) / MINUTE_MS) * MINUTE_MS
  for (; startMs < lastMs; startMs += MINUTE_MS) {
    const own = runs.filter(({ atMs }) => atMs >= startMs && atMs < startMs + MINUTE_MS)
    const excuses: readonly Act['kind'][] =
      own.length > 1 ? [...CUTS, 'clock-jump'] : ['clock-jump', 'full-disk']
    const span = { startMs: startMs - 2 * MINUTE_MS, endMs: startMs + MINUTE_MS }
    const isExcused = acts.some(
      act =>
        excuses.includes(act.kind) &&
        act.hosts.some(host => !balancers.includes(host)) &&
        overlap(act, span),
    )
    if (own.length !== 1)
      failures.push({
        text: `not one run: ${timeOf(startMs)} had ${own.length}, on ${own.map(({ host }) => host).join()}`,
        excuse: isExcused ? 'scheduled run missed or doubled' : undefined,
      })
  }
  return failures
}

/**
 * With a failover hook, a network partition may move the clients at most twice: once to its smaller
 * side, and once back to the larger side.
 */
function checkMoves({ monotonicZeroMs, acts, moves }: History): string[] {
  if (monotonicZeroMs === undefined) return []
  return acts.flatMap(({ kind, startMs, endMs }) => {
    const count = moves.filter(({ atMs }) => atMs >= startMs && atMs <= endMs).length
    return kind === 'split' && count > 2
      ? `the visitors moved back and forth: ${count} times from ${timeOf(startMs)} on`
      : []
  })
}

/**
 * A command must succeed unless a fault affected it, and the deploy of a bad version must always fail.
 */
function checkCommands(history: History): Failure[] {
  return history.acts.flatMap((act): Failure | [] => {
    const what = `${act.kind} ${act.version ?? ''} at ${timeOf(act.startMs)}`
    if (!mustSucceed(act))
      return act.status === 0 ? { text: `a bad version was accepted: ${what}` } : []
    if (act.status === 0) return []
    const isHit = history.acts.some(fault => canFail(fault, act, history))
    return {
      text: `a command failed without a fault: ${what}`,
      excuse: isHit ? 'command hit by a fault' : undefined,
    }
  })
}

/** True if the fault can make the command fail. Packet loss, a surge and a wrong clock never can. */
function canFail(fault: Act, command: Act, { executions }: History): boolean {
  const isSkipped = fault.hosts.every(host => command.hosts.includes(host))
  // A skipped host disturbs a deploy only until the cluster notices that the host has failed.
  if (CUTS.includes(fault.kind))
    return overlap(command, {
      ...fault,
      endMs: (isSkipped ? fault.startMs : fault.endMs) + DETECTION_MS,
    })
  if (isSkipped || !overlap(command, fault)) return false
  const isNewReplica = ({ host, pid, version }: Execution) =>
    fault.hosts.includes(host) && pid === fault.pid && version === command.version
  return fault.kind === 'full-disk' || (fault.kind === 'hang' && executions.some(isNewReplica))
}

/**
 * Returns the versions that may be running: that of the last deploy that reported success, and any
 * later good version, whose deploy may have taken effect even though it reported a failure.
 */
function possibleVersions(application: string, { acts }: History): (string | undefined)[] {
  const deploys = acts.filter(
    act => act.application === application && act.version?.includes('-') === false,
  )
  return deploys
    .slice(deploys.findLastIndex(({ status }) => status === 0))
    .map(({ version }) => version)
}

function checkUsage({ usage, after }: History): string[] {
  return after.flatMap(({ name }) =>
    (['memoryMib', 'descriptors', 'diskMib'] as const).flatMap(measure => {
      const values = usage.filter(({ host }) => host === name).map(sample => sample[measure])
      const third = Math.floor(values.length / 3)
      const middle = median(values.slice(third, 2 * third))
      const last = median(values.slice(2 * third))
      return last <= middle + GROWTH_MAX[measure]
        ? []
        : `not flat: ${measure} of ${name}, from ${middle} to ${last}`
    }),
  )
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)] ?? Number.NaN
}

function overlap(a: Span, b: Span): boolean {
  return a.startMs <= b.endMs && b.startMs <= a.endMs
}

function byId<T extends { readonly id: string | undefined }>(items: readonly T[]): Map<string, T[]> {
  const groups = new Map<string, T[]>()
  for (const item of items)
    if (item.id !== undefined) groups.set(item.id, [...(groups.get(item.id) ?? []), item])
  return groups
}

function describe(request: Request, runs: readonly Execution[]): string {
  const { method, application, id, startMs, endMs, balancer, result } = request
  const places = runs.map(({ host, pid }) => `${host} (pid ${pid})`).join(', ') || 'no host'
  return `${timeOf(startMs)} ${method} ${application}/${id} by ${balancer} got ${result} after ${endMs - startMs} ms, and ran on ${places}`
}

function timeOf(ms: number): string {
  return new Date(ms).toISOString().slice(11, 23)
}
