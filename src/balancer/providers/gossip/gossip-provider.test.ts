import { until } from '../../../../lab/harness/wait.ts'
import { providerConformance } from '../../../../test/support/provider-conformance.ts'
import { formatAddress, silentLog, systemClock, systemRandom } from '../../../base/tools/index.ts'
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
        completeDeploys: { numberOf: () => 0, onChange: () => () => undefined },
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
