/** Tests HAProxy's workers, which are the processes that handle requests. */
// @module-tag system
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, readlinkSync } from 'node:fs'
import { chmod, readFile, writeFile } from 'node:fs/promises'
import { createServer, request } from 'node:http'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { endAll, endings, get, rig, web } from '../../../test/support/index.ts'
import { preview } from '../../../test/support/preview.ts'
import { systemClock } from '../../base/tools/index.ts'
import { type BalancerConfig, chrootPath, queuePath, socketPaths } from './config/config.ts'
import { linkSyslog, makeDirectories } from './drivers/config-files.ts'
import { findHaproxy, findMaster, findWorkerUser, queryProcesses } from './drivers/haproxy-process.ts'
import { buildHaproxySpec } from './start.ts'
import { eventually, until } from '../../../test/harness/wait.ts'

afterEach(endAll)

test("HAProxy's workers don't run as root, and port 80, reloads and the request queue still work", async () => {
  const { start, config } = await rig({ reloadSpacingMs: 1 }, { port: 80 })
  const balancer = await start()
  const expected = await isolation(config)
  for (const ip of ['127.0.21.2', '127.0.21.3']) {
    const waiting = [get(80), get(80, 'POST')]
    await until(() => balancer.status().pools[0]?.waiting === 2)
    for (const worker of await workersOf(config)) expect(worker).toEqual(expected)
    const { server, http } = await web(ip)
    balancer.setServers([server])
    expect(await Promise.all(waiting)).toEqual([
      { status: 200, body: ip },
      { status: 200, body: ip },
    ])
    http.close()
    balancer.setServers([])
    await balancer.apply(undefined, { actor: 'a test', causes: [], reload: true })
  }
})

test("an HAProxy that runs entirely as root is adopted, and its new workers don't run as root", async () => {
  const { start, config, haproxyProcess, port } = await rig({ max_connections: 100 })
  await makeDirectories(config.runDir, config.configPath)
  await writeFile(config.configPath, await preview(config, []))
  await haproxyProcess.start(buildHaproxySpec(config, (await findHaproxy()).path))
  const master = () => findMaster(socketPaths(config).master, systemClock)
  await until(async () => (await master()) !== undefined)
  expect(await workersOf(config)).toEqual([{ uid: 0, gid: 0, root: '/' }])
  const { pid } = (await master()) ?? {}
  const balancer = await start()
  const oldWorker = askQueue(queuePath(config, 'web'))
  await until(() => balancer.status().pools[0]?.waiting === 1)
  const { server } = await web('127.0.21.2')
  balancer.setServers([server])
  await until(async () => (await get(port)).status === 200)
  expect(await oldWorker).toBe(200)
  await until(() => balancer.status().reloads === 1)
  await until(
    async () =>
      (await queryProcesses(socketPaths(config).master, systemClock)).oldWorkerPids.length === 0,
  )
  const [newWorker] = await workersOf(config)
  expect(newWorker).toEqual(await isolation(config))
  expect(await master()).toMatchObject({ pid })
})

/** Sends a request to the request queue's socket, as HAProxy does, and returns the response status. */
function askQueue(socketPath: string): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    // Marks the request as coming from a worker other than the current one.
    const headers = { 'x-muster-queue': '1' }
    const sent = request({ socketPath, headers }, ({ statusCode }) => resolve(statusCode))
    sent.once('error', reject).end()
  })
}

test.each(['user haproxy\n  chroot /', 'user haproxy\n  chroot {{settings.chroot}}'])(
  'requests can wait for a server when a custom template contains: %s',
  async global => {
    const { start, config, port } = await rig()
    await chmod(config.runDir, 0o711) // The mode that an agent gives this directory.
    const source = `global
  ${global}
  stats socket {{settings.adminSocket}} mode 600 level admin
defaults
  mode http
  timeout connect 1s
  timeout client 30s
  timeout server 30s
  retry-on conn-failure 425
  retries 9
  option redispatch 1
listen web
  bind 127.0.21.1:${port}
{{#each pools}}
  server muster_queue unix@{{queue}} backup
{{#each slots}}
  server {{server}} {{address}} id {{id}} check{{disabledOption}}
{{/each}}
{{/each}}
`
    const balancer = await start()
    await balancer.apply(
      { ...config, template: { path: 'own.hbs', source } },
      { actor: 'a test', causes: [] },
    )
    const waiting = get(port)
    await until(() => balancer.status().pools[0]?.waiting === 1)
    balancer.setServers([(await web('127.0.21.2')).server])
    expect(await waiting).toEqual({ status: 200, body: '127.0.21.2' })
  },
)

