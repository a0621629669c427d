/**
 * Decides what the result of a probe proves. A response counts only if one of the cluster's own load
 * balancers logged the request.
 */
import { type Clock, sleep } from '../../base/tools/index.ts'
import type { ProbeLog } from './responses.ts'

/** The result of requesting a site from one of the IP addresses that its domain resolves to. */
export interface Probe {
  readonly url: string
  readonly ip?: string | undefined
  /**
   * What the probe shows about the site:
   * - `good`: the request reached the cluster and didn't fail, although a password or an allow list may
   *   have refused it.
   * - `bad`: every user would see an error.
   * - `elsewhere`: a server outside the cluster responded.
   * - `blocked`: no connection could be made. A firewall may still let other users in.
   * - `unclear`: the probe proves nothing, for example because a CDN refused it or DNS didn't respond.
   * - `skipped`: the address is an IPv6 address, and the sender has no IPv6 connectivity.
   */
  readonly outcome: 'good' | 'bad' | 'elsewhere' | 'blocked' | 'unclear' | 'skipped'
  /** A short description of the result, such as `200 OK` or `no connection in 5 s`. */
  readonly result: string
  /**
   * The HTTP status of the last response. Undefined if the request wasn't meant for an application
   * server, or if there was no response.
   */
  readonly status?: number | undefined
  /**
   * The strings by which the probe can be found in an access log. They are present only if the probe
   * got a response, and `verifyProbesAgainstLogs` removes them.
   */
  readonly marks?: readonly string[] | undefined
  /**
   * True if the page's headers say that a cache stored it. The page then only counts if its request ID,
   * the second of the `marks`, was logged. `verifyProbesAgainstLogs` removes this field.
   */
  readonly isCached?: boolean
  /** True if the TLS handshake failed, so that no request was sent. */
  readonly isTlsFailure?: boolean
  /** True if one of the cluster's load balancers logged the request. */
  readonly isOurs?: boolean
}

/**
 * Asks every load balancer which of the `marks` (strings that identify probe requests) appear in its
 * access log. The result has one entry per load balancer, which is undefined if it doesn't respond.
 */
export type AskForLogs = (marks: readonly string[]) => Promise<readonly (ProbeLog | undefined)[]>

interface JudgeOptions {
  readonly ask: AskForLogs
  readonly clock: Clock
  /** True if the sender is already known to have IPv6 connectivity. */
  readonly hasIpv6?: boolean
}

/**
 * The pauses before each attempt to find the probes in the access logs. Retries are needed because
 * HAProxy logs a request slightly after sending the response.
 */
const LOG_PAUSES_MS = [0, 300, 1_200]

/**
 * Verifies the results of `probeSite` against the load balancers' access logs, and corrects their
 * outcomes. A probe is found in a log by searching for the strings in its `marks` field.
 * @returns The probes without their `marks`, and the IP addresses of the load balancers.
 */
export async function verifyProbesAgainstLogs(
  probes: readonly Probe[],
  { ask, clock, hasIpv6 = false }: JudgeOptions,
): Promise<{ probes: Probe[]; ownIps: string[] }> {
  const seen = new Set<string>()
  const isSeen = ({ marks = [] }: Probe) => marks.some(mark => seen.has(mark))
  const isPageStale = ({ isCached, marks = [] }: Probe) =>
    isCached === true && !seen.has(marks[1] ?? '')
  let logs: Awaited<ReturnType<AskForLogs>> = []
  for (const pauseMs of LOG_PAUSES_MS) {
    const missing = probes.flatMap(probe =>
      isSeen(probe) && !isPageStale(probe) ? [] : (probe.marks ?? []),
    )
    if (pauseMs > 0 && missing.length === 0) break
    if (pauseMs > 0) await sleep(clock, pauseMs)
    logs = await ask(missing)
    for (const mark of logs.flatMap(log => log?.seen ?? [])) seen.add(mark)
  }
  const haveAllAnswered = logs.length > 0 && logs.every(log => log !== undefined)
  const isComplete = haveAllAnswered && logs.every(log => log?.isComplete)
  const ownIps = logs.flatMap(log => log?.ips ?? [])
  const judged = probes.map(probe =>
    applyLogEvidence(probe, { isSeen: isSeen(probe), isPageStale: isPageStale(probe), isComplete }),
  )
  if (hasIpv6 || probes.some(probe => isIpv6(probe) && probe.marks)) return { probes: judged, ownIps }
  const knownIps = haveAllAnswered ? ownIps : []
  return { probes: judged.map(probe => inferIpv6Outcome(probe, judged, knownIps)), ownIps }
}

function applyLogEvidence(
  marked: Probe,
  { isSeen, isPageStale, isComplete }: Record<'isSeen' | 'isPageStale' | 'isComplete', boolean>,
): Probe {
  const { marks, isCached: _, ...probe } = marked
  if (isSeen && isPageStale && probe.outcome === 'good') {
    const result = `${probe.result}, but from a cache, so the application was not asked`
    return { ...probe, outcome: 'unclear', result, isOurs: true }
  }
  if (isSeen) return { ...probe, isOurs: true }
  if (marks === undefined || probe.outcome !== 'good') return probe
  const { status = 200, result } = probe
  if (!isComplete)
    return {
      ...probe,
      outcome: 'unclear',
      result: `${result}, but not verified, because a load balancer is not responding or is not writing an access log`,
    }
  // The response came from a server outside the cluster. If it is a redirect or a refusal, it doesn't
  // prove that the domain points to the wrong place, because a CDN or proxy in front of the load
  // balancers may turn a probe away and still let users through.
  const isConclusive = status < 300 || status === 404
  return {
    ...probe,
    outcome: isConclusive ? 'elsewhere' : 'unclear',
    result: `${result}, but from a server that is not one of the load balancers`,
  }
}

/**
 * Judges a probe of an IPv6 address when the sender has no IPv6 connectivity. If the site's IPv4
 * address belongs to a load balancer, there is no CDN in front of it, so the IPv6 address must belong
 * to a load balancer too. Other probes are returned unchanged.
 */
function inferIpv6Outcome(probe: Probe, all: readonly Probe[], ownIps: readonly string[]): Probe {
  const others = all.filter(other => other.url === probe.url && !isIpv6(other))
  if (!isIpv6(probe) || others.length === 0) return probe
  const isDirect = others.some(({ ip = '' }) => ownIps.includes(ip))
  return isDirect && !ownIps.includes(probe.ip ?? '')
    ? { ...probe, outcome: 'elsewhere', result: 'no load balancer has the address in this AAAA record' }
    : { ...probe, outcome: 'skipped', result: 'not tried, because this host has no IPv6 connectivity' }
}

function isIpv6({ ip }: Probe): boolean {
  return ip?.includes(':') === true
}
