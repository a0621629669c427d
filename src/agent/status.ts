import type { AgentStatus, BalancerReport, ServerReport, ServiceReport } from '../cluster/api/index.ts'
import { formatAddress, VERSION } from '../base/tools/index.ts'
import { toMemberName } from '../balancer/pool/index.ts'
import type { Serf } from '../gossip/serf/index.ts'
import type { ServiceStatus, Supervisor } from '../host/supervisor/index.ts'
import type { Applications } from '../replicas/applications/index.ts'
import { EMPTY_RELEASE } from '../replicas/applications/schema.ts'
import type { Cron } from '../replicas/cron/index.ts'
import type { BalancerWiring } from './balancer/balancer-wiring.ts'
import { createHaproxyProcess } from './balancer/haproxy-process.ts'
import { readOpenRequests } from './balancer/open-requests.ts'
import { toCertificateReport } from './certificates/report.ts'
import {
  buildQuickReport,
  findRecentFailure,
  findReplacementReason,
  type Sources,
  toSentence,
} from '../operator/diagnostics/index.ts'

interface StatusDeps {
  readonly node: string
  readonly pid: number
  readonly serf: Serf
  readonly supervisor: Supervisor
  readonly balancing: BalancerWiring | undefined
  readonly sources: Sources
  readonly applications: Pick<Applications, 'reports'>
  readonly schedules: Pick<Cron, 'reports'>
}

/** Builds the response to `GET /v1/status`. */
export async function buildAgentStatus(deps: StatusDeps): Promise<AgentStatus> {
  const { node, pid, serf, supervisor, balancing, sources } = deps
  const { alerts, missing, scale } = await buildQuickReport(sources)
  const members = { alive: 0, leaving: 0, left: 0, failed: 0 }
  // The status `none` only occurs in the wire protocol, so no listed member actually has it.
  for (const { status } of serf.members()) if (status !== 'none') members[status]++
  const services = supervisor
    .services()
    .map(service => buildServiceReport(service, sources.clock.wallMs()))
  const certificates = sources.certificates().map(toCertificateReport)
  const balancer = balancing && {
    ...(await buildBalancerReport(balancing, supervisor, missing)),
    certificates,
  }
  const scaled = supervisor
    .configuredServices('configuration')
    .filter(({ scale }) => scale !== undefined)
  const templates = scaled.length === 0 ? undefined : scaled.map(({ name, pool }) => ({ name, pool }))
  const addresses = sources.addresses()
  const sinks = sources.sinks()
  const schedules = deps.schedules.reports()
  const applications = deps.applications
    .reports()
    .filter(
      ({ complete: [active], lease }) => lease ?? (active && !active.release.startsWith(EMPTY_RELEASE)),
    )
  return {
    node,
    pid,
    version: VERSION,
    members,
    services,
    templates,
    applications: applications.length === 0 ? undefined : applications,
    scale,
    schedules: schedules.length === 0 ? undefined : schedules,
    alerts,
    balancer,
    addresses: addresses.length === 0 ? undefined : addresses,
    sinks: sinks.length === 0 ? undefined : sinks,
  }
}

/**
 * Builds the status report of a service. `why` holds the reason as a code with fields, and `reason`
 * holds the same reason as a sentence.
 */
function buildServiceReport(service: ServiceStatus, nowMs: number): ServiceReport {
  const { name, state, pid, restarts, endpoint, spec, difference } = service
  // If the supervisor gives no reason, report the first that applies: excessive memory use, a
  // replacement, an outdated configuration or a recent crash.
  const outdated = difference && ({ code: `service-${difference}` } as const)
  const replacement = findReplacementReason(service, Math.max(0, nowMs - service.since))
  const tooLarge = service.tooLarge && ({ code: 'service-too-large', ...service.tooLarge } as const)
  const why = service.reason ?? tooLarge ?? replacement ?? outdated ?? findRecentCrash(service, nowMs)
  const reason = why && toSentence(why)
  return {
    name,
    state,
    restarts,
    pid,
    pool: endpoint?.pool,
    port: spec.port,
    ...(spec.hasAutoPort === true && { hasAutoPort: true }),
    reason,
    why,
  }
}

function findRecentCrash(service: ServiceStatus, nowMs: number) {
  const agoMs = Math.max(0, nowMs - service.since)
  const failure = findRecentFailure(service, agoMs)
  if (service.state !== 'ready' || failure === undefined) return undefined
  return { code: 'service-restarted', agoMs, failure: toSentence(failure.reason) } as const
}

/**
 * Builds the load balancer's section of the status.
 * @param missing The servers that aren't in HAProxy because their services aren't ready.
 */
async function buildBalancerReport(
  balancing: BalancerWiring,
  supervisor: Supervisor,
  missing: readonly { readonly pool: string; readonly server: ServerReport }[],
): Promise<BalancerReport> {
  const {
    haproxy,
    problem,
    reloads,
    pools,
    refused,
    detections,
    drifts,
    missingSettings,
    lacksAccessLog,
  } = balancing.status()
  const labeledServers = balancing.labeledServers()
  const openRequests = await readOpenRequests(balancing)
  return {
    haproxy: {
      pid: createHaproxyProcess(supervisor).status().pid,
      version: haproxy.version,
      state: problem === undefined ? haproxy.state : `${haproxy.state}: ${problem.message}`,
      reloads,
      oldWorkers: haproxy.oldWorkers,
    },
    lacksAccessLog,
    pools: pools.map(pool => ({
      name: pool.name,
      title: balancing.poolTitles().get(pool.name),
      isUnused: balancing.unusedPools().includes(pool.name) || undefined,
      retries: pool.retries,
      waiting: pool.waiting,
      staticServers: [...pool.staticServers],
      servers: [
        ...pool.servers.map(({ name, ip, port, state, reason: why, slot, source }) => ({
          name,
          container: labeledServers.find(
            labeled => labeled.pool === pool.name && labeled.address === formatAddress({ ip, port }),
          )?.container,
          address: formatAddress({ ip, port }),
          state,
          reason: toSentence(why),
          sessions: openRequests?.(pool.name, formatAddress({ ip, port })),
          slot,
          source,
          why,
          // Unlike `name`, `id` always includes the port, even if the member has only one server in the
          // pool.
          id: `${pool.name}/${toMemberName({ name, port })}:${port}`,
        })),
        ...missing
          .filter(absent => absent.pool === pool.name)
          .map(({ server }) => server)
          // Avoid duplicates: a missing server may have been added to the pool while the members were
          // being queried.
          .filter(({ address }) => !pool.servers.some(server => formatAddress(server) === address)),
      ],
    })),
    refused,
    detections: detections.map(toSentence),
    drifts: drifts.map(drift => `${drift.what} was changed outside Muster: ${toSentence(drift)}`),
    advice: missingSettings.map(toSentence),
  }
}
