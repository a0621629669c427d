// @module-tag system
import { execFileSync } from 'node:child_process'
import { mkdir, readdir, readFile, rm, rmdir, writeFile } from 'node:fs/promises'
import { Agent, type IncomingMessage, request } from 'node:http'
import { connect } from 'node:net'
import { dirname, join } from 'node:path'
import { connect as connectTls, type PeerCertificate } from 'node:tls'
import { afterEach, expect, test } from 'vitest'
import { isHaproxyAtLeast } from '../../../../test/support/drivers/haproxy-rig.ts'
import { systemClock } from '../../../base/tools/index.ts'
import { HaproxyControl } from '../drivers/haproxy-control.ts'
import { UnknownReplyError } from '../config/errors.ts'
import type { Balancer } from '../balancer.ts'
import { createRequestCounter } from '../drivers/queries.ts'
import type { Receipt } from './receipts.ts'
import { socketPaths } from '../config/config.ts'
import {
  classicTemplate,
  endAll,
  endings,
  get,
  type Rig,
  rig,
  web,
} from '../../../../test/support/index.ts'
import { poolsOf } from '../../../../test/support/balancer-settings.ts'
import { until } from '../../../../test/harness/wait.ts'

afterEach(endAll)

const ORDER = { actor: 'operator', causes: [{ what: 'a test' }] }

function receiptsOf(balancer: Balancer): Receipt[] {
  const receipts: Receipt[] = []
  balancer.onReceipt(receipt => receipts.push(receipt))
  return receipts
}

/** Sends a command directly to HAProxy's socket, bypassing Muster. */
function poke({ config }: Rig, line: string): Promise<string> {
  return new Promise((resolve, reject) => {
    let text = ''
    const socket = connect(join(config.runDir, 'haproxy.sock'), () => socket.write(`${line};quit\n`))
    socket.on('data', chunk => (text += chunk.toString()))
    socket.on('close', () => resolve(text.trim()))
    socket.on('error', reject)
  })
}

async function started(made: Rig): Promise<Balancer> {
  const balancer = await made.start()
  await balancer.whenIdle()
  return balancer
}

test('a server that fails a misconfigured health check gets traffic once the check is corrected', async () => {
  const made = await rig({ pools: poolsOf({ web: { check: { http: '/wrong' } } }) })
  const balancer = await started(made)
  const { server, http } = await web('127.0.21.2')
  http.removeAllListeners('request').on('request', (asked, response) => {
    response.statusCode = asked.url === '/up' ? 200 : 404
    response.end()
  })
  balancer.setServers([server])
  await until(() => balancer.status().pools[0]?.servers[0]?.state === 'entering')
  const pools = poolsOf({ web: { check: { http: '/up' } } })
  await balancer.apply({ ...made.config, pools }, ORDER)
  await until(() => balancer.status().pools[0]?.servers[0]?.state === 'ready')
})

test('every change has a receipt with the servers, the cause, the method and the commands', async () => {
  const balancer = await started(await rig())
  const receipts = receiptsOf(balancer)
  const a = await web('127.0.21.2')
  balancer.setServers([a.server], {
    causes: [{ what: 'member-join', member: a.server.name, seenBy: 'lb-1' }],
  })
  await until(() =>
    receipts.some(receipt => receipt.changes.some(change => change.after?.state === 'ready')),
  )
  expect(receipts[0]?.causes).toEqual([{ what: 'member-join', member: a.server.name, seenBy: 'lb-1' }])
  const entered = receipts.at(-1) as Receipt
  expect(entered).toMatchObject({ actor: 'muster', method: 'runtime', reasons: [] })
  expect(entered.commands.at(-1)).toMatch(/^set server web\/slot1 state ready$/)
  expect(entered.changes[0]).toMatchObject({
    pool: 'web',
    server: a.server.name,
    reason: { code: 'announced' },
  })
  balancer.setServers([{ ...a.server, liveness: 'withdrawn' }])
  await until(() => receipts.at(-1)?.changes[0]?.after === null)
  expect(receipts.at(-1)).toMatchObject({
    commands: ['set server web/slot1 state maint'],
    changes: [
      { server: a.server.name, before: { state: 'ready', weight: 1 }, reason: { code: 'withdrawn' } },
    ],
  })
  expect(new Set(receipts.map(({ id }) => id)).size).toBe(receipts.length)
})

test('a plan changes nothing, and applying it does exactly what the plan says', async () => {
  const made = await rig()
  const balancer = await started(made)
  const a = await web('127.0.21.2')
  balancer.setServers([a.server])
  await until(() => balancer.status().pools[0]?.servers[0]?.state === 'ready')
  await balancer.whenIdle()
  expect((await balancer.plan()).method).toBe('nothing')
  const next = { ...made.config, pools: poolsOf({ web: { timeouts: { server: '12000ms' } } }) }
  const outlook = await balancer.plan(next)
  expect(outlook).toMatchObject({
    method: 'reload',
    reasons: ['web', 'web.unsafe'].map(
      name => `backend ${name}: timeout server, timeout queue changed`,
    ),
  })
  expect(await readFile(made.config.configPath, 'utf8')).toBe(outlook.before)
  const receipt = await balancer.apply(next, { ...ORDER, expected: outlook.id })
  expect(receipt).toMatchObject({
    actor: 'operator',
    method: 'reload',
    reasons: outlook.reasons,
    commands: outlook.commands,
  })
  expect(await readFile(made.config.configPath, 'utf8')).toBe(outlook.after)
  expect((await balancer.plan(next)).method).toBe('nothing')
  expect((await get(made.port)).body).toBe('127.0.21.2')
})

