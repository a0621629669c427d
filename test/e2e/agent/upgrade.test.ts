/**
 * Restarts or replaces components while clients keep sending requests. No request may be lost or run
 * twice, and the agents' child processes must keep their PIDs.
 */
import { execFileSync } from 'node:child_process'
import {
  appendFileSync,
  copyFileSync,
  cpSync,
  readFileSync,
  renameSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { join, resolve } from 'node:path'
import { connect } from 'node:tls'
import { expect, test } from 'vitest'
import type { LoadGenerator } from '../../../src/load/index.ts'
import { MUSTER, programPath } from '../../harness/programs.ts'
import {
  LONG_TIMEOUT_CHECK,
  loadOn,
  type MusterConfig,
  poolOf,
  Tier,
  type TierAgent,
  untilReady,
  verdictOn,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

const MANAGERS = resolve(import.meta.dirname, '../../../examples/service-managers')
const NAMES = ['web-2', 'web-3']
const RATES = { close: 15, 'keep-alive': 15, post: 30, websocket: 10 }
const LOCAL = { profile: 'local' }

/**
 * Expects that no request was lost or run twice. No kill is declared to the ledger, because nothing
 * that these tests do is an excuse for a failed request.
 */
async function expectNothingLost(tier: Tier, load: LoadGenerator): Promise<void> {
  const { lost, doubled, unknown, failures, posts } = await verdictOn(tier, load)
  expect({ lost, doubled, unknown, failures: failures.slice(0, 5) }).toEqual({
    lost: 0,
    doubled: 0,
    unknown: 0,
    failures: [],
  })
  expect(posts).toBeGreaterThan(10)
}

function siteOf(tier: Tier, more: object = {}): MusterConfig {
  const frontends = { http: { bind: `${tier.ip(1)}:8080`, pool: 'web' } }
  const pools = { web: { check: LONG_TIMEOUT_CHECK } }
  return { balancer: { stats: `${tier.ip(1)}:1936`, frontends, pools, ...more } }
}

interface Running {
  readonly agents: readonly TierAgent[]
  readonly pids: readonly number[]
}

/** Returns the PIDs of HAProxy and of both web servers. */
async function pidsOf([lb, ...backends]: readonly TierAgent[]): Promise<number[]> {
  const haproxy = (await lb?.status())?.balancer?.haproxy.pid ?? 0
  const services = await Promise.all(
    backends.map(async agent => (await agent.status()).services[0]?.pid ?? 0),
  )
  return [haproxy, ...services]
}

async function standUp(tier: Tier, more: MusterConfig = siteOf(tier)): Promise<Running> {
  const lb = tier.balancer(LOCAL, more)
  const agents = [lb, ...NAMES.map((name, at) => tier.backend(name, at + 2, { cluster: LOCAL }))]
  await untilReady(lb, NAMES)
  return { agents, pids: await pidsOf(agents) }
}

/**
 * Waits until every agent responds and both web servers are in rotation again.
 * @param before The PIDs of the old agents, which must have been replaced by then.
 */
async function untilBack(agents: readonly TierAgent[], before: readonly number[] = []): Promise<void> {
  for (const agent of agents)
    await eventually(
      () => agent.status(),
      ({ pid }) => !before.includes(pid),
    )
  const [lb] = agents as [TierAgent]
  await untilReady(lb, NAMES)
  await eventually(
    () => poolOf(lb),
    servers => servers.every(server => server.why?.code === 'announced'),
  )
}

test('replacing the agents on the load balancer and servers by handover or kill -9 loses no request and restarts no process', async () => {
  await using tier = await Tier.open()
  const { agents, pids } = await standUp(tier)
  await using load = loadOn(tier, { rates: RATES })
  await load.waitForResponseFrom('web-2')
  const again = (name: string): TierAgent =>
    name === 'lb'
      ? tier.balancer(LOCAL, siteOf(tier))
      : tier.backend(name, Number(name.slice(-1)), { cluster: LOCAL })
  const current = [...agents]
  for (const how of ['USR2', 'KILL']) {
    for (const [at, old] of [...current].entries()) {
      await tier.signal(old.name, how)
      await old.process.exited
      current[at] = again(old.name)
      await untilBack(current)
      expect(await pidsOf(current)).toEqual(pids)
    }
  }
  await expectNothingLost(tier, load)
})

test("HAProxy's binary is replaced under load without a new master process, and a broken binary changes nothing", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const program = join(tier.directory, 'haproxy')
  copyFileSync(programPath('haproxy'), program)
  const { agents, pids } = await standUp(tier, siteOf(tier, { haproxy: program }))
  const [lb] = agents as [TierAgent]
  const fileOf = async () => Number(await tier.exec('stat', '-L', '-c', '%i', `/proc/${pids[0]}/exe`))
  expect(await fileOf()).toBe(statSync(program).ino)
  await using load = loadOn(tier, { rates: RATES })
  await load.waitForResponseFrom('web-3')

  const good = `${program}.good`
  copyFileSync(program, good)
  writeFileSync(`${program}.new`, 'half a download', { mode: 0o755 })
  renameSync(`${program}.new`, program)
  const refused = tier.run('command', [
    process.execPath,
    MUSTER,
    'apply',
    '--reload',
    '--socket',
    lb.socket,
  ])
  expect(await refused.exited).toBe(2)
  expect(refused.output).toMatch(/HAProxy refused .*still in use/)
  expect(await pidsOf(agents)).toEqual(pids)

  copyFileSync(good, `${program}.new`)
  appendFileSync(`${program}.new`, 'a newer one')
  renameSync(`${program}.new`, program)
  await eventually(fileOf, file => file === statSync(program).ino) // The agent reloads HAProxy by itself.
  expect(await tier.ask(lb, 'apply', '--reload')).toMatch(/^applied with a hitless reload in \d+ ms/m)
  expect(await pidsOf(agents)).toEqual(pids)
  await load.waitForResponseFrom('web-2')
  await eventually(
    () => lb.status(),
    status => status.balancer?.haproxy.oldWorkers?.length === 0,
  )
  expect((await lb.status()).balancer?.haproxy.reloads).toBeGreaterThanOrEqual(1)
  await expectNothingLost(tier, load)
})

test('new certificates are served after an apply without a reload', async () => {
  await using tier = await Tier.open()
  const pem = join(tier.directory, 'site.pem')
  makeCertificate(pem)
  const tls = { bind: `${tier.ip(1)}:8443`, certificates: pem }
  const frontends = { http: { bind: `${tier.ip(1)}:8080`, pool: 'web', tls } }
  const { agents, pids } = await standUp(tier, siteOf(tier, { frontends }))
  const [lb] = agents as [TierAgent]
  const before = await servedBy(tier)
  const reloads = (await lb.status()).balancer?.haproxy.reloads
  await using load = loadOn(tier, { url: `https://${tier.ip(1)}:8443/`, rates: RATES, insecure: true })
  await load.waitForResponseFrom('web-2')
  for (let time = 0; time < 3; time++) {
    const shown = await servedBy(tier)
    makeCertificate(pem)
    expect(await tier.ask(lb, 'apply')).toMatch(/^applied (?!with a hitless reload)/m)
    expect(await servedBy(tier)).not.toBe(shown)
    await load.waitForResponseFrom('web-3')
  }
  expect(await servedBy(tier)).not.toBe(before)
  expect((await lb.status()).balancer?.haproxy.reloads).toBe(reloads)
  expect(await pidsOf(agents)).toEqual(pids)
  await expectNothingLost(tier, load)
})

test('agents that s6 starts or restarts adopt the running processes, and stopping an agent through s6 drains its service', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const { agents, pids } = await standUp(tier)
  await using load = loadOn(tier, { rates: RATES })
  await load.waitForResponseFrom('web-2')
  for (const agent of agents) {
    await tier.ask(agent, 'handover')
    await agent.process.exited
  }
  const directoryOf = (name: string) => join(tier.directory, 'scan', name)
  for (const { name, directory } of agents) {
    cpSync(join(MANAGERS, 's6'), directoryOf(name), { recursive: true })
    const run = join(directoryOf(name), 'run')
    const names = `export MUSTER='${MUSTER}' MUSTER_CONFIG='${join(directory, 'muster.yaml')}'\n`
    writeFileSync(
      run,
      readFileSync(run, 'utf8').replace(/^exec 2>&1$/m, line => `${line}\n${names}`),
    )
  }
  const agentPids = () => Promise.all(agents.map(async agent => (await agent.status()).pid))
  tier.run('s6', [programPath('s6-svscan'), join(tier.directory, 'scan')])
  await untilBack(agents)
  expect(await pidsOf(agents)).toEqual(pids)

  const adopted = await agentPids()
  for (const pid of adopted) await tier.signal(pid, 'KILL')
  await untilBack(agents, adopted)
  expect(await pidsOf(agents)).toEqual(pids)

  const killed = await agentPids()
  for (const agent of agents) {
    await tier.exec(programPath('s6-svc'), '-wR', '-r', directoryOf(agent.name))
    // No wait is needed, because the agent has told s6 that it is ready.
    expect(killed).not.toContain((await agent.status()).pid)
  }
  await untilBack(agents, killed)
  expect(await pidsOf(agents)).toEqual(pids)

  const [old] = (await agentPids()).slice(1)
  await tier.exec(programPath('s6-svc'), '-t', directoryOf('web-2'))
  await untilBack(agents, [old as number])
  const [haproxy, drained, other] = await pidsOf(agents)
  expect([haproxy, other]).toEqual([pids[0], pids[2]])
  expect(drained).not.toBe(pids[1])
  await expectNothingLost(tier, load)
})

