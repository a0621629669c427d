/**
 * Checks with real components that Muster avoids the typical faults of handmade setups of Serf, event
 * handlers and HAProxy.
 */
import { readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { Scope, silentLog, systemClock, systemRandom } from '../../../src/base/tools/index.ts'
import { startSerf } from '../../../src/gossip/serf/index.ts'
import {
  ask,
  loadOn,
  LONG_TIMEOUT_CHECK,
  poolOf,
  readyIn,
  Tier,
  untilReady,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

const deps = { clock: systemClock, random: systemRandom }
// With this profile, a member that vanishes is detected within a second or two.
const LOCAL = { profile: 'local' }

test("kill -9 of a load balancer's agent loses no request, and the next agent adopts HAProxy without a reload", async () => {
  await using tier = await Tier.open()
  const first = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  for (const host of [2, 3]) tier.backend(`web-${host}`, host)
  await untilReady(first, ['web-2', 'web-3'])
  const before = (await first.status()).balancer?.haproxy
  await using load = loadOn(tier)
  await tier.signal('lb', 'KILL')
  await first.process.exited
  await load.waitForResponseFrom('web-2')
  const next = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  await untilReady(next, ['web-2', 'web-3'])
  await load.waitForResponseFrom('web-3')
  const after = (await next.status()).balancer?.haproxy
  expect(after).toMatchObject({ pid: before?.pid, reloads: 0 })
  expect(await load.stop()).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
})

test('a load balancer that restarts without its state or a join list regains its whole pool before the next reconnect', async () => {
  await using tier = await Tier.open()
  const names = ['web-2', 'web-3', 'web-4']
  // Rules out Serf's periodic reconnect as the way the members find the load balancer again.
  const reconnect = { reconnect_interval: '10m', ...LOCAL }
  const first = tier.balancer(LOCAL)
  const backends = [2, 3, 4].map(host => tier.backend(`web-${host}`, host, { cluster: reconnect }))
  await untilReady(first, names)
  const haproxy = (await first.status()).balancer?.haproxy.pid as number
  await tier.signal('lb', 'KILL') // Kill the agent first, because it would otherwise restart HAProxy.
  await tier.signal(haproxy, 'KILL')
  await first.process.exited
  for (const kept of ['s', 'r']) rmSync(join(first.directory, kept), { recursive: true, force: true })
  for (const backend of backends)
    await eventually(
      () => backend.status(),
      ({ members }) => members.failed === 1,
    )
  const startedAtMs = performance.now()
  const next = tier.balancer(LOCAL)
  await untilReady(next, names)
  console.log(
    `the empty balancer had its whole pool ${Math.round(performance.now() - startedAtMs)} ms after its start`,
  )
  expect(names).toContain(await ask(tier.site))
})

test('a server that left returns to all load balancers, even if it rejoins through one that has forgotten it', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const cluster = { join: [tier.gossip(1)] }
  const first = tier.balancer()
  const frontends = { http: { bind: `${tier.ip(4)}:8080`, pool: 'web' } }
  const balancer = { stats: false, frontends, pools: { web: {} } }
  const second = tier.muster('lb-2', 4, { cluster, balancer })
  const backend = tier.backend('web-2', 2, { cluster })
  await untilReady(second, ['web-2'])
  await tier.signal('web-2', 'TERM')
  await backend.process.exited
  await tier.signal('lb', 'KILL')
  await first.process.exited
  const next = tier.startAgain('lb', 1)
  tier.startAgain('web-2', 2)
  const pools = () => Promise.all([next, second].map(readyIn))
  // Time out before the server's first push/pull (after 30 to 60 s), which would also repair the pool.
  const beforePushPullMs = 25_000
  await eventually(pools, ready => ready.join() === 'web-2,web-2', undefined, beforePushPullMs)
})

test('servers that start before any load balancer enter rotation once one starts', async () => {
  await using tier = await Tier.open()
  const backends = [2, 3].map(host => tier.backend(`web-${host}`, host))
  for (const backend of backends)
    await eventually(
      () => backend.status(),
      ({ services }) => services[0]?.state === 'ready',
    )
  await untilReady(tier.balancer(), ['web-2', 'web-3'])
})

/** An application that logs each request to a file, and exits if the path begins with `/bad`. */
const FRAGILE = `require('http').createServer((q, a) => {
  require('fs').appendFileSync(process.env.SERVER_LEDGER, q.url + '\\n')
  if (q.url.startsWith('/bad')) process.exit(1)
  a.end()
}).listen(process.env.PORT, process.env.SERVER_IP)`

test('a GET that crashes the application is retried at most four times, and never if an extra line for the pool forbids it', async () => {
  await using tier = await Tier.open()
  const once = 'http-request disable-l7-retry if { path /bad/once }'
  const balancer = tier.balancer({}, {}, { http: '/' }, { extra: { pools: { web: once } } })
  const names = ['web-2', 'web-3']
  for (const [index, name] of names.entries()) {
    const { web } = tier.services(name, index + 2) as { web: object }
    const services = { web: { ...web, command: [process.execPath, '-e', FRAGILE] } }
    tier.muster(name, index + 2, { cluster: { join: [tier.gossip(1)] }, services })
  }
  const timesOf = (path: string) => tier.executed().filter(url => url === path).length
  await untilReady(balancer, names)
  expect(await ask(`${tier.site}bad/once`)).toMatch(/status 50[23]/)
  expect(timesOf('/bad/once')).toBe(1)
  await untilReady(balancer, names)
  expect(await ask(`${tier.site}bad`)).toMatch(/status 50[23]/)
  // HAProxy sends the request at most four times, and the agent sends it once more. Some attempts may
  // hit a closed port, and so aren't logged.
  expect([2, 3, 4, 5]).toContain(timesOf('/bad'))
  await eventually(
    () => ask(tier.site),
    // `ask` returns the status, because this application doesn't report its name.
    response => response === 'status 200',
  )
})

test('the pool keeps its servers when all members fail at once but the servers keep running', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const names = ['web-2', 'web-3', 'web-4']
  const balancer = tier.balancer(LOCAL, {}, LONG_TIMEOUT_CHECK)
  for (const host of [2, 3, 4]) tier.backend(`web-${host}`, host, { cluster: LOCAL })
  await untilReady(balancer, names)
  await using load = loadOn(tier)
  await Promise.all([
    tier.signal('web-2', 'STOP'),
    tier.signal('web-3', 'STOP'),
    tier.signal('web-4', 'KILL'),
  ])
  const seen = new Set<string>()
  await eventually(
    async () => {
      seen.add((await readyIn(balancer)).join())
      return await balancer.status()
    },
    ({ members }) => members.failed === 3,
    100,
  )
  for (const name of names) await load.waitForResponseFrom(name)
  seen.add((await readyIn(balancer)).join())
  expect([...seen]).toEqual([names.join()])
  await Promise.all([tier.signal('web-2', 'CONT'), tier.signal('web-3', 'CONT')])
  await eventually(
    () => balancer.status(),
    ({ members }) => members.alive === 3,
  )
  expect(await readyIn(balancer)).toEqual(names)
  expect(await load.stop()).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
})