test('apply refuses a plan that is out of date, and changes nothing', async () => {
  const made = await rig()
  const balancer = await started(made)
  const next = { ...made.config, pools: poolsOf({ web: { timeouts: { server: '12000ms' } } }) }
  const { id } = await balancer.plan(next)
  const other = { ...made.config, pools: poolsOf({ web: { timeouts: { server: '13000ms' } } }) }
  await expect(balancer.apply(other, { ...ORDER, expected: id })).rejects.toThrow(
    `plan ${id} is out of date`,
  )
  expect(balancer.status().reloads).toBe(0)
})

test('if HAProxy refuses a configuration, the previous one stays active', async () => {
  const made = await rig({ reloadSpacingMs: 1 })
  const balancer = await started(made)
  const a = await web('127.0.21.2')
  balancer.setServers([a.server])
  await until(() => balancer.status().pools[0]?.servers[0]?.state === 'ready')
  const refused = { ...made.config, pools: poolsOf({ web: { balance: 'url_param' } }) }
  await expect(balancer.apply(refused, ORDER)).rejects.toThrow(
    /HAProxy refused[\s\S]*balance url_param requires/,
  )
  await balancer.whenIdle()
  const b = await web('127.0.21.3')
  balancer.setServers([a.server, b.server])
  await until(
    () => balancer.status().pools[0]?.servers.filter(({ state }) => state === 'ready').length === 2,
  )
  expect(balancer.status()).toMatchObject({ reloads: 0, problem: undefined })
  expect(await readFile(made.config.configPath, 'utf8')).toContain('balance leastconn')
})

test("a plan includes HAProxy's error message if HAProxy would refuse the configuration, for example because a file is gone", async () => {
  const made = await rig({ reloadSpacingMs: 1 })
  const path = join(made.config.runDir, 'own.hbs')
  const page = join(made.config.runDir, '503.http')
  await writeFile(page, 'HTTP/1.0 503 Sorry\r\n\r\nsorry\n')
  const template = classicTemplate({
    bind: `127.0.21.1:${made.port}`,
    frontend: `errorfile 503 ${page}`,
  })
  const balancer = await started(made)
  const own = { ...made.config, template: { path } }
  await writeFile(path, template.replace('mode http', 'foo bar'))
  const outlook = await balancer.plan(own)
  expect(outlook).toMatchObject({
    method: 'reload',
    refusal: expect.stringMatching(/haproxy.cfg \(planned\):5\].*'foo'/) as unknown,
  })
  await expect(balancer.apply(own, { ...ORDER, expected: outlook.id })).rejects.toThrow(
    /unknown keyword 'foo'/,
  )
  await writeFile(path, template)
  await balancer.apply(own, ORDER)
  expect((await balancer.plan(own)).refusal).toBeUndefined()
  await rm(page)
  expect((await balancer.plan(own)).refusal).toContain(page)
  const files = await readdir(made.config.runDir)
  expect(files.filter(name => name.includes('planned'))).toEqual([])
})

test('the cookie key and the entries of maps and ACLs are changed without a reload', async () => {
  const made = await rig()
  const directory = dirname(made.config.configPath)
  const [template, map, list] = ['t.hbs', 'hosts.map', 'blocked.acl'].map(name =>
    join(directory, name),
  ) as [string, string, string]
  const frontend = `http-response set-header x-site %[hdr(host),map(${map},none)]
  acl blocked src -f ${list}
  http-response set-header x-blocked yes if blocked
  http-request set-var(txn.h) hdr(host)
  http-response set-header x-site %[var(txn.h),map(${map},none)]`
  const write = (key: string) =>
    writeFile(
      template,
      classicTemplate({
        bind: `127.0.21.1:${made.port}`,
        frontend,
        backend: `cookie SRV insert dynamic\n  dynamic-cookie-key ${key}`,
      }),
    )
  await write('first')
  await writeFile(map, 'a.example one\nb.example two words\n')
  await writeFile(list, '10.0.0.0/8\n')
  const own = { ...made, start: () => rigWith(made, template) }
  const balancer = await started(own)
  const a = await web('127.0.21.2')
  balancer.setServers([a.server])
  await until(async () => (await get(made.port)).status === 200)
  await balancer.whenIdle()
  const reloads = balancer.status().reloads
  expect((await poke(made, `show map ${map}`)).split('\n').length).toBe(2)
  await write('second')
  await writeFile(map, '# sites\nb.example three more words\nc.example four\n')
  await writeFile(list, '10.0.0.0/8\n127.0.0.0/8\n')
  const outlook = await balancer.plan()
  expect(outlook).toMatchObject({ method: 'runtime', reasons: [] })
  const receipt = await balancer.apply(undefined, { ...ORDER, expected: outlook.id })
  expect(receipt?.commands).toEqual(
    [
      `add acl ${list} 127.0.0.0/8`,
      `set map ${map} b.example three\\ more\\ words`,
      `add map ${map} c.example four`,
      `del map ${map} a.example`,
      'set dynamic-cookie-key backend web second',
    ].sort((x, y) => outlook.commands.indexOf(x) - outlook.commands.indexOf(y)),
  )
  const shown = await poke(made, `show map ${map}`)
  expect(
    shown
      .split('\n')
      .map(row => row.replace(/^0x\S+ /, ''))
      .sort(),
  ).toEqual(['b.example three more words', 'c.example four'])
  expect(balancer.status().reloads).toBe(reloads)
  expect((await balancer.plan()).method).toBe('nothing')
})

