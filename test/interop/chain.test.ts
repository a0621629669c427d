/**
 * Tests further situations that break hand-made Serf and HAProxy setups: agent restarts, hostile member
 * names, and many simultaneous changes.
 */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { Scope, silentLog, systemClock, systemRandom } from '../../src/base/tools/index.ts'
import { startSerf } from '../../src/gossip/serf/index.ts'
import { serf } from '../harness/members.ts'
import {
  ask,
  loadOn,
  LONG_TIMEOUT_CHECK,
  poolOf,
  readyIn,
  Tier,
  untilReady,
  verdictOn,
} from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'

const deps = { clock: systemClock, random: systemRandom, log: silentLog }
const LOCAL = { profile: 'local' } // detects a vanished member within a second or two

test("servers that die or leave while the load balancer's agent is down get no traffic from the next agent", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const first = tier.balancer(LOCAL, {}, LONG_TIMEOUT_CHECK)
  const backends = [2, 3, 4].map(host => tier.backend(`web-${host}`, host, { cluster: LOCAL }))
  await untilReady(first, ['web-2', 'web-3', 'web-4'])
  const dying = (await backends[1]?.status())?.services[0]?.pid as number
  await using load = loadOn(tier)
  await load.waitForResponseFrom('web-3')
  await tier.signal('lb', 'KILL')
  await first.process.exited
  load.recordKillStart()
  await tier.signal('web-3', 'KILL') // kill the agent first, or it would restart its service
  await Promise.all([tier.signal(dying, 'KILL'), tier.signal('web-4', 'TERM')])
  await Promise.all([backends[1]?.process.exited, backends[2]?.process.exited])
  load.recordKillEnd()
  const next = tier.balancer(LOCAL, {}, LONG_TIMEOUT_CHECK)
  await untilReady(next, ['web-2'])
  await eventually(
    () => poolOf(next),
    // The dead server is taken out of rotation when its health checks fail. The state of web-4 isn't
    // checked, because it depends on whether web-2 heard that web-4 left.
    servers => servers.every(({ name, state }) => name !== 'web-3' || state === 'maint'),
  )
  await load.waitForResponseFrom('web-2')
  const verdict = await verdictOn(tier, load)
  expect(verdict).toMatchObject({ lost: 0, doubled: 0 })
  expect(verdict.unknown).toBeLessThanOrEqual(verdict.postsAtKills)
})

const NAMES = [
  '../x',
  'with space',
  'with"quote',
  "with'quote",
  '*',
  'x\\u000a  server evil 1.2.3.4:80',
  '{{name}}',
  '$(id)',
]

test('a classic template refuses a Serf agent whose name would break hand-made handlers', async () => {
  await using tier = await Tier.open()
  const template = join(tier.directory, 'classic.hbs')
  const head = [
    'defaults',
    '  mode http',
    '  timeout connect 1s',
    '  timeout client 9s',
    '  timeout server 9s',
  ]
  const body = [
    `listen web`,
    `  bind ${tier.ip(1)}:8080`,
    '{{#each addresses}}',
    '  server {{host}} {{ip}}:3000 check',
  ]
  writeFileSync(template, [...head, ...body, '{{/each}}', ''].join('\n'))
  const frontends = { http: { bind: `${tier.ip(1)}:8080`, pool: 'web' } }
  const balancer = tier.balancer({}, { balancer: { template, frontends, pools: { web: {} } } })
  tier.web('plain', 2)
  await eventually(
    () => balancer.status(),
    status => status.balancer?.haproxy.pid !== undefined,
  )
  await tier.serf('plain', 2, ['-tag', 'role=backend', '-join', tier.gossip(1)])
  await untilReady(balancer, ['plain'])
  const files = () => readdirSync(tier.directory, { recursive: true, encoding: 'utf8' }).map(String)
  const before = files()
  const configuration = readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8')
  const evil = await Promise.all(
    NAMES.map((name, at) =>
      tier.serf(name, 10 + at, ['-tag', 'role=backend', '-join', tier.gossip(1)]),
    ),
  )
  await eventually(
    () => balancer.status(),
    status =>
      status.members.alive === 2 + NAMES.length && (status.balancer?.refused ?? 0) >= NAMES.length,
  )
  expect(readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8')).toBe(configuration)
  await Promise.all(evil.map(agent => serf(agent, 'leave')))
  await eventually(
    () => balancer.status(),
    status => status.members.left === NAMES.length,
  )
  expect(readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8')).toBe(configuration)
  expect(await readyIn(balancer)).toEqual(['plain'])
  expect(await ask(tier.site)).toBe('plain')
  // Metrics are saved on a timer, so their files can appear at any time.
  const expected = /\.pid$|^lb\/s\/traffic(\/\w+\.jsonl)?$/
  expect(files().filter(file => !before.includes(file) && !expected.test(file))).toEqual([])
})

test('the pool has exactly the right servers after 60 simultaneous joins and leaves', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  tier.defaultKey = undefined
  await using scope = new Scope()
  const web = createServer((_request, response) =>
    response.setHeader('x-backend-name', 'all').end('here'),
  )
  const port = 21_959
  await new Promise<void>(listening => web.listen(port, '0.0.0.0', listening))
  scope.defer(async () => {
    web.closeAllConnections()
    await new Promise(closed => web.close(closed))
  })
  const balancer = tier.balancer()
  await eventually(
    () => balancer.status(),
    status => status.balancer?.haproxy.pid !== undefined,
  )
  const nameOf = (at: number) => `n${String(at).padStart(2, '0')}`
  const joining = async (at: number) => {
    const bind = { ip: tier.ip(10 + at), port: 7946 }
    const tags = { role: 'backend', port: String(port) }
    const agent = await startSerf({ name: nameOf(at), bind, tags, profile: 'lan' }, deps)
    scope.defer(() => agent.stop())
    await agent.join([tier.gossip(1)])
    return agent
  }
  const numbers = (from: number, to: number) => Array.from({ length: to - from }, (_, at) => from + at)
  const early = await Promise.all(numbers(0, 30).map(joining))
  await untilReady(balancer, numbers(0, 30).map(nameOf))
  await Promise.all([...early.map(agent => agent.leave()), ...numbers(30, 60).map(joining)])
  const right = numbers(30, 60).map(nameOf)
  await untilReady(balancer, right)
  await eventually(
    () => poolOf(balancer),
    servers =>
      servers
        .map(server => server.name)
        .sort()
        .join() === right.join(),
  )
  const lines = readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8').matchAll(
    /^ *server .* # (\S+)$/gm,
  )
  expect(Array.from(lines, line => line[1] ?? '').sort()).toEqual(right)
})
