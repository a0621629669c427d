/** Decides what a probe proves. A response counts only if one of our own load balancers has logged the request. */
import { type Clock, sleep } from '../../base/tools/index.ts'
import type { ProbeLog } from './responses.ts'

/** One request for a site, to one of the addresses of its name. */
export interface Probe {
  readonly url: string
  readonly ip?: string | undefined
  /**
   * - `good`: it reached us, and didn't fail. A password or an allow list may have refused it.
   * - `bad`: every user would see an error.
   * - `elsewhere`: another server answered it.
   * - `blocked`: there was no connection. A firewall may let other users in.
   * - `unclear`: it proves nothing, for example because a CDN refused it, or because DNS didn't answer.
   * - `skipped`: the address is an IPv6 address, and the sender has no IPv6.
   */
  readonly outcome: 'good' | 'bad' | 'elsewhere' | 'blocked' | 'unclear' | 'skipped'
  /** Such as `200 OK`, or `no connection in 5 s`. */
  readonly result: string
  /** The last status. Undefined if no server was asked, or if there was no response. */
  readonly status?: number | undefined
  /** Until it is judged, a probe with a response has the texts by which an access log would show it. */
  readonly marks?: readonly string[] | undefined
  /** True if one of our load balancers has logged it. */
  readonly isOurs?: boolean
}

/** Asks each load balancer which marks it has logged. It gives undefined for one that doesn't answer. */
export type AskForLogs = (marks: readonly string[]) => Promise<readonly (ProbeLog | undefined)[]>

interface JudgeOptions {
  readonly ask: AskForLogs
  readonly clock: Clock
  /** True if something else has shown that the sender has IPv6. */
  readonly hasIpv6?: boolean
}

/** HAProxy logs a request a moment after it has sent the response. */
const LOG_PAUSES_MS = [0, 300, 1_200]

/**
 * Judges the results of `probeSite` by the access logs.
 * @returns the probes without their marks, and the addresses of the load balancers
 */
export async function judgeProbes(
  probes: readonly Probe[],
  { ask, clock, hasIpv6 = false }: JudgeOptions,
): Promise<{ probes: Probe[]; ownIps: string[] }> {
  const seen = new Set<string>()
  const isSeen = ({ marks = [] }: Probe) => marks.some(mark => seen.has(mark))
  let logs: Awaited<ReturnType<AskForLogs>> = []
  for (const pauseMs of LOG_PAUSES_MS) {
    const missing = probes.flatMap(probe => (isSeen(probe) ? [] : (probe.marks ?? [])))
    if (pauseMs > 0 && missing.length === 0) break
    if (pauseMs > 0) await sleep(clock, pauseMs)
    logs = await ask(missing)
    for (const mark of logs.flatMap(log => log?.seen ?? [])) seen.add(mark)
  }
  const haveAllAnswered = logs.length > 0 && logs.every(log => log !== undefined)
  const isComplete = haveAllAnswered && logs.every(log => log?.isComplete)
  const ownIps = logs.flatMap(log => log?.ips ?? [])
  const judged = probes.map(probe => withProof(probe, isSeen(probe), isComplete))
  if (hasIpv6 || probes.some(probe => isIpv6(probe) && probe.marks)) return { probes: judged, ownIps }
  const knownIps = haveAllAnswered ? ownIps : []
  return { probes: judged.map(probe => withoutIpv6(probe, judged, knownIps)), ownIps }
}

function withProof({ marks, ...probe }: Probe, isSeen: boolean, isComplete: boolean): Probe {
  if (isSeen) return { ...probe, isOurs: true }
  if (marks === undefined || probe.outcome !== 'good') return probe
  const { status = 200, result } = probe
  if (!isComplete)
    return {
      ...probe,
      outcome: 'unclear',
      result: `${result}, but not verified, because a load balancer is not responding or has no access log`,
    }
  // A CDN or a proxy can redirect or refuse a probe, and still let users through.
  const isAnswer = status < 300 || status === 404
  return {
    ...probe,
    outcome: isAnswer ? 'elsewhere' : 'unclear',
    result: `${result}, but from a server that is not one of the load balancers`,
  }
}

/**
 * Judges an IPv6 address without a connection. If the IPv4 address is a load balancer's own, there is no CDN, and so
 * the IPv6 address must be a load balancer's too.
 */
function withoutIpv6(probe: Probe, all: readonly Probe[], ownIps: readonly string[]): Probe {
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
