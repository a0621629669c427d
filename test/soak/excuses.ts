/** The failures that Muster cannot prevent, and how many of each kind a soak may have (docs/decisions/0056). Pure. */
import type { Act, History } from './history.ts'

/** The faults that take a host away from the others. */
export const CUTS: readonly Act['kind'][] = ['power-loss', 'split', 'freeze']

/** Each excuse, with the number of failures that it may explain in a history. */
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
  // The operator repeats a failed command once, when no fault is active.
  'command hit by a fault': ({ acts }) => Math.floor(acts.filter(mustSucceed).length / 2),
} satisfies Record<string, (history: History) => number>

export type Excuse = keyof typeof BUDGETS

/** True for an operator's command, unless it deploys a bad version. */
export function mustSucceed({ status, version = '' }: Act): boolean {
  return status !== undefined && !version.includes('-')
}

/** True for the deploy of a version that answers 500. */
export function answersErrors({ version = '' }: Act): boolean {
  return version.endsWith('-errors')
}

/** Returns the requests of so many seconds for each act, at the mean rate during that act. So a surge raises a budget. */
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