test('a certificate is replaced without a reload, and a file without a certificate is refused', async () => {
  const made = await rig()
  const directory = dirname(made.config.configPath)
  const template = join(directory, 't.hbs')
  const pem = join(directory, 'site.pem')
  await writeFile(template, classicTemplate({ bind: `127.0.21.1:${made.port} ssl crt ${pem}` }))
  await writeFile(pem, certificate(directory, 'first.example'))
  const balancer = await started({ ...made, start: () => rigWith(made, template) })
  await until(async () => (await nameOf(made.port)) === 'first.example')
  const reloads = balancer.status().reloads
  await writeFile(pem, certificate(directory, 'second.example'))
  const outlook = await balancer.plan()
  expect(outlook.commands).toEqual([`set ssl cert ${pem} <<`, `commit ssl cert ${pem}`])
  await balancer.apply(undefined, { ...ORDER, expected: outlook.id })
  expect(await nameOf(made.port)).toBe('second.example')
  expect(balancer.status().reloads).toBe(reloads)
  await writeFile(pem, 'no certificate\n')
  await expect(balancer.apply(undefined, ORDER)).rejects.toThrow(/HAProxy refused/)
  expect(await nameOf(made.port)).toBe('second.example')
})

test('a new certificate needs a reload only if the configuration has no `stats socket`', async () => {
  const made = await rig({ reloadSpacingMs: 1 })
  const directory = dirname(made.config.configPath)
  const template = join(directory, 't.hbs')
  const pem = join(directory, 'site.pem')
  const full = classicTemplate({ bind: `127.0.21.1:${made.port} ssl crt ${pem}` })
  await writeFile(template, full.replace(/^ *stats socket.*\n/m, ''))
  await writeFile(pem, certificate(directory, 'first.example'))
  const balancer = await started({ ...made, start: () => rigWith(made, template) })
  await until(async () => (await nameOf(made.port)) === 'first.example')
  await writeFile(pem, certificate(directory, 'second.example'))
  const outlook = await balancer.plan()
  expect(outlook).toMatchObject({ method: 'reload', commands: [] })
  expect(outlook.reasons).toEqual([
    `${pem}: certificate changed (a stats socket in the template would avoid the reload)`,
  ])
  await balancer.apply(undefined, { ...ORDER, expected: outlook.id })
  expect(await nameOf(made.port)).toBe('second.example')
  await writeFile(template, full)
  expect((await balancer.apply(undefined, ORDER))?.method).toBe('reload')
  await writeFile(pem, certificate(directory, 'third.example'))
  expect((await balancer.apply(undefined, ORDER))?.method).toBe('runtime')
  expect(await nameOf(made.port)).toBe('third.example')
})

test('servers that join during an update are not reported as drift', async () => {
  const made = await rig()
  const balancer = await started(made)
  const { server } = await web('0.0.0.0')
  const servers = Array.from({ length: 12 }, (_, at) => {
    const name = `web-${at}`
    return { ...server, name, host: name, ip: `127.0.21.${at + 10}` }
  })
  for (let count = 1; count <= servers.length; count++) {
    balancer.setServers(servers.slice(0, count))
    // This varies where in a pass the next server joins.
    for (let turns = 0; turns < count; turns++) await new Promise(resolve => setImmediate(resolve))
  }
  await until(
    () => balancer.status().pools[0]?.servers.filter(({ state }) => state === 'ready').length === 12,
  )
  await balancer.whenIdle()
  expect(balancer.status().drifts).toEqual([])
})

test('drift through the socket is reverted and reported, but is left in place for a while if it keeps recurring', async () => {
  const made = await rig()
  const balancer = await started(made)
  const receipts = receiptsOf(balancer)
  const a = await web('127.0.21.2')
  balancer.setServers([a.server])
  await until(() => balancer.status().pools[0]?.servers[0]?.state === 'ready')
  await balancer.whenIdle()
  /**
   * Returns the server's admin state, without the bit that only means that the server is `disabled` in
   * the configuration file.
   */
  const stateNow = async () =>
    Number((await poke(made, 'show servers state web')).split('\n')[2]?.split(' ')[6]) & ~4
  for (let times = 0; times < 3; times++) {
    await poke(made, 'set server web/slot1 state maint')
    balancer.wake()
    await until(async () => (await stateNow()) === 0)
    await balancer.whenIdle()
  }
  expect(receipts.at(-1)).toMatchObject({
    causes: [{ what: 'changed outside Muster' }],
    method: 'runtime',
  })
  expect(balancer.status().drifts.at(-1)).toMatchObject({
    what: `web/slot1 (${a.server.name})`,
    outcome: 'restored',
  })
  await poke(made, 'set server web/slot1 state maint')
  balancer.wake()
  await balancer.whenIdle()
  expect(balancer.status().drifts.at(-1)?.outcome).toBe('left')
  expect(await stateNow()).not.toBe(0)
  await balancer.apply(undefined, ORDER)
  expect(await stateNow()).toBe(0)
})

