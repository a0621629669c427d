/**
 * Tests the requests that the dashboard makes to other hosts: reading their metrics, restarting a
 * service and stopping a deploy.
 */
import { randomBytes } from 'node:crypto'
import { mkdirSync, realpathSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { LONG_TIMEOUT_CHECK, Tier, type TierAgent, untilReady } from '../harness/tier.ts'
import { beginDeploy, runDeploy } from '../harness/releases.ts'
import { eventually } from '../harness/wait.ts'
import { apiRequest } from '../../src/cluster/api/index.ts'

const cluster = { encrypt: randomBytes(32).toString('base64') }
const pidOf = async (agent: TierAgent) => (await agent.status()).services[0]?.pid

async function standUp(tier: Tier) {
  const lb = tier.balancer(cluster, {}, LONG_TIMEOUT_CHECK)
  const first = tier.backend('web-2', 2, { cluster })
  const second = tier.backend('web-3', 3, { cluster })
  await untilReady(lb, ['web-2', 'web-3'])
  return { lb, first, second }
}

test("a host tells another host the resource usage of a service's child processes, and which release the service runs", async () => {
  await using tier = await Tier.open()
  const current = join(tier.directory, 'current')
  const release = (name: string) => {
    mkdirSync(join(tier.directory, name))
    rmSync(current, { force: true })
    symlinkSync(name, current)
    return realpathSync(current)
  }
  const running = release('release-1')
  const work =
    'globalThis.kept = Buffer.alloc(1e8, 1); setInterval(() => crypto.getRandomValues(new Uint8Array(6e4)), 1)'
  const app = { command: `setsid ${process.execPath} -e '${work}' & wait`, cwd: current }
  const asking = tier.muster('a', 1, { cluster })
  tier.muster('b', 2, { cluster: { ...cluster, join: [tier.gossip(1)] }, services: { app } })
  const ask = () => apiRequest(asking.socket, 'GET /v1/host', { node: 'b' })
  await eventually(ask, ({ services }) => services[0]?.directory !== undefined)
  release('release-2')
  const { cpu, memory, disk, services } = await eventually(
    ask,
    ({ services: [service] }) => Number(service?.memoryBytes) > 1e8 && Number(service?.cpu) > 0,
  )
  expect(services).toMatchObject([{ name: 'app', directory: running }])
  expect(services[0]?.startedAtMs).toBeGreaterThan(Date.now() - performance.now())
  expect(services[0]?.startedAtMs).toBeLessThan(Date.now())
  expect(services[0]?.memoryBytes).toBeLessThan(memory.usedBytes)
  expect(Math.min(cpu, disk.freeBytes, Number(services[0]?.diskFreeBytes))).toBeGreaterThan(0)
})

test('muster restart --on replaces the instance of that host only', { tags: 'slow' }, async () => {
  await using tier = await Tier.open()
  const { first, second } = await standUp(tier)
  const before = [await pidOf(first), await pidOf(second)]
  const restart = (...flags: string[]) => tier.ask(first, 'restart', 'web', ...flags)
  await expect(restart('--on', 'web-9')).rejects.toThrow('web-9 is not a member')
  await expect(restart('--on', 'lb')).rejects.toThrow('lb has no service web')
  await expect(tier.ask(first, 'restart', 'api')).rejects.toThrow('add --on HOST or --all-hosts')
  await expect(restart('--on', '')).rejects.toThrow('exit code 2')
  await expect(restart('--on', 'web-3', '--all-hosts')).rejects.toThrow('only one of')
  expect(await restart('--on', 'web-3')).toContain('web-3: ready')
  expect(await pidOf(first)).toBe(before[0])
  expect(await pidOf(second)).not.toBe(before[1])
})

test('muster restart --on says that it needs a cluster key', { tags: 'slow' }, async () => {
  await using tier = await Tier.open()
  tier.defaultKey = undefined
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  tier.backend('web-2', 2)
  await untilReady(lb, ['web-2'])
  await expect(tier.ask(lb, 'restart', 'web', '--on', 'web-2')).rejects.toThrow('need a cluster key')
})

test('a deploy that is stopped on the load balancer rolls back, and leaves the remaining hosts alone', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const { lb, first, second } = await standUp(tier)
  const stop = () => apiRequest(lb.socket, 'DELETE /v1/deploy', { service: 'shop', user: 'ben' })
  await expect(stop()).rejects.toThrow('no deploy of shop is running')
  await runDeploy([first, second], () => ({ shop_jobs: { command: 'sleep 600' } }))
  const before = (await second.status()).services.map(({ pid }) => pid)
  const deploy = await beginDeploy(
    [first, second],
    () => ({ shop_jobs: { command: 'sleep 601' } }),
    60_000,
  )
  await deploy.untilEvent('host-watched')
  await stop()
  expect(await deploy.untilEnd()).toMatchObject({ end: 'stopped', stoppedBy: 'ben' })
  expect((await second.status()).services.map(({ pid }) => pid)).toEqual(before)
  expect(await tier.ask(lb, 'history', '--kind', 'command')).toMatch(
    /begun.*deploy shop.*\n.*stop-deploy shop.*\n.*stopped; 0 of 2 hosts done.*deploy shop/,
  )
})

test('a deploy finishes even if it cannot report to the load balancer', { tags: 'slow' }, async () => {
  await using tier = await Tier.open()
  const lb = tier.balancer(cluster, { api: { peer_port: false } }, LONG_TIMEOUT_CHECK)
  const web = tier.backend('web-2', 2, { cluster })
  await untilReady(lb, ['web-2'])
  expect((await runDeploy([web], () => ({ shop_jobs: { command: 'sleep 600' } }))).end).toBe('done')
})
