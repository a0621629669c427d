/**
 * Tests that `allow_servers` and `cluster.allow_commands_from` keep requests, commands and logs away
 * from members that aren't listed.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { get } from '../../../src/sandbox/drivers/get.ts'
import { Machines } from '../../harness/machines.ts'
import {
  askMany,
  LONG_TIMEOUT_CHECK,
  poolOf,
  readyIn,
  Tier,
  type TierAgent,
  untilReady,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'

const SLOW = { tags: 'slow' }

function startBalancer(tier: Tier, pool: object, more: object = {}): TierAgent {
  return tier.balancer({}, more, {}, { pools: { web: { check: LONG_TIMEOUT_CHECK, ...pool } } })
}

function writeAllowed({ directory }: TierAgent, ips: readonly string[]): void {
  const path = join(directory, 'muster.yaml')
  const config = JSON.parse(readFileSync(path, 'utf8'))
  config.balancer.pools.web.allow_servers = ips
  writeFileSync(path, JSON.stringify(config))
}

async function allow(tier: Tier, lb: TierAgent, ...hosts: number[]): Promise<void> {
  writeAllowed(
    lb,
    hosts.map(host => tier.ip(host)),
  )
  await tier.ask(lb, 'apply')
}

function untilRefused(lb: TierAgent, names: readonly string[]) {
  const refused = async () =>
    ((await lb.status()).alerts ?? []).filter(({ labels }) => labels.reason === 'server-not-allowed')
  return eventually(refused, alerts =>
    names.every(name => alerts.some(({ labels }) => labels.subject === name)),
  )
}

test('a member that is not in allow_servers loses its sticky clients, and an alert names it', async () => {
  await using tier = await Tier.open()
  const lb = startBalancer(tier, { sticky: 'cookie' }, { api: { traefik: {} } })
  tier.backend('blog', 3)
  await untilReady(lb, ['blog'])
  const [cookie = ''] = String((await get(tier.site)).headers['set-cookie']).split(';')
  const askWithCookie = async () =>
    (await fetch(tier.site, { method: 'HEAD', headers: { cookie } })).headers.get('x-backend-name')
  tier.backend('shop', 2)
  await untilReady(lb, ['blog', 'shop'])
  expect(await askWithCookie()).toBe('blog')

  await allow(tier, lb, 2)
  await untilReady(lb, ['shop'])
  expect(await askWithCookie()).toBe('shop')
  expect(await askMany(tier.site)).toEqual(['shop'])
  await untilRefused(lb, ['blog'])
  expect(await tier.ask(lb, 'why', 'blog').catch(String)).toContain('pools.web.allow_servers')
  const forTraefik = await eventually(() => apiRequest(lb.socket, 'GET /v1/traefik', {}), Boolean)
  expect(JSON.stringify(forTraefik).match(/http:[^"]+/g)).toEqual([`http://${tier.ip(2)}:3000`])

  await allow(tier, lb, 2, 3)
  await untilReady(lb, ['blog', 'shop'])
})

test(
  "a refused server can't get back in through a stick table, a server list, a restart, or a forged name or address",
  SLOW,
  async () => {
    await using tier = await Tier.open()
    const file = join(tier.directory, 'servers.json')
    writeFileSync(file, JSON.stringify([{ targets: [`${tier.ip(5)}:3000`] }]))
    let lb = startBalancer(tier, { sticky: 'source', from: { file, cluster: true, loopback: true } })
    tier.backend('blog', 3)
    await untilReady(lb, ['blog'])
    expect(await askMany(tier.site)).toEqual(['blog'])
    const shop = tier.backend('shop', 2)
    tier.web('listed', 5)
    tier.web('plain', 4)
    await tier.serf('plain', 4, [...tier.joinQuickly(), '-tag=role=backend'])
    await eventually(
      () => readyIn(lb),
      ready => ready.length === 4,
    )
    expect(await askMany(tier.site)).toEqual(['blog'])

    // The next agent finds the existing servers in HAProxy, but no member announces the server of
    // `blog` any more.
    await tier.signal('blog', 'KILL')
    await tier.ask(lb, 'handover')
    await lb.process.exited
    writeAllowed(lb, [tier.ip(2)])
    lb = tier.startAgain('lb', 1)
    await untilReady(lb, ['shop'])
    expect(await poolOf(lb)).toHaveLength(1)
    expect(await askMany(tier.site)).toEqual(['shop'])
    await untilRefused(lb, ['plain'])

    // If a member advertises an allowed address, the requests go to that address and not to the member.
    tier.web('claimer', 7)
    await tier.serf('claimer', 7, [
      ...tier.joinQuickly(),
      `-advertise=${tier.gossip(2)}`,
      '-tag=pool.web=3000',
    ])
    await eventually(
      () => apiRequest(lb.socket, 'GET /v1/members'),
      ({ members }) => members.some(({ name }) => name === 'claimer'),
    )
    expect(await askMany(tier.site)).toEqual(['shop'])

    // A member that takes the name of an allowed member is refused, because its address is different.
    await tier.signal('shop', 'TERM')
    await shop.process.exited
    tier.backend('thief', 6, { node: { name: 'shop' } })
    await untilRefused(lb, ['shop'])
    // The allowed address may belong to `claimer` by now, so it can still be in the pool.
    expect((await poolOf(lb)).filter(({ address }) => address !== `${tier.ip(2)}:3000`)).toEqual([])
  },
)

test(
  "a refused member's replicas are not counted, and a rolling restart skips the member",
  SLOW,
  async () => {
    await using tier = await Tier.open()
    const lb = startBalancer(tier, { allow_servers: [tier.ip(2), tier.ip(3)] })
    const start = (name: string, host: number, more: object = {}) => {
      const { web } = tier.services(name, host) as { web: { env: object } }
      const env = { ...web.env, PORT: undefined }
      return tier.muster(name, host, {
        cluster: { join: [tier.gossip(1)] },
        services: { web: { ...web, env, port: 'auto', scale: 2, ...more } },
      })
    }
    const hosts = [start('shop-1', 2), start('shop-2', 3)]
    await untilReady(lb, ['shop-1', 'shop-2'])

    // This name sorts first, so the member would be the first to restart if it were allowed.
    start('a-blog', 4, { scale: 3 })
    await tier.serf('liar', 5, [...tier.joinQuickly(), '-tag=pool.web='])
    await untilRefused(lb, ['a-blog'])
    for (const agent of [lb, ...hosts])
      await eventually(
        () => agent.status(),
        ({ members }) => members.alive === 5,
      )

    const output = await tier.ask(lb, 'restart', 'web', '--all-hosts')
    expect(output).toContain('restarting web on shop-1 and shop-2\n')
    expect(output).toContain('a-blog was skipped')
    await untilReady(lb, ['shop-1', 'shop-2'])

    await tier.ask(lb, 'scale', 'web', '4')
    await eventually(
      () => readyIn(lb),
      ready => ready.length === 4,
    )
  },
)

test(
  'only addresses in allow_commands_from can request logs, restarts and migrations, and others never see a log line',
  SLOW,
  async () => {
    await using tier = await Tier.open(await Machines.open([1, 2, 3]))
    const cluster = { join: [tier.gossip(1)], allow_commands_from: tier.ip(1) }
    const lb = tier.balancer(cluster, {}, LONG_TIMEOUT_CHECK)
    const crashes = { command: 'echo error: hidden-line; exit 1', pool: 'web', port: 3001 }
    const services = { ...tier.services('shop', 2), crashes }
    tier.muster('shop', 2, { cluster, services })
    const blog = tier.muster('blog', 3, { cluster })
    const ask = async ({ socket }: TierAgent, endpoint: string, request: object) =>
      JSON.stringify(await apiRequest(socket, endpoint as 'GET /internal/facts', request))
    const hasLine = (response: string) => response.includes('hidden-line')
    await eventually(() => ask(lb, 'GET /v1/logs', { node: 'shop' }), hasLine)
    await eventually(() => ask(lb, 'GET /internal/facts', { node: 'shop' }), hasLine)
    await eventually(() => ask(lb, 'GET /internal/view', {}), hasLine)

    const facts = await eventually(() => ask(blog, 'GET /internal/facts', { node: 'shop' }), Boolean)
    expect(facts).toContain('crashes')
    expect(hasLine(facts)).toBe(false)
    for (const view of ['GET /internal/view', 'GET /internal/cluster-view'])
      expect(hasLine(await ask(blog, view, { node: 'lb' }))).toBe(false)
    expect(hasLine(await ask(blog, 'GET /internal/facts', { node: 'lb', what: 'web' }))).toBe(false)
    for (const endpoint of [
      'GET /v1/logs',
      'GET /v1/status',
      'POST /v1/restart',
      'POST /internal/pre-deploy',
    ])
      await expect(
        ask(blog, endpoint, { node: 'shop', service: 'web', deploy: 1 }),
      ).rejects.toMatchObject({
        status: 403,
        message: expect.stringContaining(`"${tier.ip(3)}" to cluster.allow_commands_from`),
      })
    await tier.ask(lb, 'restart', 'web', '--all-hosts')
  },
)
