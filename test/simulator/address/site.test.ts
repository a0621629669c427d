/** Tests individual cases of the election for a virtual IP, in virtual time. */
import { expect, test } from 'vitest'
import { FAULTS, Operator } from './events.ts'
import { FAILOVER, type Host, IP } from './host.ts'
import { Site } from './site.ts'

/** Starts the load balancers, waits until one is active, and then resets the move counter. */
function start(balancers: number) {
  const site = new Site(1, balancers)
  site.clock.advance(15_000)
  site.moves = 0
  const [first, second, third] = site.hosts.toSorted((a, b) => +b.hasAddress - +a.hasAddress)
  const during = (repair: () => void, forMs: number) => {
    site.clock.advance(forMs)
    repair()
    site.clock.advance(15_000)
  }
  const hosts = { first: first as Host, second: second as Host, third: third as Host }
  return { site, operator: new Operator(site, false), during, ...hosts }
}

function problemsOf({ agent }: Host, site: Site) {
  return agent?.balancer.listProblems(agent.election, [], site.clock.nowMs())
}

test('after a power loss, keepalived moves the virtual IP even if no agent is running', () => {
  const { site, first, second } = start(2)
  second.killAgent()
  first.cutPower()
  site.clock.advance(400)
  expect(site.active()).toEqual([second])
})

test.each([
  'loses power',
  'loses HAProxy',
  'gets no response from HAProxy',
  'loses a pool',
  'loses all servers',
  'is drained',
] as const)("the virtual IP leaves a load balancer that %s, and doesn't move back by itself", fault => {
  const { site, during, first } = start(3)
  during(FAULTS[fault](first), 12_000)
  expect([site.moves, first.hasAddress]).toEqual([1, false])
})

test("a move to a third load balancer waits for the previous move's connections, but a move back doesn't", () => {
  const { site, operator, first, second, third } = start(3)
  site.openConnection(20_000)
  operator.moveTo(second)
  site.clock.advance(1_000)
  operator.moveTo(first)
  site.clock.advance(1_000)
  expect(site.active()).toEqual([first])
  site.openConnection(10_000)
  operator.moveTo(second)
  site.clock.advance(10_000)
  operator.moveTo(third)
  site.clock.advance(5_000)
  expect(site.active()).toEqual([second])
  site.clock.advance(5_000)
  expect([site.active(), site.brokenConnections]).toEqual([[third], 0])
})

test("a stopping load balancer hands the virtual IP back to a drained one rather than break that one's long-lived connection", () => {
  const { site, first, second } = start(3)
  site.openConnection(600_000)
  first.isDrained = true
  site.clock.advance(10_000)
  const [successor = second] = site.active()
  successor.stop(() => undefined)
  site.clock.advance(FAILOVER.drain)
  expect(site.active()).toEqual([successor])
  site.clock.advance(30_000)
  expect([successor.power, first.hasAddress, site.brokenConnections]).toEqual(['off', false, 0])
})

test("a load balancer that can't serve gives up the virtual IP without waiting for the previous move's connections", () => {
  const { site, first, second } = start(3)
  site.openConnection(600_000)
  first.isDrained = true
  site.clock.advance(10_000)
  const [successor = second] = site.active()
  successor.livePools = 0
  site.clock.advance(5_000)
  expect([site.active().length, successor.hasAddress]).toEqual([1, false])
  expect(first.agent?.election.memory.isDraining).toBe(false)
})

test.each([1_000, 8_000, 60_000])(
  "a standby whose cable was cut for %i ms doesn't take the virtual IP from the active load balancer",
  cutMs => {
    const { site, during, first, second } = start(2)
    during(FAULTS['loses its cable'](second), cutMs)
    expect(site.active()).toEqual([first])
  },
)

test('after a long freeze, the virtual IP stays with the load balancer that took over', () => {
  const { site, during, first, second } = start(2)
  during(FAULTS.freezes(first), 20_000)
  expect(site.active()).toEqual([second])
  expect(problemsOf(second, site)).toMatchObject([{ code: 'vip-two-active' }])
})

test('two load balancers that are both active in a network partition learn of each other by gossip, and both stay active', () => {
  const { site, first, second } = start(2)
  FAULTS['and the others are split'](first, site)
  site.clock.advance(5_000)
  const conflict = { code: 'vip-two-active', ip: IP, active: ['lb-1', 'lb-2'], agoMs: 0 }
  expect([problemsOf(first, site), problemsOf(second, site)]).toEqual([[conflict], [conflict]])
  expect(site.active()).toHaveLength(2)
})

test('load balancers that have never reached each other learn by gossip that both are active', () => {
  const site = new Site(1, 2)
  const [first, second] = site.hosts as [Host, Host]
  FAULTS['and the others are split'](first, site)
  site.clock.advance(20_000)
  expect(problemsOf(second, site)).toMatchObject([{ code: 'vip-two-active', agoMs: 0 }])
})

test('if VRRP is blocked, the agents keep only one load balancer active, and an alert names the one that gets no VRRP packets', () => {
  const { site, first, second } = start(2)
  FAULTS['and the others lose VRRP'](first, site)
  site.clock.advance(10_000)
  expect(site.active()).toEqual([first])
  expect(problemsOf(first, site)).toContainEqual(
    expect.objectContaining({ code: 'vip-vrrp-blocked', balancer: second.name }),
  )
})

test('a stopping load balancer waits for a successor whose agent is briefly silent', () => {
  const { site, during, first, second } = start(2)
  const repair = FAULTS['and the others lose their reports'](first, site)
  site.clock.advance(2_000)
  first.stop(() => undefined)
  during(repair, 3_000)
  expect([site.active(), site.brokenConnections]).toEqual([[second], 0])
})

test.each(['first', 'second'] as const)(
  'restarting the agent of the %s load balancer at any step of a switchover breaks no connection',
  which => {
    for (let afterMs = 0; afterMs <= 600; afterMs += 50) {
      const { site, operator, during, ...hosts } = start(2)
      operator.moveTo(hosts.second)
      site.clock.advance(afterMs)
      during(FAULTS['loses its agent'](hosts[which]), 700)
      expect([afterMs, site.active().length, site.brokenConnections]).toEqual([afterMs, 1, 0])
    }
  },
)