test('the status lists drift that was kept, until an apply reverts it', async () => {
  const made = await rig({ drift: 'adopt' })
  const balancer = await started(made)
  const a = await web('127.0.21.2')
  balancer.setServers([a.server])
  const server = () => balancer.status().pools[0]?.servers[0]
  await until(() => server()?.state === 'ready')
  await balancer.whenIdle()
  await poke(made, 'set server web/slot1 state maint')
  balancer.wake()
  await until(() => balancer.status().drifts.at(-1)?.outcome === 'kept')
  expect(server()).toMatchObject({
    state: 'down',
    reason: { also: { code: 'maintenance' } },
  })
  await balancer.apply(undefined, ORDER)
  await balancer.whenIdle()
  expect(server()?.state).toBe('ready')
  expect(balancer.status().drifts.map(({ outcome }) => outcome)).toEqual(['restored'])
})

test('with `drift: adopt`, a server that was manually put into maintenance stays there when another server joins', async () => {
  const made = await rig({ drift: 'adopt' })
  const balancer = await started(made)
  const a = await web('127.0.21.2')
  const b = await web('127.0.21.3')
  const states = () => balancer.status().pools[0]?.servers.map(({ state }) => state) ?? []
  balancer.setServers([a.server])
  await until(() => states()[0] === 'ready')
  balancer.wake()
  await balancer.whenIdle()
  await poke(made, 'set server web/slot1 state maint')
  balancer.setServers([a.server, b.server])
  await until(() => states()[1] === 'ready')
  for (let i = 0; i < 4; i++) expect((await get(made.port)).body).toBe('127.0.21.3')
  expect(balancer.status().drifts.map(({ outcome }) => outcome)).toEqual(['kept'])
})

test("a drain takes effect even if the server's weight was changed outside Muster", async () => {
  const made = await rig({ drift: 'adopt' })
  const balancer = await started(made)
  const a = await web('127.0.21.2')
  const b = await web('127.0.21.3')
  balancer.setServers([a.server, b.server])
  await until(
    () => balancer.status().pools[0]?.servers.filter(({ state }) => state === 'ready').length === 2,
  )
  await balancer.whenIdle()
  const adminNow = async () =>
    Number((await poke(made, 'show servers state web')).split('\n')[2]?.split(' ')[6]) & ~4
  await poke(made, 'set server web/slot1 weight 5')
  balancer.wake()
  await until(() => balancer.status().drifts.at(-1)?.outcome === 'kept')
  await balancer.whenIdle()
  expect(await poke(made, 'get weight web/slot1')).toMatch(/^5 /)
  balancer.setServers([{ ...a.server, state: 'draining' }, b.server])
  await balancer.whenIdle()
  expect(await adminNow()).toBe(8) // 8 is HAProxy's admin state for a drain.
  for (let i = 0; i < 4; i++) expect((await get(made.port)).body).toBe('127.0.21.3')
  expect(balancer.status().drifts.at(-1)?.outcome).toBe('restored')
  await poke(made, 'set server web/slot1 state ready')
  balancer.wake()
  await balancer.whenIdle()
  expect(await adminNow()).toBe(8)
  expect(balancer.status().drifts.at(-1)?.outcome).toBe('restored')
  balancer.setServers([a.server, b.server])
  await until(async () => (await adminNow()) === 0)
  await until(async () => (await poke(made, 'get weight web/slot1')).startsWith('1 '))
})

test('a server that is repeatedly put into maintenance by hand is left there for a while, and does not count as flapping', async () => {
  const made = await rig()
  const balancer = await started(made)
  const a = await web('127.0.21.2')
  const b = await web('127.0.21.3')
  balancer.setServers([a.server, b.server])
  await until(
    () => balancer.status().pools[0]?.servers.filter(({ state }) => state === 'ready').length === 2,
  )
  await balancer.whenIdle()
  const outcomeOfPoke = async (slot: string) => {
    await poke(made, `set server web/${slot} state maint`)
    balancer.wake()
    await balancer.whenIdle()
    return balancer.status().drifts.at(-1)?.outcome
  }
  const many = async (slot: string) => {
    const outcomes: unknown[] = []
    for (let nth = 0; nth < 4; nth++) outcomes.push(await outcomeOfPoke(slot))
    return outcomes
  }
  expect(await many('slot1')).toEqual(['restored', 'restored', 'restored', 'left'])
  expect(balancer.status().pools[0]?.servers[0]?.reason.code).not.toBe('ejected-flapping')
  balancer.setServers([a.server, { ...b.server, state: 'draining' }])
  await balancer.whenIdle()
  expect(await many('slot2')).toEqual(['restored', 'restored', 'restored', 'left'])
})

