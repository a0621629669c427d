// @module-tag system
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { createServer as createHttpServer } from 'node:http'
import { type AddressInfo, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { until } from '../../../../test/harness/wait.ts'
import { folderWith } from '../../../../test/support/folder-with.ts'
import {
  identifyProcess,
  isAlive,
  type Log,
  type LogFields,
  findLockHolders,
  readProcessStat,
  seededRandom,
  systemClock,
} from '../../../base/tools/index.ts'
import { AlreadySupervisedError } from '../errors.ts'
import {
  type Drainer,
  makeServiceSpec,
  type ServiceSpec,
  type ServiceStatus,
  type Supervisor,
  startSupervisor,
} from '../index.ts'

// These tests use real processes and real files. Every service exits by itself within a minute, in case
// the test run is killed.

let directory: string
let supervisors: Supervisor[]
let agents: ChildProcess[]

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'muster-sup-'))
  supervisors = []
  agents = []
  logged = []
})

afterEach(async () => {
  for (const agent of agents) agent.kill('SIGKILL')
  await Promise.all(supervisors.map(supervisor => supervisor.stop({ timeoutMs: 0 })))
  rmSync(directory, { recursive: true, force: true })
})

const stateDir = () => join(directory, 'state')
const config = () => ({
  stateDir: stateDir(),
  runDir: join(directory, 'run'),
  dockerSocket: join(directory, 'docker'),
})

/** The log entries of all supervisors that the current test started. */
let logged: { level: string; sentence: string; fields: LogFields }[]

