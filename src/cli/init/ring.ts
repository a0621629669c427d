import { ipFromBytes, parseHostPort, systemClock, systemRandom } from '../../base/tools/index.ts'
import { isBalancer as hasBalancerRole } from '../../cluster/tags/tags.ts'
import { askForMembers, Keyring, type PushPullNode } from '../../gossip/memberlist/index.ts'
import { decodeBase64, decodeTags } from '../../gossip/serf/index.ts'
import { GOSSIP_PORT, type InitOptions } from './options.ts'

/** The result of asking the hosts of `--join`. */
export interface JoinFacts {
  /** The host that has answered. If none has, the first host of `--join`. */
  readonly peer: string
  readonly state: 'open' | 'silent' | 'wrong-key' | 'needs-key'
  readonly members: readonly RingMember[]
}

export interface RingMember {
  readonly name: string
  readonly ip: string
  /** The port of gossip. */
  readonly port: number
  readonly isBalancer: boolean
}

/** The number of the state `dead` in memberlist. The only higher state is `left`. */
const DEAD = 2

/** Asks the hosts of `--join` for the members of their ring. Does not join the ring. */
export async function observeRing({ join, key }: InitOptions) {
  const [first] = join
  if (first === undefined) return undefined
  for (const peer of join) {
    const facts = await askPeer(peer, key)
    if (facts !== undefined) return facts
  }
  return { peer: first, state: 'silent', members: [] } as const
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

function toMember({ name, addr, port, meta, state }: PushPullNode): RingMember[] {
  if (state >= DEAD) return [] // its name is free
  const isBalancer = hasBalancerRole(decodeTags(meta).tags)
  return [{ name, ip: ipFromBytes(addr) ?? '', port, isBalancer }]
}
