/**
 * Defines the *excuses*: the kinds of failure that Muster cannot prevent, and how many of each kind a
 * soak test may have (docs/decisions/0056). Does no I/O.
 */
import type { Act, History } from './history.ts'

/** The faults that cut a host off from the other hosts. */
export const CUTS: readonly Act['kind'][] = ['power-loss', 'split', 'freeze']

/** For each excuse, computes the maximum number of failures that it may explain in a history. */
export const BUDGETS = {
  'two holders of the address': history => trafficAt(onBalancers(history, ['split']), 5, history),
  'open at a clock step': history => trafficAt(onBalancers(history, ['clock-jump']), 1, history),
  'open on a failed balancer': history => trafficAt(onBalancers(history, CUTS), 2, history),
  'answered by a bad version': history => trafficAt(history.acts.filter(answersErrors), 5, history),
  'taken by a frozen or hung server': history =>
    trafficAt(onServers(history, ['freeze', 'hang']), 3, history),
  'POST open on a failed server': history =>
    trafficAt(ofKinds(history, [...CUTS, 'hang']), 0.5, history),
  'GET on two failed servers': history => trafficAt(ofKinds(history, ['hang']), 0.5, history),
  'log line at a power loss': history => trafficAt(ofKinds(history, ['power-loss']), 5, history),
  'log line on a full disk': history => trafficAt(ofKinds(history, ['full-disk']), 15, history),
  'log line dropped by HAProxy': ({ requests }) => Math.ceil(requests.length / 1_000),
  'scheduled run missed or doubled': ({ minutes }) => Math.ceil(minutes / 4),
  // The operator retries a failed command once, when no fault is active, so at most half may fail.
  'command hit by a fault': ({ acts }) => Math.floor(acts.filter(mustSucceed).length / 2),
} satisfies Record<string, (history: History) => number>

export type Excuse = keyof typeof BUDGETS

/** True if the act is an operator's command, unless the command deploys a deliberately bad version. */
export function mustSucceed({ status, version = '' }: Act): boolean {
  return status !== undefined && !version.includes('-')
}

/** True if the act deploys a version that responds with status 500. */
export function answersErrors({ version = '' }: Act): boolean {
  return version.endsWith('-errors')
}

/**
 * Returns the number of requests in `seconds` seconds of traffic per act, at the average request rate
 * during that act. A traffic surge therefore raises the budget.
 */
function trafficAt(acts: readonly Act[], seconds: number, { requests }: History): number {
  const rates = acts.map(
    ({ startMs, endMs }) =>
      requests.filter(request => request.startMs >= startMs && request.startMs <= endMs).length /
      Math.max(1, (endMs - startMs) / 1_000),
  )
  return Math.ceil(seconds * rates.reduce((sum, rate) => sum + rate, 0))
}

function ofKinds({ acts }: History, kinds: readonly Act['kind'][]): Act[] {
  return acts.filter(({ kind }) => kinds.includes(kind))
}

function onBalancers(history: History, kinds: readonly Act['kind'][]): Act[] {
  return ofKinds(history, kinds).filter(({ hosts }) =>
    hosts.some(host => history.balancers.includes(host)),
  )
}

function onServers(history: History, kinds: readonly Act['kind'][]): Act[] {
  return ofKinds(history, kinds).filter(({ hosts }) =>
    hosts.some(host => !history.balancers.includes(host)),
  )
}
