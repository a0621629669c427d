import { type ApiBackend, NotFoundError, RefusedError, toRawRequest } from '../../api/index.ts'
import { askPeer, type RingKeys, startPeerApi } from '../../api/server.ts'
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

interface PeersDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Engine
  /** Undefined if gossip is not encrypted. */
  readonly ring: RingKeys | undefined
  readonly backend: () => ApiBackend | undefined
}

/** The one way to ask other agents: by a Serf query for short data, by HTTPS for long data. */
export interface Peers extends PeerQueries {
  /** Sends a request to another agent. */
  readonly requestFrom: ApiBackend['requestFrom']
  /** Sends a request with the balancer key. Undefined without a ring key or a balancer key. */
  readonly requestAsBalancer: ApiBackend['requestFrom'] | undefined
  /** Asks another balancer for its certificates. Undefined without a ring key or a balancer key. */
  readonly requestCertificates: ((node: string) => ReturnType<ApiBackend['requestFrom']>) | undefined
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
  if (ring !== undefined && api.peer_port !== false) {
    // With port 0, the system has chosen the port of gossip.
    const address = { ip: cluster.bind.ip, port: portFor(cluster.bind.port || serf.local().port) }
    const deps = { log: componentLog(log, 'api'), balancerKey, backend }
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
    (keys: RingKeys | undefined): Peers['requestFrom'] =>
    (node, request) => {
      const member = serf.members().find(({ name }) => name === node)
      if (member === undefined) throw new NotFoundError(`${node} is not a member of the cluster`)
      if (keys === undefined || api.peer_port === false) throw new RefusedError(NO_KEY)
      return askPeer(node, { ip: member.ip, port: portFor(member.port) }, keys, request)
    }
  const askAsBalancer = ring && balancerKey && ask({ keys: [balancerKey] })
  return {
    ...peerQueries({ serf, clock, log }),
    requestFrom: ask(ring),
    requestAsBalancer: askAsBalancer,
    requestCertificates:
      askAsBalancer && (node => askAsBalancer(node, toRawRequest('GET /v1/certificates'))),
  }
}

const NO_KEY =
  'agents ask each other only with a ring key. Make one with muster keygen, and write it as cluster.encrypt into muster.yaml of every host. In containers, set MUSTER_CLUSTER_ENCRYPT'
