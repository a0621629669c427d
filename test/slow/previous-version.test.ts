/**
 * Upgrades agents from the commit of each format under load, and runs such agents in one cluster with
 * the current version. `upgrade.sh` builds those commits.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import {
  type AgentStatus,
  apiRequest,
  type DrainList,
  type HistoryPage,
} from '../../src/cluster/api/index.ts'
import type { LoadGenerator } from '../../src/load/index.ts'
import { Build, FORMATS } from '../formats/generate/builds.ts'
import { AddressTier } from '../harness/address-tier.ts'
import type { Machine } from '../harness/machine-tier.ts'
import { MUSTER } from '../harness/programs.ts'
import { askMany, loadOn, Tier, type TierAgent, untilReady, verdictOn } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'

type AddressReport = Awaited<ReturnType<typeof apiRequest<'GET /v1/addresses'>>>['addresses'][number]

const NEW = MUSTER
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

async function expectNoLoss(tier: Tier, load: LoadGenerator): Promise<void> {
  const { lost, doubled, unknown, failures } = await verdictOn(tier, load)
  expect({ lost, doubled, unknown, failures: failures.slice(0, 5) }).toEqual({
    lost: 0,
    doubled: 0,
    unknown: 0,
    failures: [],
  })
}

/** Waits until exactly these servers answer the requests to a URL. */
async function untilServedBy(url: string, servers: readonly string[]): Promise<void> {
  await eventually(
    () => askMany(url),
    names => names.join() === servers.join(),
  )
}

/** Unlike `AddressTier.unsteadiness`, this accepts `backup`, which is format 0's name for `standby`. */
function isSteady(address: AddressReport | undefined): boolean {
  if (address?.active.length !== 1 || address.movingTo !== undefined) return false
  const ready = address.balancers.filter(({ isSilent, health }) => !isSilent && health === 'ready')
  return /^active,(standby|backup)$/.test(
    ready
      .map(({ role }) => role)
      .sort()
      .join(),
  )
}

describe.each(FORMATS)('with the commit of format %i', format => {
  const OLD = join(new Build(format).directory, 'bin/muster')

  test('upgrading an agent under load keeps its state, its services and HAProxy, and loses no request', async () => {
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
    await tier.ask(lb, 'handover')
    expect(await lb.process.exited).toBe(0)
    lb = balancerOf(tier, NEW, '12s')
    for (const [at, host] of [2, 3].entries()) {
      await tier.ask(backends[at] as TierAgent, 'handover')
      await backends[at]?.process.exited
      backends[at] = backendOf(tier, NEW, host)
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
    await expectNoLoss(tier, load)
  })

  test.for([
    { age: 'an old', balancer: OLD, backend: NEW },
    { age: 'a new', balancer: NEW, backend: OLD },
  ])(
    'services stop and start again without losing a request while $age load balancer runs the other version',
    async ({ balancer, backend }) => {
      await using tier = await Tier.open()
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
      backendOf(tier, backend, 2)
      await untilReady(lb, NAMES)
      await expectNoLoss(tier, load)
    },
  )

  describe('an old and a new load balancer that share a virtual IP', () => {
    const programOf = ({ name }: Machine) => (name === 'lb-1' ? OLD : NEW)

    async function startBalancers(): Promise<AddressTier> {
      const tier = await AddressTier.lay({ servers: 2 })
      for (const program of [OLD, NEW]) {
        tier.program = program
        tier.addBalancer()
        tier.addServer()
      }
      return tier
    }

    /** Runs a command on a load balancer, with the version that is installed there. */
    function askOn(tier: AddressTier, balancer: Machine, ...args: string[]): Promise<string> {
      tier.program = programOf(balancer)
      return tier.askOn(balancer, ...args)
    }

    /** Waits until both load balancers know that either of them can hold the virtual IP. */
    async function untilSteady(tier: AddressTier): Promise<Machine> {
      await eventually(
        () =>
          Promise.all(tier.balancers.map(({ agent }) => apiRequest(agent.socket, 'GET /v1/addresses'))),
        reports => reports.every(({ addresses }) => isSteady(addresses[0])),
      )
      await tier.untilServing()
      return await tier.untilActive()
    }

    test('both follow a drain that was made on the other', async () => {
      await using tier = await startBalancers()
      await untilSteady(tier)
      await using load = loadOn(tier, { rates: RATES })
      await load.waitForResponseFrom('web-2')
      const sites = tier.balancers.map(({ host }) => tier.siteAt(tier.ip(host)))
      for (const balancer of tier.balancers) {
        const other = tier.balancers.find(each => each !== balancer) as Machine
        await askOn(tier, balancer, 'drain', 'web-1')
        for (const site of sites) expect(await askMany(site)).toEqual(['web-2'])
        await askOn(tier, other, 'drain', '--undo', 'web-1')
        for (const site of sites) await untilServedBy(site, ['web-1', 'web-2'])
      }
      await expectNoLoss(tier, load)
    })

    test('move it in both directions without losing a request', async () => {
      await using tier = await startBalancers()
      await untilSteady(tier)
      await using load = loadOn(tier, { rates: RATES, socketLifeMs: 3_000 })
      await load.waitForResponseFrom('web-2')
      for (const _ of tier.balancers) {
        const active = await tier.untilActive()
        const standby = tier.balancers.find(each => each !== active) as Machine
        await askOn(tier, active, 'move-address', standby.name)
        expect(await untilSteady(tier)).toBe(standby)
      }
      await expectNoLoss(tier, load)
    })

    test('each take it over when the other loses its power', async () => {
      await using tier = await startBalancers()
      for (const _ of tier.balancers) {
        const active = await untilSteady(tier)
        await tier.cutPower(active)
        await tier.untilActive(tier.address, active)
        await untilServedBy(tier.site, ['web-1', 'web-2'])
        tier.program = programOf(active)
        await tier.boot(active)
        expect(await untilSteady(tier)).not.toBe(active)
      }
    })
  })
})