test('a file that was edited by hand is saved and replaced, or kept with `drift: adopt`', async () => {
  const made = await rig()
  const balancer = await started(made)
  const ours = await readFile(made.config.configPath, 'utf8')
  await writeFile(made.config.configPath, ours.replace('maxconn', 'maxconn 77 # was'))
  balancer.wake()
  await until(async () => (await readFile(made.config.configPath, 'utf8')) === ours)
  expect(await readFile(`${made.config.configPath}.edited`, 'utf8')).toContain('maxconn 77')
  await until(() => balancer.status().drifts.at(-1)?.what === "HAProxy's configuration file")
  const keeps = { ...made.config, drift: 'adopt' as const }
  await balancer.apply(keeps, ORDER)
  await writeFile(made.config.configPath, `${ours}# mine\n`)
  balancer.wake()
  await until(() => balancer.status().drifts.at(-1)?.outcome === 'kept')
  await balancer.whenIdle()
  expect(await readFile(made.config.configPath, 'utf8')).toBe(`${ours}# mine\n`)
})

test('a reload never sends requests to servers that are known to be dead, even if it is triggered outside Muster', async () => {
  const made = await rig({
    template: 'named',
    reloadSpacingMs: 1,
    pools: poolsOf({ web: { timeouts: { connect: '1s' } } }),
  })
  const balancer = await started(made)
  const all = await Promise.all(
    ['127.0.21.2', '127.0.21.3', '127.0.21.4', '127.0.21.5'].map(ip => web(ip)),
  )
  balancer.setServers(all.map(({ server }) => server))
  const servers = () => balancer.status().pools[0]?.servers ?? []
  await until(() => servers().filter(({ state }) => state === 'ready').length === 4)
  for (const { http } of all.slice(1)) {
    http.closeAllConnections()
    http.close()
  }
  await until(() => servers().filter(({ state }) => state === 'down').length === 3)
  await balancer.whenIdle()
  const config = (ms: number) => ({
    ...made.config,
    pools: poolsOf({ web: { timeouts: { server: `${ms}ms`, connect: '1s' } } }),
  })
  const plan = await balancer.plan(config(20_000))
  expect(plan.commands.filter(line => line.endsWith('health down')).length).toBe(3)
  const statuses = new Map<number, number>()
  let isOver = false
  const asking = Array.from({ length: 8 }, async (_, i) => {
    const method = i % 2 === 0 ? 'GET' : 'POST'
    while (!isOver) {
      const { status } = await get(made.port, method).catch(() => ({ status: 0 }))
      statuses.set(status, (statuses.get(status) ?? 0) + 1)
    }
  })
  endings.push(async () => {
    isOver = true // Stop the clients even if the test fails.
    await Promise.all(asking)
  })
  for (let i = 0; i < 4; i++) await balancer.apply(config(20_000 + i), ORDER)
  const disabled = async () =>
    (await readFile(made.config.configPath, 'utf8')).split(' disabled').length - 1
  expect(await disabled()).toBe(3)
  for (let i = 0; i < 4; i++) {
    const before = balancer.status().haproxy.workerPid
    let askedAtMs = Number.NEGATIVE_INFINITY
    await until(() => {
      if (performance.now() - askedAtMs > 3_000) {
        askedAtMs = performance.now()
        // The signal is repeated because a master process that is still starting ignores it.
        process.kill(made.haproxyProcess.pid as number, 'SIGUSR2')
      }
      balancer.wake()
      return balancer.status().haproxy.workerPid !== before
    })
    await balancer.whenIdle()
    expect(servers().filter(({ state }) => state === 'down').length).toBe(3)
  }
  isOver = true
  await Promise.all(asking)
  expect([...statuses.keys()]).toEqual([200])
  const back = all[1] as (typeof all)[number]
  await web(back.server.ip, back.server.port)
  await until(() => servers().filter(({ state }) => state === 'ready').length === 2)
  await until(async () => (await disabled()) === 2)
})

async function rigWith(made: Rig, template: string): Promise<Balancer> {
  const other = await rig({ ...made.config, template: { path: template } }, { port: made.port })
  return other.start()
}

/** Creates a self-signed certificate, and returns it together with its key as PEM. */
function certificate(directory: string, name: string): string {
  const key = join(directory, 'new.key')
  const crt = join(directory, 'new.crt')
  const wanted = [
    '-newkey',
    'ec',
    '-pkeyopt',
    'ec_paramgen_curve:P-256',
    '-nodes',
    '-subj',
    `/CN=${name}`,
  ]
  execFileSync('openssl', ['req', '-x509', ...wanted, '-keyout', key, '-out', crt, '-days', '2'], {
    stdio: 'pipe',
  })
  return execFileSync('cat', [crt, key]).toString()
}

function nameOf(port: number): Promise<string | undefined> {
  return new Promise(resolve => {
    const socket = connectTls({ host: '127.0.21.1', port, rejectUnauthorized: false }, () => {
      const { subject } = socket.getPeerCertificate() as PeerCertificate
      socket.destroy()
      resolve(subject?.CN as string | undefined)
    })
    socket.on('error', () => resolve(undefined))
  })
}

