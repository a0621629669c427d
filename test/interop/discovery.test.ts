/** mDNS between hosts: `-discover` of both makes, on a bridge that carries multicast. */
import { expect, test } from 'vitest'
import { Hosts } from '../../lab/harness/hosts.ts'
import { programPath } from '../../lab/harness/programs.ts'
import { type MemberRow } from '../../lab/harness/members.ts'
import { Tier } from '../../lab/harness/tier.ts'
import { eventually } from '../../lab/harness/wait.ts'

async function openHosts(numbers: readonly number[], options: { multicast: boolean }): Promise<Hosts> {
  const hosts = await Hosts.open(numbers)
  if (options.multicast)
    for (const host of numbers)
      await hosts.exec(host, 'ip', 'route', 'add', '224.0.0.0/4', 'dev', 'data')
  return hosts
}

/** The flags of all agents. Each is asked on its own host. */
const FLAGS = ['-discover=shop', '-profile=local', '-rpc-addr=127.0.0.1:7373']

/** Waits until the agent of a host sees exactly these members alive. @param names sorted */
async function untilSees(hosts: Hosts, host: number, names: string[]): Promise<void> {
  const alive = async () => {
    const text = await hosts.exec(host, programPath('serf'), 'members', '-format=json')
    const rows = (JSON.parse(text) as { members: MemberRow[] | null }).members ?? []
    return rows
      .filter(row => row.status === 'alive')
      .map(row => row.name)
      .sort()
  }
  await eventually(alive, found => found.join() === names.join(), 200)
}

test.concurrent('two Muster agents find each other by mDNS in either start order, also without a multicast route', async () => {
  const hosts = await openHosts([1, 2], { multicast: false })
  await using tier = await Tier.open(hosts)
  tier.launch('muster', 'a', 1, FLAGS)
  await untilSees(hosts, 1, ['a'])
  tier.launch('muster', 'b', 2, FLAGS)
  await untilSees(hosts, 1, ['a', 'b'])
  await untilSees(hosts, 2, ['a', 'b'])
})

test.concurrent('two Muster agents find each other by mDNS over IPv6 alone, and ignore agents of another cluster', async () => {
  const hosts = await openHosts([1, 2, 3], { multicast: false })
  await using tier = await Tier.open(hosts)
  const flags = [...FLAGS, '-mdns-disable-ipv4']
  tier.launch('muster', 'a', 1, flags)
  tier.launch('muster', 'other', 3, [...flags, '-discover=shops'])
  await untilSees(hosts, 1, ['a'])
  tier.launch('muster', 'b', 2, flags)
  await untilSees(hosts, 2, ['a', 'b'])
  await untilSees(hosts, 3, ['other'])
})

test.concurrent('a Muster agent and a Serf agent find each other by mDNS', async () => {
  const hosts = await openHosts([1, 2, 3], { multicast: true })
  await using tier = await Tier.open(hosts)
  tier.launch('serf', 'real', 1, FLAGS)
  await untilSees(hosts, 1, ['real'])
  tier.launch('muster', 'ours', 2, FLAGS) // asks at once; Serf would ask again in a minute
  await untilSees(hosts, 2, ['ours', 'real'])
  await hosts.cutLink(1, ['data']) // the first one hears no question
  tier.launch('serf', 'third', 3, FLAGS)
  await untilSees(hosts, 3, ['ours', 'real', 'third'])
})

test.concurrent('an agent finds its cluster by mDNS after all others have come back with new addresses (serf#333)', {
  tags: 'long',
}, async () => {
  const hosts = await openHosts([1, 2, 3], { multicast: false })
  await using tier = await Tier.open(hosts)
  const stays = tier.launch('muster', 'stays', 1, FLAGS)
  tier.launch('muster', 'b', 2, FLAGS)
  tier.launch('muster', 'c', 3, FLAGS)
  await untilSees(hosts, 1, ['b', 'c', 'stays'])
  await Promise.all([tier.signal('b', 'KILL'), tier.signal('c', 'KILL')])
  await untilSees(hosts, 1, ['stays'])
  for (const host of [2, 3]) {
    await hosts.exec(host, 'ip', 'addr', 'del', `${hosts.ip(host)}/24`, 'dev', 'data')
    await hosts.exec(host, 'ip', 'addr', 'add', `${hosts.ip(host + 100)}/24`, 'dev', 'data')
  }
  tier.launch('muster', 'd', 2, [...FLAGS, `-bind=${tier.gossip(102)}`])
  tier.launch('muster', 'e', 3, [...FLAGS, `-bind=${tier.gossip(103)}`])
  await untilSees(hosts, 1, ['d', 'e', 'stays'])
  expect(stays.process.child.exitCode).toBeNull()
})

test.concurrent('network links that come and go, as those of containers do, leave no sockets behind', async () => {
  const hosts = await openHosts([1], { multicast: false })
  await using tier = await Tier.open(hosts)
  tier.launch('muster', 'a', 1, FLAGS)
  await untilSees(hosts, 1, ['a'])
  /** Sockets at mDNS's port, of IPv6: one for each link. */
  const count = async () => {
    const table = await hosts.exec(1, 'cat', '/proc/net/udp6')
    return table.split('\n').filter(line => line.includes(':14E9 ')).length
  }
  const reaches = (expected: number) => eventually(count, found => found === expected, 200)
  const link = (...words: string[]) => hosts.exec(1, 'ip', 'link', ...words)
  const atFirst = await eventually(count, found => found > 0, 200)
  const plug = async (n: number) => {
    await link('add', `d${n}`, 'type', 'veth', 'peer', 'name', `p${n}`)
    for (const end of [`d${n}`, `p${n}`]) await link('set', end, 'up')
  }
  for (const n of [1, 2]) await plug(n)
  await reaches(atFirst + 4)
  for (const n of [1, 2]) await link('del', `d${n}`)
  await plug(1)
  await reaches(atFirst + 2)
})