test('supervisord reloads an agent, replaces it by a handover, and stops it with its service', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const agent = tier.muster('a', 1, { services: { idle: { command: ['sleep', '600'] } } })
  const serviceOf = async () => (await agent.status()).services[0]?.pid
  const service = await eventually(serviceOf, Boolean)
  await tier.ask(agent, 'handover')
  await agent.process.exited
  const [file, socket, log] = ['conf', 'sock', 'log'].map(end =>
    join(tier.directory, `supervisord.${end}`),
  ) as [string, string, string]
  const program = readFileSync(join(MANAGERS, 'supervisord.conf'), 'utf8')
    .replace('/usr/local/bin/muster', MUSTER)
    .replace('/etc/muster', agent.directory)
  writeFileSync(
    file,
    `${program}stdout_logfile=${log}
[supervisord]
logfile=%(here)s/own.log
pidfile=%(here)s/own.pid
[unix_http_server]
file=${socket}
[rpcinterface:supervisor]
supervisor.rpcinterface_factory=supervisor.rpcinterface:make_main_rpcinterface
[supervisorctl]
serverurl=unix://${socket}
`,
  )
  const control = (...args: string[]) => tier.exec(programPath('supervisorctl'), '-c', file, ...args)
  tier.run('supervisord', [programPath('supervisord'), '--nodaemon', '-c', file])
  const first = await eventually(() => agent.status(), Boolean)

  await control('signal', 'HUP', 'muster')
  await eventually(
    () => readFileSync(log, 'utf8'),
    text => text.includes('reloading configuration'),
  )
  await control('signal', 'USR2', 'muster')
  await eventually(
    () => agent.status(),
    ({ pid }) => pid !== first.pid,
  )
  expect(await serviceOf()).toBe(service)
  await control('stop', 'muster')
  await expect(tier.exec('grep', '-q', 'sleep', `/proc/${service}/cmdline`)).rejects.toThrow()
})

