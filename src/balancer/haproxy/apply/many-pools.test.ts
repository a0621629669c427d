// @module-tag haproxy
import { readFileSync } from 'node:fs'
import { afterEach, expect, test } from 'vitest'
import { until } from '../../../../test/harness/wait.ts'
import { poolsOf } from '../../../../test/support/balancer-settings.ts'
import { endAll, get, rig, web } from '../../../../test/support/index.ts'
import { formatAddress, systemClock } from '../../../base/tools/index.ts'
import type { WantedServer } from '../../pool/index.ts'
import { socketPaths } from '../config/config.ts'
import { createRequestCounter } from '../drivers/queries.ts'
import { withSession } from '../drivers/runtime-socket.ts'
import type { Receipt } from './receipts.ts'

afterEach(endAll)

/**
 * Starts a load balancer with six pools, plus `morePools`. Its clock is then frozen, so no full pass is
 * due until `runFullPass` is called.
 */
async function start(morePools = {}) {
  let stoppedAtMs: number | undefined
  const clock = { ...systemClock, nowMs: () => stoppedAtMs ?? systemClock.nowMs() }
  const pools = poolsOf({ web: {}, api: {}, a: {}, b: {}, c: {}, d: {}, ...morePools })
  const { config, port, start } = await rig({ pools }, { clock })
  const balancer = await start()
  const old = (await web('127.0.21.2')).server
  const next = (await web('127.0.21.3')).server
  const setServers = async (...servers: WantedServer[]) => {
    balancer.setServers([{ ...old, pool: 'api' }, ...servers])
    const all = () => balancer.status().pools.flatMap(pool => pool.servers)
    await until(() => all().every(({ state }) => state === 'ready'))
    await balancer.whenIdle()
  }
  const runFullPass = async () => {
    stoppedAtMs = clock.nowMs() + 1_000
    balancer.wake()
    await balancer.whenIdle()
  }
  await setServers(old)
  await runFullPass()
  const receipts: Receipt[] = []
  balancer.onReceipt(receipt => receipts.push(receipt))
  return { balancer, config, port, old, next, receipts, setServers, runFullPass }
}

test('a server is replaced without a full pass over all pools, and the next full pass only updates the file', async () => {
  const { balancer, config, port, old, next, receipts, setServers, runFullPass } = await start()
  const file = () => readFileSync(config.configPath, 'utf8')

  await setServers(old, { ...next, weight: 7 })
  await setServers({ ...old, liveness: 'withdrawn' }, { ...next, weight: 7 })
  balancer.wake() // This pass observes the effect of the commands.
  await balancer.whenIdle()
  for (const method of ['GET', 'GET', 'POST', 'POST'])
    expect((await get(port, method)).body).toBe(next.ip)
  expect(file()).not.toContain(next.ip)
  const changes = receipts.splice(0).flatMap(receipt => receipt.changes)
  expect(changes.filter(({ after }) => after === null)).toMatchObject([
    { pool: 'web', server: old.name },
  ])

  await runFullPass()
  expect(file()).toContain(`weight 7 # ${next.name}`)
  expect(receipts).toEqual([])
  expect(balancer.status().drifts).toEqual([])
})

test('an agent that stops before the next full pass still writes the new servers to the file', async () => {
  const { balancer, config, old, next, setServers } = await start()
  await setServers(old, next)
  await balancer.stop({ keepHaproxy: false })
  expect(readFileSync(config.configPath, 'utf8')).toContain(next.ip)
})

test("a failed member's server is removed as soon as another pool uses its address", async () => {
  const { balancer, old, next, setServers, runFullPass } = await start()
  const failed = { ...next, liveness: 'failed' } as const
  await setServers(old, next)
  await setServers(old, failed)
  await runFullPass()
  await setServers(old, failed, { ...next, name: 'other', host: 'other', pool: 'a' })
  expect(balancer.status('web').pools[0]?.servers).toMatchObject([{ name: old.name }])
})

test('a manual change is reported as drift even if its pool changes at the same time', async () => {
  const { balancer, config, old, next, setServers } = await start()
  await withSession(socketPaths(config), { clock: systemClock, timeoutMs: 60_000 }, session =>
    session.command('set server web/slot1 weight 9'),
  )
  await setServers(old, next)
  expect(balancer.status().drifts).toMatchObject([{ server: `web/${old.name}`, outcome: 'restored' }])
})

test('fifty concurrent drains share one query to HAProxy, and each gets its own request count', async () => {
  // One of these numeric pool names equals the ID of the backend that has the open request.
  const numbered = Object.fromEntries(Array.from({ length: 20 }, (_, index) => [40 + index, {}]))
  const { config, port, old, setServers } = await start(numbered)
  let answer: (() => void) | undefined
  const { server: slow } = await web(
    '127.0.21.4',
    undefined,
    (_, response) => (answer = () => response.end()),
  )
  await setServers({ ...old, liveness: 'withdrawn' }, slow)
  const response = get(port, 'POST')
  await until(() => answer !== undefined)
  let looks = 0
  const count = createRequestCounter(
    socketPaths(config),
    systemClock,
    slot => void (looks += Number(slot === 'd/slot1')),
  )

  const asked = [slow, ...Array<WantedServer>(49).fill(old)].map(server =>
    count([formatAddress(server)]),
  )
  const sessions = (await Promise.all(asked)).flatMap(counts =>
    [...counts.values()].map(each => each.sessions),
  )
  expect(sessions).toEqual([1, ...Array(49).fill(0)])
  expect(looks).toBe(1)
  answer?.()
  await response
})
