import * as z from 'zod'
import { join } from 'node:path'
import { componentLog, memoize, messageOf, MusterError } from '../../base/tools/index.ts'
import type { QueryDefinition } from '../../cluster/peers/index.ts'
import { isBalancer } from '../../cluster/tags/index.ts'
import { toSentence } from '../../operator/diagnostics/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import {
  type AddressProblem,
  GOSSIP_CLAIM_EVERY_MS,
  type HealthFacts,
  releaseLeftoverVirtualIps,
  type SharedAddresses,
  VirtualIpController,
} from '../../balancer/vip/index.ts'
import type { AddressMessage } from '../../balancer/vip/sentences.ts'
import type { Applications } from '../../replicas/applications/index.ts'
import type { BalancerWiring } from '../balancer/balancer-wiring.ts'
import { listClusterHosts, listPoolHosts, listScaleToZeroPools } from '../balancer/pool-hosts.ts'
import type { StickTables } from '../balancer/stick-tables.ts'
import { findFrontendPorts } from './applications.ts'
import type { NodeContext } from './context.ts'

/**
 * The time limit for fetching another load balancer's report on its virtual IPs, which usually takes
 * less than 250 ms. After a timeout, the request is retried on a new connection.
 */
const REPORT_MS_MAX = 1_500

interface Claim {
  readonly balancer: string
  readonly ips: readonly string[]
}

/**
 * The gossip query with which an active load balancer announces its virtual IPs to the load balancers
 * that it can't reach directly. The recipients don't respond, because a response would need the direct
 * connection that is broken.
 */
const CLAIM_CALL: QueryDefinition<Claim, never> = {
  name: 'address-claim',
  request: z.object({ balancer: z.string(), ips: z.array(z.string()) }),
  response: z.never(),
  timeoutMs: GOSSIP_CLAIM_EVERY_MS,
}

/**
 * Starts sharing the virtual IPs in `balancer.address` with the other load balancers.
 * @returns undefined if this node isn't a load balancer.
 */
export async function startVirtualIps(
  node: NodeContext,
  balancing: BalancerWiring | undefined,
  stickTables: StickTables | undefined,
  applications: Applications,
): Promise<SharedAddresses | undefined> {
  const { config, clock, serf, peers, supervisor, scope, components } = node
  const directory = join(config.run_dir, 'vip')
  if (balancing === undefined) {
    await releaseLeftoverVirtualIps(directory, { clock, supervisor })
    return undefined
  }
  const haproxy = await import('../../balancer/haproxy/index.ts')
  const log = componentLog(node.log, 'address')
  const sockets = haproxy.socketPaths({ runDir: config.run_dir })
  const wantsToJoin = config.cluster.join.length > 0
  const isJoining = () => wantsToJoin && serf.members().length === 1
  const namesOf = memoize(haproxy.listPublicDomains)
  scope.defer(supervisor.onOutput('vip', line => log.debug({ service: 'keepalived' }, line)))
  const sharing = scope.use(
    await VirtualIpController.start({
      clock,
      log,
      supervisor,
      node: serf.local(),
      directory,
      cluster: {
        balancers: () => listOtherBalancerStatuses(serf),
        isJoining,
        ask: (other, since, signal) =>
          peers.ask(
            other,
            'GET /internal/address-report',
            { since },
            { signal, timeoutMs: REPORT_MS_MAX },
          ),
        sendReport: (other, body, signal) =>
          peers
            .ask(other, 'POST /internal/address-report', { body }, { signal, timeoutMs: REPORT_MS_MAX })
            .catch(() => undefined),
        gossip: ({ to, ips }) => void peers.askNodes(CLAIM_CALL, to, { balancer: node.node, ips }),
      },
      settings: () => balancing.settings(),
      domains: () => namesOf(balancing.settings().pools),
      ports: () => findFrontendPorts(balancing),
      hosts: () => listClusterHosts(serf, applications.topologies()),
      pools: () => listPoolHosts(balancing, serf, applications.topologies(), haproxy.listPublicDomains),
      health: () => collectHealthFacts(node, balancing, isJoining()),
      learningFrom: () => stickTables?.listAwaitedBalancers() ?? [],
      explain: ({ reason }) => reason && toSentence(reason),
      isFrontend: address => balancing.balancer.createFrontendMatcher()(address),
      endKeepAlive: () => endKeepAlive(balancing, node),
      requestAges: () => haproxy.readOldWorkerSessionAges(sockets, clock).catch(() => new Map()),
    }),
  )
  scope.defer(balancing.onSettingsChange(sharing.wake))
  scope.defer(balancing.drains.onChange(sharing.wake))
  scope.defer(supervisor.onChange(({ owner }) => owner === 'balancer' && sharing.wake()))
  scope.defer(
    peers.answer(CLAIM_CALL, ({ balancer, ips }) => {
      sharing.receiveGossipClaim(balancer, ips)
      return undefined
    }),
  )
  logVirtualIpChanges(sharing, node)
  components.add({
    api: {
      'GET /internal/address-report': ({ since }) => sharing.waitForReport(since),
      'POST /internal/address-report': ({ body }) => {
        sharing.receiveReport(body)
        return {}
      },
    },
    alerts: () => sharing.hookAlerts(),
    prepareToLeave: graceOver => sharing.moveAllToOtherBalancers(graceOver),
    async finishWork(signal) {
      const connections = await sharing.drain(signal)
      if (connections > 0) log.warn({ connections }, CONNECTIONS_BREAK)
    },
    stop: how => (how === 'stop' ? sharing.stop() : undefined),
  })
  return sharing
}

