import type { Certificates } from '../../balancer/acme/index.ts'
import type { CertificateMessage } from '../../balancer/acme/sentences.ts'
import { componentLog, createRetryingTrigger } from '../../base/tools/index.ts'
import { type Maintenance, toListensEntries } from '../../balancer/drain/index.ts'
import type { DockerProvider, Providers } from '../../balancer/providers/index.ts'
import type { NodeTags } from '../../host/announce/index.ts'
import type { ConfigManager } from '../apply/config-manager.ts'
import { assertBalancerCanStart, loadTemplateText } from '../balancer/balancer-config.ts'
import { type BalancerWiring, startBalancing } from '../balancer/balancer-wiring.ts'
import { StickTables } from '../balancer/stick-tables.ts'
import { certificateAlerts, describeCertificates } from '../certificates/report.ts'
import {
  createRenewHandler,
  startCertificateRenewal,
  startCertificates,
} from '../certificates/start-certificates.ts'
import type { Dashboard } from '../dashboard.ts'
import type { HostContext, NodeContext } from './context.ts'

/**
 * The components of a load balancer. If this node isn't a load balancer, `balancing` and `certificates`
 * are undefined.
 */
export interface BalancerParts {
  readonly balancing: BalancerWiring | undefined
  readonly certificates: Certificates | undefined
  readonly certificateMessages: () => readonly CertificateMessage[]
}

/** Throws if the load balancer can't start. This check runs before any service is started. */
export function runBalancerPreflight({ config, clock, log }: HostContext): Promise<void> {
  return assertBalancerCanStart(config, { clock, log: componentLog(log, 'balancer') })
}

/**
 * Starts HAProxy, or adopts a running one, and sets up its certificates. HAProxy is only started if
 * this node is a load balancer.
 */
export async function startBalancer(
  node: NodeContext,
  parts: {
    dashboard: Dashboard
    docker: DockerProvider
    providers: Providers | undefined
    maintenance: Maintenance
    tags: NodeTags
  },
): Promise<BalancerParts> {
  const { config, clock, serf, scope, signal, components } = node
  const { dashboard, docker, providers, maintenance, tags } = parts
  const active = config.balancer && (await loadTemplateText({ settings: config.balancer }))
  const certificates = active && (await startCertificates(config, active.settings, node, scope))
  const balancing =
    active &&
    providers &&
    (await startBalancing(config, active, { ...node, docker, providers, maintenance }, scope, signal))
  if (balancing !== undefined) {
    const announce = () =>
      tags.setEntries('listens', toListensEntries(Object.values(balancing.settings().frontends)))
    scope.defer(balancing.onSettingsChange(announce))
    announce()
    await dashboard.listenForHaproxy()
  }
  await balancing?.counts.start(scope)
  await balancing?.metrics.start(scope)
  const reportDeps = {
    clock,
    serf,
    canShare: node.peers.canAsk('POST /internal/certificates'),
    stateDir: config.state_dir,
    certificates,
    balancing,
  }
  components.add({
    api: {
      ...dashboard.handlers(serf, balancing),
      ...(certificates && createRenewHandler(certificates, node)),
      'POST /internal/certificates': ({ body }, { ip = '?' }) =>
        certificates?.shareStateWithBalancer(ip, body.known) ?? {},
    },
    alerts: () => [...(balancing?.alerts() ?? []), ...certificateAlerts(reportDeps)],
    prepareToLeave: () => balancing?.drains.stopEnforcingBudget(),
    stop: how => balancing?.balancer.stop({ keepHaproxy: how === 'handover' }),
  })
  return {
    balancing,
    certificates,
    certificateMessages: () => describeCertificates(reportDeps),
  }
}

/**
 * Starts sharing the stick tables with the other load balancers.
 * @returns undefined if this node isn't a load balancer.
 */
export async function shareStickTables(
  { config, clock, log, serf, peers, scope, components }: NodeContext,
  balancing: BalancerWiring | undefined,
): Promise<StickTables | undefined> {
  if (balancing === undefined) return undefined
  const { LINKS_MAX, linkStickTables, socketPaths } = await import('../../balancer/haproxy/index.ts')
  const socketPath = socketPaths({ runDir: config.run_dir }).peers
  const tables = new StickTables({
    clock,
    log: componentLog(log, 'balancer'),
    serf,
    balancer: balancing.balancer,
    streams: peers.balancerStreams,
    linksMax: LINKS_MAX,
    link: (stream, number) => linkStickTables(stream, { socketPath, number }, clock),
  })
  scope.defer(tables.start())
  components.add({ alerts: () => tables.alerts() })
  return tables
}

/** Orders and renews the load balancer's certificates in the background. */
export function startRenewingCertificates(
  { supervisor, scope }: NodeContext,
  { certificates, balancing }: BalancerParts,
): void {
  if (certificates === undefined || balancing === undefined) return
  startCertificateRenewal(certificates, { balancer: balancing.balancer, supervisor }, scope)
}

/** Reconfigures HAProxy whenever a pool's servers turn out to need other timeouts. */
export function fitTimeoutsToDistance(
  node: NodeContext,
  balancing: BalancerWiring | undefined,
  configuring: Pick<ConfigManager, 'reapplyBalancer'>,
): void {
  if (balancing === undefined) return
  const { distances } = balancing
  const apply = createRetryingTrigger(
    async () => {
      await configuring.reapplyBalancer('muster', 'the distance to the servers')
      await distances.save()
    },
    "cannot fit the timeouts to the servers' distance yet",
    node,
    node.scope,
  )
  distances.onChange(apply)
}
