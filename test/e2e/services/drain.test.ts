/**
 * Tests drains the way operators use them, with real Muster and Serf agents, real HAProxy, and `muster`
 * as a separate process.
 */
import { execFile } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { request } from 'node:http'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { apiRequest } from '../../../src/cluster/api/index.ts'
import { MUSTER } from '../../harness/programs.ts'
import { TestProcess } from '../../harness/test-process.ts'
import {
  askMany,
  LONG_TIMEOUT_CHECK,
  poolOf,
  Tier,
  type TierAgent,
  untilReady,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

const LOCAL = { profile: 'local' }
const CHECK = { ...LONG_TIMEOUT_CHECK, interval: '300ms' }

interface Outcome {
  readonly stdout: string
  readonly stderr: string
  readonly exit: number
}

const socketOf = (agent: TierAgent) => join(agent.directory, 'a.sock')

const envOf = (agent: TierAgent) => ({ MUSTER_API_SOCKET: socketOf(agent) })

function muster(agent: TierAgent, ...args: string[]): Promise<Outcome> {
  const env = { ...process.env, ...envOf(agent) }
  return new Promise(done =>
    execFile(process.execPath, [MUSTER, ...args], { env }, (failure, stdout, stderr) =>
      done({ stdout, stderr, exit: failure === null ? 0 : Number(failure.code) }),
    ),
  )
}

/** Starts a load balancer on the given host. It serves the site on port 8080. */
function balancerOn(tier: Tier, host: number, pool: object = {}, cluster: object = {}): TierAgent {
  const frontends = { http: { bind: `${tier.ip(host)}:8080`, pool: 'web' } }
  const pools = { web: { check: CHECK, ...pool } }
  return tier.muster(`lb-${host}`, host, {
    node: { tags: { role: 'balancer' } },
    cluster: { ...LOCAL, ...(host === 1 ? {} : { join: [tier.gossip(1)] }), ...cluster },
    balancer: { stats: `${tier.ip(host)}:1936`, frontends, pools },
  })
}

const siteOf = (tier: Tier, host: number) => `http://${tier.ip(host)}:8080/`
const stateOn = async (balancer: TierAgent, name: string) =>
  (await poolOf(balancer)).find(server => server.name === name)

async function plain(tier: Tier, name: string, host: number) {
  tier.web(name, host)
  return tier.serf(name, host, ['-tag', 'role=backend', ...tier.joinQuickly()])
}

test.concurrent('a plain Serf agent stays drained on every load balancer, even a new one, after kill -9 of it or of a load balancer', async () => {
  await using tier = await Tier.open()
  const first = balancerOn(tier, 1)
  const second = balancerOn(tier, 2)
  await eventually(
    () => first.status(),
    status => status.balancer?.haproxy.pid !== undefined,
  )
  const member = await plain(tier, 'web-11', 11)
  await plain(tier, 'web-12', 12)
  for (const lb of [first, second]) await untilReady(lb, ['web-11', 'web-12'])

  const drained = await muster(second, 'drain', 'web-11', '--reason', 'new disk', '-o', 'json')
  expect(drained.exit, drained.stderr).toBe(0)
  const report = JSON.parse(drained.stdout) as {
    done: boolean
    balancers: { name: string; confirmed: boolean }[]
  }
  const confirmed = report.balancers
    .filter(response => response.confirmed)
    .map(response => response.name)
  expect(new Set(confirmed)).toEqual(new Set(['lb-1', 'lb-2']))
  for (const [at, lb] of [first, second].entries()) {
    expect(await stateOn(lb, 'web-11')).toMatchObject({ state: 'drain' })
    expect((await stateOn(lb, 'web-11'))?.reason).toMatch(
      /^drained by \S+@lb-2 since .*new disk; to undo/,
    )
    expect(await askMany(siteOf(tier, at + 1))).toEqual(['web-12'])
  }

  await tier.signal('lb-1', 'KILL')
  await first.process.exited
  const next = balancerOn(tier, 1, {}, { join: [tier.gossip(2)] })
  await untilReady(next, ['web-12'])
  expect((await stateOn(next, 'web-11'))?.state).toBe('drain')
  expect(readFileSync(join(next.directory, 's/shared-state.json'), 'utf8')).toContain('drain/web-11')

  await tier.signal('web-11', 'KILL')
  await member.process.exited
  await tier.serf('web-11', 11, ['-tag', 'role=backend', ...tier.joinQuickly()])
  const third = balancerOn(tier, 3)
  for (const lb of [next, second, third]) {
    await eventually(
      () => stateOn(lb, 'web-11'),
      server => server?.state === 'drain' && server.reason.includes('new disk'),
    )
  }
  await untilReady(third, ['web-12'])
  expect(await askMany(siteOf(tier, 3))).toEqual(['web-12'])

  expect((await muster(third, 'drain', '--list')).stdout).toContain('new disk')
  const refused = await muster(third, 'drain', 'web-12')
  expect(refused.exit).toBe(4)
  expect(refused.stderr).toMatch(
    /web-12 was not drained: pool web has 1 server in rotation on lb-\d and must keep at least 1, but 0 would remain/,
  )

  const undone = await muster(next, 'drain', '--undo', 'web-11')
  expect(undone).toMatchObject({
    exit: 0,
    stderr: expect.stringMatching(/^web-11 is no longer drained/),
  })
  expect(undone.stderr).not.toMatch(/^but /m)
  for (const lb of [next, second, third]) await untilReady(lb, ['web-11', 'web-12'])
  expect((await muster(second, 'drain')).stdout).toContain('nothing is drained')
  expect((await muster(second, 'drain', '--undo', 'web-11')).exit).toBe(1)
})

test.concurrent("undoing a drain warns if the server still can't take traffic", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const balancer = balancerOn(tier, 1, { min_servers: 0 })
  await tier.serf('web-11', 11, ['-tag', 'role=backend', ...tier.joinQuickly()]) // without a web server
  await eventually(
    () => muster(balancer, 'why', 'web-11'),
    ({ exit, stdout }) => exit === 1 && stdout.includes('refused'),
  )
  expect(await muster(balancer, 'drain', 'web-11')).toMatchObject({ exit: 0 })

  const undone = await muster(balancer, 'drain', '--undo', 'web-11')
  expect(undone.exit).toBe(0)
  expect(undone.stderr).toMatch(/^web-11 is no longer drained\nbut web-11 .*refused/)
})

