/**
 * Replaces an agent of the previous version with the current version under load, and then downgrades it
 * again. `upgrade.sh` builds the previous version.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import type { AgentStatus, DrainList, HistoryPage } from '../../src/cluster/api/index.ts'
import { MUSTER } from '../harness/programs.ts'
import { loadOn, Tier, type TierAgent, untilReady, verdictOn } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'

const NEW = MUSTER
const OLD = join(import.meta.dirname, '../../previous-version.tmp/bin/muster')
const CLUSTER = { profile: 'local' }
const RATES = { close: 15, 'keep-alive': 15, post: 30, websocket: 10 }
const NAMES = ['web-2', 'web-3']

const ask = async <T>(tier: Tier, agent: TierAgent, ...args: string[]): Promise<T> =>
  JSON.parse(await tier.ask(agent, ...args, '-o', 'json')) as T

const statusOf = (tier: Tier, agent: TierAgent) => ask<AgentStatus>(tier, agent, 'status')
const haproxyFile = (lb: TierAgent) => readFileSync(join(lb.directory, 's/haproxy.cfg'), 'utf8')

function balancerOf(tier: Tier, program: string, serverTimeout: string): TierAgent {
  tier.program = program
  const frontends = { http: { bind: `${tier.ip(1)}:8080`, pool: 'web' } }
  const pools = { web: { check: { http: '/' }, timeouts: { server: serverTimeout } } }
  return tier.balancer(CLUSTER, { balancer: { stats: `${tier.ip(1)}:1936`, frontends, pools } })
}

function backendOf(tier: Tier, program: string, host: number): TierAgent {
  tier.program = program
  return tier.backend(`web-${host}`, host, { cluster: CLUSTER })
}

/** Collects everything that must stay the same when an agent is replaced. */
async function remainderOf(tier: Tier, [lb, ...backends]: readonly TierAgent[]): Promise<object> {
  const drains = (await ask<DrainList>(tier, lb as TierAgent, 'drain', '--list')).drains
  return {
    haproxy: (await statusOf(tier, lb as TierAgent)).balancer?.haproxy.pid,
    services: await Promise.all(
      backends.map(async agent => (await statusOf(tier, agent)).services[0]?.pid),
    ),
    drains: drains.map(({ server, reason, by, since }) => ({ server, reason, by, since })),
    isApplied: haproxyFile(lb as TierAgent).includes('timeout server 12000ms'),
  }
}

test('upgrading and downgrading an agent under load keeps its state, its services and HAProxy, and loses no request', async () => {
  await using tier = await Tier.open()
  let lb = balancerOf(tier, OLD, '30s')
  const backends = [backendOf(tier, OLD, 2), backendOf(tier, NEW, 3), backendOf(tier, OLD, 4)]
  await untilReady(lb, [...NAMES, 'web-4'])

  const yaml = join(lb.directory, 'muster.yaml')
  writeFileSync(yaml, readFileSync(yaml, 'utf8').replace('"30s"', '"12s"'))
  await tier.ask(lb, 'apply')
  await tier.ask(lb, 'drain', 'web-4', '--reason', 'new disk')
  const before = await remainderOf(tier, [lb, ...backends])
  const history = (await ask<HistoryPage>(tier, lb, 'history')).records
  expect(before).toMatchObject({ isApplied: true, drains: [{ server: 'web-4', reason: 'new disk' }] })

  await using load = loadOn(tier, { rates: RATES })
  await load.waitForResponseFrom('web-2')
  for (const program of [NEW, OLD]) {
    await tier.ask(lb, 'handover')
    expect(await lb.process.exited).toBe(0)
    lb = balancerOf(tier, program, '12s')
    for (const [at, host] of [2, 3].entries()) {
      await tier.ask(backends[at] as TierAgent, 'handover')
      await backends[at]?.process.exited
      backends[at] = backendOf(tier, program, host)
    }
    await untilReady(lb, NAMES)
    await Promise.all(
      backends.map(agent =>
        eventually(
          () => agent.status(),
          () => true,
        ),
      ),
    )
    expect(await remainderOf(tier, [lb, ...backends])).toEqual(before)
    const records = (await ask<HistoryPage>(tier, lb, 'history')).records
    expect(records.slice(0, history.length)).toEqual(history)
    expect((await lb.status()).balancer?.haproxy.reloads).toBeLessThanOrEqual(1)
  }
  const { lost, doubled, unknown, failures } = await verdictOn(tier, load)
  expect({ lost, doubled, unknown, failures: failures.slice(0, 5) }).toEqual({
    lost: 0,
    doubled: 0,
    unknown: 0,
    failures: [],
  })
})

test('services stop and start again without losing a request while their load balancer runs the other version', async () => {
  await using tier = await Tier.open()
  for (const [balancer, backend] of [
    [OLD, NEW],
    [NEW, OLD],
  ] as const) {
    const lb = balancerOf(tier, balancer, '30s')
    const backends = [2, 3].map(host => backendOf(tier, backend, host))
    await untilReady(lb, NAMES)
    await using load = loadOn(tier, { rates: RATES })
    await load.waitForResponseFrom('web-2')
    expect(await tier.ask(lb, 'why', 'web-2')).toMatch(
      /web-2 (takes traffic|is in rotation) in pool web/,
    )
    await tier.signal('web-2', 'TERM')
    expect(await backends[0]?.process.exited).toBe(0)
    expect(backends[0]?.process.output).not.toMatch(
      /still use (the service|it)|are still using it|could not be asked|cannot ask the (load )?balancers/,
    )
    const again = backendOf(tier, backend, 2)
    await untilReady(lb, NAMES)
    const { lost, doubled, unknown, failures } = await verdictOn(tier, load)
    expect({ lost, doubled, unknown, failures: failures.slice(0, 5) }).toEqual({
      lost: 0,
      doubled: 0,
      unknown: 0,
      failures: [],
    })
    for (const agent of [again, backends[1], lb]) {
      await tier.signal((agent as TierAgent).name, 'TERM')
      await agent?.process.exited
    }
  }
})
