import { formatAddress, isContainerMainProcess, poll } from '../../base/tools/index.ts'
import { restartOnAddressChange } from '../follow-address.ts'
import { isInternalQuery, startPeers } from '../../cluster/peers/index.ts'
import { MemberRecords } from '../../cluster/records/index.ts'
import {
  KeyHistory,
  findMissingKeyAlerts,
  pingBalancers,
  startJoining,
  startNodeGossip,
} from '../../cluster/node/index.ts'
import {
  HostConditions,
  NodeTags,
  readCpuWaitMs,
  StopMarker,
  TagsFile,
  waitForServicesToStart,
} from '../../host/announce/index.ts'
import { collectEarlyEvents, type EventHandlers, startHandlers } from '../../gossip/handlers/index.ts'
import type { SerfEvent, SerfMember } from '../../gossip/serf/index.ts'
import type { Supervisor } from '../../host/supervisor/index.ts'
import { OlderAgents } from '../../replicas/migrations/index.ts'
import type { Agent } from '../agent.ts'
import type { BalancerWiring } from '../balancer/balancer-wiring.ts'
import type { EventLogWriter } from '../event-log/event-log-writer.ts'
import { rpcAlerts, startRpc } from '../rpc/rpc.ts'
import type { HostContext, NodeContext } from './context.ts'
import { discardSavedClusterState } from './new-key.ts'
import { startSharedState } from './state.ts'
import { announceDeploysAtStartup } from '../../replicas/applications/index.ts'
import { AllowedMembers, announceAdoptedReplicas } from '../../replicas/scheduler/index.ts'
import { ALL_ROUTES } from '../routes.ts'

/** The context of a node that has just started to gossip. */
export interface NewNode extends NodeContext {
  readonly tags: NodeTags
  /** The tags that the node had when gossip started. */
  readonly firstTags: Readonly<Record<string, string>>
  /** Returns the events that were received since gossip started, and stops collecting them. */
  readonly earlyEvents: () => SerfEvent[]
}

/** Builds this node's tags from the configuration and the services that are ready. */
export function createTags({ config, clock, log }: HostContext, supervisor: Supervisor): NodeTags {
  const { tags_file } = config.cluster
  const tags = new NodeTags(config.node.tags, config.services, {
    clock,
    log,
    supervisor,
    file: tags_file === undefined ? undefined : new TagsFile(tags_file),
    isMainOfContainer: isContainerMainProcess(),
    feedsTraefik: config.api.traefik !== undefined,
  })
  announceDeploysAtStartup(config.state_dir, tags)
  announceAdoptedReplicas(supervisor, tags)
  return tags
}

/**
 * Announces to the cluster when this host is stopping, starting or overloaded, so that the other hosts
 * can mention it in their alerts.
 */
export function announceHostConditions(
  { config, clock, scope }: HostContext,
  supervisor: Supervisor,
  tags: NodeTags,
): HostConditions {
  const marker = new StopMarker(config.state_dir)
  const conditions = new HostConditions({ clock, supervisor, tags, marker, readCpuWaitMs })
  scope.run(signal =>
    poll(async () => conditions.updateAndAnnounce(), { pauseMs: 1_000, clock, signal }),
  )
  return conditions
}

/**
 * Starts gossip on this host. The node doesn't contact the other members until `joinCluster` is called.
 */
export async function startGossip(
  host: HostContext,
  eventLogWriter: EventLogWriter,
  supervisor: Supervisor,
  tags: NodeTags,
): Promise<NewNode> {
  const { config, scope, signal, components } = host
  const firstTags = tags.computeAllTags()
  const keyHistory = new KeyHistory(config.state_dir)
  const isKeyNew = await keyHistory.wasKeyReplaced(config.cluster.keys)
  if (isKeyNew) await discardSavedClusterState(host)
  const serf = await startNodeGossip(
    config,
    { tags: firstTags, resetsSnapshot: isKeyNew },
    host,
    scope,
    signal,
  )
  const { keyring } = serf.memberlist
  eventLogWriter.followMembers(serf, scope)
  const earlyEvents = collectEarlyEvents(serf)
  await keyHistory.trackKeys(() => keyring?.keys ?? [], host, scope)
  const backend = () => components.backend()
  const translator = new OlderAgents(node =>
    serf.members().some(({ name, status }) => name === node && status !== 'left'),
  )
  const peerDeps = { ...host, serf, cluster: keyring, routes: ALL_ROUTES, backend, translator }
  const peers = await startPeers(config, peerDeps, scope)
  const records = new MemberRecords({ ...host, serf, peers, own: () => tags.record }, scope)
  components.add({
    api: {
      'GET /v1/members': () => ({ members: serf.members().map(toMemberReport) }),
      'GET /internal/record': request => records.respondToFetch(request),
    },
    alerts: () => [...findMissingKeyAlerts(config), ...peers.alerts()],
  })
  const { eventLog } = eventLogWriter
  const newNode = {
    ...host,
    node: config.node.name,
    eventLog,
    eventLogWriter,
    supervisor,
    serf,
    keyring,
    peers,
    records,
    tags,
    firstTags,
    earlyEvents,
  }
  const state = await startSharedState(newNode)
  return { ...newNode, state, allowed: new AllowedMembers({ serf, state }) }
}

/** Announces every change to this node's services through gossip. */
export function announceServices({ tags, firstTags, serf, supervisor, scope }: NewNode): void {
  tags.startAnnouncing(serf, firstTags)
  scope.defer(supervisor.onChange(() => tags.announce()))
}

/** Passes the cluster's events to the event handler scripts. */
export function startEventHandlers(node: NewNode): EventHandlers {
  const { config, clock, log, serf, scope } = node
  return startHandlers(
    config,
    { clock, log, serf, isHidden: isInternalQuery },
    scope,
    node.earlyEvents(),
  )
}

/** Starts the server for Serf's RPC. */
export async function listenForRpc(node: NewNode, agent: Agent): Promise<void> {
  const { config, scope, signal, components } = node
  components.add({ alerts: () => rpcAlerts(config) })
  await startRpc(config, { ...node, agent }, scope, signal)
}

/**
 * Joins the cluster in the background. If the host's IP address changes later, the agent restarts so
 * that it can rejoin.
 */
export function joinCluster(
  node: NodeContext,
  agent: Agent,
  balancing: BalancerWiring | undefined,
): void {
  const { config, serf, scope, components } = node
  startJoining(
    config,
    {
      whenReady: signal => waitForServicesToStart(node.supervisor, signal),
      ...node,
      onJoined: () => balancing?.updateServers(),
    },
    scope,
  )
  pingBalancers(serf, node, scope)
  const restart = () => agent.restart()
  const readConfig = () => node.readConfig(config.releaseSets)
  components.add({
    alerts: restartOnAddressChange(serf.local().ip, { ...node, readConfig, restart }, scope),
  })
}

function toMemberReport({ name, ip, port, status, tags }: SerfMember) {
  return { name, address: formatAddress({ ip, port }), status, tags }
}
