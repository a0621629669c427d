/**
 * Checks that two real HAProxy instances choose the same servers, even if their slots were filled in
 * different orders.
 */
// @module-tag system
import { afterEach, expect, test } from 'vitest'
import { until } from '../../../test/harness/wait.ts'
import { endAll } from '../../../test/support/drivers/haproxy-rig.ts'
import { curl, serversWith, siteWith } from '../../../test/support/drivers/site.ts'

afterEach(endAll)

const pools = { web: { balance: 'uri' } }

function startServers() {
  return serversWith(4, ({ socket }, response) => response.end(`${socket.localAddress} `))
}

async function choicesOf({ http }: { http: string }): Promise<string[]> {
  return (await curl(`${http}/[1-60]`)).trim().split(' ')
}

test('load balancers that share a virtual IP hash identically, and when a server leaves, only its clients move', async () => {
  const servers = await startServers()
  const first = await siteWith(servers, { pools }, true)
  const second = await siteWith(servers.slice(2), { pools }, true)
  await second.setServers(servers)
  const choices = await choicesOf(first)
  expect(new Set(choices).size).toBeGreaterThan(1)
  // The choices only match after the second load balancer's next reload.
  await until(async () => (await choicesOf(second)).join() === choices.join())
  await second.balancer.whenIdle()

  const { reloads } = second.balancer.status()
  const gone = choices[0]
  const members = new Map(
    servers.map(({ name, ip }) => [name, ip === gone ? 'left' : 'alive'] as const),
  )
  second.balancer.setServers(
    servers.filter(({ ip }) => ip !== gone),
    { members },
  )
  await until(async () => !(await choicesOf(second)).includes(gone ?? ''))
  const after = await choicesOf(second)
  expect(after.filter((ip, i) => ip !== choices[i] && choices[i] !== gone)).toEqual([])
  expect(second.balancer.status().reloads).toBe(reloads)
})

test("in a pool that balances by hash, a server's weight changes without a reload", async () => {
  const servers = await startServers()
  const site = await siteWith(servers, { pools })
  const heavy = servers[0]?.ip
  await site.setServers(servers.map(server => ({ ...server, weight: server.ip === heavy ? 100 : 1 })))
  await until(async () => (await choicesOf(site)).filter(ip => ip === heavy).length > 40)
  expect(site.balancer.status()).toMatchObject({ reloads: 0, problem: undefined })
})
