import { expect, test } from 'vitest'
import { encodeSerfMessage } from '../../src/gossip/serf/index.ts'
import { SimulatedCluster } from './simulated-cluster.ts'

const SEED = 9041
const MINUTE_MS = 60_000

function joined(members: number, seed = SEED): SimulatedCluster {
  const cluster = new SimulatedCluster({ members, seed })
  cluster.joinAll()
  expect(cluster.runUntil(cluster.converged, MINUTE_MS), cluster.discord()).toBeDefined()
  return cluster
}

test('a cluster of 50 members agrees within seconds of joining', () => {
  const cluster = new SimulatedCluster({ members: 50, seed: SEED })
  cluster.joinAll(1000)
  expect(cluster.runUntil(cluster.converged, MINUTE_MS)).toBeLessThan(10_000)
})

test('with 5 % packet loss, no healthy member is ever declared dead (SWIM 4.2)', () => {
  const cluster = joined(20)
  cluster.network.loss = 0.05
  for (let second = 0; second < 300; second++) {
    cluster.clock.advance(1000)
    expect(cluster.running.every(({ swim }) => swim.aliveCount() === 20)).toBe(true)
  }
})

test('all members see a crashed member as dead within the suspicion time, and a member that leaves as left', () => {
  const cluster = joined(20)
  cluster.stop('m7')
  cluster.leave('m9')
  expect(cluster.runUntil(cluster.converged, MINUTE_MS)).toBeLessThan(45_000)
  expect(cluster.member('m3').sees('m7')).toMatch(/dead/)
})

test('a cluster split in half heals, even after both halves have forgotten each other', () => {
  const cluster = joined(20)
  const half = cluster.running.map(({ name }) => name).filter((_, i) => i % 2 === 0)
  cluster.network.loss = 0.05
  cluster.network.cut(half)
  cluster.clock.advance(3 * MINUTE_MS)
  expect(cluster.member('m1').swim.aliveCount()).toBe(10)
  cluster.network.heal()
  expect(cluster.runUntil(cluster.converged, 5 * MINUTE_MS), cluster.discord()).toBeDefined()
})

test('a member that restarts without state replaces its old record', () => {
  const cluster = joined(10)
  cluster.stop('m4')
  cluster.clock.advance(200)
  cluster.start('m4').join(cluster.member('m1').address)
  expect(cluster.runUntil(cluster.converged, MINUTE_MS)).toBeLessThan(20_000)
})

test("a seed node that restarts without state or a join list learns the cluster's members after the first ping", () => {
  const cluster = joined(10)
  cluster.stop('m1')
  cluster.start('m1')
  expect(cluster.runUntil(() => cluster.member('m1').swim.aliveCount() === 10, MINUTE_MS)).toBeLessThan(
    10_000,
  )
})

test('an update that is sent directly arrives within one round trip', () => {
  const cluster = joined(30)
  cluster.member('m5').updateMeta(Uint8Array.of(0xff, 0x80, 7), ['m8'])
  cluster.clock.advance(5)
  expect(cluster.member('m8').swim.member('m5')?.meta[2]).toBe(7)
})

test('a member that was suspended for a minute suspects nobody when it resumes, and all members see it alive again', () => {
  const cluster = joined(10)
  cluster.clock.advance(40_000)
  // A member increments its incarnation when it refutes a suspicion, so unchanged incarnations mean
  // that nobody was suspected.
  const refuted = () =>
    cluster.running.filter(({ name }) => name !== 'm2').map(({ swim }) => swim.local.incarnation)
  const before = refuted()
  cluster.member('m2').suspend(MINUTE_MS)
  cluster.clock.advance(MINUTE_MS + 2000)
  expect(refuted()).toEqual(before)
  expect(cluster.runUntil(cluster.converged, 2 * MINUTE_MS), cluster.discord()).toBeDefined()
  expect(refuted()).toEqual(before)
})

/** A push/pull message from a peer that still believes that m3 left at Lamport time 40. */
const remembersLeave = encodeSerfMessage({
  type: 'pushPull',
  ltime: 42,
  eventLTime: 1,
  queryLTime: 1,
  leftMembers: ['m3'],
  statusLTimes: new Map([['m3', 40]]),
  events: [],
})

test('a node that gets an outdated leave in a push/pull is corrected by the member that has rejoined', () => {
  const cluster = new SimulatedCluster({ members: 10, seed: SEED, serf: true })
  cluster.joinAll()
  expect(cluster.runUntil(cluster.converged, MINUTE_MS), cluster.discord()).toBeDefined()
  cluster.member('m5').serf?.mergeState(remembersLeave, false)
  expect(cluster.discord()).toMatch(/sees m3 as leaving/)
  expect(cluster.runUntil(cluster.converged, MINUTE_MS), cluster.discord()).toBeLessThan(5000)
})

test('a node that gets an outdated leave before it knows the member is corrected by that member (sim, seed 3)', () => {
  const cluster = new SimulatedCluster({ members: 10, seed: SEED, serf: true })
  cluster.joinAll()
  expect(cluster.runUntil(cluster.converged, MINUTE_MS), cluster.discord()).toBeDefined()
  const empty = cluster.start('m5')
  empty.serf?.mergeState(remembersLeave, false)
  empty.join(cluster.member('m1').address)
  expect(cluster.runUntil(cluster.converged, MINUTE_MS), cluster.discord()).toBeLessThan(10_000)
})

test('the same seed gives the same run, to the millisecond', () => {
  const tookMs = () => {
    const cluster = joined(10)
    cluster.network.loss = 0.1
    cluster.stop('m3')
    return cluster.runUntil(cluster.converged, MINUTE_MS)
  }
  expect(tookMs()).toBe(tookMs())
})
