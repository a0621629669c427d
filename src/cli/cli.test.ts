import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { Writable } from 'node:stream'
import { expect, onTestFinished, test, vi } from 'vitest'
import { parse } from 'yaml'
import {
  ApiResponseError,
  type ApiBackend,
  type RequestOf,
  NotFoundError,
  RefusedError,
} from '../cluster/api/index.ts'
import { startApi } from '../cluster/api/server.ts'
import { generateKey, printable, printableLines, silentLog, UsageError } from '../base/tools/index.ts'
import { assertCommandExists, normalizeLongOptions } from './options/arguments.ts'
import { runDrain } from './commands/drain.ts'
import { chooseExitCode } from './output/exit.ts'
import { runImport, prepareHaproxyTakeover } from './commands/import.ts'
import { createLog, formatRecord } from './host/log.ts'
import { runLogs } from './commands/logs.ts'
import { runMove } from './commands/move-address.ts'
import { runApply } from './commands/apply.ts'
import { runMuster } from './program.ts'
import { statusText } from './commands/status.ts'
import { formatTable } from './output/table.ts'
import { waitForAgent } from './client/wait-for-agent.ts'
import { ALL_ROUTES } from '../agent/routes.ts'

test('a long option can have one dash or two, and all arguments after -- stay unchanged', () => {
  expect(
    normalizeLongOptions(['agent', '-node=a', '--bind', 'x', '-o', 'json', '--', '-name']),
  ).toEqual(['agent', '--node=a', '--bind', 'x', '-o', 'json', '--', '-name'])
})

test('an unknown command is refused, even with --help, and a similar command is suggested', () => {
  const commands = ['drain', 'monitor', 'tags']
  for (const args of [
    [],
    ['--help'],
    ['drain', '--help'],
    ['help'],
    ['help', 'drain'],
    ['help', '--help'],
  ])
    expect(() => assertCommandExists(args, commands)).not.toThrow()
  for (const args of [
    ['hold', '--help'],
    ['help', 'hold'],
    ['hold', 'drain'],
  ])
    expect(() => assertCommandExists(args, commands)).toThrow(
      'unknown command "hold"; muster help --all lists all commands',
    )
  expect(() => assertCommandExists(['dran'], commands)).toThrow('did you mean "drain"?')
})

test('text from other members cannot move the cursor, start a new line or change the text direction', () => {
  const unseen = [
    '\u001b',
    '\u0085',
    '\u2028',
    '\u2029',
    '\u200e',
    '\u200f',
    '\u061c',
    '\u202a',
    '\u202e',
    '\u2066',
    '\u2069',
  ]
  for (const char of unseen) {
    expect(printable(`a${char}b`)).toBe('a\uFFFDb')
    expect(printableLines(`a${char}b\n\tc`)).toBe('a\uFFFDb\n\tc')
  }
  expect(printable('zoë עברית 日本 👩‍💻')).toBe('zoë עברית 日本 👩‍💻')
})

test('columns are as wide as their widest cell, and a name cannot move the cursor', () => {
  expect(
    formatTable([
      ['n1', '10.0.0.1:7946', 'a'],
      ['longer', 'x\u001b[2J', ''],
    ]),
  ).toBe('n1      10.0.0.1:7946  a\nlonger  x\uFFFD[2J          ')
})

test('a log line has a date, a level, a source, a message and fields', () => {
  const time = new Date(2026, 10, 21, 9, 34, 47).getTime()
  const line = formatRecord(
    JSON.stringify({ level: 30, time, component: 'serf', member: 'web 1', n: 2, msg: 'joined' }),
  )
  expect(line).toBe('2026/11/21 09:34:47 [INFO] serf: joined member="web 1" n=2')
})

