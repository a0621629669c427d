/**
 * Runs fifty applications on two small hosts. Five of them misbehave or are attacked at the same time,
 * and the other 45 must not lose a request. test/slow/fifty.sh boots the hosts.
 */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { copyFileSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { Agent, request } from 'node:https'
import { connect as connectPlain, type Socket } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'node:tls'
import { promisify } from 'node:util'
import { TINY_APP } from '../harness/programs.ts'
import { until } from '../harness/wait.ts'
import { JobQueue } from '../../src/base/tools/index.ts'
import type { Alert } from '../../src/cluster/api/index.ts'

/** The directory that test/booted/site.sh creates. It is mounted at /mnt on the hosts. */
const FILES = process.env['SITE_FILES'] ?? ''
const BALANCER = '10.0.0.1'
const ATTACKER = '10.0.0.66'
const HOSTS = ['lb-1', 'web-1']
const FAULTS_MS = 180_000
/** How long to wait after a boot, because workers and second replicas start last. */
const SETTLE_MS = 30_000
const RESPONSE_MS_MAX = 30_000

/**
 * The first three names are also roles of tiny-app.pl, which make the application's worker misbehave.
 */
const TROUBLED = ['leak', 'crash', 'flood', 'changing', 'attacked']
const QUIET = Array.from({ length: 45 }, (_, index) => `shop${index}`)

const deploys = new JobQueue(3)
await deploy('changing') // the first deploy provisions the hosts
const others = [...QUIET, ...TROUBLED.filter(name => name !== 'changing')]
await Promise.all(others.map(name => deploys.run(() => deploy(name, '--canary-time 0'))))
const agentsBefore = await agentPids()

console.log('the faults begin')
writeFileSync(join(FILES, 'faults'), '')
const signal = AbortSignal.timeout(FAULTS_MS)
const counts = { requests: 0, deploys: 0, slowestMs: 0, oldWorkers: 0 }
const lost: string[] = []
const alerts = new Map<string, Alert>()
await Promise.all([
  ...[...QUIET, 'changing', 'attacked'].map(visit),
  deployAgainAndAgain(),
  attack(),
  watchAlerts(),
])

for (const { severity, summary } of alerts.values()) console.log(`${severity}: ${summary}`)
console.log(counts)
assert.deepEqual(lost, [], 'requests were LOST')
assert.deepEqual(await agentPids(), agentsBefore, 'an agent has ENDED')
assert(counts.deploys > 1, 'the application was NOT deployed again and again')
const namedFor = (name: string) =>
  [...alerts.values()].filter(({ labels }) => labels.applications.includes(name))
assert.match(
  JSON.stringify(namedFor('leak')),
  /memory/,
  'no alert says that the leak has met the limit',
)
assert.match(JSON.stringify(namedFor('crash')), /crash/, 'no alert names the crashes')
assert.deepEqual(
  QUIET.flatMap(namedFor).map(({ summary }) => summary),
  [],
  'alerts name QUIET applications',
)
console.log(
  `muster: ${counts.requests} requests to 47 applications beside five faults, and none was lost`,
)

rmSync(join(FILES, 'faults'))
await timeBoot()
await timeCrashes()

/** Cuts the power to both hosts, and measures the time from boot until all applications serve again. */
async function timeBoot(): Promise<void> {
  const host = (words: string) => promisify(execFile)('sh', ['-c', words])
  for (const name of HOSTS) await host(`sh test/booted/host.sh cut-power ${name}`)
  await host('ip neighbour flush all')
  const startMs = Date.now()
  const boot = (name: string, index: number) =>
    host(`BOOT_KEEP=${FILES}/disk-${index + 1} sh test/booted/host.sh boot ${name} 10.0.0.${index + 1}`)
  await Promise.all(HOSTS.map(boot))
  for (const name of [...QUIET, ...TROUBLED]) await untilServes(name)
  console.log(`from a boot until all fifty serve: ${Date.now() - startMs} ms`)
}

/**
 * Kills all the servers of one application at a time, and measures how long it takes to serve again.
 */
async function timeCrashes(): Promise<void> {
  await sleep(SETTLE_MS)
  const timesMs: number[] = []
  for (const name of QUIET.slice(0, 9)) {
    const kill = `for pid in $(pgrep -u muster-${name} -f 'pl web'); do kill -KILL $pid; done`
    await Promise.all(HOSTS.map(host => on(host, kill)))
    const startMs = Date.now()
    await untilServes(name)
    timesMs.push(Date.now() - startMs)
    await sleep(2_000)
  }
  console.log(`from a crash to serving again: ${timesMs.sort((a, b) => a - b).join(', ')} ms`)
}

function untilServes(name: string): Promise<void> {
  const ask = () => send(`${name}.org`, 'GET', false).catch(String)
  return until(async () => (await ask()).startsWith(`200 ${name} `), `${name} does NOT serve`)
}

async function deploy(name: string, options = ''): Promise<void> {
  const cwd = join(FILES, 'laptop', name)
  const role = TROUBLED.slice(0, 3).includes(name) ? name : 'worker'
  const env = { NAME: name, FAULTS: '/mnt/faults', WORKERS: name === 'attacked' ? '16' : '1' }
  const services = {
    web: {
      command: 'perl tiny-app.pl web',
      domains: [`${name}.org`, `www.${name}.org`],
      env,
      host_paths: '/mnt',
      scale: { min: 2, max: 4 },
    },
    worker: { command: `perl tiny-app.pl ${role}`, env, host_paths: '/mnt' },
  }
  mkdirSync(cwd, { recursive: true })
  copyFileSync(TINY_APP, join(cwd, 'tiny-app.pl'))
  writeFileSync(join(cwd, 'version'), String(Date.now()))
  writeFileSync(
    join(cwd, 'muster.yaml'),
    JSON.stringify({
      name,
      hosts: ['root@10.0.0.1', 'root@10.0.0.2'],
      balancers: [BALANCER],
      services,
    }),
  )
  const commit =
    'git init -q && git add . && git -c user.name=a -c user.email=a@example.org commit -qm next'
  const startMs = Date.now()
  await promisify(execFile)('sh', ['-c', `${commit} && muster deploy ${options} 1>&2`], { cwd })
  console.log(`${name} is deployed after ${Math.round((Date.now() - startMs) / 1_000)} s`)
}

async function deployAgainAndAgain(): Promise<void> {
  for (; !signal.aborted; counts.deploys++) await deploy('changing')
}

/**
 * Sends one request per second, mixing GETs and POSTs, both domains, and a keep-alive connection with
 * new connections.
 */
async function visit(name: string, index: number): Promise<void> {
  const kept = new Agent({ keepAlive: true })
  await sleep(index * 20)
  for (let round = 0; !signal.aborted; round++) {
    const host = round % 2 === 0 ? `${name}.org` : `www.${name}.org`
    const method = round % 3 === 0 ? 'POST' : 'GET'
    const startMs = Date.now()
    const response = await send(host, method, round % 5 === 0 ? false : kept).catch(String)
    counts.requests++
    counts.slowestMs = Math.max(counts.slowestMs, Date.now() - startMs)
    if (!response.startsWith(`200 ${name} `))
      lost.push(`${new Date().toISOString()} ${method} ${host}: ${response.slice(0, 80)}`)
    await sleep(1_000)
  }
  kept.destroy()
}

/** Sends an HTTPS request, and returns the response's status code followed by its body. */
function send(host: string, method: string, agent: Agent | false): Promise<string> {
  const options = { host: BALANCER, servername: host, headers: { host }, method, agent }
  return new Promise((resolve, reject) => {
    request({ ...options, signal: AbortSignal.timeout(RESPONSE_MS_MAX) }, response =>
      resolve(text(response).then(body => `${response.statusCode} ${body}`)),
    )
      .on('error', reject)
      .end(method === 'POST' ? 'a=1' : undefined)
  })
}

/**
 * From one IP address, holds open 200 POSTs that send one byte every 5 s, and 1,000 idle connections.
 */
async function attack(): Promise<void> {
  const from = { host: BALANCER, localAddress: ATTACKER }
  const post = 'POST / HTTP/1.1\r\nHost: attacked.org\r\nContent-Length: 200000\r\n\r\n'
  const keep = async (open: () => Socket, drip: string) => {
    let socket: Socket | undefined
    for (await sleep(Math.random() * 5_000); !signal.aborted; await sleep(5_000)) {
      if (socket?.writable !== true)
        socket = open()
          .resume()
          .on('error', () => undefined)
      socket.write(drip)
    }
    socket?.destroy()
  }
  const slowPost = () => {
    const socket = connect({ ...from, port: 443, servername: 'attacked.org' })
    socket.write(post + 'x'.repeat(20_000))
    return socket
  }
  await Promise.all([
    ...Array.from({ length: 200 }, () => keep(slowPost, 'x')),
    ...Array.from({ length: 1_000 }, () => keep(() => connectPlain({ ...from, port: 80 }), '')),
  ])
}

async function watchAlerts(): Promise<void> {
  for (; !signal.aborted; await sleep(5_000)) {
    const summary = await on('lb-1', 'muster status -o json || :')
    for (const alert of (JSON.parse(summary) as { alerts?: Alert[] }).alerts ?? [])
      alerts.set(alert.id, alert)
    counts.oldWorkers = Math.max(counts.oldWorkers, Number(await on('lb-1', 'pgrep -cx haproxy')) - 2)
  }
}

function agentPids(): Promise<string[]> {
  return Promise.all(HOSTS.map(host => on(host, 'systemctl show -p MainPID muster')))
}

async function on(host: string, command: string): Promise<string> {
  return (await promisify(execFile)(join(FILES, 'on'), [host, command], { maxBuffer: 2 ** 26 })).stdout
}
