import type { Receipt, ServerStatistics } from '../../haproxy/index.ts'

type Traffic = ServerStatistics['traffic']

/**
 * Counts the traffic of servers since their last start. HAProxy itself counts since its last reload,
 * so that its numbers include the errors of versions that are gone.
 */
export class TrafficCounts {
  /** HAProxy's numbers when the present server came, by `backend/server`. */
  readonly #atStart = new Map<string, Traffic>()

  /** @param statistics HAProxy's numbers after the change */
  recordStarts({ method, changes }: Receipt, statistics: readonly ServerStatistics[]): void {
    if (method === 'reload') return this.#atStart.clear() // HAProxy counts from 0
    const started = new Set(
      changes.filter(change => change.before === null).map(change => change.address),
    )
    for (const row of statistics)
      if (started.has(row.address ?? '')) this.#atStart.set(keyOf(row), row.traffic)
  }

  sinceStart(server: ServerStatistics): ServerStatistics {
    const { traffic } = server
    const before = this.#atStart.get(keyOf(server))
    if (before === undefined || before.requests > traffic.requests) return server // HAProxy is new
    const count = (name: 'requests' | 'errors5xx' | 'connectErrors' | 'responseErrors') =>
      Math.max(0, traffic[name] - before[name])
    return {
      ...server,
      traffic: {
        ...traffic,
        requests: count('requests'),
        errors5xx: count('errors5xx'),
        connectErrors: count('connectErrors'),
        responseErrors: count('responseErrors'),
      },
    }
  }
}

function keyOf({ backend, server }: ServerStatistics): string {
  return `${backend}/${server}`
}
