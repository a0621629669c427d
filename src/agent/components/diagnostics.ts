import { poll } from '../../base/tools/index.ts'
import { formatPrometheusMetrics } from '../../cluster/api/server.ts'
import { checkQueryDelivery } from '../../cluster/node/index.ts'
import type { AgentConfig } from '../../config/index.ts'
import { type Applications, readRelease } from '../../replicas/applications/index.ts'
import type { Backups } from '../../replicas/backups/index.ts'
import type { ReportedDeploys } from '../../replicas/rollout/index.ts'
import type { Cron } from '../../replicas/cron/index.ts'
import {
  createFactsHandler,
  askForSummary,
  loadTrafficMetrics,
  loadReport,
  loadStandIn,
  OtherAgents,
  buildScaleList,
  SinkMonitor,
  type Sources,
  buildWhyReport,
} from '../../operator/diagnostics/index.ts'
import { askBalancersForVirtualIps, type OperatorDrains } from '../../balancer/drain/index.ts'
import { askBalancersForCounts } from '../../balancer/metrics/index.ts'
import { listLabeledServerStatuses } from '../../balancer/routes/index.ts'
import { type Overview, findReplicasOrThrow } from '../../replicas/autoscaler/index.ts'
import type { ContainerWatcher } from '../../balancer/providers/index.ts'
import type { SharedAddresses } from '../../balancer/vip/index.ts'
import { trafficTakeoverText } from '../../balancer/vip/sentences.ts'
import type { ConfigManager } from '../apply/config-manager.ts'
import { readHistory } from '../event-log/event-log-api.ts'
import { buildAgentStatus } from '../status.ts'
import { findFrontendPorts } from './applications.ts'
import type { BalancerParts } from './balancer.ts'
import type { NodeContext } from './context.ts'
import type { LogShipping } from './log-shipping.ts'

interface DiagnosedParts extends BalancerParts {
  readonly addresses: SharedAddresses | undefined
  readonly applications: Applications
  readonly backups: Backups
  readonly configuring: ConfigManager
  readonly containers: ContainerWatcher | undefined
  readonly drains: OperatorDrains
  readonly deploys: ReportedDeploys
  readonly overview: Overview
  readonly schedules: Cron
  readonly shipping: LogShipping
}

/**
 * Adds the API behind `muster status`, `muster why` and `muster history`. On a load balancer, also
 * starts maintaining the dashboard's report.
 */
export async function startDiagnostics(node: NodeContext, parts: DiagnosedParts): Promise<void> {
  const { eventLog, components } = node
  const others = new OtherAgents(node)
  const sinks = new SinkMonitor({ ...node, others, own: () => parts.shipping.status() })
  let report: Awaited<ReturnType<typeof startReporter>>
  const sources: Sources = {
    ...createDiagnosticSources(node, parts),
    others,
    sinks: () => sinks.reports(),
    ownSinks: () => sinks.sharedStatuses(),
    reported: () => report?.reporter.otherBalancerAlerts() ?? [],
    sinceOf: id => report?.reporter.getAlertStartMs(id),
  }
  report = await startReporter(node, parts, sources)
  const { reporter, traffic } = report ?? {}
  if (report === undefined) startFallbackNotifier(node, sources, () => parts.configuring.active)
  const askForMetrics = async () => {
    const query = { range: '10m' } as const
    if (traffic !== undefined) return await traffic.fetchMetrics(query)
    const [{ combineBalancerMetrics: allMetricsOf }, counts] = await Promise.all([
      loadTrafficMetrics(),
      askBalancersForCounts(node, query),
    ])
    return allMetricsOf(query, node.clock.wallMs(), counts)
  }
  components.add({
    api: {
      'GET /v1/summary': () => reporter?.summary() ?? askForSummary(node),
      'GET /internal/facts': createFactsHandler(sources),
      'GET /v1/status': () => buildAgentStatus({ ...node, ...parts, sources }),
      'GET /v1/history': request => readHistory(eventLog, request, reporter?.past),
      'GET /v1/scale': async ({ service }) => {
        const all = await parts.overview.fetchReplicas(service)
        return await buildScaleList(
          sources,
          service === undefined ? all : [findReplicasOrThrow(all, service, node)],
        )
      },
      'GET /v1/why': ({ what }) => buildWhyReport(sources, what, askForMetrics),
    },
    alerts: () => sinks.alerts(),
  })
}

/**
 * Runs the `notify` command on a host that isn't a load balancer. The code is only loaded once `notify`
 * is set, because most hosts don't use it.
 */
function startFallbackNotifier(node: NodeContext, sources: Sources, config: () => AgentConfig): void {
  const command = () => config().notify
  node.scope.run(async signal => {
    if (!(await poll(async () => command(), { pauseMs: 1_000, clock: node.clock, signal }))) return
    const { runFallbackNotifier: standIn } = await loadStandIn()
    await standIn(
      {
        ...node,
        sources,
        command,
        secrets: () => config().secrets,
        commandSecrets: () => config().notifySecrets,
      },
      signal,
    )
  })
}