test('the output of a service cannot fake a log line', () => {
  const line = formatRecord(JSON.stringify({ level: 30, time: 0, service: 'web', msg: 'a\nb\u001b' }))
  expect(line).toContain('service web: a\\x0ab\\x1b')
  const turned = JSON.stringify({
    level: 30,
    time: 0,
    component: 'serf',
    member: 'a\u202eb\u009b',
    msg: 'joined \u2066',
  })
  expect(formatRecord(turned)).toContain('serf: joined \\u2066 member=')
  expect(formatRecord(turned)).not.toMatch(/[\p{Cc}\p{Bidi_Control}]/u)
})

test('a usage error exits with status 2, an unreachable agent with 3, and other errors with 1', () => {
  expect(
    [new UsageError('x'), Object.assign(new Error(), { code: 'RPC_UNREACHABLE' }), 'x'].map(
      chooseExitCode,
    ),
  ).toEqual([2, 3, 1])
})

/**
 * Returns a fake API backend for the agent web-1. `routes` contains its handlers, whose responses may
 * omit fields.
 */
function backendOf(routes: object): ApiBackend {
  return { node: 'web-1', ask: expect.unreachable, handlers: routes, ...routes }
}

test('commands wait for an agent that is starting', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'muster-cli-'))
  const socket = join(directory, 'a.sock')
  let asked = 0
  const backend = () => (++asked < 3 ? undefined : backendOf({ 'GET /v1/version': () => ({}) }))
  const api = await startApi({ socketPath: socket }, { log: silentLog, routes: ALL_ROUTES, backend })
  expect(await waitForAgent({ socket })).toBe(true)
  await api[Symbol.asyncDispose]()
  expect(asked).toBe(3)
  expect(await waitForAgent({ socket })).toBe(false)
  rmSync(directory, { recursive: true })
})

test('a request that the agent rejects as invalid, or an invalid configuration, counts as a usage error', () => {
  expect([400, 414, 422, 500].map(status => chooseExitCode(new ApiResponseError(status, 'x')))).toEqual(
    [2, 2, 2, 1],
  )
})

/**
 * Runs a command against a fake agent whose handlers are `routes`.
 * @returns the command's stdout, stderr and exit code
 */
async function toldBy(routes: object, run: (socket: string) => Promise<void>) {
  const folder = mkdtempSync(join(tmpdir(), 'muster-cli-'))
  const socketPath = join(folder, 'a.sock')
  const told = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  const printed = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
  try {
    await using _api = await startApi(
      { socketPath },
      { log: silentLog, routes: ALL_ROUTES, backend: () => backendOf(routes) },
    )
    await run(socketPath)
    const textOf = (calls: readonly (readonly unknown[])[]) =>
      calls.map(([text]) => String(text)).join('')
    return {
      stderr: textOf(told.mock.calls),
      stdout: textOf(printed.mock.calls),
      exit: process.exitCode ?? 0,
    }
  } finally {
    vi.restoreAllMocks()
    process.exitCode = undefined
    rmSync(folder, { recursive: true })
  }
}

test('an incomplete list of drains says that it is incomplete', async () => {
  const drains = { 'GET /v1/drains': async () => ({ drains: [], more: true, silent: [] }) }
  const list = await toldBy(drains, socket => runDrain({ socket, wait: true }, undefined))
  expect(list.stderr).toContain(
    'drains are shown; to check a specific server: muster drain --list SERVER',
  )
  const json = await toldBy(drains, socket =>
    runDrain({ socket, wait: true, output: 'json' }, undefined),
  )
  expect(JSON.parse(json.stdout)).toMatchObject({ more: true })
})

test('drain explains what to do about a server that is only listed in the template', async () => {
  const staticServers = [{ name: 'web2', address: '10.0.0.12:8080', state: 'ready' }]
  const routes = {
    'POST /v1/drain': () => Promise.reject(new NotFoundError('no server is called that')),
    'GET /v1/status': async () => ({
      balancer: { pools: [{ name: 'web', servers: [], staticServers }] },
    }),
  }
  const drain = (server: string) => toldBy(routes, socket => runDrain({ socket, wait: false }, server))
  await expect(drain('web2')).rejects.toThrow('remove its line from the template')
  await expect(drain('web3')).rejects.toThrow('no server is called that')
})