test('the status lists old workers with their connections, and the oldest is stopped if there are too many', async () => {
  const made = await rig({ reloadSpacingMs: 1, old_workers: { max: 2, max_age: 3_600_000 } })
  const balancer = await started(made)
  const a = await web('127.0.21.2')
  const b = await web('127.0.21.3')
  balancer.setServers([a.server, b.server])
  await until(
    () => balancer.status().pools[0]?.servers.filter(({ state }) => state === 'ready').length === 2,
  )
  const kept: Agent[] = []
  const hold = () =>
    new Promise<void>((resolve, reject) => {
      const agent = new Agent({ keepAlive: true, maxSockets: 1 })
      kept.push(agent)
      const answered = (response: IncomingMessage) => response.resume().on('end', resolve)
      request({ host: '127.0.21.1', port: made.port, agent }, answered).on('error', reject).end()
    })
  for (let i = 0; i < 4; i++) {
    await hold() // An idle connection stays open in the worker that accepted it.
    await balancer.apply(
      { ...made.config, pools: poolsOf({ web: { timeouts: { server: `${20_000 + i}ms` } } }) },
      ORDER,
    )
  }
  const old = () => balancer.status().haproxy.oldWorkers
  await until(() => old().length === 2 && old().every(({ sessions }) => sessions >= 1))
  const endpoint = `127.0.21.2:${a.server.port}`
  const left = await createRequestCounter(socketPaths(made.config), systemClock)([endpoint])
  expect(left.get(endpoint)?.sessions).toBe(0) // Idle client connections don't count as a server's sessions.
  for (const agent of kept) agent.destroy()
})

test("a server's request count includes the requests in all old workers", async () => {
  const poolsWith = (server: string) => poolsOf({ web: { timeouts: { server } } })
  const oldWorkers = { max: 20, max_age: 3_600_000 }
  const made = await rig({ reloadSpacingMs: 1, old_workers: oldWorkers, pools: poolsWith('600s') })
  const balancer = await started(made)
  const a = await web('127.0.21.2')
  const waiting: (() => void)[] = []
  a.http.removeAllListeners('request')
  a.http.on('request', (_, response) => waiting.push(() => response.end('slow')))
  balancer.setServers([a.server])
  await until(() => balancer.status().pools[0]?.servers[0]?.state === 'ready')
  const endpoint = `127.0.21.2:${a.server.port}`
  const leftOn = createRequestCounter(socketPaths(made.config), systemClock)
  const left = async () => (await leftOn([endpoint], 'ages')).get(endpoint)?.sessions
  const responses: Promise<{ body: string }>[] = []
  for (let i = 1; i <= 10; i++) {
    responses.push(get(made.port))
    await until(() => waiting.length === i)
    await balancer.apply({ ...made.config, pools: poolsWith(`${600 + i}s`) }, ORDER)
  }
  expect(await left()).toBe(10)
  for (const answer of waiting) answer()
  expect(new Set((await Promise.all(responses)).map(({ body }) => body))).toEqual(new Set(['slow']))
  await until(async () => (await left()) === 0)
})

test('with a custom template that uses slots, members join and leave without a reload', async () => {
  const made = await rig()
  const template = join(dirname(made.config.configPath), 'own.hbs')
  const lines = classicTemplate({ bind: `127.0.21.1:${made.port}` })
    .replace('{{#each servers}}', '{{#each slots}}')
    .replace('weight {{weight}}', 'weight {{weight}}{{#if disabled}} disabled{{/if}}')
  await writeFile(template, lines)
  const own = await rig({ ...made.config, template: { path: template } }, { port: made.port })
  const first = await started(own)
  const a = await web('127.0.21.2')
  const b = await web('127.0.21.3')
  first.setServers([a.server, b.server])
  const ready = (balancer: Balancer) =>
    (balancer.status().pools[0]?.servers ?? [])
      .filter(({ state }) => state === 'ready')
      .map(({ name }) => name)
  await until(() => ready(first).length === 2)
  await first.whenIdle()
  first.setServers([a.server, { ...b.server, liveness: 'withdrawn' }])
  await until(() => first.status().pools[0]?.servers.length === 1)
  await first.whenIdle()
  expect(first.status()).toMatchObject({ reloads: 0, problem: undefined })
  expect((await get(made.port)).body).toBe('127.0.21.2')
  await first.stop({ keepHaproxy: true })
  const second = await started(own)
  expect(ready(second)).toEqual([a.server.name])
  second.setServers([a.server, b.server])
  await until(() => ready(second).length === 2)
  expect(second.status().reloads).toBe(0)
})

test('a server that is withdrawn while a reload is pending also gets no traffic after the reload', async () => {
  const made = await rig({ reloadSpacingMs: 1, pools: poolsOf({ web: { sticky: { key: 'first' } } }) })
  const balancer = await started(made)
  const a = await web('127.0.194.2')
  const b = await web('127.0.194.3')
  balancer.setServers([a.server, b.server])
  await until(
    () => balancer.status().pools[0]?.servers.filter(({ state }) => state === 'ready').length === 2,
  )
  await balancer.whenIdle()
  const timeouts = { server: '12s' }
  const changes = ['first', 'second'].map(key => ({
    ...made.config,
    pools: poolsOf({ web: { sticky: { key }, timeouts } }),
  }))
  const applied = changes.map(config => balancer.apply(config, ORDER))
  await until(() =>
    readFile(made.config.configPath, 'utf8').then(text => text.includes('timeout server 12000ms')),
  )
  balancer.setServers([a.server, { ...b.server, liveness: 'withdrawn' }])
  const methods = (await Promise.all(applied)).map(receipt => receipt?.method)
  expect(methods).toEqual(['reload', 'runtime'])
  await balancer.whenIdle()
  const slot2 =
    (await poke(made, 'show servers state web')).split('\n').find(row => row.includes(' slot2 ')) ?? ''
  expect(Number(slot2.split(' ')[6]) & 1).toBe(1) // Bit 1 means that the server is in maintenance.
  balancer.setServers([a.server, { ...b.server, ip: '127.0.194.4' }])
  await until(() => balancer.status().pools[0]?.servers.some(({ slot }) => slot !== 'slot1') === true)
  expect((await balancer.plan()).method).not.toBe('reload')
})

