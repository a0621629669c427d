/**
 * Tests `muster restart --all-hosts` through a real API socket, with scripted responses from the hosts.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { silentLog } from '../../base/tools/index.ts'
import { type ApiBackend, PeerUnreachableError, RefusedError } from '../../cluster/api/index.ts'
import { startApi } from '../../cluster/api/server.ts'
import { type RestartOptions, runRestart } from './restart.ts'
import { ALL_ROUTES } from '../../agent/routes.ts'

/** The hosts' responses, by endpoint. Each function receives the name of the host that is asked. */
type Script = Readonly<Record<string, (node: string) => unknown>>

const READY = {
  service: 'web',
  state: 'done',
  sentence: 'ready',
  why: { code: 'rollout-done' },
  output: [],
}
const STARTING = { ...READY, state: 'running', sentence: 'starting', why: { code: 'rollout-starting' } }
const WEB = { services: [{ name: 'web', state: 'ready', pool: 'web' }] }

function memberOf(name: string, status = 'alive') {
  return { name, status, tags: {} }
}

/** Runs the command on `web-1`, in a cluster with `web-2` and `web-3`. */
async function restart(script: Script, options: Partial<RestartOptions> = {}) {
  const directory = mkdtempSync(join(tmpdir(), 'restart-'))
  const socket = join(directory, 'a.sock')
  const restarted: string[] = []
  const responses: Script = {
    'GET /v1/members': () => ({ members: ['web-3', 'web-2', 'web-1'].map(name => memberOf(name)) }),
    'GET /internal/record': () => ({ lines: ['["pools","web","3000"]'] }),
    'GET /internal/refused-members': () => ({ members: [] }),
    'GET /v1/status': () => WEB,
    'POST /v1/restart': node => ({ restart: 'begun', count: restarted.push(node) }),
    'GET /v1/rollout': () => READY,
    ...script,
  }
  const handlers = Object.fromEntries(
    Object.entries(responses).map(([endpoint, respond]) => [endpoint, () => respond('web-1')]),
  )
  const ask = async (node: string, endpoint: string) => responses[endpoint]?.(node)
  const backend = () => ({ node: 'web-1', ask, handlers }) as unknown as ApiBackend
  await using _ = await startApi(
    { socketPath: socket },
    { log: silentLog, routes: ALL_ROUTES, backend },
  )
  const stderr = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  const stdout = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
  const textOf = ({ mock }: typeof stderr) => mock.calls.map(([text]) => String(text)).join('')
  const listenersBefore = [...process.listeners('SIGINT'), ...process.listeners('SIGTERM')]
  onTestFinished(() => {
    for (const signal of ['SIGINT', 'SIGTERM'] as const)
      for (const listener of process.listeners(signal))
        if (!listenersBefore.includes(listener)) process.off(signal, listener)
    vi.restoreAllMocks()
    process.exitCode = undefined
    rmSync(directory, { recursive: true })
  })
  await runRestart({ socket, allHosts: true, wait: true, ...options }, 'web')
  return { restarted, stderr: textOf(stderr), stdout: textOf(stdout), exit: process.exitCode ?? 0 }
}

test("the hosts restart in alphabetical order, and the JSON output has each host's outcome", async () => {
  const { stdout, exit } = await restart({}, { output: 'json' })
  const hosts = ['web-1', 'web-2', 'web-3'].map(node => ({ node, ...READY }))
  expect(JSON.parse(stdout)).toEqual({ hosts, notRestarted: [] })
  expect(exit).toBe(0)
})

test('if a host refuses to restart, the command stops and lists the remaining hosts', async () => {
  const { stderr, exit } = await restart({
    'POST /v1/restart': node =>
      node === 'web-2' ? Promise.reject(new RefusedError('no env_file')) : { restart: 'begun' },
  })
  expect(stderr).toMatch(/web-1: ready\nweb-2 failed: .*no env_file.*\nnot restarted: web-3\n$/)
  expect(exit).toBe(1)
})

test('after Ctrl-C, no further host starts to restart', async () => {
  const { stderr, restarted, exit } = await restart({
    'GET /v1/rollout': node => (node === 'web-2' && process.emit('SIGINT') ? STARTING : READY),
  })
  expect(stderr).toMatch(/interrupted, but the restart on web-2 continues\nnot restarted: web-3\n$/)
  expect({ restarted, exit }).toEqual({ restarted: ['web-1', 'web-2'], exit: 1 })
})

test.each([
  ['failed', '["pools","web","3000"]', 1],
  ['failed', '["pools","db","5432"]', 0],
  ['alive', '["replicas","web",{"max":1}]', 1],
  ['alive', '["replicas","jobs",{"max":1}]', 0],
])(
  'an unreachable member that is %s and has announced %s is reported as skipped, with exit status %d',
  async (status, line, expected) => {
    const members = [memberOf('web-1'), memberOf('silent', status)]
    const { stderr, restarted, exit } = await restart({
      'GET /v1/members': () => ({ members }),
      'GET /internal/record': () => ({ lines: [line] }),
      'GET /v1/status': node =>
        node === 'web-1' ? WEB : Promise.reject(new PeerUnreachableError('no route')),
    })
    expect(stderr).toContain('silent was skipped: ')
    expect({ restarted, exit }).toEqual({ restarted: ['web-1'], exit: expected })
  },
)

test('a host that the pool does not allow is skipped, even if the host itself reports no pool', async () => {
  const { stderr, restarted, exit } = await restart({
    'GET /internal/refused-members': () => ({ members: ['web-2'] }),
    'GET /v1/status': node =>
      node === 'web-2' ? { services: [{ name: 'web', state: 'ready' }] } : WEB,
  })
  expect(stderr).toContain(
    'web-2 was skipped: balancer.pools.web.allow_servers does not include its address',
  )
  expect({ restarted, exit }).toEqual({ restarted: ['web-1', 'web-3'], exit: 0 })
})

test('a host that is only refused by a pool other than its own counts as not restarted', async () => {
  const refused = [['web-2'], ['web-3']] // The members that the pools web and blog refuse, in that order.
  const { stderr, restarted, exit } = await restart({
    'GET /internal/refused-members': () => ({ members: refused.shift() }),
    'GET /v1/status': node =>
      node === 'web-2' ? { services: [{ name: 'web', state: 'ready', pool: 'blog' }] } : WEB,
  })
  expect(stderr).toContain('not restarted: web-2, web-3')
  expect({ restarted, exit }).toEqual({ restarted: ['web-1'], exit: 1 })
})

test('a worker without a pool restarts on the hosts that have it', async () => {
  const { restarted } = await restart({
    'GET /v1/status': node => ({ services: node === 'web-2' ? [] : [{ name: 'web', state: 'ready' }] }),
  })
  expect(restarted).toEqual(['web-1', 'web-3'])
})

test.each([true, false])(
  '`port: auto` is only suggested for a service with a fixed port (hasAutoPort: %s)',
  async hasAutoPort => {
    const { stderr } = await restart({
      'GET /v1/status': () => ({
        services: [{ name: 'web', state: 'backoff', pool: 'web', hasAutoPort }],
      }),
      'GET /v1/rollout': () => ({ ...READY, state: 'failed' }),
      'GET /v1/why': () => ({
        alerts: [{ code: 'pool-empty', labels: { subject: 'web' } }],
      }),
    })
    expect(stderr).toContain('pool web has no server in rotation')
    expect(stderr.includes('port: auto')).toBe(!hasAutoPort)
  },
)