test.concurrent('muster drain waits for open requests, shows their age and exits with 5 on timeout, and --force needs a reason', async () => {
  await using tier = await Tier.open()
  const balancer = balancerOn(tier, 1)
  await eventually(
    () => balancer.status(),
    status => status.balancer?.haproxy.pid !== undefined,
  )
  await plain(tier, 'web-11', 11)
  await untilReady(balancer, ['web-11'])
  expect(await muster(balancer, 'drain', 'web-11', '--force')).toMatchObject({ exit: 2 })
  expect(await muster(balancer, 'drain', 'nobody')).toMatchObject({ exit: 1 })
  expect(await muster(balancer, 'drain', 'web 11')).toMatchObject({ exit: 1 })

  const tunnel = await open(tier.ip(1))
  const late = await muster(
    balancer,
    'drain',
    'web-11',
    '--force',
    '--reason',
    'test',
    '--timeout',
    '2500ms',
  )
  expect(late.exit, late.stderr).toBe(5)
  expect(late.stderr).toMatch(/1 session left on lb-1, oldest \d+ s/)
  expect(late.stderr).toMatch(/web-11 stays drained, but is not idle yet/)
  expect((await poolOf(balancer))[0]).toMatchObject({ state: 'drain' })
  const watching = new TestProcess(
    [process.execPath, MUSTER, 'drain', 'web-11', '--timeout', '60s'],
    envOf(balancer),
  )
  await watching.untilOutput('1 session left on lb-1')
  expect(await watching.killAndWait('SIGINT')).toBe(1)
  expect(watching.output).toMatch(/web-11 stays drained.*to undo: muster drain --undo web-11/)
  const outdone = new TestProcess(
    [process.execPath, MUSTER, 'drain', 'web-11', '--timeout', '60s'],
    envOf(balancer),
  )
  await outdone.untilOutput('1 session left on lb-1')
  expect(await muster(balancer, 'drain', '--undo', 'web-11')).toMatchObject({ exit: 0 })
  expect(await outdone.exited, outdone.output).toBe(1)
  expect(outdone.output).toContain('someone undid the drain of web-11')
  tunnel.destroy()
  const empty = await muster(
    balancer,
    'drain',
    'web-11',
    '--timeout',
    '20s',
    '--force',
    '--reason',
    'test',
  )
  expect(empty.exit, empty.stderr).toBe(0)
  expect(empty.stderr).toContain('web-11 is drained: it has no open requests on lb-1')
  const { drains } = await apiRequest(socketOf(balancer), 'GET /v1/drains')
  expect(drains).toMatchObject([{ server: 'web-11', forced: true, reason: 'test', done: true }])
})

