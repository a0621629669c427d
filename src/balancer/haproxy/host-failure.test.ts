/**
 * If a server dies during a GET, the request is retried on another host, because the other replicas on
 * the same host may be dying too (docs/decisions/0022).
 */
// @module-tag system
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { until } from '../../../test/harness/wait.ts'
import { endAll, endings, freshPort, get } from '../../../test/support/drivers/haproxy-rig.ts'
import { curl, siteWith, STATUS, temporaryDirectory } from '../../../test/support/drivers/site.ts'
import { socketPaths } from './config/config.ts'
import { SHOW_AVOIDED } from './file/avoid-host.ts'

afterEach(endAll)

/**
 * An application that prints a dot for each GET of `/`, and holds the request until a line arrives on
 * stdin. `/ping` responds immediately, and other paths fail in various ways.
 */
const APPLICATION = `
  const held = []
  require('http').createServer(({ url, socket }, response) => {
    if (url.startsWith('/crash')) process.kill(process.pid, 'SIGKILL')
    else if (url.startsWith('/close')) socket.destroy()
    else if (url === '/junk') socket.write('HTTP/1.1 200 OK\\r\\nno colon\\r\\n\\r\\n')
    else if (url === '/ping') response.end('pong')
    else if (url === '/') held.push(response), process.stdout.write('.')
  }).listen(process.argv[2], process.argv[1], () => console.log())
  process.stdin.on('data', () => held.splice(0).forEach(response => response.end()))`

test.each([
  { replicas: [3, 3], balance: 'leastconn' },
  { replicas: [2, 1], balance: 'leastconn' },
  { replicas: [6, 1], balance: 'roundrobin' },
  { replicas: [3, 3], balance: 'source' },
])(
  "no GET is lost when a host's replicas die one after another: $replicas, $balance",
  async ({ replicas, balance }) => {
    const { site, hosts, all } = await siteOn(replicas, { balance })
    const responses = sendGets(site.port, 60)
    for (const replica of hosts[0] ?? []) {
      // Wait for the retries to arrive before each kill, so that a retry on the same host would always
      // be hit by a later kill.
      await until(() => responses.settled + sum(all.map(({ open }) => open)) === 60)
      await replica.kill()
    }
    expect(await statusesAfterAnswering(all, responses)).toEqual(new Set([200]))
  },
)

test('a retry that has to wait for a free connection does not go to the dying host', async () => {
  const { site, hosts, all, stat } = await siteOn([2, 1], { max_connections: 4 }, frozenClock())
  const [first, second] = hosts[0] as [Replica, Replica]
  const responses = sendGets(site.port, 12)
  await until(() => all.every(({ open }) => open === 4))
  await first.kill()
  await until(() => stat('qcur', 'BACKEND').join() === '4')
  second.answer()
  await until(() => responses.settled === 4)
  await second.kill()
  expect(await statusesAfterAnswering(all, responses)).toEqual(new Set([200]))
})

test('if the other host has no free connection for too long, the retry falls back to the same host', async () => {
  const { site, hosts, all, stat } = await siteOn([2, 1], { max_connections: 1 })
  const [first, second] = hosts[0] as [Replica, Replica]
  const responses = sendGets(site.port, 3)
  await until(() => all.every(({ open }) => open === 1))
  await first.kill()
  await until(() => stat('qcur', 'BACKEND').join() === '1')
  second.answer()
  await until(() => second.open === 1)
  expect(await statusesAfterAnswering(all, responses)).toEqual(new Set([200]))
})

test('the agent does not report the lowered weights of an avoided host as drift', async () => {
  const { site, hosts, all, stat } = await siteOn([2, 1], { max_connections: 1 }, frozenClock())
  const responses = sendGets(site.port, 3)
  await until(() => all.every(({ open }) => open === 1))
  await hosts[0]?.[0]?.kill()
  await until(() => stat('weight').slice(0, 3).join() === '0,0,1')
  const servers = all.map(({ server }, index) => ({ ...server, weight: index === 2 ? 2 : 1 }))
  site.balancer.setServers(servers)
  await until(() => stat('weight')[2] === '2')
  expect(stat('weight').slice(0, 3)).toEqual(['0', '0', '2'])
  expect(site.balancer.status().drifts).toEqual([])
  expect(await statusesAfterAnswering(all, responses)).toEqual(new Set([200]))
  expect(stat('weight').slice(0, 3)).toEqual(['1', '1', '2'])
})

