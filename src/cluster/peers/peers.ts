import type { Duplex } from 'node:stream'
import { type ApiBackend, NotFoundError, RefusedError, toRawRequest } from '../../api/index.ts'
import {
  askPeer,
  keepConnections,
  openPeerStream,
  PeerClient,
  type RepeatedRequest,
  type RingKeys,
  startPeerApi,
} from '../../api/server.ts'
import {
  type Clock,
  componentLog,
  formatAddress,
  type Log,
  messageOf,
  type Scope,
} from '../../base/index.ts'
import type { Engine } from '../../serf/index.ts'
import type { AgentConfig } from '../../config/index.ts'
import { type PeerQueries, peerQueries } from './queries.ts'
import { type PeerRequests, peerRequests } from './requests.ts'

interface PeersDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Engine
  /** Undefined if gossip is not encrypted. */
  readonly ring: RingKeys | undefined
  readonly backend: () => ApiBackend | undefined
}

/** The one way to ask other agents: by a Serf query for short data, by HTTPS for long data. */
export interface Peers extends PeerRequests, PeerQueries {
  /** Sends a request to another agent. */
  readonly requestFrom: ApiBackend['requestFrom']
  /** Like `requestFrom`, on a connection that stays open for the next request. Undefined without a ring key. */
  readonly requestOften: ApiBackend['requestFrom'] | undefined
  /** Sends a request with the balancer key. Undefined without a ring key or a balancer key. */
  readonly requestAsBalancer: ApiBackend['requestFrom'] | undefined
  /** Asks another balancer for its next report on the shared addresses. @throws unless it answers within about a second */
  readonly followAddresses: (
    node: string,
    since: number | undefined,
    signal: AbortSignal,
  ) => Promise<unknown>
  /** Asks another balancer for its certificates. Undefined without a ring key or a balancer key. */
  readonly requestCertificates: ((node: string) => ReturnType<ApiBackend['requestFrom']>) | undefined
  /** Undefined without a ring key, a balancer key, or the port. */
  readonly balancerStreams: BalancerStreams | undefined
}

/** Streams of bytes between two agents that both have the balancer key. Whoever gets a stream must close it. */
export interface BalancerStreams {
  /** @throws if the agent does not answer, has another key, or refuses the stream */
  open(node: string, signal: AbortSignal): Promise<Duplex>
  /** Returns the owner for a stream that another agent opens. Without an owner, the stream is refused. */
  accept: ((node: string) => ((stream: Duplex) => void) | undefined) | undefined
}

/**
 * Lets the agents of the ring ask each other for longer data than fits into a Serf query. Without a
 * ring key, there is no such connection. If the port is taken, only this node cannot be asked.
 */
export async function startPeers(
  { cluster, api }: Pick<AgentConfig, 'cluster' | 'api'>,
  { clock, log, serf, ring, backend }: PeersDeps,
  scope: Scope,
): Promise<Peers> {
  const { balancer_key: balancerKey } = cluster
  const portFor = (gossipPort: number) => api.peer_port || gossipPort + 1
  const addressOf = (node: string) => {
    const member = serf.members().find(({ name }) => name === node)
    if (member === undefined) throw new NotFoundError(`${node} is not a member of the cluster`)
    return { ip: member.ip, port: portFor(member.port) }
  }
  const balancerStreams: BalancerStreams | undefined =
    ring && balancerKey && api.peer_port !== false
      ? {
          open: async (to, signal) => {
            const query = new URLSearchParams({ from: serf.local().name, to }).toString()
            return await openPeerStream(addressOf(to), balancerKey, `/?${query}`, signal)
          },
          accept: undefined,
        }
      : undefined
  const acceptStream = (path: string) => {
    const query = new URLSearchParams(path.slice('/?'.length))
    // A member without the key can pass a connection on to another balancer.
    const isForThisNode = query.get('to') === serf.local().name
    return isForThisNode ? balancerStreams?.accept?.(query.get('from') ?? '') : undefined
  }
  if (ring !== undefined && api.peer_port !== false) {
    // With port 0, the system has chosen the port of gossip.
    const address = { ip: cluster.bind.ip, port: portFor(cluster.bind.port || serf.local().port) }
    const deps = { log: componentLog(log, 'api'), balancerKey, backend, acceptStream }
    try {
      const isMember = (ip: string) =>
        serf.members().some(member => member.ip === ip && member.status === 'alive')
      scope.use(await startPeerApi(address, ring, deps, isMember))
    } catch (failure) {
      const fields = { address: formatAddress(address), reason: messageOf(failure) }
      log.warn(fields, 'other agents cannot ask this one for logs or restarts; all else works')
    }
  }
  const ask =
    (keys: RingKeys | undefined, repeated?: RepeatedRequest): Peers['requestFrom'] =>
    (node, request) => {
      const address = addressOf(node)
      if (keys === undefined || api.peer_port === false) throw new RefusedError(NO_KEY)
      return askPeer(node, address, keys, request, repeated)
    }
  const askAsBalancer = ring && balancerKey && ask({ keys: [balancerKey] })
  const agent = keepConnections()
  scope.defer(() => agent.destroy())
  const ringAgent = keepConnections() // a connection has proved only one of the keys
  scope.defer(() => ringAgent.destroy())
  const followAddresses: Peers['followAddresses'] = async (node, since, signal) => {
    const askAgain = ask(ring && balancerKey && { keys: [balancerKey] }, {
      agent,
      timeout: REPORT_MS_MAX,
      signal,
    })
    const { status, body } = await askAgain(node, toRawRequest('GET /v1/address-report', { since }))
    if (status !== 200)
      throw new RefusedError(`the agent of ${node} has answered with status ${status}`)
    return body
  }
  const clientFor = (keys: RingKeys | undefined) =>
    keys && api.peer_port !== false ? scope.use(new PeerClient(keys, clock)) : undefined
  const clients = {
    ring: clientFor(ring),
    balancer: clientFor(ring && balancerKey && { keys: [balancerKey] }),
  }
  return {
    ...peerRequests({ clock, log, node: serf.local().name, backend, addressOf, clients }),
    followAddresses,
    ...peerQueries({ serf, clock, log }),
    requestFrom: ask(ring),
    requestOften:
      ring && api.peer_port !== false
        ? ask(ring, { agent: ringAgent, timeout: OFTEN_MS_MAX })
        : undefined,
    requestAsBalancer: askAsBalancer,
    balancerStreams,
    requestCertificates:
      askAsBalancer && (node => askAsBalancer(node, toRawRequest('GET /v1/certificates'))),
  }
}

const REPORT_MS_MAX = 1_500
const OFTEN_MS_MAX = 3_000

const NO_KEY =
  'agents ask each other only with a ring key. Make one with muster keygen, and write it as cluster.encrypt into muster.yaml of every host. In containers, set MUSTER_CLUSTER_ENCRYPT'
