/** The alerts about this node's membership in the cluster, and their messages. */
import { type AlertTypes, has, say, sentenceMaker } from '../../base/tools/index.ts'

/** A fault of the keys, the address or the connections of this node. */
export type ClusterAlert =
  /** The setting at `place` has the address `ip`, but this host now has `present`. */
  | {
      readonly code: 'address-gone'
      readonly place: string
      readonly ip: string
      readonly present: string
    }
  /** After a restart, the agent would use a different key than it uses now. */
  | { readonly code: 'next-cluster-key' | 'next-balancer-key' }
  /** No other member has acknowledged a Serf query of this node. */
  | { readonly code: 'queries-unanswered' }
  /** Serf's RPC is on TCP, and needs no key. */
  | { readonly code: 'rpc-open'; readonly address: string }
  /** Gossip is not encrypted, and other hosts can reach it. */
  | { readonly code: 'no-cluster-key'; readonly address: string }
  /**
   * This agent cannot ask `node` in the background: the key is missing, or the requests keep failing.
   */
  | {
      readonly code: 'cannot-ask'
      readonly purpose: 'scale' | 'replace' | 'state'
      readonly node: string
      readonly problem: string
    }

export const MAKE_KEY =
  'make one with muster keygen, and write it as cluster.encrypt into muster.yaml of every host'

export const CLUSTER_ALERTS: AlertTypes<ClusterAlert> = {
  'address-gone': {
    topic: 'host',
    level: 'error',
    title: has('lost its address'),
    sentence: ({ place, ip, present }) =>
      say`other hosts cannot reach this one: ${place} has the address ${ip}, but this host now has ${present}. Write that address, or set cluster.interface. The agent then restarts whenever the address changes`,
  },
  'next-cluster-key': {
    topic: 'host',
    level: 'error',
    sentence:
      'the next start of this agent would use another cluster key than the cluster has now. If all hosts get that key, restart their agents with `muster handover`. Otherwise write the key of muster keys --list at cluster.encrypt, or into the file of cluster.keyring',
  },
  'next-balancer-key': {
    topic: 'host',
    level: 'error',
    sentence:
      'cluster.balancer_key has changed, but this agent still uses the old key. To restart the agent: muster handover',
  },
  'queries-unanswered': {
    topic: 'host',
    level: 'error',
    sentence:
      'no member answers a query of this agent, so stops, drains and changes of keys may wait or fail. Check that UDP passes between the hosts: muster serf reachability',
  },
  'rpc-open': {
    topic: 'host',
    level: 'warning',
    sentence: ({ address }) =>
      say`whoever reaches ${address}, so each user of this host, can read the cluster key and change the cluster by Serf's RPC. Set cluster.rpc_auth. Or remove cluster.rpc: Muster's own commands do not need it`,
  },
  'no-cluster-key': {
    topic: 'host',
    level: 'warning',
    sentence: ({ address }) =>
      say`gossip on ${address} has no cluster key, so everybody who reaches this port can join, and get requests of the site; ${MAKE_KEY} (in a container: MUSTER_CLUSTER_ENCRYPT)`,
  },
  'cannot-ask': {
    topic: 'member',
    level: 'error',
    title: { present: 'cannot ask another agent', past: 'could not ask another agent' },
    sentence: ({ purpose, node, problem }) =>
      purpose === 'scale'
        ? say`this agent cannot ask ${node}, so the number of replicas can be wrong for the traffic, and a surplus replica can stop too early: ${problem}`
        : purpose === 'state'
          ? say`this agent cannot ask ${node}, so it may miss a drain, a number of muster scale or a deploy: ${problem}`
          : say`this agent cannot ask ${node}, so it may not replace a server that hangs or fails: ${problem}`,
  },
}

export const toSentence = sentenceMaker<ClusterAlert>({ code: { ...CLUSTER_ALERTS } })
