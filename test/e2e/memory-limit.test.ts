/** A process that leaks is replaced before it reaches its `mem_limit`. */
import { expect, test } from 'vitest'
import { loadOn, readyIn, Tier } from '../../lab/harness/tier.ts'
import { eventually } from '../../lab/harness/wait.ts'

/** Grows by 3 MB a second, and crashes a little above its limit. */
const APP = `
const kept = []
setInterval(() => kept.push(Buffer.alloc(3e5, 1)) && process.memoryUsage.rss() > 150e6 && process.exit(134), 100)
http.createServer((request, response) => {
  request.resume()
  setTimeout(() => response.end('good'), 200)
}).listen(process.env.PORT, process.env.HOST)`

test('replicas that leak alike are replaced, and that costs no request', async () => {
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
