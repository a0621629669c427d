/**
 * Tests a load balancer that leaves gracefully and restarts. Members don't try to reconnect to a member
 * that left, so the load balancer and the cluster must find each other in another way.
 */
import { connect } from 'node:net'
import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import { loadOn, LONG_TIMEOUT_CHECK, poolOf, Tier, untilReady, verdictOn } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'

const NAMES = ['web-2', 'web-3', 'web-4']

test('a load balancer that left and restarts without a join list regains its whole pool, and loses no request', async () => {
  await using tier = await Tier.open()
  const frontends = { http: { bind: `${tier.ip(1)}:8080`, pool: 'web' } }
  const web = { check: LONG_TIMEOUT_CHECK, hold: { time: '30s' }, timeouts: { server: '60s' } }
  const site = { balancer: { stats: false, frontends, pools: { web } } }
  const first = tier.balancer({}, site)
  const backends = [2, 3, 4].map(host => tier.backend(`web-${host}`, host))
  await untilReady(first, NAMES)
  await tier.signal('lb', 'TERM')
  await first.process.exited
  for (const backend of backends)
    await eventually(
      () => backend.status(),
      // The servers still see each other, so none of them is alone.
      ({ members }) => members.left === 1 && members.alive === 3,
    )
  const next = tier.balancer({}, site)
  await until(() => isHaproxyListening(tier.ip(1), 8080))
  await using load = loadOn(tier, { timeoutMs: 60_000 }) // HAProxy holds these requests until it has servers.
  await eventually(
    () => next.status(),
    ({ members }) => members.alive === 4,
  )
  await untilReady(next, NAMES)
  for (const name of NAMES) await load.waitForResponseFrom(name)
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
  for (const { why } of await poolOf(next)) expect(why?.code).toBe('announced')
})

/**
 * Sends a malformed request, which HAProxy answers without a server. An accepted connection wouldn't be
 * enough, because the agent briefly listens on the port itself before it starts HAProxy.
 */
async function isHaproxyListening(host: string, port: number): Promise<boolean> {
  const socket = connect({ host, port })
  socket.write('?\r\n\r\n')
  return (await text(socket)).startsWith('HTTP/1.1 400')
}
