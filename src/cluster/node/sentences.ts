/** The alerts about this node's membership in the cluster, and their messages. */
import { type AlertTypes, say, sentenceMaker } from '../../base/tools/index.ts'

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
  /** The shared state is nearly full. */
  | { readonly code: 'state-full' }
  /** The shared state has an entry that is more than a day ahead of this host's clock. */
  | { readonly code: 'state-ahead'; readonly writer: string }
  /** Serf's RPC is on TCP, and needs no key. */
  | { readonly code: 'rpc-open'; readonly address: string }
  /** Gossip is not encrypted, and other hosts can reach it. */
  | { readonly code: 'no-cluster-key'; readonly address: string }
  /**
   * This agent cannot ask `node` in the background: the key is missing, or the requests keep failing.
   */
  | {
      readonly code: 'cannot-ask'
      readonly purpose: 'scale' | 'replace' | 'state' | 'record'
      readonly node: string
      readonly problem: string
    }

/** The shared part of all alerts about an agent that cannot ask another one. */
export const CANNOT_ASK = {
  code: 'cannot-ask',
  topic: 'member',
  severity: 'warning',
  summary: 'An agent cannot ask another one',
  next: 'Open port 7947 (api.peer_port) between the hosts, and give all of them the same cluster.encrypt. All balancers also need the same cluster.balancer_key',
} as const

/** The shared part of all alerts about a missing key. */
export const NO_KEY = {
  code: 'no-cluster-key',
  topic: 'host',
  severity: 'warning',
  summary: ({ node }: { readonly node: string }) => say`${node} lacks a key`,
  next: 'Make one with muster keygen, and write it as cluster.encrypt into muster.yaml of every host (in a container: MUSTER_CLUSTER_ENCRYPT)',
} as const

const KEY_CHANGED = {
  code: 'key-changed',
  topic: 'host',
  severity: 'warning',
  summary: ({ node }: { readonly node: string }) => say`The files of ${node} have another key`,
} as const

const SHARED_STATE = {
  code: 'shared-state',
  topic: 'host',
  severity: 'warning',
  summary: 'The shared state may lose entries',
} as const
const NEW_KEY = 'a new cluster key empties it. See docs/guides/keys.md, "If a key was stolen"'

const WITHOUT_ASKING: Readonly<Record<string, string>> = {
  scale:
    'the number of replicas can be wrong for the traffic, and a surplus replica can stop too early',
  state: 'it may miss a drain, a number of muster scale or a deploy',
  replace: 'it may not replace a server that hangs or fails',
  record: 'it may miss servers, replicas and labels of that host',
}

export const CLUSTER_ALERTS: AlertTypes<ClusterAlert> = {
  'address-gone': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node }) => say`${node} has lost its address`,
    description: ({ place, ip, present }) =>
      say`other hosts cannot reach this one: ${place} has the address ${ip}, but this host now has ${present}`,
    next: 'Write that address, or set cluster.interface. The agent then restarts whenever the address changes',
  },
  'next-cluster-key': {
    ...KEY_CHANGED,
    description: 'the next start of this agent would use another cluster key than the cluster has now',
    next: 'If all hosts get that key, restart their agents with `muster handover`. Otherwise write the key of muster keys --list at cluster.encrypt, or into the file of cluster.keyring',
  },
  'next-balancer-key': {
    ...KEY_CHANGED,
    description: 'cluster.balancer_key has changed, but this agent still uses the old key',
    next: ['Restart the agent', 'muster handover'],
  },
  'queries-unanswered': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node }) => say`No member answers the queries of ${node}`,
    description:
      'no member answers a query of this agent, so stops, drains and changes of keys may wait or fail',
    next: ['Check that UDP passes between the hosts', 'muster query ping'],
  },
  'state-full': {
    ...SHARED_STATE,
    description:
      'the shared state is nearly full, and then each new entry drops the oldest, such as a drain',
    next: `Undo drains and numbers of muster scale that are no longer needed. If a member has filled it, ${NEW_KEY}`,
  },
  'state-ahead': {
    ...SHARED_STATE,
    description: ({ writer }) =>
      say`the shared state has an entry from the future in the name of ${writer}, which can win against newer ones`,
    next: `Check the clocks of the hosts. If they are right, the entry is forged, and ${NEW_KEY}`,
  },
  'rpc-open': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node }) => say`Serf's RPC is open on ${node}`,
    description: ({ address }) =>
      say`whoever reaches ${address}, so each user of this host, can read the cluster key and change the cluster by Serf's RPC`,
    next: "Set cluster.rpc_auth. Or remove cluster.rpc: Muster's own commands do not need it",
  },
  'no-cluster-key': {
    ...NO_KEY,
    description: ({ address }) =>
      say`gossip on ${address} has no cluster key, so everybody who reaches this port can join, and get requests of the site`,
  },
  'cannot-ask': {
    ...CANNOT_ASK,
    summary: ({ node }) => say`The agent of ${node} cannot be asked`,
    description: ({ purpose, node, problem }) =>
      say`this agent cannot ask ${node}, so ${WITHOUT_ASKING[say`${purpose}`]}: ${problem}`,
  },
}

export const toSentence = sentenceMaker<ClusterAlert>({ code: { ...CLUSTER_ALERTS } })
