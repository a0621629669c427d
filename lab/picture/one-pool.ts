/** One balancer, and one pool of three servers. The fault: one of them keeps crashing. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Scope } from '../../src/base/tools/index.ts'
import { LONG_TIMEOUT_CHECK, Tier, untilReady } from '../harness/tier.ts'
import { APP, type Scene, visit } from './scene.ts'

const SERVERS = ['web-1', 'web-2', 'web-3']
/** Logs of other hosts need a key. */
const CLUSTER = { encrypt: 'c2l4dGVlbiBieXRlIGtleQ==' }

export async function onePool(scope: Scope): Promise<Scene> {
  const tier = scope.use(await Tier.open())
  const dashboard = { listen: `${tier.ip(1)}:7375`, name: 'Shop', colour: '#6d4bb0' }
  const balancer = tier.balancer(CLUSTER, { dashboard }, LONG_TIMEOUT_CHECK)
  const faultOf = (name: string) => join(tier.directory, `${name}.fault`)
  const servers = SERVERS.map((name, index) => {
    const web = {
      command: [process.execPath, APP],
      pool: 'web',
      port: tier.ports.web,
      env: { HOST: tier.ip(index + 2), FAULT: faultOf(name) },
      ready: { http: '/' },
    }
    const cluster = { ...CLUSTER, join: [tier.gossip(1)] }
    return tier.muster(name, index + 2, { cluster, services: { web } })
  })
  await untilReady(balancer, SERVERS)
  scope.use(visit([{ url: tier.site, host: 'shop.example.org', perSecond: 120 }]))
  return {
    balancer,
    async hurt() {
      // A killed server would break off requests.
      writeFileSync(faultOf('web-2'), 'crash')
      await tier.signal((await servers[1]?.status())?.services[0]?.pid as number, 'TERM')
    },
    steps: {},
  }
}