test('a weight of 0 that the agent sets while a host is avoided is kept afterwards', async () => {
  const { site, hosts, all, stat } = await siteOn([2, 1], { max_connections: 1 }, frozenClock())
  const responses = sendGets(site.port, 3)
  await until(() => all.every(({ open }) => open === 1))
  await hosts[0]?.[0]?.kill()
  await until(() => stat('weight').slice(0, 3).join() === '0,0,1')
  site.balancer.setServers(
    all.map(({ server }, index) => ({ ...server, weight: [1, 0, 2][index] ?? 1 })),
  )
  await until(() => stat('weight')[2] === '2')
  await site.balancer.whenIdle()
  expect(await statusesAfterAnswering(all, responses)).toEqual(new Set([200]))
  expect(stat('weight').slice(0, 3)).toEqual(['1', '0', '2'])
  expect(site.balancer.status().drifts).toEqual([])
})

test('a request whose body is too large to retry does not take a host out of rotation', async () => {
  const { site, stat } = await siteOn([2, 1], { balance: 'first' }, frozenClock())
  // On a keep-alive connection, HAProxy aborts such a request without a response, and therefore without
  // running any further rules.
  const large = ['--request', 'GET', '--data', 'x'.repeat(40_000)]
  await curl(`${site.http}/ping`, '--next', ...large, `${site.http}/close`)
  expect(stat('weight').slice(0, 3)).toEqual(['1', '1', '1'])
})

test('a host that was avoided for too long is not immediately avoided again', async () => {
  const { site, all, stat, send } = await siteOn([2, 1], { max_connections: 1 }, frozenClock())
  // Keep one request waiting, because HAProxy 3.2 gives the first waiting request to an idle server
  // regardless of its weight.
  const responses = sendGets(site.port, 4)
  await until(() => all.every(({ open }) => open === 1) && stat('qcur', 'BACKEND').join() === '1')
  await until(() => {
    // Only the first host responds, so the other host stays full.
    for (const replica of all.slice(0, 2)) replica.answer()
    return responses.settled === 3
  })

  const first = curl(...STATUS, `${site.http}/close?1`)
  await until(() => stat('weight').slice(0, 3).join() === '0,0,1')
  send('advance-clock')
  expect(await first).toBe('502 ')
  // The clock is frozen again, so this request would wait forever if its retry avoided the host.
  expect(await curl(...STATUS, `${site.http}/close?2`)).toBe('502 ')
  expect(await statusesAfterAnswering(all, responses)).toEqual(new Set([200]))
})

test('the list of avoided servers does not grow with the number of retries', async () => {
  const { site, send } = await siteOn([2, 1])
  await curl(`${site.http}/close?[1-30]`)
  const lines = send(SHOW_AVOIDED).trim().split('\n')
  expect(lines).toContain('web slot1 1')
  expect(lines.length).toBeLessThanOrEqual(3)
})

test('with two retries, a GET that crashes the application leaves one of four servers running', async () => {
  const { site, all } = await siteOn([3, 1], { balance: 'first', retries: { attempts: 2 } })
  expect(await curl(...STATUS, `${site.http}/crash`)).toBe('502 ')
  expect(await countDead(all)).toBe(3)
})

test('requests that fail on live servers do not leave a host out of rotation', async () => {
  const { site, stat } = await siteOn([2, 2], { timeouts: { server: '1s' } }, frozenClock())
  const statuses = ['/close', '/junk', '/slow'].map(path => curl(...STATUS, `${site.http}${path}`))
  expect(await Promise.all(statuses)).toEqual(['502 ', '502 ', '504 '])
  await curl('--max-time', '0.2', `${site.http}/abandoned`)
  await until(() => site.requests().length === 4)
  expect(stat('weight').slice(0, 4)).toEqual(['1', '1', '1', '1'])
})

