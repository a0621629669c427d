/**
 * Outlier detection, which evaluates each server in a pool by comparing its responses with those of the
 * other servers. The idea and the terminology come from Envoy, and docs/decisions/0046 explains where
 * Muster differs.
 */
import { backoffMs, sumOf } from '../../base/tools/index.ts'

/** A server's traffic since the last sample. */
export interface Traffic {
  readonly requests: number
  /**
   * The responses that started, with any status. A WebSocket or an event stream therefore counts as
   * soon as it starts.
   */
  readonly responses: number
  /** The responses with a 5xx status. */
  readonly errors: number
  /** The requests that the server cut off, or didn't respond to within `timeouts.server`. */
  readonly broken: number
  /** The requests and tunnels that are currently open. */
  readonly open: number
  /** The mean time until a response started, in milliseconds, over the last 1024 requests. */
  readonly meanMs: number
  /** The mean response time since the last sample in milliseconds, or undefined if it is unknown. */
  readonly recentMs?: number | undefined
}

export const NO_TRAFFIC: Traffic = {
  requests: 0,
  responses: 0,
  errors: 0,
  broken: 0,
  open: 0,
  meanMs: 0,
}

/**
 * Returns true if a server is responding and has enough open requests to fill a small listen backlog.
 * For example, the backlog of Python's `socketserver` holds only 5 connections.
 */
export function isBusy({ responses, open }: Traffic): boolean {
  return responses > 0 && open >= 5
}

/** A server that is either in rotation or ejected, together with its traffic. */
export interface SampledServer {
  readonly key: string
  readonly traffic: Traffic
  /** True if HAProxy has started a health check to which the server hasn't responded yet. */
  readonly isChecking?: boolean | undefined
}

export interface OutlierSettings {
  /** `checkMs` is the pool's `check.timeout`, and `serverMs` is its `timeouts.server`. */
  readonly checkMs: number
  readonly serverMs: number
  /**
   * True if clients can choose their server through a cookie or a hash. A malicious client could then
   * cause errors on one server in order to get that server ejected.
   */
  readonly canClientsChoose?: boolean
}

export const OUTLIER_CAUSES = ['hung', 'failing'] as const

/**
 * The verdict on a faulty server. A `hung` server accepts requests but doesn't respond to them, and a
 * `failing` server responds with errors.
 */
export interface Outlier {
  readonly cause: (typeof OUTLIER_CAUSES)[number]
  /**
   * True if the server was taken out of rotation. False if the pool can't do without it, or if the
   * other servers are no better.
   */
  readonly isEjected: boolean
  /** True if the fault has lasted so long that only restarting the server will help. */
  readonly isConfirmed: boolean
}

/**
 * The longest delay before an unresponsive server is probed. Normally the delay is the pool's mean
 * response time.
 */
const PROBE_AFTER_MS_MAX = 2_000
/** The shortest and longest time to wait for the response to a probe. Samples are about 1 s apart. */
const PROBE_MS_MIN = 900
const PROBE_MS_MAX = 5_000
/**
 * The minimum time until a fault counts as confirmed. Garbage collection or a slow page can block a
 * healthy server for several seconds.
 */
const CONFIRM_MS_MIN = 10_000
/**
 * A server is confirmed as hung if it still hasn't responded this long after another server responded
 * to a probe. The delay rules out a shared fault, such as a database outage or an overload, because all
 * servers recover within this time once such a fault ends.
 */
const CONFIRM_AFTER_PEER_PROBE_MS = 7_000
/**
 * The number of healthy servers that are probed along with an outlier, to find out whether the probe
 * fails on all servers.
 */
const PROBED_PEER_COUNT = 2
/**
 * How long a server counts as responding after a good response. This is shorter than `CONFIRM_MS_MIN`.
 */
const ANSWERING_MS = 5_000
/** The minimum number of errors for an ejection. Envoy's `consecutive_5xx` has the same default. */
const ERRORS_MIN = 5
/**
 * When a server has more errors than this, the counts in its `Comparison` are halved, so that old
 * errors quickly lose their influence, for example after a long outage of all servers.
 */