function logOf(more: LogFields): Log {
  const at = (level: string) => (fields: LogFields, sentence: string) =>
    void logged.push({ level, sentence, fields: { ...more, ...fields } })
  const levels = { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') }
  return { ...levels, child: fields => logOf({ ...more, ...fields }) }
}

async function supervise(...services: ServiceSpec[]): Promise<Supervisor> {
  const supervisor = await superviseAlone(...services)
  supervisor.setDrainer(drainerFrom(async () => undefined))
  return supervisor
}

/** Starts a supervisor that cannot drain services yet. */
async function superviseAlone(...services: ServiceSpec[]): Promise<Supervisor> {
  const supervisor = await startSupervisor(config(), {
    clock: systemClock,
    random: seededRandom(1),
    log: logOf({}),
  })
  supervisors.push(supervisor)
  const lines: string[] = []
  printed.set(supervisor, lines)
  supervisor.onOutput('configuration', line => lines.push(line))
  await supervisor.setServices('configuration', services)
  return supervisor
}

const printed = new WeakMap<Supervisor, string[]>()

/** Resolves with the first current or future service status for which `fits` returns true. */
function reached(
  supervisor: Supervisor,
  fits: (status: ServiceStatus) => boolean,
): Promise<ServiceStatus> {
  return new Promise(resolve => {
    const end = supervisor.onChange(status => {
      if (!fits(status)) return
      end()
      resolve(status)
    })
    const now = supervisor.services().find(fits)
    if (now === undefined) return
    end()
    resolve(now)
  })
}

/**
 * Waits until the supervisor's services have printed the line `last`, and resolves with all lines
 * printed so far.
 */
async function linesUntil(supervisor: Supervisor, last: string): Promise<readonly string[]> {
  const lines = printed.get(supervisor) ?? []
  while (!lines.includes(last)) await nextLine(supervisor)
  return lines
}

async function gone(pid: number): Promise<void> {
  while (identifyProcess(pid) !== undefined) await new Promise(resolve => setImmediate(resolve))
}

/** Starts an agent in a separate process, and resolves once the agent is supervising `services`. */
async function startAgent(
  services: ServiceSpec[],
): Promise<{ process: ChildProcess; output: () => string }> {
  const base = new URL('../../../base/tools/index.ts', import.meta.url)
  const entry = new URL('../index.ts', import.meta.url)
  const code = `
    import { seededRandom, silentLog, systemClock } from ${JSON.stringify(base)}
    import { startSupervisor } from ${JSON.stringify(entry)}
    const deps = { clock: systemClock, random: seededRandom(1), log: silentLog }
    const supervisor = await startSupervisor(${JSON.stringify(config())}, deps)
    supervisor.onOutput('configuration', line => process.stdout.write(line + '\\n'))
    await supervisor.setServices('configuration', ${JSON.stringify(services)})
    process.stdout.write('supervising\\n')
    setTimeout(() => process.exit(), 60_000)`
  const args = ['--import', 'tsx', '--input-type=module', '-e', code]
  const agent = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  agents.push(agent)
  let text = ''
  agent.stdout?.on('data', chunk => {
    text += String(chunk)
  })
  while (!text.includes('supervising')) await once(agent.stdout as NodeJS.ReadableStream, 'data')
  while (!existsSync(join(stateDir(), 'web.json'))) await pause(5)
  return { process: agent, output: () => text }
}

async function killed(agent: ChildProcess): Promise<void> {
  const closed = once(agent, 'close') // unlike 'exit', 'close' also waits for all output
  agent.kill('SIGKILL')
  await closed
}

const recordedPid = () => JSON.parse(readFileSync(join(stateDir(), 'web.json'), 'utf8')).pid as number
const restarts = (min: number, quarantine_after = 20) => ({
  min,
  max: 30_000,
  stable: 10_000,
  quarantine_after,
})
const stops = (timeout: number, signal: 'SIGTERM' | 'SIGUSR1' = 'SIGTERM') => {
  return { timeout, signal, drain: 30_000, silent: 'proceed' as const }
}
const sleeper = makeServiceSpec('web', ['sleep', '60'], { restart: restarts(10) })
/** Returns a service that listens on a local port, and is ready once that port is open. */
const listener = (name: string, port: number): ServiceSpec => ({
  ...sleeper,
  name,
  pool: 'web',
  port,
  command: [
    'node',
    '-e',
    `net.createServer().listen(${port}, '127.0.0.1'); setTimeout(process.exit, 60_000)`,
  ],
})
const COUNT = 'i=0; while [ $i -lt 2000 ]; do i=$((i+1)); echo line $i; sleep 0.005; done'

/**
 * Returns a drainer that calls `drain`, and whose disruption budget lets every service stop
 * immediately.
 */
const drainerFrom = (drain: Drainer['drain']): Drainer => ({
  waitForBudget: async () => undefined,
  drain,
})

test('a service is ready once its port accepts connections, and is restarted if killed, with the signal as the reason', async () => {
  const port = await freePort()
  const supervisor = await supervise(listener('web', port))
  const first = await reached(supervisor, status => status.state === 'ready')
  const backoff = reached(supervisor, status => status.state === 'backoff')
  process.kill(first.pid as number, 'SIGKILL')
  expect((await backoff).reason).toEqual({ code: 'killed', signal: 'SIGKILL' })
  const second = await reached(supervisor, status => status.state === 'ready')
  expect(second.pid).not.toBe(first.pid)
  expect(second.restarts).toBe(1)
})

/** Starts a process that doesn't belong to any service, and resolves once it is listening. */
async function foreignListener(options: object): Promise<ChildProcess> {
  const code = `net.createServer().listen(${JSON.stringify(options)}, console.log); setTimeout(process.exit, 60_000)`
  const child = spawn(process.execPath, ['-e', code])
  agents.push(child)
  await once(child.stdout, 'data')
  return child
}

test.each([
  { host: '127.0.0.1' },
  { host: '::ffff:127.0.0.1' },
  { host: '::' },
  { host: '::', ipv6Only: true },
])('a service is not ready while another process listens on its port at %j', async address => {
  const port = await freePort()
  const go = join(directory, 'go')
  const server = `exec node -e "net.createServer().listen(${port}, '127.0.0.1')"`
  const command = `until [ -e ${go} ]; do sleep 0.05; done; ${server}`
  const supervisor = await supervise({ ...listener('web', port), command })
  const other = await foreignListener({ ...address, port })
  if (address.ipv6Only) writeFileSync(go, '') // both can listen
  const status = () => supervisor.services()[0]
  while (status()?.state === 'starting' && status()?.foreignListener === undefined) await pause(20)
  expect(status()).toMatchObject({
    state: 'starting',
    foreignListener: { port, holder: expect.stringContaining(`(pid ${other.pid})`) },
  })
  await killed(other)
  writeFileSync(go, '')
  const ready = await reached(supervisor, ({ state }) => state === 'ready')
  expect(ready.foreignListener).toBeUndefined()
})

test('a ready service stays ready when another process also listens on its port, until its own socket closes', async () => {
  const port = await freePort()
  const code = `const server = net.createServer().listen(${port}, '127.0.0.1'); process.on('SIGHUP', () => server.close()); setTimeout(process.exit, 60_000)`
  const supervisor = await supervise({ ...listener('web', port), command: ['node', '-e', code] })
  const { pid } = await reached(supervisor, ({ state }) => state === 'ready')
  await foreignListener({ host: '::', ipv6Only: true, port })
  while (supervisor.services()[0]?.foreignListener === undefined) await pause(20)
  expect(supervisor.services()).toMatchObject([{ state: 'ready' }])
  process.kill(pid as number, 'SIGHUP')
  expect(await reached(supervisor, ({ state }) => state !== 'ready')).toMatchObject({ pid })
})

test('a service that keeps failing is quarantined, and its status shows the exit status, last lines and error line', async () => {
  const command = 'echo starting; printf "no such caf\\303\\251 \\377" >&2; exit 3'
  const supervisor = await supervise({ ...sleeper, command, restart: restarts(1, 3) })
  const status = await reached(supervisor, ({ state }) => state === 'quarantined')
  expect(status.reason).toEqual({ code: 'exited', status: 3, line: 'no such café \ufffd' })
  expect(status.lastLines.slice(-2)).toEqual(['starting', 'no such café \ufffd'])
})

test('each failure is logged with its reason and the time of the restart, and the quarantine is logged as an error', async () => {
  const supervisor = await supervise({
    ...sleeper,
    command: ['sh', '-c', 'exit 3'],
    restart: restarts(1, 3),
  })
  await reached(supervisor, ({ state }) => state === 'quarantined')
  const lines = logged.filter(({ level }) => level !== 'info')
  expect(
    lines.map(({ level, fields }) => [level, fields['service'], fields['reason'], fields['failures']]),
  ).toEqual([
    ['warn', 'web', { code: 'exited', status: 3 }, 1],
    ['warn', 'web', { code: 'exited', status: 3 }, 2],
    ['error', 'web', { code: 'exited', status: 3 }, 3],
  ])
  // The 1 ms backoff, minus the time that passed before logging.
  expect([0, 1]).toContain(lines[0]?.fields['againInMs'])
})

test('the log reports when a service is ready again after a failure, and when it is killed for not stopping', async () => {
  const command = `trap '' TERM; echo up; while :; do sleep 0.02; done`
  const supervisor = await supervise({ ...sleeper, command, restart: restarts(1), stop: stops(30) })
  if (supervisor.services()[0]?.lastLines.length === 0) await nextLine(supervisor)
  process.kill(supervisor.services()[0]?.pid as number, 'SIGKILL')
  await reached(supervisor, ({ state, restarts }) => state === 'ready' && restarts === 1)
  if (supervisor.services()[0]?.lastLines.length === 0) await nextLine(supervisor)
  await supervisor.stop()
  expect(logged.map(({ level, sentence }) => `${level} ${sentence}`)).toEqual([
    'warn a service failed; restarting it',
    'info a service is ready again',
    'warn a service did not stop in time; killing it',
  ])
})

test.for([
  ['#!/bin/sh\r\n', 'Windows line endings'],
  ['#!/opt/ruby/bin/ruby -w\n', '/opt/ruby/bin/ruby, which is missing'],
])(
  'a script that begins with %j is reported with the real cause instead of as missing',
  async ([text = '', words = '']) => {
    const script = join(directory, 'start')
    writeFileSync(script, text, { mode: 0o755 })
    const supervisor = await supervise({ ...sleeper, command: [script], restart: restarts(30_000) })
    expect(supervisor.services()[0]?.reason).toMatchObject({ words: expect.stringContaining(words) })
  },
)

test.for([{ ignore_sigpipe: true }, { restart: { ...restarts(30_000), stop_on: [78] } }])(
  'Windows line endings are also reported when the script is started through a shell because of %j',
  async settings => {
    const script = join(directory, 'start')
    writeFileSync(script, '#!/bin/sh\r\n', { mode: 0o755 })
    const spec = { ...sleeper, command: [script], restart: restarts(30_000), ...settings }
    const { reason } = await reached(await supervise(spec), ({ state }) => state === 'backoff')
    expect(reason).toMatchObject({ words: expect.stringContaining('Windows line endings') })
  },
)

test('a service whose program is missing does not run, and its status has the reason', async () => {
  const supervisor = await supervise({
    ...sleeper,
    command: ['/no/such/program'],
    restart: restarts(30_000),
  })
  const [status] = supervisor.services()
  expect(status?.state).toBe('backoff')
  expect(status?.reason).toMatchObject({
    words: expect.stringMatching(/cannot start \/no\/such\/program.*ENOENT/) as string,
  })
})

/** Returns the names of all files that belong to a log. */
const logFiles = (name: string) => ['', '.times'].map(end => `${name}.log${end}`)

test('a command that moves into the background is stopped, and the reason says so', async () => {
  const command = 'setsid sleep 60 & echo $!'
  const supervisor = await supervise({ ...sleeper, command, restart: restarts(30_000) })
  const { reason, lastLines } = await reached(supervisor, ({ state }) => state === 'backoff')
  const left = Number(lastLines[0])
  expect(reason).toEqual({ code: 'exited', status: 0, background: [left] })
  await gone(left)
})

test('the standard input of a service is empty', async () => {
  const supervisor = await supervise({ ...sleeper, command: 'wc -c; sleep 60' })
  expect(await linesUntil(supervisor, '0')).toEqual(['0'])
})

test('a service that ignores the stop signal is killed with its whole process group, and only its log is left on disk', async () => {
  const command = ['sh', '-c', `trap "" TERM; sleep 60 & echo child $!; while :; do sleep 1; done`]
  const supervisor = await supervise({ ...sleeper, command, stop: stops(50) })
  const pid = supervisor.services()[0]?.pid as number
  if (supervisor.services()[0]?.lastLines.length === 0) await nextLine(supervisor)
  const child = Number(supervisor.services()[0]?.lastLines[0]?.split(' ')[1])
  await supervisor.stop()
  await gone(pid)
  await gone(child)
  expect(readdirSync(stateDir())).toEqual(['ballast', ...logFiles('web')])
  expect(readdirSync(join(directory, 'run'))).toEqual([])
})

test('an application started through a shell gets the stop signal and time to exit', async () => {
  const ended = join(directory, 'ended')
  const application = `trap "sleep 0.2; echo $PYTHONUNBUFFERED >${ended}; exit" TERM; echo up; sleep 60 & wait`
  const command = ['sh', '-c', `sh -c '${application}'; echo not reached`]
  const supervisor = await supervise({ ...sleeper, command, stop: stops(60_000) })
  await linesUntil(supervisor, 'up')
  await supervisor.stop()
  expect(readFileSync(ended, 'utf8')).toBe('1\n')
})

/**
 * A master process with one worker. It records which process received which signal, and takes a moment
 * to exit.
 */
const MASTER = `const note = who => signal => fs.appendFileSync(process.argv[1], who + ' ' + signal + '\\n')
  const isWorker = process.argv[2] !== undefined
  for (const signal of ['SIGINT', 'SIGQUIT', 'SIGTERM']) process.on(signal, note(isWorker ? 'worker' : 'master'))
  setTimeout(process.exit, 60_000)
  if (isWorker) { console.log('up'); process.stdin.on('end', () => setTimeout(process.exit, 20)).resume() }
  else {
    const worker = child_process.spawn('node', [...process.execArgv, process.argv[1], 'w'], { stdio: ['pipe', 1, 2] })
    for (const signal of ['SIGINT', 'SIGQUIT', 'SIGTERM']) process.on(signal, () => worker.stdin.end())
    worker.on('exit', () => { note('master')('saved'); process.exit() })
  }`

test.for([
  ['sh', 'true && "$@"; true', 'SIGTERM', 'main'],
  ['bash', '"$@"; true', 'SIGINT', 'main'],
  ['bash', '"$@"; true', 'SIGQUIT', 'adopted'],
  ['sh', 'trap exit TERM; "$@" & wait', 'SIGTERM', 'main'],
  ['sh', 'trap "kill \\$!; wait" TERM; "$@" & wait', 'SIGTERM', 'main'],
  ['sh', 'trap true TERM; "$@"', 'SIGTERM', 'all'],
] as const)(
  'when started through %s -c %j, a master process gets %s exactly once (%s) and has time to exit',
  async ([shell, line, signal, how]) => {
    const notes = join(directory, 'notes')
    const command = [shell, '-c', line, 'name', 'node', '-e', MASTER, notes]
    const spec: ServiceSpec = {
      ...sleeper,
      command,
      stop: { ...stops(60_000), signal, to: how === 'all' ? how : 'main' },
    }
    let supervisor = await supervise(spec)
    await linesUntil(supervisor, 'up')
    if (how === 'adopted') supervisor = await supervisor.detach().then(() => supervise(spec))
    await supervisor.stop()
    const expected = [
      `master ${signal}`,
      'master saved',
      ...(how === 'all' ? [`worker ${signal}`] : []),
    ]
    expect(readFileSync(notes, 'utf8').trim().split('\n').sort()).toEqual(expected)
  },
)

test.for([undefined, ...(process.getuid?.() === 0 ? ['nobody'] : [])])(
  'with ignore_sigpipe, a service running as user %s survives SIGPIPE',
  async user => {
    const command = ['sh', '-c', 'kill -PIPE $$; exit 3']
    const spec = { ...sleeper, command, user, ignore_sigpipe: true, restart: restarts(30_000) }
    const { reason } = await reached(await supervise(spec), ({ state }) => state === 'backoff')
    expect(reason).toEqual({ code: 'exited', status: 3 })
  },
)

const step = (command: string, more = {}) => ({
  command,
  as_root: false,
  may_fail: false,
  timeout: 60_000,
  ...more,
})

test('before steps run at every start, and a failed step is reported with its error line', async () => {
  const before = [
    step('false', { may_fail: true }),
    step('echo $A >>notes; test -e tried || { touch tried; echo "error: not yet"; exit 4; }'),
  ]
  const command = 'cat notes; echo up; exec sleep 60'
  const supervisor = await supervise({ ...sleeper, command, cwd: directory, env: { A: 'a' }, before })
  expect(await linesUntil(supervisor, 'up')).toEqual(['error: not yet', 'a', 'a', 'up'])
  expect(supervisor.services()[0]?.failure?.reason).toEqual({
    code: 'not-started',
    words: 'step 2 of `before` failed with exit status 4',
    line: 'error: not yet',
  })
})

test("a step that runs as root gets neither the service's environment variables nor its working directory", async () => {
  const before = [step('echo "[$A] $(pwd)"', { as_root: true })]
  const supervisor = await supervise({
    ...sleeper,
    command: 'echo up',
    cwd: directory,
    env: { A: 'a' },
    before,
  })
  expect((await linesUntil(supervisor, 'up'))[0]).toBe('[] /')
})

test("a root step is not run on a directory that an earlier step gave to the service's user", async () => {
  const before = [`install -d -o nobody ${directory}/run`, `touch ${directory}/run/cache`].map(
    command => step(command, { as_root: true }),
  )
  const supervisor = await supervise({
    ...sleeper,
    user: 'nobody',
    before,
    restart: restarts(30_000),
  })
  const { reason } = await reached(supervisor, ({ state }) => state === 'backoff')
  expect(reason).toMatchObject({ words: expect.stringContaining('step 2 of `before` was not run') })
})

test('a step that hangs is killed when it times out or when its service is stopped', async () => {
  const slow = { ...sleeper, name: 'slow', before: [step('sleep 60', { timeout: 10 })] }
  const supervisor = await supervise(slow, { ...sleeper, before: [step('echo $$; exec sleep 60')] })
  const { reason } = await reached(supervisor, ({ state }) => state === 'backoff')
  expect(reason).toMatchObject({ words: expect.stringContaining('raise its `timeout`') })
  while (printed.get(supervisor)?.length === 0) await nextLine(supervisor)
  await supervisor.stop()
  expect(identifyProcess(Number(printed.get(supervisor)?.[0]))).toBeUndefined()
})

test('a missing working directory is given as the reason why a service did not start', async () => {
  const supervisor = await supervise({ ...sleeper, cwd: '/no/such', user: 'nobody' })
  const { reason } = await reached(supervisor, ({ state }) => state === 'backoff')
  expect(reason).toMatchObject({ words: expect.stringContaining('the directory /no/such is missing') })
})

test('a job is restarted until it succeeds, and after that only an operator can make it run again', async () => {
  const command = 'echo ran >>notes; test $(wc -l <notes) -gt 1'
  const job: ServiceSpec = {
    ...sleeper,
    command,
    cwd: directory,
    restart: { ...restarts(1), when: 'on-failure' },
  }
  const runs = () => readFileSync(join(directory, 'notes'), 'utf8').split('\n').length - 1
  let supervisor = await supervise(job)
  const { since } = await reached(supervisor, ({ state }) => state === 'exited')
  for (const end of ['detach', 'stop'] as const) {
    supervisor = await supervisor[end]().then(() => supervise(job))
    const reason = { code: 'exited', status: 0 }
    expect(supervisor.services()).toMatchObject([
      { state: 'exited', reason, since, failure: undefined },
    ])
  }
  expect(runs()).toBe(2)
  supervisor.restart('web')
  await reached(supervisor, ({ state, adopted }) => state === 'exited' && !adopted)
  expect(runs()).toBe(3)
  await supervisor
    .stop()
    .then(() => supervise())
    .then(last => last.stop())
  expect(readdirSync(stateDir()).filter(name => name.endsWith('.ended'))).toEqual([])
})

/**
 * Returns a job that waits for the file `status`, and then exits with the status written in that file.
 */
const waitingJob = (): ServiceSpec => ({
  ...sleeper,
  command: 'echo ran >>notes; until test -s status; do sleep 0.02; done; exit $(cat status)',
  cwd: directory,
  restart: { ...restarts(30_000), when: 'on-failure' },
})

test.for([
  [0, 'under the next agent', 'exited'],
  [0, 'between two agents', 'exited'],
  [0, 'after its record was lost', 'exited'],
  [3, 'under the next agent', 'backoff'],
] as const)(
  'a job that exits with status %i %s ends up in the state %s',
  async ([status, when, state]) => {
    const first = await supervise(waitingJob())
    const shim = readProcessStat(first.services()[0]?.pid as number)?.parent as number
    await first.detach()
    const end = () => writeFileSync(join(directory, 'status'), String(status))
    if (when === 'after its record was lost') rmSync(join(stateDir(), 'web.json'))
    if (when === 'between two agents') await Promise.resolve(end()).then(() => gone(shim))
    const next = await supervise(waitingJob())
    end()
    const last = await reached(next, service => ['exited', 'backoff'].includes(service.state))
    expect(last).toMatchObject({ state, reason: { code: 'exited', status } })
    expect(readFileSync(join(directory, 'notes'), 'utf8')).toBe('ran\n')
  },
)

test('a job whose shim was killed keeps running, and is not repeated just because its exit status is unknown', async () => {
  const supervisor = await supervise(waitingJob())
  const shim = readProcessStat(supervisor.services()[0]?.pid as number)?.parent as number
  expect(shim).not.toBe(process.pid)
  process.kill(shim, 'SIGKILL')
  await gone(shim)
  writeFileSync(join(directory, 'status'), '0')
  const { failure } = await reached(supervisor, ({ state }) => state === 'exited')
  expect(failure?.reason).toEqual({ code: 'exited', status: undefined })
})

test('a shim survives signals meant for its service, without making the service ignore them', async () => {
  const supervisor = await supervise(waitingJob())
  const pid = supervisor.services()[0]?.pid as number
  const shim = readProcessStat(pid)?.parent as number
  expect(readFileSync(`/proc/${pid}/status`, 'utf8')).toMatch(/^SigIgn:\s\w*0{7}$/m)
  for (const signal of ['SIGHUP', 'SIGINT', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2', 'SIGTERM'])
    process.kill(shim, signal)
  writeFileSync(join(directory, 'status'), '3')
  const last = await reached(supervisor, ({ state }) => ['exited', 'backoff'].includes(state))
  expect(last).toMatchObject({ state: 'backoff', reason: { status: 3 } })
})

test('a worker whose shim was killed is restarted if it would also be restarted after a successful exit', async () => {
  const supervisor = await supervise({
    ...waitingJob(),
    restart: { ...restarts(30_000), stop_on: [78] },
  })
  const shim = readProcessStat(supervisor.services()[0]?.pid as number)?.parent as number
  process.kill(shim, 'SIGKILL')
  await gone(shim)
  writeFileSync(join(directory, 'status'), '1')
  const last = await reached(supervisor, ({ state }) => ['exited', 'backoff'].includes(state))
  expect(last.state).toBe('backoff')
})

test.for([
  [[], 'backoff', { status: 129, orSignal: 'SIGHUP' }],
  [[129], 'exited', { status: 129 }],
  [['SIGHUP'], 'exited', { signal: 'SIGHUP' }],
] as const)(
  'a job that exits with status 129 when restart.success is %j ends up in the state %s',
  async ([success, state, reason]) => {
    const job = waitingJob()
    const supervisor = await supervise({ ...job, restart: { ...job.restart, success: [...success] } })
    writeFileSync(join(directory, 'status'), '129')
    const last = await reached(supervisor, service => ['exited', 'backoff'].includes(service.state))
    expect(last).toMatchObject({ state, reason })
  },
)

test('a service stays down after exiting with a stop_on status, or after dying between agents if it is never restarted', async () => {
  const once: ServiceSpec = { ...sleeper, restart: { ...restarts(1), when: 'never' } }
  const refusing = {
    ...sleeper,
    name: 'refusing',
    command: 'true; exit 78',
    restart: { ...restarts(1), stop_on: [78] },
  }
  const first = await supervise(once, refusing)
  await reached(first, ({ state }) => state === 'exited')
  const pid = first.services()[0]?.pid as number
  await first.detach()
  process.kill(pid, 'SIGKILL')
  await gone(pid)
  expect((await supervise(once, refusing)).services()).toMatchObject([
    { state: 'exited', failure: { reason: { code: 'exited' } } },
    { state: 'exited', failure: { reason: { status: 78 } } },
  ])
})

test('stopping the supervisor waits for the finish commands of its services, but kills them if the timeout is 0', async () => {
  const finishing = (text: string) => {
    const command = ['sh', '-c', `{ ${text}; } >>${join(directory, 'finish')}`, 'finish']
    return { ...sleeper, finish: { command, timeout: 60_000 } }
  }
  const unhurried = await supervise(finishing('sleep 0.2; echo $*'))
  await unhurried.stop()
  expect(readFileSync(join(directory, 'finish'), 'utf8')).toBe('256 15 web\n')
  const hurried = await supervise(finishing('echo begins; sleep 50; echo ends'))
  const stopped = hurried.stop()
  while (!readFileSync(join(directory, 'finish'), 'utf8').includes('begins')) await pause(10)
  await hurried.stop({ timeoutMs: 0 })
  await stopped
  expect(readFileSync(join(directory, 'finish'), 'utf8')).toBe('256 15 web\nbegins\n')
})

test('draining a service starts before listeners are told that the service is stopping', async () => {
  const supervisor = await supervise(sleeper)
  const heard: string[] = []
  using _ending = { [Symbol.dispose]: supervisor.onChange(({ state }) => heard.push(state)) }
  await supervisor.stopServices({ drainer: drainerFrom(async () => void heard.push('the drain')) })
  expect(heard.slice(0, 2)).toEqual(['the drain', 'stopping'])
})

test('the stop signal is sent after the drain, even if the drain fails', async () => {
  const supervisor = await supervise(sleeper)
  const pid = supervisor.services()[0]?.pid as number
  let wasAlive = false
  const drain = async () => {
    wasAlive = identifyProcess(pid) !== undefined
    throw new Error('nobody answered')
  }
  await supervisor.stopServices({ drainer: drainerFrom(drain) })
  expect(wasAlive).toBe(true)
  expect(supervisor.services()[0]).toMatchObject({
    state: 'stopped',
    reason: { code: 'killed', signal: 'SIGTERM' },
    pid: undefined,
  })
})

test('the remaining processes of a dead service are killed, so that the next instance gets the port and the lock', async () => {
  const command = ['sh', '-c', 'sleep 60 & echo $!; wait']
  const supervisor = await supervise({ ...sleeper, command })
  if (supervisor.services()[0]?.lastLines.length === 0) await nextLine(supervisor)
  const [status] = supervisor.services()
  process.kill(status?.pid as number, 'SIGKILL')
  await gone(Number(status?.lastLines[0]))
  const next = await reached(supervisor, ({ state, restarts }) => state === 'ready' && restarts === 1)
  expect(identifyProcess(next.pid as number)).toBeDefined()
})

test('detached services keep running, and the next agent adopts them without losing or repeating a line', async () => {
  const first = await supervise({ ...sleeper, command: COUNT })
  const before = await linesUntil(first, 'line 20')
  const pid = first.services()[0]?.pid
  await first.detach()
  expect(first.services()).toMatchObject([{ pid }])
  const second = await supervise({ ...sleeper, command: COUNT })
  const after = await linesUntil(second, `line ${before.length + 30}`)
  expect(second.services()[0]).toMatchObject({
    pid,
    adopted: true,
    difference: undefined,
    state: 'ready',
  })
  const all = [...before, ...after]
  expect(all).toEqual(all.map((_, at) => `line ${at + 1}`))
})

test('after an agent is killed, the next agent adopts its services, reads all their output and notices when they die', async () => {
  const service = { ...sleeper, command: COUNT }
  const agent = await startAgent([service])
  while (!agent.output().includes('line 20\n'))
    await once(agent.process.stdout as NodeJS.ReadableStream, 'data')
  await killed(agent.process)
  const pid = recordedPid()
  const supervisor = await supervise(service)
  expect(supervisor.services()[0]).toMatchObject({ pid, adopted: true })
  const after = await linesUntil(supervisor, 'line 60')
  const seen = new Set([...agent.output().split('\n'), ...after])
  for (let at = 1; at <= 60; at++) expect(seen).toContain(`line ${at}`)
  const backoff = reached(supervisor, status => status.state === 'backoff')
  process.kill(pid, 'SIGKILL')
  expect((await backoff).reason).toEqual({ code: 'exited', status: undefined })
  expect((await reached(supervisor, status => status.state === 'ready')).adopted).toBe(false)
})

test('a service without a record is found by its lock, and is not started twice', async () => {
  const agent = await startAgent([sleeper])
  await killed(agent.process)
  const pid = recordedPid()
  writeFileSync(join(stateDir(), 'web.json'), '{"version":1,"pid":')
  const supervisor = await supervise(sleeper)
  expect(supervisor.services()[0]).toMatchObject({
    pid,
    adopted: true,
    difference: undefined,
    state: 'ready',
  })
  expect(findLockHolders(join(stateDir(), 'web.lock'))).toEqual([pid])
})

test('the finish command gets status 1 if a previous agent started the service', async () => {
  const path = join(directory, 'finish')
  const command = ['sh', '-c', `sleep 0.3; echo $* >>${path}`, 'finish']
  const service = { ...sleeper, finish: { command, timeout: 60_000 } }
  const agent = await startAgent([service])
  await killed(agent.process)
  const supervisor = await supervise(service)
  const backoff = reached(supervisor, status => status.state === 'backoff')
  process.kill(recordedPid(), 'SIGKILL')
  await backoff
  await reached(supervisor, status => status.state === 'ready') // starts again after `finish`
  expect(readFileSync(path, 'utf8')).toBe('1 0 web\n')
})

test("a process that reused a service's pid is neither adopted nor signaled", async () => {
  const unrelated = spawn('sleep', ['60'])
  agents.push(unrelated)
  const identity = identifyProcess(unrelated.pid as number)
  if (identity === undefined) throw new Error('the unrelated process is not there')
  const first = await supervise()
  await first.detach()
  const record = {
    version: 1,
    ...identity,
    startTime: '1',
    specHash: '',
    ready: true,
    stopSignal: 'SIGTERM',
    stopTimeoutMs: 1,
  }
  writeFileSync(join(stateDir(), 'web.json'), JSON.stringify(record))
  const supervisor = await supervise(sleeper)
  expect(supervisor.services()[0]?.adopted).toBe(false)
  await supervisor.stop()
  expect(isAlive(identity)).toBe(true)
})

test('the next agent replaces a service that was started with different environment variables', async () => {
  const first = await supervise(sleeper)
  const pid = first.services()[0]?.pid as number
  await first.detach()
  const second = await supervise({ ...sleeper, env: { A: '1' } })
  await gone(pid)
  const fresh = await reached(second, ({ state, adopted }) => state === 'ready' && !adopted)
  expect(fresh).toMatchObject({ difference: undefined, restarts: 0 })
  expect(fresh.pid).not.toBe(pid)
})

test('a service that was removed from the configuration is stopped with its own signal, and only its log is kept', async () => {
  const command = [
    'sh',
    '-c',
    `trap 'echo bye > ${directory}/bye; exit' USR1; echo up; while :; do sleep 0.01; done`,
  ]
  const first = await supervise({ ...sleeper, command, stop: stops(10_000, 'SIGUSR1') })
  if (first.services()[0]?.lastLines.length === 0) await nextLine(first)
  const pid = first.services()[0]?.pid as number
  await first.detach()
  const second = await supervise()
  await second.waitUntil(() => second.services().length === 0)
  expect(identifyProcess(pid)).toBeUndefined()
  expect(readFileSync(join(directory, 'bye'), 'utf8')).toBe('bye\n')
  expect(readdirSync(stateDir())).toEqual(['.supervisor.lock', 'ballast', ...logFiles('web')])
})

test('a service whose port has changed keeps the old port until it can be drained', async () => {
  const old = await freePort()
  const next = await freePort()
  const first = await supervise(listener('web', old))
  await reached(first, ({ state }) => state === 'ready')
  await first.detach()
  const second = await superviseAlone(listener('web', next))
  expect(second.services()[0]).toMatchObject({
    difference: 'changed',
    state: 'ready',
    endpoint: { port: old },
  })
  const drained: unknown[] = []
  second.setDrainer(drainerFrom(async ({ endpoint }) => void drained.push(endpoint?.port)))
  const moved = await reached(
    second,
    ({ state, endpoint }) => state === 'ready' && endpoint?.port === next,
  )
  expect(moved.difference).toBeUndefined()
  expect(drained).toEqual([old])
})

test('a renamed service starts after the service with the old name has released the port', async () => {
  const port = await freePort()
  const first = await supervise(listener('web', port))
  await reached(first, ({ state }) => state === 'ready')
  await first.detach()
  const second = await superviseAlone(listener('app', port))
  expect(second.services()).toMatchObject([
    { name: 'app', state: 'stopped', reason: { code: 'port-taken', port, holder: 'web' } },
    { name: 'web', state: 'ready', difference: 'gone', endpoint: { port } },
  ])
  second.setDrainer(drainerFrom(async () => undefined))
  const started = await reached(second, ({ name, state }) => name === 'app' && state === 'ready')
  expect(started.endpoint).toEqual({ pool: 'web', port, weight: 1 })
})

test('a removed service that exits by itself is not restarted, and only its log is kept', async () => {
  const first = await supervise(sleeper, { ...sleeper, name: 'gone' })
  const [web, other] = first.services().map(({ pid }) => pid as number)
  await first.detach()
  process.kill(other as number, 'SIGKILL')
  await gone(other as number)
  const second = await superviseAlone()
  await second.waitUntil(() => second.services().length === 1)
  process.kill(web as number, 'SIGKILL')
  await second.waitUntil(() => second.services().length === 0)
  expect(logged.filter(({ level }) => level !== 'info')).toEqual([])
  expect(readdirSync(stateDir())).toEqual([
    '.supervisor.lock',
    'ballast',
    ...logFiles('gone'),
    ...logFiles('web'),
  ])
})

test('waitUntil resolves when its condition is true, on timeout, on abort, or when the supervisor stops', async () => {
  const supervisor = await supervise(sleeper)
  const ended = new AbortController()
  const never = () => false
  const waits = [
    supervisor.waitUntil(() => supervisor.services()[0]?.state === 'stopped'),
    supervisor.waitUntil(never, 1),
    supervisor.waitUntil(never, 1e9, ended.signal),
  ]
  ended.abort()
  await Promise.all([...waits, supervisor.stopServices()])
  const last = supervisor.waitUntil(never)
  await supervisor.stop()
  await last
})

test('a child that left the process group, as php-fpm does, is stopped with its service', async () => {
  const command = "setsid sh -c 'echo $$; exec sleep 60' & exec sleep 60"
  const supervisor = await supervise({ ...sleeper, command })
  if (supervisor.services()[0]?.lastLines.length === 0) await nextLine(supervisor)
  const child = identifyProcess(Number(supervisor.services()[0]?.lastLines[0]))
  expect(child).toBeDefined()
  await supervisor.stop()
  expect(
    await Promise.race([gone(child?.pid ?? 0), pause(50_000, 'alive', { ref: false })]),
  ).toBeUndefined()
})

/**
 * Starts a daemon that detaches from its session and parent, clears its environment variables and
 * closes its inherited files. The daemon prints its pid.
 */
const DAEMON = `setsid -f env -i /bin/sh -c 'echo $$; exec sleep 60 3>&- 4>&-'; exec sleep 60`

test("a crashed service's daemon is killed before the restart, while another service's daemon keeps running", async () => {
  const spec = { ...sleeper, command: DAEMON, restart: restarts(30_000) }
  const supervisor = await supervise(spec, { ...spec, name: 'other' })
  await until(() => supervisor.services().every(({ lastLines }) => lastLines.length > 0))
  const [own = 0, other = 0] = supervisor.services().map(({ lastLines }) => Number(lastLines[0]))
  process.kill(supervisor.services()[0]?.pid as number, 'SIGKILL')
  await until(() => identifyProcess(own) === undefined)
  expect(supervisor.services()[0]?.state).toBe('backoff')
  expect(identifyProcess(other)).toBeDefined()
})

test('a service that was killed together with its agent starts again, although its worker still holds the lock', async () => {
  const spec = { ...sleeper, command: `setsid -f sh -c 'echo $$; exec sleep 60'; exec sleep 60` }
  const first = await supervise(spec)
  await until(() => first.services()[0]?.lastLines.length === 1)
  const { pid = 0, lastLines = [] } = first.services()[0] ?? {}
  await first.detach()
  process.kill(pid, 'SIGKILL')
  await gone(pid)
  const next = await supervise(spec)
  expect(await reached(next, ({ state }) => state === 'ready')).toMatchObject({ adopted: false })
  await gone(Number(lastLines[0]))
})

test('a service runs as the configured user, or its status says that there is no such user', async () => {
  const command = ['sh', '-c', 'id -un; sleep 60']
  const supervisor = await supervise(
    { ...sleeper, command, user: 'nobody' },
    { ...sleeper, name: 'x', user: 'no-such' },
  )
  if (supervisor.services()[0]?.lastLines.length === 0) await nextLine(supervisor)
  const [web, other] = supervisor.services()
  if (process.getuid?.() === 0) expect(web?.lastLines).toEqual(['nobody'])
  else expect(web?.lastLines[0]).toMatch(/setpriv/)
  expect(other?.failure?.reason).toEqual({ code: 'not-started', words: 'there is no user no-such' })
})

test('a service that is being drained during a handover keeps running, and the next agent adopts it', async () => {
  const first = await supervise(sleeper)
  const { pid } = await reached(first, status => status.state === 'ready')
  first.setDrainer(
    drainerFrom(
      (_, signal) => new Promise<void>(done => signal.addEventListener('abort', () => done())),
    ),
  )
  await first.setServices('configuration', [])
  await reached(first, status => status.state === 'stopping')
  await first.detach()
  expect(recordedPid()).toBe(pid)
  expect(findLockHolders(join(stateDir(), 'web.lock'))).toContain(pid)
  const second = await supervise(sleeper)
  expect(second.services()).toMatchObject([{ pid, adopted: true, state: 'ready' }])
})

test('a service that is added back while it is stopping is started again', async () => {
  const supervisor = await supervise(sleeper)
  const { pid } = await reached(supervisor, status => status.state === 'ready')
  await supervisor.setServices('configuration', [])
  await reached(supervisor, status => status.state === 'stopping')
  await supervisor.setServices('configuration', [sleeper])
  const again = await reached(supervisor, status => status.state === 'ready' && status.pid !== pid)
  expect(findLockHolders(join(stateDir(), 'web.lock'))).toContain(again.pid)
})

test('a service that writes very fast loses no line, and lines that were read are removed from the disk', async () => {
  const command = [
    'node',
    '-e',
    `for (let i = 0; i < 60000; i++) console.log('line', i, 'x'.repeat(50)); setTimeout(process.exit, 50_000)`,
  ]
  const supervisor = await supervise({ ...sleeper, command, log_max_bytes: 256 * 1024 })
  const found = await linesUntil(supervisor, `line 59999 ${'x'.repeat(50)}`)
  expect(found.length).toBe(60_000)
  const path = join(stateDir(), 'web.log')
  while (statSync(path).blocks * 512 > 512 * 1024) await new Promise(resolve => setImmediate(resolve))
})

test('everything that a service writes while it is stopping is reported', async () => {
  const script = `
    process.on('SIGTERM', () => {
      require('fs').writeSync(1, 'the last words\\n'.repeat(60_000))
      process.exit()
    })
    console.log('up')
    setInterval(() => undefined, 1_000)`
  const supervisor = await supervise({ ...sleeper, command: ['node', '-e', script] })
  const lines = await linesUntil(supervisor, 'up')
  await supervisor.setServices('configuration', [])
  while (supervisor.services().length > 0) await new Promise(resolve => setImmediate(resolve))
  expect(lines.filter(line => line === 'the last words')).toHaveLength(60_000)
})

test('no service starts if the state directory cannot be written or another agent uses it', async () => {
  writeFileSync(join(directory, 'state'), 'a file in its place')
  await expect(supervise(sleeper)).rejects.toMatchObject({ code: 'SUPERVISOR_STATE_DIR' })
  rmSync(join(directory, 'state'))
  await supervise(sleeper)
  await expect(supervise(sleeper)).rejects.toThrow(AlreadySupervisedError)
  expect(existsSync(join(stateDir(), 'web.json'))).toBe(true)
})

test("HAProxy keeps running until the next agent's load balancer adopts or stops it", async () => {
  const haproxy = makeServiceSpec('haproxy', ['sleep', '60'], { keepWhenChanged: true })
  const first = await supervise()
  await first.setServices('balancer', [haproxy])
  const { pid } = await reached(first, ({ owner }) => owner === 'balancer')
  await first.detach()
  const second = await supervise()
  expect(second.services()).toEqual([])
  await second.setServices('balancer', [{ ...haproxy, command: ['sleep', '61'] }])
  expect(second.services()).toMatchObject([
    { pid, adopted: true, difference: undefined, state: 'ready' },
  ])
  await second.detach()
  const third = await supervise()
  await third.setServices('balancer', [])
  await gone(pid as number)
})

test("the next agent assigns a service to the owner in its record, regardless of the service's name", async () => {
  const first = await supervise()
  await first.setServices('address', [makeServiceSpec('keepalived', ['sleep', '60'])])
  const { pid } = await reached(first, ({ state }) => state === 'ready')
  await first.detach()
  const second = await supervise()
  await second.setServices('balancer', [])
  expect(second.services()).toEqual([])
  await second.setServices('address', [])
  await gone(pid as number)
})

test('a damaged record does not cause HAProxy to be treated as a service that was removed from the configuration', async () => {
  const haproxy = makeServiceSpec('haproxy', ['sleep', '60'], { keepWhenChanged: true })
  const first = await supervise()
  await first.setServices('balancer', [haproxy])
  const { pid } = await reached(first, ({ state }) => state === 'ready')
  await first.detach()
  writeFileSync(join(stateDir(), 'haproxy.json'), '{"version":1,')
  const second = await supervise()
  expect(second.services()).toEqual([])
  await second.setServices('balancer', [haproxy])
  expect(second.services()).toMatchObject([{ pid, owner: 'balancer', adopted: true }])
})

test('HAProxy keeps its pid and its lock when it reloads, and the next agent adopts it', {
  tags: 'system',
}, async () => {
  const haproxy = ['/usr/sbin/haproxy', '/usr/local/sbin/haproxy'].find(existsSync)
  if (haproxy === undefined) throw new Error('this test needs HAProxy: apt-get install haproxy')
  const file = join(directory, 'h.cfg')
  const port = await freePort()
  const timeouts = 'timeout client 1s\n timeout server 1s\n timeout connect 1s'
  writeFileSync(file, `defaults\n mode http\n ${timeouts}\nfrontend f\n bind 127.0.0.1:${port}\n`)
  const command = [haproxy, '-W', '-S', join(directory, 'm.sock'), '-f', file]
  const service = makeServiceSpec('haproxy', command, { port, stop: stops(10_000, 'SIGUSR1') })
  const first = await supervise(service)
  const { pid } = await reached(first, status => status.state === 'ready')
  const loads = () =>
    first.services()[0]?.lastLines.filter(line => line.includes('Loading success')).length ?? 0
  while (loads() < 1) await nextLine(first)
  const reloaded = async () => {
    while (loads() < 2) await nextLine(first)
    return true
  }
  do
    process.kill(pid as number, 'SIGUSR2') // a master that is still starting ignores the signal
  while (!(await Promise.race([reloaded(), pause(3_000, false)])))
  expect(findLockHolders(join(stateDir(), 'haproxy.lock'))).toContain(pid)
  await first.detach()
  const second = await supervise(service)
  expect((await reached(second, status => status.state === 'ready')).pid).toBe(pid)
  await second.stop({ timeoutMs: 5000 })
  expect(identifyProcess(pid as number)).toBeUndefined()
  expect(readdirSync(stateDir())).toEqual(['ballast', ...logFiles('haproxy')])
})

function nextLine(supervisor: Supervisor): Promise<void> {
  return new Promise(resolve => {
    const end = supervisor.onOutput('configuration', () => {
      end()
      resolve()
    })
  })
}

async function freePort(): Promise<number> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const address = server.address()
  server.close()
  await once(server, 'close')
  return typeof address === 'object' && address !== null ? address.port : 0
}

test('a restarted service gets a new process, even if the agent is replaced before the restart happens', async () => {
  const first = await supervise(sleeper)
  const { pid } = await reached(first, ({ state }) => state === 'ready')
  first.restart('web')
  const second = await reached(first, status => status.state === 'ready' && status.pid !== pid)
  await first.detach()
  const next = await superviseAlone(sleeper) // cannot drain yet
  next.restart('web')
  expect(next.services()).toMatchObject([{ pid: second.pid, difference: 'changed' }])
  await next.detach()
  const last = await supervise(sleeper)
  await reached(last, status => status.state === 'ready' && status.pid !== second.pid)
})

test('with port: auto, a new instance is ready on another port before the old one stops', async () => {
  const script =
    'require("net").createServer().listen(process.env.PORT, "127.0.0.1"); setTimeout(() => 0, 60000)'
  const web = makeServiceSpec('web', ['node', '-e', script], { hasAutoPort: true, pool: 'web' })
  const supervisor = await supervise(web)
  const old = await reached(supervisor, ({ state }) => state === 'ready')
  const atDrain: unknown[] = []
  supervisor.setDrainer(
    drainerFrom(async ({ pid }) => {
      atDrain.push(pid, ...supervisor.services().map(({ state }) => state))
    }),
  )
  supervisor.restart('web')
  const next = await reached(supervisor, status => status.state === 'ready' && status.pid !== old.pid)
  expect(next.endpoint?.port).not.toBe(old.endpoint?.port)
  await supervisor.waitUntil(() => supervisor.services().length === 1)
  expect(atDrain).toEqual([old.pid, 'stopping', 'ready'])
  await supervisor.detach()
  const successor = await supervise(web)
  expect(successor.services()).toMatchObject([{ pid: next.pid, endpoint: next.endpoint }])
  const changed = [{ ...web, env: { A: '1' } }, makeServiceSpec('broken', ['false'], { port: 9 })]
  await successor.setServices('configuration', changed)
  await successor.waitUntil(() => successor.findBlockedChange() !== undefined)
  // The file names of the running instance begin with `web.b`.
  expect(successor.findBlockedChange()?.outdated).toEqual(['web'])
})

const readyInstance = async (supervisor: Supervisor, name: string, other?: string) =>
  (
    await reached(
      supervisor,
      status => status.name === name && status.state === 'ready' && status.instance?.id !== other,
    )
  ).instance?.id as string

test.each(['auto', 'fixed'])(
  'a hung instance (%s port) is replaced without waiting for the disruption budget, and killed after a short drain',
  async port => {
    const script =
      'process.on("SIGTERM", () => 0); net.createServer().listen(process.env.PORT, "127.0.0.1"); setTimeout(process.exit, 60000)'
    const place = port === 'auto' ? { hasAutoPort: true } : { port: await freePort() }
    const web = makeServiceSpec('web', ['node', '-e', script], { ...place, stop: stops(100) })
    const supervisor = await supervise(web)
    const old = await readyInstance(supervisor, 'web')
    // This change never completes, so it would block an ordinary restart.
    await supervisor.setServices('configuration', [web, makeServiceSpec('bad', ['false'], { port: 9 })])
    let atDrain: readonly ServiceStatus[] = []
    supervisor.setDrainer({
      waitForBudget: () => new Promise(() => undefined),
      drain: async () => void (atDrain = supervisor.replicasOf('web')),
    })
    const cause = { code: 'hung', drainMs: 0 } as const
    expect([old, old, 'unknown'].map(id => supervisor.replace(id, cause))).toEqual([true, false, false])
    const next = await readyInstance(supervisor, 'web', old)
    await supervisor.waitUntil(() => supervisor.replicasOf('web').length === 1)
    expect(atDrain).toMatchObject([
      { state: 'stopping', reason: { code: 'being-replaced', cause } },
      ...(port === 'auto' ? [{ state: 'ready' }] : []),
    ])
    expect(supervisor.replicasOf('web')).toMatchObject([{ replaced: cause, failure: undefined }])
    expect(supervisor.replace(next, cause)).toBe(false) // refused because of the backoff
  },
)

test('an instance is not replaced for hanging while a backup may have frozen it (S77)', async () => {
  const applicationFolder = folderWith({})
  const supervisor = await supervise(makeServiceSpec('web', ['sleep', '60'], { applicationFolder }))
  const id = await readyInstance(supervisor, 'web')
  const cause = { code: 'hung', drainMs: 0 } as const
  writeFileSync(`${applicationFolder}/frozen`, '')
  expect(supervisor.replace(id, cause)).toBe(false)
  utimesSync(`${applicationFolder}/frozen`, 0, 0)
  expect(supervisor.replace(id, cause)).toBe(true)
})

test('a service does not start while its port is used by another program, which would pass the readiness check for it', async () => {
  const other = createServer().listen(0, '127.0.0.1')
  await once(other, 'listening')
  const { port } = other.address() as AddressInfo
  const supervisor = await supervise({ ...sleeper, port })
  const { reason } = await reached(supervisor, ({ state }) => state === 'backoff')
  expect(reason).toMatchObject({ words: expect.stringContaining(`port ${port} is taken by node (pid`) })
  other.close()
  await reached(supervisor, ({ pid }) => pid !== undefined)
})

test('a service still waits for the disruption budget after the image for its next instance was pulled', async () => {
  const engine = createHttpServer((_, response) => void response.end('{}')).listen(
    config().dockerSocket,
  )
  const supervisor = await supervise(sleeper)
  const isWaitCutShort = new Promise<boolean>(resolve =>
    supervisor.setDrainer({
      waitForBudget: async (_, signal) => {
        await pause(100)
        resolve(signal.aborted)
      },
      drain: async () => undefined,
    }),
  )
  await supervisor.setServices('configuration', [{ ...sleeper, image: 'next', ownsData: true }])
  expect(await isWaitCutShort).toBe(false)
  engine.close()
})

test('processes start even if Docker hangs', async () => {
  const engine = createHttpServer(() => undefined).listen(config().dockerSocket)
  const after = (delayMs: number, fn: () => void) => systemClock.after(delayMs / 50, fn)
  const deps = { clock: { ...systemClock, after }, random: seededRandom(1), log: logOf({}) }
  const supervisor = await startSupervisor(config(), deps)
  supervisors.push(supervisor)
  const container = makeServiceSpec('container', [], { image: 'image' })
  await supervisor.setServices('configuration', [container, sleeper])
  expect(supervisor.services().map(({ state }) => state)).toEqual(['stopped', 'ready'])
  engine.close().closeAllConnections()
})

test('instances left behind by a killed agent are removed, including a container that has no record', async () => {
  const removed: (string | undefined)[] = []
  const container = {
    Id: 'a1',
    Image: 'i1',
    State: { Running: false, Pid: 0, ExitCode: 0, OOMKilled: false },
    Config: { Labels: { 'muster.service': 'gone' } },
    HostConfig: { NetworkMode: '', PublishAllPorts: false },
  }
  const engine = createHttpServer(({ method, url = '' }, response) => {
    if (method === 'DELETE') removed.push(url.replace(/.*\/|\?.*/g, ''))
    const isList = url.includes('/containers/json')
    response.end(JSON.stringify(isList ? [container].filter(() => !url.includes('gone.b')) : container))
  }).listen(config().dockerSocket)
  mkdirSync(stateDir())
  for (const name of ['gone.log.engine-time', 'web.json', 'web.b.json'])
    writeFileSync(join(stateDir(), name), '')
  const supervisor = await supervise(sleeper)
  await supervisor.waitUntil(() => supervisor.services().length === 1)
  expect(removed).toEqual(['a1'])
  expect(supervisor.services()).toMatchObject([{ name: 'web', state: 'ready' }])
  engine.close()
})

/** Returns a service with an automatic port and a memory limit of 100 bytes. */
const limited = (more: Partial<ServiceSpec> = {}) => {
  const script =
    'net.createServer().listen(process.env.PORT, "127.0.0.1"); setTimeout(process.exit, 60000)'
  return makeServiceSpec('web', ['node', '-e', script], {
    hasAutoPort: true,
    pool: 'web',
    mem_limit: 100,
    ...more,
  })
}

test('a service is reported as too large if it is replaced for its memory use twice in quick succession', async () => {
  let skippedMs = 0
  const nowMs = () => systemClock.nowMs() + skippedMs
  const wallMs = () => systemClock.wallMs() + skippedMs
  const deps = { clock: { ...systemClock, nowMs, wallMs }, random: seededRandom(1), log: logOf({}) }
  const supervisor = await startSupervisor(config(), deps)
  supervisors.push(supervisor)
  supervisor.setDrainer(drainerFrom(async () => undefined))
  await supervisor.setServices('configuration', [limited()])
  const leakAfter = async (ms: number) => {
    const id = await readyInstance(supervisor, 'web')
    supervisor.reportMemory(id, 10)
    skippedMs += ms
    supervisor.reportMemory(id, 95)
    await readyInstance(supervisor, 'web', id)
    await supervisor.waitUntil(() => supervisor.services().length === 1)
    return supervisor.services()[0]?.tooLarge
  }
  expect(await leakAfter(20_000)).toBeUndefined()
  expect(await leakAfter(700_000)).toBeUndefined()
  expect(await leakAfter(20_000)).toEqual({ bytes: 95, limitBytes: 100, lastedMs: expect.any(Number) })
  skippedMs += 700_000
  expect(supervisor.services()[0]?.tooLarge).toBeUndefined()
})

/**
 * A drainer whose drains last until the grace period is aborted, or finish immediately if there is no
 * grace period.
 */
const gracefulDrainer = drainerFrom(async ({ gracePeriod }) => {
  if (gracePeriod?.aborted === false) await once(gracePeriod, 'abort')
})

test('an instance replaced for its memory use drains until it reaches its limit or its successor is replaced too', async () => {
  const supervisor = await supervise(limited({ scale: { min: 2, max: 2 } as never }))
  supervisor.setDrainer(gracefulDrainer)
  const replace = async (name: string, id: string) => {
    expect(supervisor.replace(id, { code: 'memory-limit', bytes: 90, limitBytes: 100 })).toBe(true)
    const old = await reached(
      supervisor,
      ({ instance, state }) => instance?.id === id && state === 'stopping',
    )
    return { gracePeriod: old.gracePeriod, next: await readyInstance(supervisor, name, id) }
  }
  for (const _ of [1, 2]) supervisor.addReplica('web')
  const a = await readyInstance(supervisor, 'web')
  const b = await readyInstance(supervisor, 'web.2')
  const first = await replace('web', a)
  const second = await replace('web.2', b)
  supervisor.reportMemory(a, 99)
  expect([first.gracePeriod?.aborted, second.gracePeriod?.aborted]).toEqual([false, false])
  supervisor.reportMemory(a, 100)
  expect([first.gracePeriod?.aborted, second.gracePeriod?.aborted]).toEqual([true, false])
  await replace('web.2', second.next)
  expect(second.gracePeriod?.aborted).toBe(true)
})

test('the oldest surplus replica loses its grace period if a new replica would exceed the maximum', async () => {
  const supervisor = await supervise(limited({ scale: { min: 1, max: 3 } as never }))
  supervisor.setDrainer(gracefulDrainer)
  for (const _ of [1, 2, 3]) await readyInstance(supervisor, supervisor.addReplica('web') as string)
  const stops: ServiceStatus[] = []
  for (const name of ['web.3', 'web.2']) {
    while (Date.now() <= (stops[0]?.since ?? 0)) await new Promise(resolve => setImmediate(resolve))
    supervisor.removeReplica(name, 'unasked')
    stops.push(await reached(supervisor, status => status.name === name && status.state === 'stopping'))
  }
  supervisor.addReplica('web')
  supervisor.endExcessGracePeriods('web', 3)
  expect(stops.map(({ gracePeriod }) => gracePeriod?.aborted)).toEqual([true, false])
})
