import * as z from 'zod'
import { type Address, parseHostPort } from '../../base/tools/index.ts'
import {
  address,
  count,
  duration,
  flag,
  listOf,
  networks,
  path,
  section,
  text,
} from '../../base/tools/schema.ts'

const PEER_RULE = 'must be an address such as 10.0.0.2 or seed.example.org:7946'
const peers = listOf(
  PEER_RULE,
  z
    .string(PEER_RULE)
    .refine(
      peer => parseHostPort(peer, 7946) !== undefined,
      'is not an address; use host, host:port or [ipv6]:port',
    ),
).prefault([])

/** The gossip settings, most of which have the same names as in Serf. Durations are in milliseconds. */
export const cluster = section({
  bind: address(7946)
    .prefault('0.0.0.0:7946')
    .describe('The address on which the agent listens for gossip, over both UDP and TCP.'),
  advertise: address(0)
    .optional()
    .describe(
      'The address at which other members reach this agent, if it differs from `bind`. The port defaults to that of `bind`.',
    ),
  interface: text
    .optional()
    .describe(
      'Binds to the first address of this network interface. If that address changes, the agent switches to the new one.',
    ),
  join: peers.describe(
    'The addresses of existing members through which to join the cluster. The agent joins as soon as one of them answers, and keeps trying the others.',
  ),
  retry_join: peers.describe('An alias for `join`, for compatibility with Serf.'),
  retry_interval: duration
    .prefault('30s')
    .describe('The maximum delay between attempts to join. Values below `1s` are treated as `1s`.'),
  retry_max: count(1e9)
    .optional()
    .describe('Has no effect, because the agent never stops trying to join.'),
  replay: flag.default(false).describe('Replays past user events when the agent joins the cluster.'),
  discover: text
    .refine(
      () => false,
      'Muster does not support mDNS. Specify a member to join instead, with cluster.join, -join, MUSTER_CLUSTER_JOIN or start_join',
    )
    .optional()
    .describe(
      "Not supported, because Muster doesn't implement mDNS. Setting it is an error, so use `join` instead.",
    ),
  profile: z
    .enum(['lan', 'wan', 'local'], 'must be lan, wan or local')
    .default('lan')
    .describe('The timing profile for gossip, which should match your network.'),
  encrypt: text
    .optional()
    .describe(
      'The cluster key, which a host needs to join the cluster. It consists of 16, 24 or 32 bytes in base64. `muster keys --rotate` stores a new key in `state_dir`. The agent then uses that key instead, until you change this setting (see [Keys](../guides/keys.md)).',
    ),
  balancer_key: text
    .optional()
    .describe(
      'The balancer key, which protects the certificates and the account at the certificate authority. It has the same format as a cluster key. Set the same key on all load balancers, and on no other host. If you change it, all certificates are ordered again.',
    ),
  allow_commands_from: networks
    .optional()
    .describe(
      "The IP addresses or networks of the agents that may read this host's logs, restart its services and deploy to it (see [Keys](../guides/keys.md#limit-what-a-member-may-do)). Default: all members.",
    ),
  keyring: path
    .optional()
    .describe(
      "Serf's keyring file, which is a JSON list of base64 keys with the primary key first. If the file is damaged, the agent uses its last good copy, `FILE.last-good`.",
    ),
  snapshot: path
    .optional()
    .describe(
      "Serf's snapshot file, which lists the known members so that the agent can rejoin after a restart. Default: `<state_dir>/serf.snapshot`.",
    ),
  rejoin_after_leave: flag
    .default(false)
    .describe(
      "Rejoins the cluster through the members in Serf's snapshot file, even if the agent previously left the cluster.",
    ),
  tags_file: path
    .optional()
    .describe(
      "A file that stores the tags that are set at run time. It can't be combined with `node.tags`.",
    ),
  compress: flag.default(true).describe('Compresses gossip messages.'),
  protocol: z
    .int('must be 4 or 5')
    .min(4, 'must be 4 or 5, because Muster needs queries, which versions 2 and 3 do not support')
    .max(5, 'must be 4 or 5')
    .default(5)
    .describe("The version of Serf's protocol, either 4 or 5."),
  rpc: z
    .union([z.literal(false), address(7373)], 'must be an address such as 127.0.0.1:7373, or false')
    .optional()
    .describe(
      "The TCP address on which to serve Serf's RPC protocol. Muster's own commands don't need it. Default: `false`.",
    ),
  rpc_auth: text
    .optional()
    .describe(
      'The key that `rpc` clients must send. If `rpc` is enabled without this key, every local user has the same rights as a cluster member.',
    ),
  broadcast_timeout: duration
    .prefault('5s')
    .describe(
      'How long to wait for each broadcast that announces a leave or a change of tags. Values below `1s` are treated as `1s`.',
    ),
  reconnect_interval: duration
    .prefault('30s')
    .describe('The time between attempts to reconnect to a failed member.'),
  reconnect_timeout: duration.prefault('24h').describe('How long a failed member is remembered.'),
  tombstone_timeout: duration
    .prefault('24h')
    .describe('How long a member that left the cluster is remembered.'),
  user_event_size_limit: count(9216)
    .default(512)
    .describe('The maximum size of a user event, in bytes.'),
  query_size_limit: count(65_000).default(1024).describe('The maximum size of a query, in bytes.'),
  query_response_size_limit: count(65_000)
    .default(1024)
    .describe('The maximum size of a query response, in bytes.'),
  disable_name_resolution: flag
    .default(false)
    .describe(
      'Turns off the vote that decides which of two members with the same name keeps that name.',
    ),
  skip_leave_on_interrupt: flag
    .default(false)
    .describe('Makes the agent exit on SIGINT without leaving the cluster.'),
})

/** This node's cluster settings, after the host's name, addresses and keys have been filled in. */
export interface NodeSettings {
  /** `isNamed` is true if the user chose `name`. Otherwise, `name` is the machine's host name. */
  readonly node: { readonly name: string; readonly isNamed: boolean }
  /**
   * The `cluster` settings. `keys` lists the gossip encryption keys with the primary key first, and is
   * undefined if gossip isn't encrypted.
   */
  readonly cluster: Omit<z.output<typeof cluster>, 'balancer_key'> & {
    readonly balancer_key: Uint8Array | undefined
    readonly snapshot: string
    readonly rpc: Address | false
    readonly keys: readonly Uint8Array[] | undefined
  }
}