test('a log search continues past pages that contain no match', async () => {
  const line = { at: '2026-01-01T00:00:00.000Z', service: 'web', line: 'found' }
  const logs = async ({ after = '' }: RequestOf<'GET /v1/logs'>) => {
    const isLast = after.length === 3
    return { lines: isLast ? [line] : [], next: `${after}.`, more: !isLast }
  }
  const told = await toldBy({ 'GET /v1/logs': logs }, socket =>
    runLogs('web', { socket, grep: 'found' }),
  )
  expect(told.stdout).toMatch(/ found\n$/)
})

test('if the access log is empty, logs says whether HAProxy writes one at all', async () => {
  const emptyLog = (lacksAccessLog: boolean, period: { since?: string } = {}) => {
    const routes = {
      'GET /v1/logs': async () => ({ lines: [], next: '', more: false }),
      'GET /v1/status': async () => ({ balancer: { pools: [], lacksAccessLog } }),
    }
    return toldBy(routes, socket => runLogs('access', { socket, ...period }))
  }
  expect((await emptyLog(true)).stderr).toContain('HAProxy is not writing an access log')
  expect((await emptyLog(false)).stderr).toContain('no requests yet')
  expect((await emptyLog(false, { since: '5m' })).stderr).toContain('no requests in that period')
})

test('an import that would change behavior writes nothing unless the operator accepts the differences', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'muster-cli-'))
  const conf = join(dir, 'supervisord.conf')
  writeFileSync(conf, '[program:shop]\ncommand=/bin/true\numask=077\n')
  await expect(toldBy({}, () => runImport([conf], { dir }))).rejects.toThrow('add --accept-differences')
  expect(() => readFileSync(join(dir, 'muster.yaml'))).toThrow('ENOENT')
  const { stderr } = await toldBy({}, () =>
    runImport([conf], { dir, acceptDifferences: true, pool: 'web' }),
  )
  rmSync(dir, { recursive: true })
  expect(stderr).toContain(`${conf}:3: umask=077`)
  expect(stderr).toContain('no service is added to the pool web')
  expect(stderr).toContain('Wrote')
})

test('an imported service can join a cluster and a pool, and without those options a corrected command is suggested', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'muster-cli-'))
  const conf = join(dir, 'supervisord.conf')
  writeFileSync(conf, '[program:web]\ncommand=node app.js --port 3000\n')
  const { stderr } = await toldBy({}, () => runImport([conf], { dir }))
  expect(stderr).toContain(
    `muster import ${conf} --force --join 10.0.0.1 --key-file cluster.key --pool web`,
  )
  const key = generateKey()
  const keyFile = join(dir, 'cluster.key')
  writeFileSync(keyFile, key)
  const more = { force: true, join: ['10.0.0.1'], keyFile, pool: 'shop' }
  const second = await toldBy({}, () => runImport([conf], { dir, ...more }))
  const yaml = readFileSync(join(dir, 'muster.yaml'), 'utf8')
  rmSync(dir, { recursive: true })
  expect(second.stderr).not.toContain('--join')
  expect(parse(yaml)).toMatchObject({
    cluster: { join: ['10.0.0.1'], encrypt: key },
    services: { web: { pool: 'shop' } },
  })
})

test('an import inside a symlinked directory such as current keeps the symlink in its paths', async () => {
  const before = process.cwd()
  const dir = mkdtempSync(join(tmpdir(), 'muster-cli-'))
  onTestFinished(() => {
    process.chdir(before)
    vi.unstubAllEnvs()
    rmSync(dir, { recursive: true })
  })
  mkdirSync(join(dir, 'releases/1'), { recursive: true })
  symlinkSync('releases/1', join(dir, 'current'))
  process.chdir(join(dir, 'current'))
  vi.stubEnv('PWD', join(dir, 'current'))
  writeFileSync('supervisord.conf', '[program:web]\ncommand=node app.js\ndirectory=%(here)s\n')
  await toldBy({}, () => runImport(['supervisord.conf'], { dir }))
  expect(readFileSync(join(dir, 'muster.yaml'), 'utf8')).toContain(`cwd: ${dir}/current\n`)
})