test("a member whose name or tags would break HAProxy's configuration is refused, counted and logged with a warning", async () => {
  await using tier = await Tier.open()
  tier.defaultKey = undefined
  const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  tier.backend('web-2', 2)
  await untilReady(balancer, ['web-2'])
  const files = () => readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8')
  const before = files()
  const evil = [
    { name: 'x\n  server evil 1.2.3.4:80', tags: { role: 'backend' } },
    { name: '../x', tags: { 'pool.web': '3000' } },
    { name: 'fine', tags: { 'pool.web\n  server evil 1.2.3.4:80': '80' } },
    { name: 'fine-too', tags: { role: 'backend', port: '80\n  server evil 1.2.3.4:80' } },
    { name: '" * \u0000', tags: { role: 'backend', pool: 'web' } },
  ]
  await using strangers = new Scope()
  for (const [at, { name, tags }] of evil.entries()) {
    const bind = { ip: tier.ip(20 + at), port: 7946 }
    const stranger = await startSerf({ name, bind, tags, profile: 'lan' }, { ...deps, log: silentLog })
    strangers.defer(() => stranger.stop())
    await stranger.join([tier.gossip(1)])
  }
  await eventually(
    () => balancer.status(),
    status =>
      status.members.alive === 2 + evil.length && (status.balancer?.refused ?? 0) >= evil.length,
  )
  await eventually(
    () => balancer.process.output,
    output => output.includes('server evil 1.2.3.4:80') && /WARN/i.test(output),
  )
  expect((await poolOf(balancer)).map(server => server.name)).toEqual(['web-2'])
  expect(files()).toBe(before)
  expect(await ask(tier.site)).toBe('web-2')
})

test('after HAProxy crashes, new requests are appended to the existing access log', async () => {
  await using tier = await Tier.open()
  const lb = tier.balancer()
  tier.backend('web-2', 2)
  await untilReady(lb, ['web-2'])
  const lastPaths = async () => {
    const text = await tier.ask(lb, 'logs', 'access', '-n', '20')
    const paths = text.split('\n').map(line => / GET (\S+) /.exec(line)?.[1])
    // Ignore the requests for `/`, because their log line can come after that of the next request.
    return paths.filter(path => path !== '/')
  }
  const askAll = async (path: string, count: number) => {
    for (let number = 0; number < count; number++) await ask(new URL(path, tier.site).href)
  }
  await askAll('/before', 15)
  const masterPid = async () => (await lb.status()).balancer?.haproxy.pid
  const killed = (await masterPid()) as number
  await tier.signal(killed, 'KILL')
  // Wait for the new master, because the old worker keeps responding for a moment.
  await eventually(masterPid, pid => pid !== undefined && pid !== killed)
  await eventually(
    () => ask(tier.site).catch(() => ''),
    response => response === 'web-2',
  )
  await askAll('/after', 5)
  const paths = await eventually(
    lastPaths,
    found => found.filter(path => path === '/after').length >= 5,
  )
  expect(paths.slice(-5)).toEqual(Array.from({ length: 5 }, () => '/after'))
  expect(paths.slice(0, 10)).toContain('/before')
})