test.each(['adopt', 'restore'] as const)(
  'servers can join and leave while a hand-edited configuration file is kept (drift: %s)',
  async drift => {
    const made = await rig({ reloadSpacingMs: 1, drift })
    const balancer = await started(made)
    const receipts = receiptsOf(balancer)
    const a = await web('127.0.194.2')
    const b = await web('127.0.194.3')
    const c = await web('127.0.194.4')
    const isReady = (count: number) =>
      until(
        () =>
          balancer.status().pools[0]?.servers.filter(({ state }) => state === 'ready').length === count,
      )
    balancer.setServers([a.server, b.server])
    await isReady(2)
    const edits = drift === 'adopt' ? 1 : 4
    for (let times = 1; times <= edits; times++) {
      await writeFile(
        made.config.configPath,
        `${await readFile(made.config.configPath, 'utf8')}# mine, ${times}\n`,
      )
      balancer.wake()
      await until(() => balancer.status().drifts.length === times)
      await balancer.whenIdle()
    }
    expect(balancer.status().drifts.at(-1)?.outcome).toMatch(/^(kept|left)$/)
    const bits = async (slot: string) => {
      const rows = (await poke(made, 'show servers state web')).split('\n')
      return Number(rows.find(row => row.includes(` ${slot} `))?.split(' ')[6]) & ~4
    }
    balancer.setServers([a.server, { ...b.server, liveness: 'withdrawn' }])
    await until(async () => (await bits('slot2')) === 1)
    balancer.setServers([a.server, c.server])
    await isReady(2)
    expect(await bits('slot3')).toBe(0)
    await balancer.whenIdle()
    const done = receipts.length
    balancer.wake()
    await balancer.whenIdle()
    expect(receipts.length).toBe(done)
    expect(await readFile(made.config.configPath, 'utf8')).toContain('# mine')
    await balancer.apply(undefined, ORDER)
    expect(await readFile(made.config.configPath, 'utf8')).not.toContain('# mine')
  },
)

/** Once `isDeaf` is set, the next batch of commands fails as if HAProxy had sent an unknown reply. */
class DeafControl extends HaproxyControl {
  isDeaf = false
  override async send(commands: Parameters<HaproxyControl['send']>[0]): Promise<void> {
    if (this.isDeaf && commands.length > 0) {
      this.isDeaf = false
      throw new UnknownReplyError('HAProxy answered "?"')
    }
    return super.send(commands)
  }
}

/** Calls `onRead` once, the next time that a plan or a pass reads HAProxy's configuration file. */
class ReportingControl extends HaproxyControl {
  onRead: (() => void) | undefined
  override readConfigFile(): Promise<string | undefined> {
    this.onRead?.()
    this.onRead = undefined
    return super.readConfigFile()
  }
}

test('a drain that starts while a plan is being computed is applied immediately', async () => {
  let control: ReportingControl | undefined
  const made = await rig({}, { makeControl: (...parts) => (control = new ReportingControl(...parts)) })
  const balancer = await started(made)
  const { server } = await web('127.0.21.2')
  balancer.setServers([server])
  await until(() => balancer.status().pools[0]?.servers[0]?.state === 'ready')
  await balancer.whenIdle()
  const receipts = receiptsOf(balancer)
  if (control !== undefined)
    control.onRead = () => balancer.setServers([{ ...server, state: 'draining' }])
  await balancer.plan()
  await balancer.whenIdle()
  expect(receipts.map(({ commands }) => commands)).toEqual([['set server web/slot1 state drain']])
})

test('a reload after an unknown reply from HAProxy keeps all drains, and is not reported as drift', async () => {
  let control: DeafControl | undefined
  const made = await rig(
    { reloadSpacingMs: 1 },
    { makeControl: (...parts) => (control = new DeafControl(...parts)) },
  )
  const balancer = await started(made)
  const receipts = receiptsOf(balancer)
  const a = await web('127.0.194.2')
  const b = await web('127.0.194.3')
  balancer.setServers([a.server, b.server])
  await until(
    () => balancer.status().pools[0]?.servers.filter(({ state }) => state === 'ready').length === 2,
  )
  balancer.setServers([a.server, { ...b.server, state: 'draining' }])
  await until(() => balancer.status().pools[0]?.servers.some(({ state }) => state === 'drain') === true)
  await balancer.whenIdle()
  if (control !== undefined) control.isDeaf = true
  balancer.setServers([
    { ...a.server, weight: 7 },
    { ...b.server, state: 'draining' },
  ])
  await until(() => receipts.at(-1)?.method === 'reload')
  expect(receipts.at(-1)).toMatchObject({
    reasons: ['HAProxy answered "?"'],
    commands: ['set server web/slot2 state drain'],
  })
  await balancer.whenIdle()
  expect(receipts.at(-1)?.method).toBe('reload')
  expect(balancer.status().drifts).toEqual([])
})