function createDiagnosticSources(node: NodeContext, parts: DiagnosedParts) {
  const { config, clock, log, serf, keyring, eventLog, supervisor, components } = node
  const { balancing, configuring, drains } = parts
  return {
    clock,
    log,
    serf,
    eventLog,
    balancer: balancing,
    containers: () =>
      balancing?.labeledServers() ??
      listLabeledServerStatuses({
        member: node.node,
        isAlive: true,
        containers: parts.containers?.containers(true) ?? [],
      }),
    addresses: () => parts.addresses?.status() ?? [],
    askForAddresses: async () =>
      (await askBalancersForVirtualIps(serf, node.peers).catch(() => undefined))?.addresses ?? [],
    overview: parts.overview,
    undeployed: () =>
      parts.applications.reports().flatMap(({ name, complete }) => (complete.length === 0 ? name : [])),
    schedules: () => parts.schedules.reports(),
    hasJoinList: config.cluster.join.length > 0,
    services: () => supervisor.services(),
    raised: () => components.alerts(),
    certificates: parts.certificateMessages,
    // The load balancers can't be asked for their drains once gossip has shut down.
    drains: async () => (serf.state() === 'shutdown' ? [] : (await drains.list()).drains),
    slowChecks: () => checkQueryDelivery(serf),
    fileProblem: () => configuring.findFileProblem(),
    keyAlerts: () => configuring.keyAlerts(keyring?.primary),
  }
}

async function startReporter(node: NodeContext, parts: DiagnosedParts, sources: Sources) {
  const { clock, serf, peers, eventLog, scope, components } = node
  const { balancing, configuring, deploys } = parts
  if (balancing === undefined) return undefined
  const { ApplicationList, Builds, Hosts, Reporter, ClusterTraffic } = await loadReport()
  const traffic = new ClusterTraffic({ clock, counts: balancing.counts })
  const hosts = new Hosts({ clock, serf, peers })
  const builds = new Builds(node)
  const applications = new ApplicationList({
    builds,
    serf,
    peers,
    eventLog,
    reports: () => parts.applications.reports(),
    schedules: () => parts.schedules.reports(),
    volumes: () => parts.backups.volumes(),
    readRelease: (name, id) => readRelease(node.config.state_dir, name, id),
    ports: () => findFrontendPorts(balancing),
  })
  await applications.start(scope)
  const reporter = new Reporter({
    sources,
    balancing,
    traffic,
    eventLog,
    config: () => configuring.active,
    peers,
    deploys: () => [...builds.jobs(), ...deploys.jobs()],
    applications: () => applications.list(),
  })
  components.add({
    api: {
      'GET /v1/report': ({ at }) => reporter.fetchReportAt(at),
      'GET /internal/view': ({ changed }, sender) => reporter.handleViewRequest(changed, sender),
      'GET /internal/cluster-view': (_, sender) => reporter.clusterView(sender),
      'POST /internal/notify-test': async () => ({
        node: node.node,
        problem: await reporter.notifier.sendMessage('This is a test of muster notify.'),
      }),
      'GET /v1/application': async ({ name }) =>
        applications.fetchStatus(name, await reporter.fetchReportAt()),
      'POST /internal/build-progress': ({ application, body }) => {
        builds.recordProgress(application, body)
        reporter.wake()
        return {}
      },
      'GET /v1/traffic': () => reporter.traffic(),
      'GET /v1/metric-history': query => traffic.fetchHistory(query),
      'GET /v1/failures': query => traffic.fetchFailures(query),
      'GET /v1/hosts': () => hosts.list(reporter.report().pools),
      'GET /internal/counts': query => balancing.counts.answer(query),
      'GET /v1/stream': () => listener => reporter.watch(listener),
      'GET /metrics': () =>
        formatPrometheusMetrics(
          reporter.report(),
          pool => balancing.metrics.computePoolTotals(pool),
          parts.schedules.reports(),
          parts.backups.volumes(),
        ),
    },
    alerts: () => reporter.raisedAlerts(),
    // Close the dashboard's streams before HAProxy stops, because HAProxy would wait for the streams
    // that pass through it.
    stop: how => reporter.end(how),
  })
  await reporter.start(scope)
  const { watchSites } = await import('./probes.ts')
  await watchSites(node, balancing, () => applications.sites(reporter.report()))
  scope.defer(deploys.onChange(() => reporter.wake()))
  const { addresses } = parts
  const isHeld = (ip: string) =>
    addresses?.status().some(each => each.ip === ip && each.active.includes(node.node)) === true
  if (addresses)
    scope.defer(
      addresses.onTrafficTakeover(
        arrival =>
          void reporter.notifier.sendVirtualIpMoveMessage(trafficTakeoverText(arrival), () =>
            isHeld(arrival.ip),
          ),
      ),
    )
  return { reporter, traffic }
}
