import { quote } from 'shlex'
import {
  formatAddress,
  ipFromBytes,
  parseHostPort,
  systemClock,
  systemRandom,
} from '../../base/tools/index.ts'
import { isBalancer as hasBalancerRole } from '../../cluster/tags/tags.ts'
import { askForMembers, Keyring, type PushPullNode } from '../../gossip/memberlist/index.ts'
import { decodeBase64, decodeTags } from '../../gossip/serf/index.ts'
import type { ClusterMember, JoinFacts } from '../facts.ts'
import { GOSSIP_PORT, type InitOptions } from '../options.ts'

/** The numeric value of memberlist's `dead` state. The only higher value is `left`. */
const DEAD = 2

/**
 * Asks the hosts given with `--join` for the members of their cluster, without joining it. Returns
 * undefined if `--join` wasn't used.
 */
export async function observeCluster({ join, key }: InitOptions) {
  const [first] = join
  if (first === undefined) return undefined
  for (const peer of join) {
    const facts = await askPeerForMembers(peer, key)
    if (facts !== undefined) return facts
  }
  return { peer: first, state: 'silent', members: [] } as const
}

/**
 * The address and keys of an existing member, which another host needs in order to join the cluster.
 */
interface Invitation extends Pick<InitOptions, 'balancer' | 'join' | 'key' | 'balancerKey'> {
  readonly bind: string
  readonly gossipPort: number
}

/**
 * Returns the `muster init` command that adds another host to the cluster.
 *
 * The command lists two members if two are known, so that it works even while one of them is down. The
 * keys are piped in with the shell's built-in `echo`, so that they don't show up in `ps`. The balancer
 * key is only included for a load balancer.
 * @param sudo the prefix for the command, either `sudo ` or an empty string
 */
export function buildJoinCommand(invitation: Invitation, sudo = ''): string {
  const { balancer, bind, gossipPort, join, key, balancerKey } = invitation
  const peers = [...join.slice(0, 1), formatAddress({ ip: bind, port: gossipPort })]
  const words = peers.flatMap(peer => ['--join', peer.replace(new RegExp(`:${GOSSIP_PORT}$`), '')])
  if (key !== undefined) words.push('--key-file', '-')
  if (balancer) words.push('--balancer')
  const command = sudo + ['muster', 'init', ...words].map(quote).join(' ')
  if (key === undefined) return command
  const keys = balancer && balancerKey !== undefined ? [key, balancerKey] : [key]
  return `echo ${keys.map(quote).join(' ')} | ${command}`
}

/** Asks one host for the members of its cluster. Returns undefined if the host doesn't respond. */
async function askPeerForMembers(
  peer: string,
  key: string | undefined,
): Promise<JoinFacts | undefined> {
  const { host, port } = parseHostPort(peer, GOSSIP_PORT) ?? { host: peer, port: GOSSIP_PORT }
  try {
    const keyring = new Keyring(key === undefined ? [] : [decodeBase64(key)])
    const config = { keyring, clock: systemClock, random: systemRandom }
    const nodes = await askForMembers({ ip: host, port }, config)
    if (nodes !== undefined) return { peer, state: 'open', members: nodes.flatMap(toMember) }
    return { peer, state: key === undefined ? 'needs-key' : 'wrong-key', members: [] }
  } catch {
    return undefined
  }
}

function toMember({ name, addr, meta, state }: PushPullNode): ClusterMember[] {
  if (state >= DEAD) return [] // Skip failed and departed members, because their names can be reused.
  const isBalancer = hasBalancerRole(decodeTags(meta).tags)
  return [{ name, ip: ipFromBytes(addr) ?? '', isBalancer }]
}