test.each([
  { replicas: [3], crashesMax: 2 },
  { replicas: [6], crashesMax: 2 },
  { replicas: [2, 1], crashesMax: 2 },
  { replicas: [1, 2], crashesMax: 2 },
  { replicas: [2, 2], crashesMax: 3 },
  { replicas: [6, 1], crashesMax: 3 },
  { replicas: [3, 3], crashesMax: 3 },
])(
  'a GET that crashes the application takes down at most $crashesMax servers of $replicas, and one more if it is sent again',
  async ({ replicas, crashesMax }) => {
    const { site, all } = await siteOn(replicas)
    const crashAndCount = async () => {
      expect(await curl(...STATUS, `${site.http}/crash`)).toBe('502 ')
      return await countDead(all)
    }
    const crashes = await crashAndCount()
    expect(crashes).toBeLessThanOrEqual(crashesMax)
    expect(await crashAndCount()).toBe(crashes + 1)
  },
)

type Replica = Awaited<ReturnType<typeof startReplica>>

/** @param replicas the number of replicas on each host */
async function siteOn(replicas: readonly number[], pool: object = {}, global: string[] = []) {
  const hosts = await Promise.all(
    replicas.map((length, host) =>
      Promise.all(Array.from({ length }, (_, index) => startReplica(host + 2, index))),
    ),
  )
  const all = hosts.flat()
  const web = { outliers: false, timeouts: { server: '2m', queue: '2m' }, ...pool }
  const servers = all.map(({ server }) => server)
  const site = await siteWith(servers, { pools: { web }, extra: { global } })
  const send = (command: string) =>
    String(
      execFileSync('socat', ['-t', '60', '-', socketPaths(site.config).admin], {
        input: `${command}\n`,
      }),
    )
  /** Reads a column of HAProxy's statistics for the slots of the pool, or for its row `BACKEND`. */
  const stat = (column: string, rowName = 'slot') => {
    const [head = [], ...rows] = send('show stat')
      .split('\n')
      .map(line => line.split(','))
    return rows
      .filter(([backend, name]) => backend === 'web' && name?.startsWith(rowName))
      .map(row => row[head.indexOf(column)])
  }
  return { site, hosts, all, stat, send }
}

async function startReplica(host: number, index: number) {
  const ip = `127.0.21.${host}`
  const port = freshPort()
  const child = spawn(process.execPath, ['-e', APPLICATION, ip, String(port)])
  const exited = once(child, 'exit')
  endings.push(async () => child.kill('SIGKILL'))
  await once(child.stdout, 'data')
  const name = `web-${host}-${index}`
  const server = { pool: 'web', name, host: `web-${host}`, ip, port, weight: 1 }
  const replica = {
    server: { ...server, state: 'ready', liveness: 'alive' } as const,
    /** The number of GETs that the replica is holding without a response. */
    open: 0,
    answer() {
      if (replica.open > 0) child.stdin.write('\n')
      replica.open = 0
    },
    async kill() {
      child.kill('SIGKILL')
      await exited
      replica.open = 0
    },
  }
  child.stdout.on('data', (dots: Buffer) => (replica.open += dots.length))
  return replica
}

async function countDead(all: readonly Replica[]): Promise<number> {
  const answers = await Promise.all(
    all.map(({ server }) => curl(`http://${server.ip}:${server.port}/ping`)),
  )
  return answers.filter(answer => answer !== 'pong').length
}

/** Sends each GET from a different address, so that the per-client limits don't apply. */
function sendGets(port: number, count: number) {
  const responses = {
    settled: 0,
    statuses: Array.from({ length: count }, async (_, index): Promise<number> => {
      const { status } = await get(port, 'GET', `127.0.8.${index + 1}`)
      responses.settled++
      return status
    }),
  }
  return responses
}

async function statusesAfterAnswering(all: readonly Replica[], responses: ReturnType<typeof sendGets>) {
  await until(() => {
    for (const replica of all) replica.answer()
    return responses.settled === responses.statuses.length
  })
  return new Set(await Promise.all(responses.statuses))
}

/**
 * Stops Lua's clock, so that the time limit for avoiding a host can't expire on a busy machine.
 * `advance-clock` adds 5 s.
 */
function frozenClock(): string[] {
  const script = join(temporaryDirectory(), 'frozen.lua')
  writeFileSync(
    script,
    `local sec = 1
    core.now = function() return { sec = sec, usec = 0 } end
    core.register_cli({ 'advance-clock' }, 'advance-clock', function() sec = sec + 5 end)`,
  )
  return [`lua-load ${script}`]
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, number) => total + number, 0)
}
