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

const PEER_RULE = 'takes an address such as 10.0.0.2 or seed.example.org:7946'
const peers = listOf(
  PEER_RULE,
  z
    .string(PEER_RULE)
    .refine(
      peer => parseHostPort(peer, 7946) !== undefined,
      'is not an address; write host, host:port or [ipv6]:port',
    ),
).prefault([])

/** The settings of gossip. Most have the same name as in Serf. Durations are in ms. */
export const cluster = section({
  bind: address(7946).prefault('0.0.0.0:7946').describe('The address for gossip, on UDP and TCP.'),
  advertise: address(0)
    .optional()
    .describe('The address that other members use, if it is not `bind`. Default port: that of `bind`.'),
  interface: text
    .optional()
    .describe(
      'Bind to the first address of this network interface. If that address changes, the agent follows.',
    ),
  join: peers.describe(
    'Members to join. One response is enough to join. The agent keeps trying the others.',
  ),
  retry_join: peers.describe('The same as `join`. Serf has both names.'),
  retry_interval: duration
    .prefault('30s')
    .describe('The longest pause between attempts to join. Values below 1s count as 1s.'),
  retry_max: count(1e9).optional().describe('No effect. The agent never gives up.'),
  replay: flag.default(false).describe('Replay old user events when joining.'),
  discover: text
    .refine(
      () => false,
      'Muster has no mDNS. Name a member with "join" instead: cluster.join, -join, MUSTER_CLUSTER_JOIN or start_join',
    )
    .optional()
    .describe('An error, because Muster has no mDNS. Use `join`.'),
  profile: z
    .enum(['lan', 'wan', 'local'], 'takes lan, wan or local')
    .default('lan')
    .describe('Timing of gossip.'),
  encrypt: text
    .optional()
    .describe(
      'The cluster key, which makes a host a member: 16, 24 or 32 bytes in base64. After `muster keys --rotate`, ' +
        'the agent uses the newer key in `state_dir`, until you write another key here ([keys.md](../guides/keys.md)).',
    ),
  balancer_key: text
    .optional()
    .describe(
      'Only on balancers, and the same on all of them: guards the certificates and the account at their ' +
        'authority. It has the form of a cluster key. With a new one, all certificates are ordered again.',
    ),
  allow_commands_from: networks
    .optional()
    .describe(
      "The addresses or networks whose agents may read this host's logs, restart its services and deploy to it ([keys.md](../guides/keys.md#limit-what-a-member-may-do)). Default: all members.",
    ),
  keyring: path
    .optional()
    .describe(
      "Serf's keyring file: a JSON list of base64 keys, the primary key first. If the file is damaged, the " +
        'agent uses its last good copy, `FILE.last-good`.',
    ),
  snapshot: path
    .optional()
    .describe('The known members, to rejoin after a restart. Default `<state_dir>/serf.snapshot`.'),
  rejoin_after_leave: flag.default(false).describe('Rejoin from the snapshot even after a leave.'),
  tags_file: path
    .optional()
    .describe('The file for tags that are set at run time. Not allowed together with `node.tags`.'),
  compress: flag.default(true).describe('Compress gossip.'),
  protocol: z
    .int('takes 4 or 5')
    .min(4, '2 and 3 have no queries, which muster needs; write 4 or 5')
    .max(5, 'takes 4 or 5')
    .default(5)
    .describe("Serf's protocol number, 4 or 5."),
  rpc: z
    .union([z.literal(false), address(7373)], 'takes an address such as 127.0.0.1:7373, or false')
    .optional()
    .describe(
      "The TCP address for Serf's RPC, which Muster's own commands do not need. Default: `false`.",
    ),
  rpc_auth: text
    .optional()
    .describe(
      'The key that clients of `rpc` must send. Without it, each local user has the rights of a member.',
    ),
  broadcast_timeout: duration
    .prefault('5s')
    .describe(
      'Maximum wait for each message about a leave or changed tags. Values below 1s count as 1s.',
    ),
  reconnect_interval: duration
    .prefault('30s')
    .describe('The pause between two attempts to reconnect to a failed member.'),
  reconnect_timeout: duration.prefault('24h').describe('A failed member is forgotten after this time.'),
  tombstone_timeout: duration
    .prefault('24h')
    .describe('A member that left is forgotten after this time.'),
  user_event_size_limit: count(9216).default(512).describe('Maximum size of a user event, in bytes.'),
  query_size_limit: count(65_000).default(1024).describe('Maximum size of a query, in bytes.'),
  query_response_size_limit: count(65_000)
    .default(1024)
    .describe('Maximum size of a response, in bytes.'),
  disable_name_resolution: flag
    .default(false)
    .describe('If two nodes have the same name, do not let the members vote which one keeps it.'),
  skip_leave_on_interrupt: flag.default(false).describe('On SIGINT the agent stops without leaving.'),
})

/** The settings of this node in the cluster, completed with the host's name, addresses and keys. */
export interface NodeSettings {
  /** `isNamed`: the user has set `name`. Otherwise `name` is the host's name. */
  readonly node: { readonly name: string; readonly isNamed: boolean }
  /** `keys`: the keys of gossip, the primary key first. Undefined: gossip is not encrypted. */
  readonly cluster: Omit<z.output<typeof cluster>, 'balancer_key'> & {
    readonly balancer_key: Uint8Array | undefined
    readonly snapshot: string
    readonly rpc: Address | false
    readonly keys: readonly Uint8Array[] | undefined
  }
}
