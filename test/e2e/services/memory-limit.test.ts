/** Tests that a process that leaks memory is replaced before it reaches its `mem_limit`. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { loadOn, readyIn, Tier } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

/** An application that grows by 3 MB per second, and crashes at 150 MB, somewhat above its limit. */
const APP = `
const kept = []
setInterval(() => kept.push(Buffer.alloc(3e5, 1)) && process.memoryUsage.rss() > 150e6 && process.exit(134), 100)
http.createServer((request, response) => {
  request.resume()
  setTimeout(() => response.end('good'), 200)
}).listen(process.env.PORT, process.env.HOST)`

test('replicas that leak memory at the same rate are replaced without losing a request', async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer({}, {}, { tcp: true })
  const hosts = [2, 3].map(host => {
    const usual = { command: [process.execPath, '-e', APP], env: { HOST: tier.ip(host) }, pool: 'web' }
    const services = { web: { ...usual, port: 'auto', scale: 2, mem_limit: '80m' } }
    return tier.muster(`host-${host}`, host, { cluster: { join: [tier.gossip(1)] }, services })
  })
  await eventually(
    () => readyIn(balancer),
    ready => ready.length === 2,
  )
  await using load = loadOn(tier, { ratePerSecond: 20, echo: false })
  await eventually(
    async () =>
      (await Promise.all(hosts.map(host => host.status()))).flatMap(({ services }) => services),
    all => all.length === 2 && all.every(({ why }) => why?.code === 'service-replaced'),
  )
  expect(await load.stop()).toMatchObject({ lost: 0 })
})

/**
 * An application that, on a request to `/loop`, blocks and grows by 40 MB per second. It ignores
 * SIGTERM, and exits by itself at 600 MB.
 */
const RUNAWAY = `
process.on('SIGTERM', () => {})
http.createServer((request, response) => {
  for (const kept = []; request.url === '/loop' && kept.push(Buffer.alloc(4e6, 1)) < 150; )
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100)
  if (request.url === '/loop') fs.writeFileSync(process.env.FULL, '') ?? process.exit(1)
  response.end('good')
}).listen(process.env.PORT, process.env.HOST)`

test('a process that outgrows its limit during its replacement is killed', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer({}, {}, { tcp: true })
  const env = { HOST: tier.ip(2), FULL: join(tier.directory, 'full') }
  const web = {
    command: [process.execPath, '-e', RUNAWAY],
    env,
    pool: 'web',
    port: 'auto',
    mem_limit: '280m',
  }
  const host = tier.muster('host-2', 2, { cluster: { join: [tier.gossip(1)] }, services: { web } })
  await eventually(
    () => readyIn(balancer),
    ready => ready.length === 1,
  )
  await fetch(new URL('/loop', tier.site), { method: 'POST' })
  await eventually(
    async () => (await host.status()).services,
    all => all.length === 1 && all[0]?.state === 'ready',
  )
  expect(existsSync(env.FULL)).toBe(false)
})
