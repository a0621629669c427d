/** Handles `GET /internal/facts`, which other agents call to get this host's facts. */
import type { Handlers } from '../../../cluster/api/index.ts'
import type { SharedAlert } from '../responses.ts'
import type { ServiceReason, ServiceStatus } from '../../../host/supervisor/index.ts'
import { isSharedWithOtherHosts, toSharedAlert } from '../alerts/alert.ts'
import { listRaisedAlerts } from '../alerts/alerts.ts'
import { isServiceHealthy } from '../alerts/facts.ts'
import { collectFacts } from './collect.ts'
import { listHashedEnvironments, collectLocalFacts } from './local-facts.ts'
import type { Sources } from './sources.ts'

/** The timeout of the probes that an agent runs before it responds. */
const PROBE_MS = 600
/**
 * The maximum number of requests that can run probes at the same time. Further requests get a response
 * without probe results.
 */
const PROBING_MAX = 4
/** The maximum list lengths that the `HostFacts` schema accepts. */
const LISTED_MAX = { services: 200, servers: 200, pools: 2_000 }
/** The maximum number of alerts that an agent sends to another agent. */
export const SHARED_ALERTS_MAX = 100

export function createFactsHandler(allSources: Sources): Handlers['GET /internal/facts'] {
  let probing = 0
  return async ({ what, probe }, { isRestricted }) => {
    const sources =
      isRestricted === true
        ? { ...allSources, services: () => allSources.services().map(withoutOutput) }
        : allSources
    // Don't run probes for callers that aren't allowed to read logs, because the response to a probe
    // can contain a stack trace.
    const mayProbe = probe === true && isRestricted !== true && probing < PROBING_MAX
    if (mayProbe) probing++
    // A load balancer only reports its servers if the request has a search term.
    const sourcesToRead = what === undefined ? { ...sources, balancer: undefined } : sources
    const { services, servers, pools } = await collectLocalFacts(
      sourcesToRead,
      mayProbe ? PROBE_MS : 0,
      what,
    ).finally(() => {
      if (mayProbe) probing--
    })
    const alerts =
      sources.balancer === undefined && what === undefined
        ? await collectSharedAlerts(sources, isRestricted)
        : []
    // Parsing drops the fields that only this agent needs.
    return (await import('../responses.ts')).HostFacts.parse({
      services: takeUnhealthyFirst(services, isServiceHealthy, LISTED_MAX.services).map(service => ({
        ...service,
        lines: undefined,
      })),
      servers: takeUnhealthyFirst(servers, ({ state }) => state === 'ready', LISTED_MAX.servers),
      pools: pools.slice(0, LISTED_MAX.pools),
      environments:
        isRestricted === true ? [] : listHashedEnvironments(sources).slice(0, LISTED_MAX.services),
      sinks: sources.ownSinks(),
      alerts,
    })
  }
}

function withoutOutput(service: ServiceStatus): ServiceStatus {
  const withoutLine = (given: ServiceReason) => {
    const { line: _, ...reason } = given
    return reason as ServiceReason
  }
  const { reason, failure } = service
  return {
    ...service,
    lastLines: [],
    findLoggedError: undefined,
    reason: reason && withoutLine(reason),
    failure: failure && { ...failure, lines: [], reason: withoutLine(failure.reason) },
  }
}

async function collectSharedAlerts(sources: Sources, isRestricted?: boolean): Promise<SharedAlert[]> {
  const facts = await collectFacts(sources, undefined, { isQuick: true })
  const alerts = listRaisedAlerts(facts).filter(isSharedWithOtherHosts).slice(0, SHARED_ALERTS_MAX)
  return alerts.map(alert => toSharedAlert(alert, facts.nowMs, isRestricted))
}

function takeUnhealthyFirst<T>(all: readonly T[], isGood: (item: T) => boolean, countMax: number): T[] {
  return all.toSorted((a, b) => Number(isGood(a)) - Number(isGood(b))).slice(0, countMax)
}
