import { describe, test } from 'vitest'
import { Scope, seededRandom, silentLog, systemClock } from '../../src/base/tools/index.ts'
import { startRemoteSerf, startSerf } from '../../src/gossip/serf/index.ts'
import { type BackendPair, gossipConformance } from '../support/index.ts'
import { members } from '../../lab/harness/members.ts'
import { Tier } from '../../lab/harness/tier.ts'
import { eventually } from '../../lab/harness/wait.ts'

const deps = { clock: systemClock, random: seededRandom(3), log: silentLog }
const tags = { role: 'web' }

async function embedded(scope: Scope): Promise<BackendPair> {
  const start = async (name: string) => {
    const bind = { ip: '127.0.0.1', port: 0 }
    return scope.use(await startSerf({ name, bind, profile: 'local', tags }, deps))
  }
  const [self, other] = [await start('one'), await start('other')]
  await self.join([`127.0.0.1:${other.boundPort}`])
  return { self, other, crashOther: () => other.stop() }
}

async function remote(scope: Scope): Promise<BackendPair> {
  const ring = scope.use(Tier.ofAgents('-profile=local'))
  const first = await ring.start('serf', 'one', 1)
  const second = await ring.start('serf', 'other', 2, [`-join=${first.address}`])
  for (const agent of [first, second])
    await eventually(
      () => members(agent),
      rows => rows.length === 2,
    )
  const start = async (host: number) =>
    scope.use(await startRemoteSerf({ rpc: { ip: ring.ip(host), port: 7373 }, tags }, deps))
  const [self, other] = await Promise.all([start(1), start(2)])
  return {
    self,
    other,
    crashOther: async () => void (await second.process.end('SIGKILL')),
  }
}

const backends = {
  'our own gossip': embedded,
  'a real Serf agent over its RPC': remote,
}

for (const [name, start] of Object.entries(backends)) {
  describe(`the gossip backend ${name}`, () => {
    for (const { title, run } of gossipConformance) {
      test.concurrent(title, async () => {
        await using scope = new Scope()
        await run(await start(scope))
      })
    }
  })
}