test("an import only replaces the configuration file of Muster's running HAProxy after the agent has been stopped", async () => {
  const dir = mkdtempSync(join(tmpdir(), 'muster-cli-'))
  const path = join(dir, 'haproxy.cfg')
  const master = join(dir, 'haproxy-master.sock')
  const state = 'LoadState=loaded\\nActiveState=active\\n'
  writeFileSync(join(dir, 'systemctl'), `#!/bin/sh\nprintf '${state}'\n`, { mode: 0o755 })
  writeFileSync(path, 'present')
  writeFileSync(master, '')
  vi.stubEnv('PATH', [dir, process.env['PATH']].join(delimiter))
  const [stop, , replace = ''] = await prepareHaproxyTakeover(
    { state_dir: dir, run_dir: dir },
    'imported',
  )
  vi.unstubAllEnvs()
  const before = readFileSync(path, 'utf8')
  execFileSync('sh', ['-c', replace])
  const after = readFileSync(path, 'utf8')
  rmSync(dir, { recursive: true })
  expect(stop).toBe(`systemctl stop muster; rm -f ${master}`)
  expect([before, after]).toEqual(['present', 'imported'])
})

test('logs prints all lines to a pipe, but only the newest 100 to a terminal', async () => {
  const lines = Array.from({ length: 101 }, (_, number) => {
    return { at: '2026-11-21T12:00:00.000Z', service: 'web', line: `line ${number}` }
  })
  const logs = async ({ last = lines.length }: RequestOf<'GET /v1/logs'>) => {
    return { lines: lines.slice(-last), next: '', more: false }
  }
  const { isTTY } = process.stdout
  const countOn = async (isTerminal: boolean) => {
    process.stdout.isTTY = isTerminal
    const { stdout } = await toldBy({ 'GET /v1/logs': logs }, socket => runLogs('web', { socket }))
    return stdout.match(/line/g)?.length
  }
  const counts = [await countOn(false), await countOn(true)]
  process.stdout.isTTY = isTTY
  expect(counts).toEqual([101, 100])
})

test('logs --all-hosts reports the hosts that have failed or left', async () => {
  const members = [
    { name: 'web-1', status: 'alive' },
    { name: 'web-2', status: 'failed' },
    { name: 'web-3', status: 'left' },
  ]
  const lines = [{ at: '2026-11-21T12:00:00.000Z', service: 'web', line: 'hello' }]
  const logs = async () => ({ lines, next: '', more: false })
  const told = await toldBy({ 'GET /v1/members': () => ({ members }), 'GET /v1/logs': logs }, socket =>
    runLogs('web', { socket, allHosts: true }),
  )
  expect(told.stdout).toMatch(/web-1 {2}hello\n$/)
  expect(told.stderr).toBe('no lines from web-2 (failed) and web-3 (left)\n')
})

test('the error for an unknown option starts with muster:, like all other errors', async () => {
  const told = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  await expect(runMuster(['members', '--nope'])).rejects.toThrow('unknown option')
  const text = told.mock.calls.map(([chunk]) => String(chunk)).join('')
  vi.restoreAllMocks()
  expect(text).toMatch(/^muster: unknown option '--nope'/)
})

test('a restore has no option that skips the failing statements of a dump (V24)', async () => {
  vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  const restored = runMuster(['restore', '--ignore-errors']).finally(() => vi.restoreAllMocks())
  await expect(restored).rejects.toThrow("unknown option '--ignore-errors'")
})

