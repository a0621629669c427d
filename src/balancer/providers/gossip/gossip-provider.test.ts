import { expect, test } from 'vitest'
import { until } from '../../../../test/harness/wait.ts'
import { providerConformance } from '../../../../test/support/provider-conformance.ts'
import {
  formatAddress,
  Scope,
  silentLog,
  systemClock,
  systemRandom,
} from '../../../base/tools/index.ts'
import { type Serf, startSerf } from '../../../gossip/serf/index.ts'
import { GossipProvider } from './gossip-provider.ts'

const deps = { clock: systemClock, random: systemRandom, log: silentLog }

providerConformance('gossip', async scope => {
  const start = async (name: string, tags: Record<string, string>, port = 0) => {
    const serf = await startSerf(
      { name, bind: { ip: '127.0.0.1', port }, profile: 'local', tags },
      deps,
    )
    scope.defer(() => serf.stop())
    return serf
  }
  const serf = await start('lb', { role: 'balancer' })
  const members = new Map<string, Serf>()
  const join = async (name: string, tags: Record<string, string>, port?: number) => {
    const member = await start(name, tags, port)
    members.set(name, member)
    await member.join([formatAddress(serf.local())])
  }
  return {
    provider: new GossipProvider(
      {
        ...deps,
        serf,
        memberlist: serf.memberlist,
        completeDeploys: { getDeployNumber: () => 0, onChange: () => () => undefined },
      },
      scope,
    ),
    async add(name) {
      const port = 3000 + members.size
      await join(name, { 'pool.web': String(port) })
      return `127.0.0.1:${port}`
    },
    remove: async name => await members.get(name)?.setTags({ 'pool.web': '' }),
    async fail() {
      for (const member of members.values()) await member.stop()
      await until(
        () => serf.members().filter(({ status }) => status === 'failed').length === members.size,
      )
    },
    async repair() {
      for (const [name, member] of members) await join(name, member.tags(), member.local().port)
    },
  }
})

test("fake members at many addresses don't crowd out a real host that later responds at one of those addresses", async () => {
  await using scope = new Scope()
  const memberAt = (ip: string, name: string, ports: string) => ({
    name,
    ip,
    port: 7946,
    status: 'alive',
    tags: { 'pool.web': ports },
  })
  const invented = Array.from({ length: 100 }, (_, n) => memberAt(`10.0.1.${n}`, `x${n}`, '1-128'))
  const members = [memberAt('10.0.0.1', 'lb', ''), ...invented, memberAt('10.0.1.0', 'web-2', '3000')]
  const onChange = () => () => undefined
  const serf = { members: () => members, local: () => members[0], onChange, onEvent: onChange }
  const memberlist = {
    keyring: {},
    ping: async (name: string) => (name === 'web-2' ? 'answered' : 'silent'),
  }
  const provider = new GossipProvider(
    { ...deps, serf, memberlist, completeDeploys: { getDeployNumber: () => 0, onChange } } as never,
    scope,
  )
  expect(provider.list().servers).toHaveLength(256)
  await until(() => provider.list().servers.some(({ name }) => name === 'web-2'))
})