test('an edited file is saved and replaced even if HAProxy has already loaded it', async () => {
  const made = await rig({ reloadSpacingMs: 1 })
  const balancer = await started(made)
  const ours = await readFile(made.config.configPath, 'utf8')
  await writeFile(made.config.configPath, ours.replace('timeout client 60s', 'timeout client 61s'))
  process.kill(made.haproxyProcess.pid as number, 'SIGUSR2')
  await until(() => balancer.status().drifts.length === 2)
  await until(async () => (await readFile(made.config.configPath, 'utf8')) === ours)
  expect(await readFile(`${made.config.configPath}.edited`, 'utf8')).toContain('timeout client 61s')
  await until(async () => (await balancer.plan()).method === 'nothing')
})

test("a withdrawn server is taken out of rotation even if HAProxy's configuration file cannot be read or replaced", async () => {
  const made = await rig()
  const balancer = await started(made)
  const a = await web('127.0.194.2')
  const b = await web('127.0.194.3')
  balancer.setServers([a.server, b.server])
  await until(
    () => balancer.status().pools[0]?.servers.filter(({ state }) => state === 'ready').length === 2,
  )
  await balancer.whenIdle()
  await rm(made.config.configPath)
  await mkdir(made.config.configPath)
  balancer.setServers([a.server, { ...b.server, liveness: 'withdrawn' }])
  await until(async () =>
    / slot2 .* 0 5 /.test((await poke(made, 'show servers state web')).split('\n')[3] ?? ''),
  )
  await until(() => balancer.status().problem?.message.includes('cannot be written') === true)
  await rmdir(made.config.configPath)
  await until(() => balancer.status().problem === undefined)
  expect(await readFile(made.config.configPath, 'utf8')).toContain(a.server.name)
})

test('a template may have a `program` section, and files named in that section are not read as ACLs', async ({
  skip,
}) => {
  skip(isHaproxyAtLeast('3.3'), 'HAProxy 3.3 removed `program` sections')
  const made = await rig({ reloadSpacingMs: 1 })
  const template = join(made.config.runDir, 't.hbs')
  const list = join(made.config.runDir, 'side.list')
  await writeFile(list, 'a\nb\n')
  const exposed = 'global\n.if version_atleast(3.2)\n  expose-deprecated-directives\n.endif\n'
  const text = classicTemplate({ bind: `127.0.194.1:${made.port}` }).replace('global\n', exposed)
  await writeFile(template, `${text}program side\n  command /usr/bin/tail -f ${list}\n`)
  const balancer = await started(made)
  await balancer.apply({ ...made.config, template: { path: template } }, ORDER)
  expect((await balancer.plan()).method).toBe('nothing')
})

test('a server that is withdrawn while a reload is pending gets its own receipt, with the commands and causes', async () => {
  const made = await rig({ template: 'named', reloadSpacingMs: 1 })
  const balancer = await started(made)
  const a = await web('127.0.194.2')
  const b = await web('127.0.194.3')
  balancer.setServers([a.server, b.server])
  await until(
    () => balancer.status().pools[0]?.servers.filter(({ state }) => state === 'ready').length === 2,
  )
  await balancer.whenIdle()
  const receipts = receiptsOf(balancer)
  const pools = poolsOf({ web: { timeouts: { server: '12000ms' } } })
  const applied = balancer.apply({ ...made.config, reloadSpacingMs: 5_000, pools }, ORDER)
  await until(() =>
    readFile(made.config.configPath, 'utf8').then(text => text.includes('timeout server 12000ms')),
  )
  const cause = { what: 'member-update', member: b.server.name }
  balancer.setServers([a.server, { ...b.server, liveness: 'withdrawn' }], { causes: [cause] })
  await applied
  await until(() => receipts.some(({ changes }) => changes.some(({ after }) => after === null)))
  expect(receipts[0]).toMatchObject({ ...ORDER, method: 'reload', changes: [] })
  expect(receipts[1]).toMatchObject({
    causes: [cause],
    method: 'runtime',
    commands: [`set server web/${b.server.name} state maint`],
    changes: [{ server: b.server.name, after: null }],
  })
  await until(() => receipts.length === 3)
  expect(receipts[2], 'its line goes from the file').toMatchObject({
    causes: [cause],
    method: 'reload',
    changes: [],
  })
})

test('with `drift: adopt`, a manual change to a server is kept when other servers join, until an operator runs apply', async () => {
  const made = await rig({ drift: 'adopt' })
  const balancer = await started(made)
  const a = await web('127.0.21.2')
  const b = await web('127.0.21.3')
  balancer.setServers([a.server])
  const ready = () =>
    balancer.status().pools[0]?.servers.filter(({ state }) => state === 'ready').length
  await until(() => ready() === 1)
  await balancer.whenIdle()
  const adminOf = async (slot: number) =>
    Number((await poke(made, 'show servers state web')).split('\n')[slot + 1]?.split(' ')[6]) & ~4
  await poke(made, 'set server web/slot1 state maint')
  balancer.wake()
  await until(() => balancer.status().drifts.at(-1)?.outcome === 'kept')
  balancer.setServers([a.server, b.server])
  await until(async () => (await adminOf(2)) === 0)
  await balancer.whenIdle()
  expect(await adminOf(1)).not.toBe(0)
  await balancer.apply(undefined, ORDER)
  expect(await adminOf(1)).toBe(0)
})
