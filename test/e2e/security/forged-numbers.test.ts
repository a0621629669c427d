/**
 * Tests a member that has the cluster key and sends forged messages. For a longer run, use
 * `npm run fuzz -- --member all`.
 */
import { expect, test } from 'vitest'
import { ATTACKS, asUser, HostileMember } from '../../fuzz/member/hostile-member.ts'
import { runHostileMember } from '../../fuzz/member/run.ts'
import { LONG_TIMEOUT_CHECK, readyIn, CLUSTER_KEY, Tier, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { seededRandom } from '../../../src/base/tools/index.ts'

test("forged maximum clock values don't break queries or remove a host, and an alert names a Serf agent that accepted one", async () => {
  await using tier = await Tier.open()
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  const web = tier.backend('web-2', 2)
  await untilReady(lb, ['web-2'])
  const addressOf = (host: number) => ({ ip: tier.ip(host), port: tier.ports.gossip })
  const key = Buffer.from(CLUSTER_KEY, 'base64')
  const config = { key, address: addressOf(9), victims: new Map(), random: seededRandom(1) }
  await using thief = await HostileMember.start(config)
  const ltime = Number.MAX_SAFE_INTEGER
  const sender = { addr: Uint8Array.of(127, 0, 0, 1), port: 1, sourceNode: 'thief', relayFactor: 0 }
  const fields = { id: 1, filters: [], flags: 0, timeoutNs: 1e9, payload: new Uint8Array(0) }
  const query = asUser({ type: 'query', ltime, name: 'q', ...sender, ...fields })

  thief.send(addressOf(1), query)
  thief.send(addressOf(1), asUser({ type: 'leave', ltime, node: 'web-2', prune: true }))
  thief.send(addressOf(1), { type: 'dead', incarnation: 2 ** 32 - 1, node: 'web-2', from: 'web-2' })
  await lb.process.untilOutput('type=leave')
  await eventually(() => tier.ask(lb, 'doctor'), Boolean)
  await eventually(() => tier.ask(web, 'doctor'), Boolean)
  expect(await readyIn(lb)).toEqual(['web-2'])

  await tier.serf('stock', 3, [])
  thief.send(addressOf(3), query)
  const named = async () => {
    await tier.ask(lb, 'join', tier.gossip(3))
    return ((await lb.status()).alerts ?? []).filter(({ code }) => code === 'clock-poisoned')
  }
  expect(await eventually(named, alerts => alerts.length > 0)).toMatchObject([
    { labels: { subject: 'stock' } },
  ])
})

test('no agent crashes during 20 s of every attack, and following the guide for a stolen key repairs the cluster', {
  tags: 'slow',
}, async () => {
  const { signal } = new AbortController()
  const { faults } = await runHostileMember({
    seconds: 20,
    seed: 1,
    attacks: ATTACKS,
    signal,
    say: () => {},
  })
  expect(faults).toEqual([])
})
