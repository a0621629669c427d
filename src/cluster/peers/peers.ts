import type { Duplex } from 'node:stream'
import { type ApiBackend, NotFoundError, PeerUnreachableError, type RouteTable } from '../api/index.ts'
import {
  openPeerStream,
  PeerClient,
  type ClusterKeys,
  startPeerApi,
  type Translator,
} from '../api/server.ts'
import {
  type Clock,
  componentLog,
  formatAddress,
  type Log,
  messageOf,
  createNetworkMatcher,
  type Scope,
} from '../../base/tools/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { NodeSettings } from '../node/schema.ts'
import { type PeerQueries, createPeerQueries } from './queries.ts'
import { type PeerRequests, createPeerRequests } from './requests.ts'

/**
 * This agent sends requests with the cluster key to at most this many members per IP address. That
 * limits the effect of a malicious member that invents fake members, because it can only respond for
 * them from its own IP address. Requests with the balancer key need no limit, because an ordinary
 * member doesn't have that key.
 */
const MEMBERS_PER_IP_MAX = 32

interface PeersDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Serf
  /** The cluster keys, or undefined if gossip isn't encrypted. */
  readonly cluster: ClusterKeys | undefined
  readonly routes: RouteTable
  readonly backend: () => ApiBackend | undefined
  readonly translator?: Translator | undefined
}

/**
 * The interface for all requests to other agents. Prefer `ask`, which uses HTTPS. Decision 48 lists the
 * few reasons to use a Serf query instead.
 */
export interface Peers extends PeerRequests, PeerQueries {
  /**
   * Byte streams to other balancers. Undefined if the cluster key, the balancer key or `api.peer_port` is
   * missing.
   */
  readonly balancerStreams: BalancerStreams | undefined
  /**
   * Returns true if `node` may send commands to this agent, meaning that `cluster.allow_commands_from`
   * is unset or includes that member's address.
   */
  mayCommand(node: string): boolean
}

/**
 * Byte streams between two agents that both have the balancer key. The code that opens or accepts a
 * stream must close it.
 */
export interface BalancerStreams {
  /**
   * Opens a stream to the agent on `node`.
   * @throws if that agent doesn't respond, has a different key, or refuses the stream
   */
  open(node: string, signal: AbortSignal): Promise<Duplex>
  /**
   * Called when `node` opens a stream to this agent. Returns the function that takes over the stream, or
   * undefined to refuse the stream.
   */
  accept: ((node: string) => ((stream: Duplex) => void) | undefined) | undefined
}

/**
 * Starts the server and the clients that agents use to send requests to each other. Without a cluster
 * key, only Serf queries work. If the peer port is already in use, other agents can't reach this node,
 * but this node can still send requests to them.
 */
export async function startPeers(
  {
    cluster,
    api,
  }: Pick<NodeSettings, 'cluster'> & {
    readonly api: { readonly peer_port?: number | false | undefined }
  },
  { clock, log, serf, cluster: clusterKeys, routes, backend, translator }: PeersDeps,
  scope: Scope,
): Promise<Peers> {
  const { balancer_key: balancerKey, allow_commands_from: commandsFrom } = cluster
  const toPeerPort = (gossipPort: number) => api.peer_port || gossipPort + 1
  const resolvePeerAddress = (node: string, key: 'cluster' | 'balancer') => {
    const members = serf.members()
    const member = members.find(({ name }) => name === node)
    if (member === undefined) throw new NotFoundError(`${node} is not a member of the cluster`)
    const membersAtSameIp = members.filter(({ ip, status }) => ip === member.ip && status === 'alive')
    if (key === 'cluster' && membersAtSameIp.indexOf(member) >= MEMBERS_PER_IP_MAX)
      throw new PeerUnreachableError(
        `the agent on ${node} was not queried, because ${member.ip} has more than ${MEMBERS_PER_IP_MAX} members`,
      )
    return { ip: member.ip, port: toPeerPort(member.port) }
  }
  const balancerStreams: BalancerStreams | undefined =
    clusterKeys && balancerKey && api.peer_port !== false
      ? {
          open: async (to, signal) => {
            const query = new URLSearchParams({ from: serf.local().name, to }).toString()
            return await openPeerStream(
              resolvePeerAddress(to, 'balancer'),
              balancerKey,
              `/?${query}`,
              signal,
            )
          },
          accept: undefined,
        }
      : undefined
  const acceptStream = (path: string) => {
    const query = new URLSearchParams(path.slice('/?'.length))
    // Check that the stream is meant for this node. A malicious member could forward the encrypted
    // connection to a load balancer that the sender didn't intend to reach. It wouldn't need the
    // balancer key for that.
    const isForThisNode = query.get('to') === serf.local().name
    return isForThisNode ? balancerStreams?.accept?.(query.get('from') ?? '') : undefined
  }
  if (clusterKeys !== undefined && api.peer_port !== false) {
    // If `cluster.bind` has port 0, use the gossip port that the operating system chose.
    const address = { ip: cluster.bind.ip, port: toPeerPort(cluster.bind.port || serf.local().port) }
    const deps = {
      log: componentLog(log, 'api'),
      balancerKey,
      commandsFrom,
      routes,
      backend,
      acceptStream,
      translator,
    }
    try {
      const isMember = (ip: string) =>
        serf.members().some(member => member.ip === ip && member.status === 'alive')
      scope.use(await startPeerApi(address, clusterKeys, deps, isMember))
    } catch (failure) {
      const fields = { address: formatAddress(address), reason: messageOf(failure) }
      log.warn(
        fields,
        'other agents cannot reach this agent to read logs, restart services or check replicas; client traffic is not affected',
      )
    }
  }
  const createClient = (keys: ClusterKeys | undefined) =>
    keys && api.peer_port !== false ? scope.use(new PeerClient(keys, routes, clock)) : undefined
  const clients = {
    cluster: createClient(clusterKeys),
    balancer: createClient(clusterKeys && balancerKey && { keys: [balancerKey] }),
  }
  const missing = clusterKeys === undefined ? 'cluster' : api.peer_port === false ? 'port' : 'balancer'
  const isAllowed = createNetworkMatcher(commandsFrom)
  return {
    mayCommand: node => serf.members().some(({ name, ip }) => name === node && isAllowed(ip)),
    ...createPeerRequests({
      clock,
      log,
      node: serf.local().name,
      routes,
      backend,
      addressOf: resolvePeerAddress,
      clients,
      missing,
      translator,
    }),
    ...createPeerQueries({ serf, log }),
    balancerStreams,
  }
}
