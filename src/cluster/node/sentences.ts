/** The alerts about this node's membership in the cluster, and their messages. */
import { type AlertTypes, say, createSentenceFormatter } from '../../base/tools/index.ts'

/** A problem with this node's keys, its address, or its connections to other members. */
export type ClusterAlert =
  /**
   * The setting at `place` specifies the address `ip`, which this host no longer has. `present` lists
   * the host's current addresses.
   */
  | {
      readonly code: 'address-gone'
      readonly place: string
      readonly ip: string
      readonly present: string
    }
  /** After a restart, the agent would use a different key than it uses now. */
  | { readonly code: 'next-cluster-key' | 'next-balancer-key' }
  /** No other member acknowledged a Serf query from this node. */
  | { readonly code: 'queries-unanswered' }
  /** The shared state is nearly full. */
  | { readonly code: 'state-full' }
  /**
   * The shared state contains an entry whose timestamp is more than a day ahead of this host's clock.
   */
  | { readonly code: 'state-ahead'; readonly writer: string }
  /** Serf's RPC is served over TCP without requiring a key. */
  | { readonly code: 'rpc-open'; readonly address: string }
  /** Gossip is not encrypted, and other hosts can reach it. */
  | { readonly code: 'no-cluster-key'; readonly address: string }
  /**
   * This agent's background requests to `node` aren't working, either because a key is missing or
   * because they keep failing.
   */
  | {
      readonly code: 'cannot-ask'
      readonly purpose: 'scale' | 'replace' | 'state' | 'record'
      readonly node: string
      readonly problem: string
    }

/** The fields shared by all alerts about an agent that can't query another agent. */
export const CANNOT_ASK = {
  code: 'cannot-ask',
  topic: 'member',
  severity: 'warning',
  summary: 'An agent cannot query another agent',
  next: 'Open port 7947 (api.peer_port) between the hosts, and make sure that all hosts have the same cluster.encrypt. All load balancers also need the same cluster.balancer_key',
} as const

/** The fields shared by all alerts about a missing key. */
export const NO_KEY = {
  code: 'no-cluster-key',
  topic: 'host',
  severity: 'warning',
  summary: ({ node }: { readonly node: string }) => say`${node} is missing a key`,
  next: "Generate a key with muster keygen, and set it as cluster.encrypt in the agent's configuration on every host (in a container: MUSTER_CLUSTER_ENCRYPT)",
} as const

const KEY_CHANGED = {
  code: 'key-changed',
  topic: 'host',
  severity: 'warning',
  summary: ({ node }: { readonly node: string }) =>
    say`The key stored on ${node} differs from the key in use`,
} as const

const SHARED_STATE = {
  code: 'shared-state',
  topic: 'host',
  severity: 'warning',
  summary: 'The shared state may lose entries',
} as const
const NEW_KEY_ADVICE =
  'you can clear the shared state by switching to a new cluster key. See docs/guides/keys.md, "If a key was stolen"'

const CANNOT_ASK_CONSEQUENCES: Readonly<Record<string, string>> = {
  scale:
    'the number of replicas may not match the traffic, and a surplus replica may be stopped too early',
  state: 'it may miss a drain, a deploy, or a replica count set with muster scale',
  replace: 'it may not replace a server that hangs or fails',
  record: 'it may not know about the servers, replicas and labels on that host',
}

export const CLUSTER_ALERTS: AlertTypes<ClusterAlert> = {
  'address-gone': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node }) => say`${node} lost its IP address`,
    description: ({ place, ip, present }) =>
      say`other hosts cannot reach this host, because ${place} is set to ${ip}, but this host now has ${present}`,
    next: 'Change the setting to the current address, or set cluster.interface so that the agent restarts whenever the address changes',
  },
  'next-cluster-key': {
    ...KEY_CHANGED,
    description:
      'after a restart, this agent would use a different cluster key from the one that the cluster uses now',
    next: 'If you are moving all hosts to the new key, restart their agents with `muster handover`. Otherwise, run `muster keys --list`, and copy the current key into cluster.encrypt or into the cluster.keyring file',
  },
  'next-balancer-key': {
    ...KEY_CHANGED,
    description: 'cluster.balancer_key has changed, but this agent still uses the old key',
    next: ['Restart the agent', 'muster handover'],
  },
  'queries-unanswered': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node }) => say`No member is answering queries from ${node}`,
    description:
      'no member is answering queries from this agent, so service stops, drains and key changes may be delayed or fail',
    next: ['Check that UDP traffic is allowed between the hosts', 'muster query ping'],
  },
  'state-full': {
    ...SHARED_STATE,
    description:
      'the shared state is nearly full. Once it is full, every new entry evicts the oldest one, so a drain could be lost',
    next: `Undo any drains and muster scale overrides that you no longer need. If another member filled up the shared state, ${NEW_KEY_ADVICE}`,
  },
  'state-ahead': {
    ...SHARED_STATE,
    description: ({ writer }) =>
      say`an entry in the shared state, attributed to ${writer}, has a timestamp in the future, so it can override newer entries`,
    next: `Check the hosts' clocks. If they are correct, the entry was forged. In that case, ${NEW_KEY_ADVICE}`,
  },
  'rpc-open': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node }) => say`Serf's RPC is open on ${node}`,
    description: ({ address }) =>
      say`anyone who can reach ${address}, including every user on this host, can read the cluster key and change the cluster through Serf's RPC`,
    next: "Set cluster.rpc_auth, or remove cluster.rpc, since Muster's own commands do not need it",
  },
  'no-cluster-key': {
    ...NO_KEY,
    description: ({ address }) =>
      say`gossip on ${address} has no cluster key, so anyone who can reach this port can join the cluster and receive your site's requests`,
  },
  'cannot-ask': {
    ...CANNOT_ASK,
    summary: ({ node }) => say`The agent on ${node} cannot be queried`,
    description: ({ purpose, node, problem }) =>
      say`this agent cannot query ${node}, so ${CANNOT_ASK_CONSEQUENCES[say`${purpose}`]}: ${problem}`,
  },
}

export const toSentence = createSentenceFormatter<ClusterAlert>({ code: { ...CLUSTER_ALERTS } })