test("requests can wait for a server if HAProxy runs as the agent's user", async () => {
  const { config, haproxyProcess, port } = await rig({ max_connections: 100 })
  await makeDirectories(config.runDir, config.configPath)
  await writeFile(config.configPath, await preview(config, [])) // `config` has no `workerUser`
  await using queue = createServer((_, response) => response.end('queued'))
  await once(queue.listen(queuePath(config, 'web')), 'listening')
  await haproxyProcess.start(buildHaproxySpec(config, (await findHaproxy()).path))
  await until(async () => (await findMaster(socketPaths(config).master, systemClock)) !== undefined)
  expect(await get(port)).toEqual({ status: 200, body: 'queued' })
  queue.closeAllConnections()
})

test('a reload during which the master process died is not reported as a success', async () => {
  const { start, config, haproxyProcess, port } = await rig({ reloadSpacingMs: 1 })
  const balancer = await start()
  const { server } = await web('127.0.21.2')
  balancer.setServers([server])
  await until(async () => (await get(port)).status === 200)
  // The script kills the current master when it reloads. `haproxy -c` and the next master survive it.
  const script = join(config.runDir, 'crash.lua')
  const master = haproxyProcess.pid
  await writeFile(
    script,
    `local pid, parent = io.open('/proc/self/stat'):read('a'):match('^(%d+) .*%) %S (%d+)')
    if pid == '${master}' or parent == '${master}' then os.execute('kill -9 ${master} ' .. pid) end`,
  )
  const global = ['insecure-fork-wanted', `lua-load ${script}`]
  const order = { actor: 'a test', causes: [] }
  await expect(
    balancer.apply({ ...config, extra: { ...config.extra, global } }, order),
  ).rejects.toThrow('HAProxy exited during the reload')
  // The restarted HAProxy has loaded the new file, so Muster must return it to the previous one.
  await until(() => balancer.status().reloads === 1)
  expect(await readFile(`${config.configPath}.loaded`, 'utf8')).not.toContain(script)
  expect((await get(port)).status).toBe(200)
})

test('HAProxy can log to /dev/log, as most commonly copied configurations do', async () => {
  const defaults = ['log global', 'option httplog']
  const frontends = { www: ['http-request return status 204'] }
  const extra = { global: ['log /dev/log local0'], defaults, stats: [], frontends, pools: {} }
  const { start, config, port } = await rig({ extra, access_log: false })
  await start()
  const syslog = join(config.runDir, 'syslog')
  const logger = spawn('socat', ['-u', `UNIX-RECV:${syslog},mode=666`, '-'])
  endings.push(async () => logger.kill())
  let logged = ''
  logger.stdout.on('data', (text: Buffer) => (logged += text.toString()))
  await until(() => existsSync(syslog))
  await linkSyslog(chrootPath(config), syslog)
  await until(async () => {
    await get(port)
    return logged.includes('GET / HTTP/1.1')
  })
})

async function isolation(config: BalancerConfig) {
  return { ...(await findWorkerUser()), root: chrootPath(config) }
}

/** Returns the user, group and root directory of each worker, starting with the current worker. */
function workersOf(config: BalancerConfig) {
  return eventually(() => readWorkers(config), Boolean)
}

/** @throws if a worker exits while it is being inspected, or if no worker has started yet */
async function readWorkers(config: BalancerConfig) {
  const { workerPid, oldWorkerPids } = await queryProcesses(socketPaths(config).master, systemClock)
  return [workerPid as number, ...oldWorkerPids].map(pid => {
    const status = readFileSync(`/proc/${pid}/status`, 'utf8')
    const idOf = (kind: string) => Number(new RegExp(`^${kind}:\\s+(\\d+)`, 'm').exec(status)?.[1])
    return { uid: idOf('Uid'), gid: idOf('Gid'), root: readlinkSync(`/proc/${pid}/root`) }
  })
}