const CONNECTIONS_BREAK =
  'connections to the virtual IP are still open, and will be closed when this load balancer stops; balancer.failover.drain and stop_timeout limit the wait'

function listOtherBalancerStatuses(serf: Serf): Map<string, 'alive' | 'failed' | 'left'> {
  const self = serf.local().name
  const balancers = serf.members().filter(({ name, tags }) => name !== self && isBalancer(tags))
  return new Map(
    balancers.map(({ name, status }) => [
      name,
      status === 'failed' || status === 'left' ? status : 'alive',
    ]),
  )
}

function isReady({ state }: { readonly state: string }): boolean {
  return state === 'ready'
}

function collectHealthFacts(
  { node, serf, supervisor }: NodeContext,
  balancing: BalancerWiring,
  isJoining: boolean,
): HealthFacts {
  const { haproxy, pools } = balancing.balancer.status()
  const isRunning = supervisor
    .services()
    .some(({ owner, state }) => owner === 'balancer' && state === 'ready')
  const others = serf.members().filter(({ name, status }) => name !== node && status !== 'left')
  // A pool that can scale to zero may have no server and still be able to serve. Count such a pool as
  // live only if a failover hook is configured, because only then do probes show immediately whether
  // the pool's hosts are reachable.
  const scaleToZeroPools =
    balancing.settings().failover.hook === null
      ? []
      : serf
          .members()
          .flatMap(member => (member.status === 'alive' ? listScaleToZeroPools(member) : []))
  return {
    haproxy: isRunning ? (haproxy.state === 'unreachable' ? 'unresponsive' : 'running') : 'down',
    isDrained: balancing.drains
      .active()
      .some(({ server, pool }) => server === node && pool === undefined),
    livePools: pools.filter(
      pool =>
        pool.servers.some(isReady) ||
        pool.staticServers.some(isReady) ||
        scaleToZeroPools.includes(pool.name),
    ).length,
    // If there is only one other member, its failure doesn't make this node count as isolated, because
    // in a network partition both members would be equally isolated.
    isAlone: isJoining || (others.length > 1 && others.every(({ status }) => status === 'failed')),
  }
}

/**
 * Closes keep-alive connections by reloading HAProxy, which makes the old worker close each connection
 * after its next response. This approach also works with custom templates, because it needs no special
 * configuration.
 * @returns false if HAProxy couldn't be reloaded.
 */
async function endKeepAlive({ balancer }: BalancerWiring, { log }: NodeContext): Promise<boolean> {
  try {
    const causes = [{ what: 'a virtual IP moved, so its clients should reconnect' }]
    await balancer.reload({ actor: 'muster', causes })
    return true
  } catch (failure) {
    if (!(failure instanceof MusterError)) throw failure
    log.warn(
      { reason: messageOf(failure) },
      'cannot reload HAProxy, so keep-alive clients stay connected to this load balancer',
    )
    return false
  }
}

/**
 * Logs every move of a virtual IP, and every problem when it first appears. The event log also records
 * the moves, and any virtual IP that has either two active load balancers or none.
 */
function logVirtualIpChanges(
  sharing: VirtualIpController,
  { log: agentLog, eventLog, scope }: NodeContext,
): void {
  const log = componentLog(agentLog, 'address')
  const record = (why: AddressMessage & { readonly ip: string }) =>
    eventLog.append({ kind: 'address', address: why.ip, what: toSentence(why), why })
  let logged = new Set<string>()
  scope.defer(
    sharing.onMove(move => {
      const moved = { code: 'vip-moved', ...move } as const
      log.info({}, toSentence(moved))
      record(moved)
    }),
  )
  scope.defer(
    sharing.onPass(() => {
      const problems = new Map(sharing.problems().map(problem => [toProblemKey(problem), problem]))
      for (const [key, problem] of problems) {
        if (logged.has(key)) continue
        log.warn({}, toSentence(problem))
        if (problem.code === 'vip-two-active' || problem.code === 'vip-none-active') record(problem)
      }
      logged = new Set(problems.keys())
    }),
  )
}

/**
 * Returns a key that identifies a problem, so that the problem is logged only once. The key changes
 * when a conflict between two active load balancers is resolved (`agoMs` > 0), but stays the same as
 * `agoMs` grows.
 */
function toProblemKey(problem: AddressProblem): string {
  return JSON.stringify('agoMs' in problem ? { ...problem, agoMs: Math.sign(problem.agoMs) } : problem)
}
