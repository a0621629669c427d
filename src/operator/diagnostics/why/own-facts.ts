/** Handles `GET /internal/facts`, which other agents call to get this host's facts. */
import type { Handlers } from '../../../cluster/api/index.ts'
import type { SharedAlert } from '../responses.ts'
import type { ServiceReason, ServiceStatus } from '../../../host/supervisor/index.ts'
import { isShared, toShared } from '../alerts/alert.ts'
import { raisedAlerts } from '../alerts/alerts.ts'
import { isWell } from '../alerts/facts.ts'
import { collectFacts } from './collect.ts'
import { environmentsOf, localFacts } from './local-facts.ts'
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

export function answerFacts(all: Sources): Handlers['GET /internal/facts'] {
  let probing = 0
  return async ({ what, probe }, { isRestricted }) => {
    const sources =
      isRestricted === true ? { ...all, services: () => all.services().map(withoutOutput) } : all
    // Don't run probes for restricted callers, because the response to a probe can contain a stack
    // trace.
    const mayProbe = probe === true && isRestricted !== true && probing < PROBING_MAX
    if (mayProbe) probing++
    // A load balancer only reports its servers if the request has a search term.
    const asked = what === undefined ? { ...sources, balancer: undefined } : sources
    const { services, servers, pools } = await localFacts(asked, mayProbe ? PROBE_MS : 0, what).finally(
      () => {
        if (mayProbe) probing--
      },
    )
    const alerts =
      sources.balancer === undefined && what === undefined
        ? await sharedAlerts(sources, isRestricted)
        : []
    // Parsing drops the fields that only this agent needs.
    return (await import('../responses.ts')).HostFacts.parse({
      services: wellLast(services, isWell, LISTED_MAX.services).map(service => ({
        ...service,
        lines: undefined,
      })),
      servers: wellLast(servers, ({ state }) => state === 'ready', LISTED_MAX.servers),
      pools: pools.slice(0, LISTED_MAX.pools),
      environments: isRestricted === true ? [] : environmentsOf(sources).slice(0, LISTED_MAX.services),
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

async function sharedAlerts(sources: Sources, isRestricted?: boolean): Promise<SharedAlert[]> {
  const facts = await collectFacts(sources, undefined, { isQuick: true })
  const alerts = raisedAlerts(facts).filter(isShared).slice(0, SHARED_ALERTS_MAX)
  return alerts.map(alert => toShared(alert, facts.nowMs, isRestricted))
}

function wellLast<T>(all: readonly T[], isGood: (item: T) => boolean, countMax: number): T[] {
  return all.toSorted((a, b) => Number(isGood(a)) - Number(isGood(b))).slice(0, countMax)
}