const ERRORS_MAX = 200
/**
 * The minimum z² in the two-proportion z-test that compares a server with its peers. It corresponds to
 * 4 standard deviations, which happens by chance in one of 30,000 tests.
 */
const Z_SQUARED_MIN = 16
/**
 * A server isn't ejected for errors as long as its number of good responses exceeds this fraction of
 * the average among its peers.
 */
const GOOD_SHARE_MAX = 0.6
/**
 * The duration of an ejection for errors. It starts at `minMs`, and doubles with each consecutive
 * ejection.
 */
const EJECTION = { minMs: 10_000, maxMs: 60_000 }
/**
 * This time has two uses:
 * - An ejection lasts this long if the server also fails its probe, while another server passes it.
 * - A server's count of ejections is reset after this time without an ejection.
 */
const RETRY_MS = 5 * 60_000
/**
 * A fault counts as confirmed once the server has been ejected this many times without sending a good
 * response in between.
 */
const EJECTIONS_TO_CONFIRM = 3

/** The numbers of bad and good requests of one server, and of its peers during the same period. */
interface Comparison {
  bad: number
  good: number
  peersBad: number
  peersGood: number
}

/** A period during which a server received requests but sent no response. */
interface Silence extends Comparison {
  readonly sinceMs: number
}

/**
 * A suspected fault of a server. `peerRespondedAtMs` is when another server first responded to a probe
 * during the fault, which shows that the fault doesn't affect all servers.
 */
interface Suspicion {
  readonly sinceMs: number
  peerRespondedAtMs?: number
}

interface ServerHistory {
  meanMs: number
  /**
   * The number of requests that are waiting for a response. When the server responds to a probe, this
   * number is copied to `presumedLongPolls`, because those requests may be long polls and shouldn't
   * trigger another probe.
   */
  unanswered: number
  presumedLongPolls: number
  silence: Silence | undefined
  /**
   * Set while a probe is waiting for the server's response. It is cleared by any response, whether to
   * the probe or to a request.
   */
  probing: Suspicion | undefined
  didProbeFail: boolean
  /**
   * The counts since the server started returning errors. Defined as long as at least a third of its
   * responses are errors.
   */
  errors: Comparison | undefined
  /** The number of errors since the last sample in which most responses were good. */
  errorsInARow: number
  /** The current fixed-length ejection, if any. It is used for faults that a probe may not reveal. */
  ejection: (Suspicion & { readonly cause: Outlier['cause']; readonly untilMs: number }) | undefined
  ejections: number
  ejectionsWithoutGood: number
  lastEjectedMs: number
  lastGoodMs: number
  verdict: Outlier | undefined
}

/**
 * Finds the outliers in one pool. The class does no I/O: the caller passes in a sample every second,
 * and probes the servers that `listServersToProbe` returns.
 *
 * It never ejects the last server, or more than half of the servers. A server that has only ever
 * returned errors doesn't count toward that half, because the pool loses nothing by ejecting it.
 */
export class Outliers {
  readonly #histories = new Map<string, ServerHistory>()
  #probedPeers: readonly ServerHistory[] = []