test('the systemd unit is valid, and the signals with which it restarts or reloads the agent lose no request', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const unit = join(tier.directory, 'muster.service')
  const text = readFileSync(join(MANAGERS, 'muster.service'), 'utf8')
  writeFileSync(unit, text.replace('/usr/bin/muster', MUSTER))
  const verified = tier.run('verify', [
    programPath('systemd-analyze'),
    'verify',
    '--recursive-errors=no',
    '--man=no',
    unit,
  ])
  expect(await verified.exited, verified.output).toBe(0)
  expect(verified.output).toBe('')
  for (const line of ['KillMode=process', 'Restart=always', 'ExecReload=/bin/kill -HUP $MAINPID'])
    expect(text.split('\n')).toContain(line)

  const { agents, pids } = await standUp(tier)
  const [lb, first] = agents as [TierAgent, TierAgent]
  await using load = loadOn(tier, { rates: RATES })
  await load.waitForResponseFrom('web-2')
  await tier.signal('web-2', 'TERM') // systemctl restart
  expect(await first.process.exited).toBe(0)
  const left = tier.run('left', ['kill', '-0', String(pids[1])])
  // The service was stopped too, so no process is left in the unit's control group.
  expect(await left.exited).not.toBe(0)
  const next = tier.backend('web-2', 2, { cluster: LOCAL })
  await untilBack([lb, next])
  await tier.signal('lb', 'HUP') // systemctl reload
  await lb.process.untilOutput('reloading configuration')
  await tier.signal('lb', 'USR2') // systemctl kill -s SIGUSR2 --kill-who=main
  expect(await lb.process.exited).toBe(0)
  await untilBack([tier.balancer(LOCAL, siteOf(tier)), next])
  expect((await pidsOf([lb]))[0]).toBe(pids[0])
  await expectNothingLost(tier, load)
})

/** Writes a new self-signed certificate, followed by its key, to the file `pem`. */
function makeCertificate(pem: string): void {
  const key = `${pem}.key`
  const crt = `${pem}.crt`
  const what = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-subj', '/CN=site']
  execFileSync(
    programPath('openssl'),
    ['req', '-x509', ...what, '-keyout', key, '-out', crt, '-days', '2'],
    {
      stdio: 'ignore',
    },
  )
  writeFileSync(pem, readFileSync(crt, 'utf8') + readFileSync(key, 'utf8'))
}

/** Returns the fingerprint of the certificate that is served to a new connection. */
function servedBy(tier: Tier): Promise<string> {
  return new Promise((done, fail) => {
    const socket = connect({ host: tier.ip(1), port: 8443, rejectUnauthorized: false }, () => {
      done(socket.getPeerCertificate().fingerprint256)
      socket.destroy()
    })
    socket.once('error', fail)
  })
}