test('an empty plan ID, such as from an unset shell variable, is a usage error instead of matching any plan', async () => {
  await expect(runApply({ plan: '', socket: '/nowhere' })).rejects.toThrow(UsageError)
})

test('status shows each server with its state and the reason', () => {
  const server = {
    name: 'web-1',
    address: '10.0.0.5:3000',
    state: 'ready',
    reason: 'its agent says so',
    sessions: 3,
  }
  const text = statusText({
    node: 'lb',
    pid: 7,
    version: '1',
    members: { alive: 2, leaving: 0, left: 0, failed: 0 },
    services: [],
    balancer: {
      haproxy: { state: 'running', reloads: 0 },
      pools: [{ name: 'web', servers: [server] }],
      advice: [],
    },
  })
  expect(text).toContain('web   web-1   10.0.0.5:3000  ready  3         its agent says so')
})

test('the agent keeps running when the reader of its log output goes away', async () => {
  const out = new Writable({
    autoDestroy: false,
    write: (_chunk, _encoding, done) =>
      done(Object.assign(new Error('write EPIPE'), { code: 'EPIPE' })),
  })
  const log = createLog({ level: 'info', format: 'text' }, out)
  const broke = new Promise(resolve => out.once('error', resolve))
  log.info({}, 'hello')
  expect(await broke).toMatchObject({ code: 'EPIPE' })
  expect(() => log.info({}, 'still there')).not.toThrow()
  expect(out.listenerCount('error')).toBe(1)
})

/**
 * Returns API handlers for a cluster in which this agent holds the virtual IPs 10.0.0.50 and 10.0.0.51,
 * and lb-2 holds 10.0.0.52.
 * @param moved Collects the virtual IPs that were moved.
 * @param refused A virtual IP that the agent refuses to move.
 */
function threeAddresses(moved: string[], refused?: string) {
  const balancers = [{ name: 'web-1' }, { name: 'lb-2' }]
  const addresses = ['web-1', 'web-1', 'lb-2'].map((name, index) => ({
    ip: `10.0.0.5${index}`,
    active: [name],
    balancers,
  }))
  return {
    'GET /v1/status': () => ({ node: 'web-1' }),
    'GET /v1/addresses': () => ({ addresses }),
    'POST /v1/move-address': (request: RequestOf<'POST /v1/move-address'>) => {
      if (request.address === refused) throw new RefusedError('it would break connections')
      if (!request['dry-run']) moved.push(request.address)
      return { ip: request.address, from: 'web-1', to: 'lb-2' }
    },
  }
}

test("move-address moves this load balancer's virtual IPs, and prints the command to move each one back", async () => {
  const moved: string[] = []
  const run = (socket: string) => runMove({ socket, wait: false }, undefined)
  const { stderr, exit } = await toldBy(threeAddresses(moved), run)
  expect([exit, moved]).toEqual([0, ['10.0.0.50', '10.0.0.51']])
  expect(stderr).toContain('to move it back: muster move-address web-1 --address 10.0.0.51')
})

test('move-address moves nothing if one of the moves is refused or an argument is invalid', async () => {
  const moved: string[] = []
  const move = (to: string | undefined, options = {}) =>
    toldBy(threeAddresses(moved, '10.0.0.51'), socket =>
      runMove({ socket, wait: false, ...options }, to),
    )
  await expect(move(undefined)).rejects.toThrow(RefusedError)
  await expect(move('lb-9')).rejects.toThrow('lb-9 is not one of the load balancers')
  await expect(move('lb-2', { address: '' })).rejects.toThrow(UsageError)
  expect(moved).toEqual([])
})

test('one long cell does not make the other rows of a table wider', () => {
  const long = 'x'.repeat(200)
  const table = formatTable([
    ['WHAT', 'WHY'],
    [long, 'a'],
    ['joined', 'b'],
  ])
  expect(table).toBe(`WHAT    WHY\n${long}  a\njoined  b`)
})