  /**
   * Returns the keys of the servers that should be probed now. A probe is a request from the agent that
   * tests whether the server responds at all. If it times out, it is sent again and no result is
   * recorded.
   */
  listServersToProbe(): string[] {
    const isProbed = (history: ServerHistory) =>
      (history.probing ?? history.ejection) !== undefined || this.#probedPeers.includes(history)
    return [...this.#histories].flatMap(([key, history]) => (isProbed(history) ? key : []))
  }

  /**
   * Returns true if the server isn't an outlier and sent a good response within the last
   * `ANSWERING_MS`.
   */
  isAnswering(key: string, nowMs: number): boolean {
    const history = this.#histories.get(key)
    if (history === undefined || history.verdict !== undefined) return false
    return nowMs - history.lastGoodMs < ANSWERING_MS
  }

  /** Returns true if samples without traffic can't change anything, so that they may be skipped. */
  isAtRest(): boolean {
    return this.#histories
      .values()
      .every(
        ({ probing, ejection, verdict, silence, errors }) =>
          (probing ?? ejection ?? verdict ?? silence) === undefined && (errors?.bad ?? 0) < ERRORS_MIN,
      )
  }

  verdictOf(key: string): Outlier | undefined {
    return this.#histories.get(key)?.verdict
  }

  /**
   * Forgets a server that left the pool, because the next server at that address will be a different
   * process.
   */
  forget(key: string): void {
    this.#histories.delete(key)
  }

  /**
   * Records a traffic sample for every server, and updates the verdicts. Servers that aren't in
   * `servers` are forgotten.
   */
  addSamples(servers: readonly SampledServer[], settings: OutlierSettings, nowMs: number): void {
    const keys = new Set(servers.map(({ key }) => key))
    for (const key of this.#histories.keys()) if (!keys.has(key)) this.#histories.delete(key)
    for (const key of keys) if (!this.#histories.has(key)) this.#histories.set(key, newHistory())
    const limits = computeTimeLimits([...this.#histories.values()], settings)
    const all = servers.map(server => ({
      history: this.#histories.get(server.key) as ServerHistory,
      ...server,
    }))
    const total = sumCounts(
      all.filter(({ history }) => !isEjected(history)).map(({ traffic }) => traffic),
    )
    for (const { history, traffic, isChecking = false } of all) {
      const peers = isEjected(history) ? total : subtractCounts(total, sumCounts([traffic]))
      if (traffic.responses > traffic.errors) history.lastGoodMs = nowMs
      updateErrorCounts(history, traffic, peers)
      if (limits.canClientsChoose && history.lastGoodMs === nowMs) clearErrors(history, nowMs)
      trackUnansweredRequests(history, traffic, peers, nowMs)
      const isOverdue =
        history.unanswered > history.presumedLongPolls &&
        nowMs - (history.silence?.sinceMs ?? nowMs) >= limits.probeAfterMs
      if (traffic.responses === 0 && (isOverdue || isChecking)) history.probing ??= { sinceMs: nowMs }
    }
    this.#updateVerdicts(limits, nowMs)
  }

  /**
   * Records the result of a probe. Even a refused connection counts as a response, because it shows
   * that the server isn't hanging.
   */
  recordProbe(key: string, isError: boolean, nowMs: number): void {
    const history = this.#histories.get(key)
    if (history === undefined) return
    history.probing = undefined
    history.presumedLongPolls = history.unanswered
    history.didProbeFail = isError
    if (history.verdict !== undefined) return
    for (const { probing, ejection } of this.#histories.values()) {
      if (probing !== undefined) probing.peerRespondedAtMs ??= nowMs
      if (ejection !== undefined && !isError) ejection.peerRespondedAtMs ??= nowMs
    }
  }

  #updateVerdicts(limits: Limits, nowMs: number): void {
    const all = [...this.#histories.values()]
    const isHealthy = (history: ServerHistory) =>
      history.ejection === undefined &&
      history.errorsInARow < ERRORS_MIN &&
      computeProbeWaitMs(history, nowMs) < limits.probeMs
    const healthyCount = all.filter(isHealthy).length
    const hasGoodServer = all.some(history => isHealthy(history) && hasHadGoodResponse(history))
    const peerCount = all.filter(history => !isEjected(history)).length - 1
    let ejectionsLeft = Math.floor(all.length / 2)
    // At most half of the servers may be ejected. Process those that are already ejected first, so that
    // they stay ejected instead of being displaced by other faulty servers.
    for (const history of all.toSorted((a, b) => Number(isEjected(b)) - Number(isEjected(a)))) {
      const isExemptFromLimit = hasGoodServer && hasOnlyFailed(history, limits)
      const mayEject =
        (isExemptFromLimit || ejectionsLeft > 0) && healthyCount > (isHealthy(history) ? 1 : 0)
      if (history.ejection !== undefined && (!mayEject || isEjectionOver(history, nowMs)))
        endEjection(history, nowMs)
      else if (mayEject)
        history.ejection ??= startEjectionIfWorseThanPeers(history, peerCount, limits, nowMs)
      history.verdict =
        evaluateHang(history, mayEject, limits, nowMs) ?? evaluateTimedEjection(history, nowMs)
      if (isEjected(history) && !isExemptFromLimit) ejectionsLeft--
    }
    const needsPeerProbe = all.some(
      ({ verdict, probing, ejection }) =>
        verdict !== undefined && (ejection ?? probing)?.peerRespondedAtMs === undefined,
    )
    this.#probedPeers = needsPeerProbe ? all.filter(isHealthy).slice(0, PROBED_PEER_COUNT) : []
  }
}

type Limits = ReturnType<typeof computeTimeLimits>

/**
 * Computes the time limits for evaluating a pool's servers. The limits grow with the pool's mean
 * response time.
 */
function computeTimeLimits(
  all: readonly ServerHistory[],
  { checkMs, serverMs, canClientsChoose = false }: OutlierSettings,
) {
  const measured = all.filter(({ meanMs }) => meanMs > 0)
  const meanMs = sumOf(measured, 'meanMs') / Math.max(1, measured.length)
  return {
    probeAfterMs: Math.min(PROBE_AFTER_MS_MAX, Math.floor(meanMs / 1_000) * 1_000),
    probeMs: Math.max(PROBE_MS_MIN, checkMs, Math.min(PROBE_MS_MAX, 2 * meanMs)),
    stallMs: Math.max(PROBE_AFTER_MS_MAX, 3 * meanMs),
    confirmMs: Math.max(CONFIRM_MS_MIN, checkMs, Math.min(serverMs, 3 * meanMs)),
    serverMs,
    canClientsChoose,
  }
}

/**
 * Returns the `hung` verdict for a server that hasn't responded to its probe in time, and undefined
 * otherwise. The resulting ejection ends as soon as the server responds.
 */
function evaluateHang(
  history: ServerHistory,
  mayEject: boolean,
  limits: Limits,
  nowMs: number,
): Outlier | undefined {
  const silentMs = computeProbeWaitMs(history, nowMs)
  if (silentMs < limits.probeMs) return undefined
  if (silentMs < limits.confirmMs)
    return mayEject ? { cause: 'hung', isEjected: true, isConfirmed: false } : undefined
  // Keep the server ejected only if a peer responded to a probe. Otherwise the probe may be waiting for
  // something shared, such as a database, and would hang on every server.
  const peerRespondedAtMs = history.probing?.peerRespondedAtMs
  const isEjected = mayEject && peerRespondedAtMs !== undefined
  const isConfirmed = isEjected
    ? nowMs - peerRespondedAtMs >= CONFIRM_AFTER_PEER_PROBE_MS
    : silentMs >= limits.serverMs
  return { cause: 'hung', isEjected, isConfirmed }
}

function evaluateTimedEjection(history: ServerHistory, nowMs: number): Outlier | undefined {
  const { ejection, ejectionsWithoutGood } = history
  if (ejection === undefined) return undefined
  const hasLasted = nowMs - ejection.sinceMs >= CONFIRM_MS_MIN && failsProbeWhilePeerPasses(history)
  const isConfirmed = hasLasted || ejectionsWithoutGood >= EJECTIONS_TO_CONFIRM
  return { cause: ejection.cause, isEjected: true, isConfirmed }
}

/**
 * Starts and returns an ejection if the server has too many errors or unanswered requests compared with
 * its peers. Returns undefined otherwise.
 */
function startEjectionIfWorseThanPeers(
  history: ServerHistory,
  peerCount: number,
  { stallMs, serverMs, canClientsChoose }: Limits,
  nowMs: number,
): ServerHistory['ejection'] {
  const { errors, silence, presumedLongPolls: excused } = history
  const isFailing = errors !== undefined && isWorseThanPeers(errors, peerCount)
  // A stalled server responds to its probe but not to clients, for example because all of its database
  // connections are stuck.
  const isStalled =
    silence !== undefined &&
    excused > 0 &&
    nowMs - silence.sinceMs >= stallMs &&
    isWorseThanPeers(silence, peerCount)
  if (!isFailing && !isStalled) return undefined
  if (nowMs - history.lastEjectedMs > RETRY_MS) history.ejections = 0
  const forMs = backoffMs(EJECTION, history.ejections)
  history.ejections++
  // If clients can choose their server, a stall doesn't count toward confirming the fault. A malicious
  // client could make a server look stalled by disconnecting before each response.
  if (isFailing || !canClientsChoose) history.ejectionsWithoutGood++
  // Confirm the fault immediately once a stalled server's requests time out. Waiting for more ejections
  // would take a minute for each one, because `leastconn` sends so few requests to a stalled server.
  const hasTimedOut = isStalled && history.errorsInARow > 1 && nowMs - silence.sinceMs >= serverMs
  if (hasTimedOut && !canClientsChoose) history.ejectionsWithoutGood = EJECTIONS_TO_CONFIRM
  history.didProbeFail = false
  return { cause: isFailing ? 'failing' : 'hung', sinceMs: nowMs, untilMs: nowMs + forMs }
}

function isEjectionOver(history: ServerHistory, nowMs: number): boolean {
  const { sinceMs = 0, untilMs = 0 } = history.ejection ?? {}
  return nowMs >= (failsProbeWhilePeerPasses(history) ? sinceMs + RETRY_MS : untilMs)
}

function hasHadGoodResponse({ lastGoodMs }: ServerHistory): boolean {
  return Number.isFinite(lastGoodMs)
}

/**
 * Returns true if the server has returned errors and has never returned a good response. If clients can
 * choose their server, such as with a cookie, a malicious client may have caused the errors. The server
 * must then also fail a probe that another server in the pool passes.
 */
function hasOnlyFailed(history: ServerHistory, { canClientsChoose }: Limits): boolean {
  if (hasHadGoodResponse(history) || history.errorsInARow < ERRORS_MIN) return false
  return !canClientsChoose || failsProbeWhilePeerPasses(history)
}

/** Returns true if the server responded to its probe with an error, while a peer passed its probe. */
function failsProbeWhilePeerPasses({ didProbeFail, ejection }: ServerHistory): boolean {
  return didProbeFail && ejection?.peerRespondedAtMs !== undefined
}

/**
 * Clears a server's errors and ends its ejection. This is called after a good response in pools where
 * clients can choose their server, because a client may have caused the errors on purpose. The ejection
 * continues if the server fails Muster's probe while another server passes it.
 */
function clearErrors(history: ServerHistory, nowMs: number): void {
  history.errors = undefined
  if (history.ejection !== undefined && !failsProbeWhilePeerPasses(history)) endEjection(history, nowMs)
}

/**
 * Ends an ejection and resets the counts of errors and unanswered requests, so that the next ejection
 * requires new evidence.
 */
function endEjection(history: ServerHistory, nowMs: number): void {
  history.ejection = history.errors = history.silence = undefined
  history.errorsInARow = 0
  history.lastEjectedMs = nowMs
}

/**
 * Returns true if, compared with its peers, a server has significantly more bad requests and too few
 * good ones.
 */
function isWorseThanPeers(comparison: Comparison, peerCount: number): boolean {
  const { bad, good, peersGood } = comparison
  if (bad < ERRORS_MIN || peersGood < ERRORS_MIN) return false
  return (
    good <= (GOOD_SHARE_MAX * peersGood) / peerCount && hasSignificantlyHigherFailureRate(comparison)
  )
}

/**
 * Returns true if a server's rate of bad requests exceeds its peers' rate by a statistically
 * significant margin.
 */
export function hasSignificantlyHigherFailureRate({
  bad,
  good,
  peersBad: signed,
  peersGood,
}: Comparison): boolean {
  // `peersBad` can be negative, because it may be computed as requests minus good responses, and some
  // of those responses can belong to requests from before the compared period.
  const peersBad = Math.max(0, signed)
  const serverTotal = bad + good
  const peers = peersBad + peersGood
  const difference = bad / serverTotal - peersBad / peers
  const pooled = (bad + peersBad) / (serverTotal + peers)
  const variance = pooled * (1 - pooled) * (1 / serverTotal + 1 / peers)
  return difference > 0 && difference ** 2 >= Z_SQUARED_MIN * variance
}

function updateErrorCounts(history: ServerHistory, traffic: Traffic, peers: Counts): void {
  const { bad, good } = sumCounts([traffic])
  if (good > 0) history.ejectionsWithoutGood = 0
  if (bad > good) history.errorsInARow += bad
  else if (good > 0) history.errorsInARow = 0
  if (bad > 0) history.errors ??= { bad: 0, good: 0, peersBad: 0, peersGood: 0 }
  const { errors } = history
  if (errors === undefined) return
  const decayFactor = errors.bad > ERRORS_MAX ? 0.5 : 1
  errors.bad = decayFactor * errors.bad + bad
  errors.good = decayFactor * errors.good + good
  errors.peersBad = decayFactor * errors.peersBad + peers.bad
  errors.peersGood = decayFactor * errors.peersGood + peers.good
  if (2 * errors.bad < errors.good) history.errors = undefined
}

function trackUnansweredRequests(
  history: ServerHistory,
  traffic: Traffic,
  peers: Counts,
  nowMs: number,
): void {
  const { requests, responses, open, meanMs } = traffic
  if (meanMs > 0) history.meanMs = meanMs
  history.unanswered += requests
  if (responses > 0) {
    history.unanswered = Math.max(0, Math.min(open, history.unanswered - responses))
    history.presumedLongPolls = Math.min(
      history.presumedLongPolls,
      Math.max(0, history.unanswered - requests),
    )
    history.silence = history.probing = undefined
    return
  }
  // A request still counts as unanswered after its client disconnects, because clients don't wait long
  // for a server that hangs.
  if (history.unanswered === 0) return
  history.silence ??= { sinceMs: nowMs, bad: 0, good: 0, peersBad: 0, peersGood: 0 }
  history.silence.bad += requests
  history.silence.peersBad += peers.requests - peers.good
  history.silence.peersGood += peers.good
}

type Counts = ReturnType<typeof sumCounts>

function sumCounts(all: readonly Traffic[]) {
  const errors = sumOf(all, 'errors')
  return {
    requests: sumOf(all, 'requests'),
    bad: errors + sumOf(all, 'broken'),
    good: sumOf(all, 'responses') - errors,
  }
}

function subtractCounts(all: Counts, part: Counts): Counts {
  return { requests: all.requests - part.requests, bad: all.bad - part.bad, good: all.good - part.good }
}

function computeProbeWaitMs({ probing }: ServerHistory, nowMs: number): number {
  return probing === undefined ? 0 : nowMs - probing.sinceMs
}

function isEjected({ verdict }: ServerHistory): boolean {
  return verdict?.isEjected === true
}

function newHistory(): ServerHistory {
  return {
    meanMs: 0,
    unanswered: 0,
    presumedLongPolls: 0,
    silence: undefined,
    probing: undefined,
    didProbeFail: false,
    errors: undefined,
    errorsInARow: 0,
    ejection: undefined,
    ejections: 0,
    ejectionsWithoutGood: 0,
    lastEjectedMs: Number.NEGATIVE_INFINITY,
    lastGoodMs: Number.NEGATIVE_INFINITY,
    verdict: undefined,
  }
}
