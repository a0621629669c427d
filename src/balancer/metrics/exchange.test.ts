import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { VirtualClock } from '../../../test/simulator/index.ts'
import { sampleOf } from '../../../test/support/sample-traffic.ts'
import { Scope, silentLog } from '../../base/tools/index.ts'
import { collectReplies, type PeerRequests } from '../../cluster/peers/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { CountsExchange } from './exchange.ts'
import type { Sample } from './sample.ts'
import { Series } from './series.ts'
import { TrafficStore } from './traffic-store.ts'

/**
 * Starts the load balancers `a` and `b`. In each simulated second, `a` can ask `b` for its traffic
 * counts.
 */
async function twoBalancers() {
  const clock = new VirtualClock()
  const members = ['a', 'b'].map(name => ({ name, status: 'alive', tags: { role: 'balancer' } }))
  const network = { questions: 0, respond: (): Promise<object> => b.exchange.answer({}) }
  const askEach = (names: string[]) =>
    collectReplies(names, () => {
      network.questions++
      return network.respond()
    })
  const start = async (name: string) => {
    const directory = mkdtempSync(join(tmpdir(), 'counts-'))
    const scope = new Scope()
    const store = scope.use(new TrafficStore(directory, { clock, log: silentLog }))
    onTestFinished(() =>
      scope[Symbol.asyncDispose]().then(() => rmSync(directory, { recursive: true })),
    )
    const web = new Series()
    let onSample = (_sample: Sample) => {}
    const exchange = new CountsExchange({
      clock,
      store,
      serf: { members: () => members, local: () => ({ name }) } as unknown as Serf,
      peers: { askEach } as unknown as PeerRequests,
      wantsAccessLog: () => true,
      metrics: {
        all: web,
        poolSeries: () => web,
        serverSeries: () => undefined,
        onMissedSample: () => () => {},
        onSample: listener => {
          onSample = listener
          return () => {}
        },
      },
    })
    await exchange.start(scope)
    const count = (requests: number) => {
      web.metrics = { requests, failed: 0, waiting: 0 }
      onSample(sampleOf({ web: { requests } }, { wallMs: clock.wallMs() }))
    }
    return { exchange, count }
  }
  const a = await start('a')
  const b = await start('b')
  /**
   * Simulates `seconds` seconds, in each of which `a` gets `ofA` requests and `b` gets `ofB` requests.
   * @returns the traffic of the pool on `b`, as `a` knows it
   */
  const pass = async (seconds: number, ofA: number, ofB: number) => {
    for (let second = 0; second < seconds; second++) {
      clock.advance(1_000)
      a.count(ofA)
      b.count(ofB)
      await a.exchange.refreshFromOtherBalancers(false)
    }
    const counts = a.exchange.latestFromOthers().get('b')
    if (typeof counts !== 'object') return counts
    return {
      rate: counts.second?.pools.get('web')?.requests,
      recent: counts.whole.pools.get('web')?.requests,
    }
  }
  return { network, pass }
}

test("idle load balancers rarely query each other, but one with traffic knows the other's latest second of traffic", async () => {
  const { network, pass } = await twoBalancers()
  expect(await pass(20, 0, 0)).toMatchObject({ rate: 0 })
  expect(network.questions).toBe(4)
  await pass(1, 0, 0)
  expect(await pass(1, 5, 40)).toMatchObject({ rate: 40 })
  expect(await pass(1, 0, 70)).toMatchObject({ rate: 70 })
})

test("another load balancer's traffic counts until it has been silent for 3 s, and invalid counts are ignored", async () => {
  const { network, pass } = await twoBalancers()
  await pass(1, 40, 40)
  network.respond = () => Promise.reject(new Error('no response'))
  expect(await pass(3, 40, 40)).toMatchObject({ rate: 40 })
  expect(await pass(1, 40, 40)).toBe('silent')
  network.respond = async () => ({ whole: [0, 0, false, [['web', [-1], [], [], []]]] })
  expect(await pass(1, 40, 40)).toBe('invalid')
})

test('the recent counts cover the last 5 minutes, to within one step', async () => {
  const { pass } = await twoBalancers()
  await pass(300, 1, 1)
  for (let second = 0; second < 25; second++)
    expect(await pass(1, 1, 1)).toMatchObject({ recent: expect.toSatisfy(n => n > 290 && n <= 300) })
  expect(await pass(305, 1, 0)).toEqual({ rate: 0, recent: undefined })
})
