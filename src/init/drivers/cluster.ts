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

/** The number of the state `dead` in memberlist. The only higher state is `left`. */
const DEAD = 2

/** Asks the hosts of `--join` for the members of their cluster. Does not join the cluster. */
export async function observeCluster({ join, key }: InitOptions) {
  const [first] = join
  if (first === undefined) return undefined
  for (const peer of join) {
    const facts = await askPeer(peer, key)
    if (facts !== undefined) return facts
  }
  return { peer: first, state: 'silent', members: [] } as const
}

/** A member of the cluster, and what the next host needs to join it. */
interface Invitation extends Pick<InitOptions, 'balancer' | 'join' | 'key' | 'balancerKey'> {
  readonly bind: string
  readonly gossipPort: number
}

/**
 * Returns the `muster init` command for the next host. It names two hosts if two are known, so that it
 * finds the cluster while one is down. The keys come from the shell's built-in `echo`, so `ps` does not
 * show them. Only the command for a balancer has the balancer key.
 * @param sudo the prefix of the command: `sudo ` or an empty text
 */
export function joinCommand(invitation: Invitation, sudo = ''): string {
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

/** Returns undefined if the host does not answer. */
async function askPeer(peer: string, key: string | undefined): Promise<JoinFacts | undefined> {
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
  if (state >= DEAD) return [] // its name is free
  const isBalancer = hasBalancerRole(decodeTags(meta).tags)
  return [{ name, ip: ipFromBytes(addr) ?? '', isBalancer }]
}