test.concurrent('muster leave refuses the last server or load balancer, a forced leave is logged, and SIGTERM is never refused', async () => {
  await using tier = await Tier.open()
  const balancer = balancerOn(tier, 1)
  const only = tier.backend('web-11', 11, { cluster: LOCAL })
  await untilReady(balancer, ['web-11'])
  expect(balancer.process.output).toMatch(
    /the agent is up node=lb-1 gossip=\S+\.1:\d+ rpc=\S+ api=\S+a\.sock/,
  )
  const alone = await muster(balancer, 'leave')
  expect(alone.exit, alone.stderr).toBe(4)
  expect(alone.stderr).toMatch(
    /lb-1 cannot leave: no other load balancer is alive in the cluster, and pool web has 1 server,/,
  )
  const refused = await muster(only, 'leave')
  expect(refused.exit, refused.stderr).toBe(4)
  expect(refused.stderr).toMatch(
    /web-11 cannot leave: pool web has 1 server in rotation on lb-1 and must keep at least 1/,
  )
  expect(await muster(only, 'leave', '--force')).toMatchObject({ exit: 2 })
  expect((await only.status()).services[0]?.state).toBe('ready')
  const left = await muster(only, 'leave', '--force', '--reason', 'the rack is moved')
  expect(left.exit, left.stderr).toBe(0)
  await only.process.exited
  const eventLog = join(only.directory, 's/event-log')
  const books = readdirSync(eventLog).map(file => readFileSync(join(eventLog, file), 'utf8'))
  expect(books.join('')).toContain('the rack is moved')
  const again = tier.backend('web-11', 11, { cluster: LOCAL })
  await untilReady(balancer, ['web-11'])
  await tier.signal('web-11', 'TERM')
  await again.process.exited
  expect(again.process.output).toMatch(
    /leaves a pool with too few .*pool web has 1 server in rotation on lb-1 and must keep at least 1, but 0 would remain/,
  )
})

test.concurrent('two load balancers confirm a drain, and a load balancer confirms the drain of its own service', async () => {
  await using tier = await Tier.open()
  const frontends = { http: { bind: `${tier.ip(1)}:8080`, pool: 'web' } }
  const first = tier.muster('lb-1', 1, {
    cluster: LOCAL,
    balancer: {
      stats: `${tier.ip(1)}:1936`,
      frontends,
      pools: { web: { check: CHECK } },
    },
  })
  const second = tier.muster('lb-3', 3, {
    node: { tags: { role: 'balancer' } },
    cluster: { ...LOCAL, join: [tier.gossip(1)] },
    balancer: {
      stats: `${tier.ip(3)}:1936`,
      frontends: { http: { bind: `${tier.ip(3)}:8080`, pool: 'web' } },
      pools: { web: { check: CHECK, min_servers: 0 } },
    },
    services: tier.services('lb-3', 3),
  })
  await plain(tier, 'web-11', 11)
  for (const lb of [first, second]) await untilReady(lb, ['lb-3', 'web-11'])
  const drained = await muster(first, 'drain', 'web-11', '--reason', 'a new disk')
  expect(drained.exit, drained.stderr).toBe(0)
  expect(drained.stderr).toContain('it has no open requests on')
  for (const lb of [first, second])
    expect(await stateOn(lb, 'web-11')).toMatchObject({
      state: 'drain',
      reason: expect.stringMatching('@lb-1 since'),
    })
  expect((await muster(second, 'drain', '--undo', 'web-11')).exit).toBe(0)
  for (const lb of [first, second]) await untilReady(lb, ['lb-3', 'web-11'])
  await tier.signal('lb-3', 'TERM')
  expect(await second.process.exited).toBe(0)
  expect(second.process.output).not.toMatch(
    /balancers are still using it .*phase=drain|cannot check whether the load balancers/,
  )
  await untilReady(first, ['web-11'])
})

/** Opens a WebSocket through the load balancer, and leaves it open. */
function open(host: string): Promise<{ destroy(): void }> {
  const headers = { connection: 'Upgrade', upgrade: 'websocket', 'sec-websocket-version': '13' }
  return new Promise((done, fail) => {
    const key = Buffer.from('0123456789abcdef').toString('base64')
    const asked = request({
      host,
      port: 8080,
      path: '/ws',
      headers: { ...headers, 'sec-websocket-key': key },
    })
    asked.once('upgrade', (_response, socket) => done(socket))
    asked.once('response', response => fail(new Error(`status ${response.statusCode}`)))
    asked.once('error', fail)
    asked.end()
  })
}
