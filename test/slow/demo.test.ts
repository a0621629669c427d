/** Runs `muster demo` the way a user would. */
import { execSync, spawnSync } from 'node:child_process'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { identifyProcess, type ProcessIdentity } from '../../src/base/tools/index.ts'
import { apiRequest } from '../../src/cluster/api/index.ts'
import { listWorkerPids } from '../../src/sandbox/index.ts'
import { send } from '../harness/keys.ts'
import { findProcessesWithEnv } from '../../src/sandbox/drivers/leftovers.ts'
import { MUSTER } from '../harness/programs.ts'
import { TestProcess } from '../harness/test-process.ts'
import { eventually, until } from '../harness/wait.ts'

test('the demo adds replicas, replaces a killed host, removes replicas, and loses no request', async () => {
  const { demo, leftovers } = startDemo()
  await demo.untilOutput('\n')
  const [, origin, key = ''] = /^Dashboard +(http:\S+)\/#code=(\S+)\n/.exec(demo.output) ?? []
  expect(await send(`${origin}/v1/login`, { method: 'POST', key })).toMatchObject({ status: 200 })

  expect(await demo.exited, demo.output).toBe(0)
  const story = [
    'traffic rises',
    'web: 3 → \\d+ replicas',
    'Killing (host-\\d)',
    'starting replica \\S+ because \\1 was lost',
    'traffic falls',
    'web: \\d+ → 3 replicas',
    '0 ran twice',
  ]
  expect(demo.output).toMatch(new RegExp(story.join('.*'), 's'))
  await until(() => leftovers().length === 0)
})

test('Ctrl-C stops the demo and everything that it started', async () => {
  const { demo, leftovers } = startDemo()
  await demo.untilOutput('Sending')
  expect(await demo.killAndWait('SIGINT')).toBe(130)
  await until(() => leftovers().length === 0) // the demo's guard process exits a moment later
})

test('in a terminal, the demo keeps running until Ctrl-C, and the commands that it suggests work', async () => {
  const { demo, leftovers } = startDemo({ inTerminal: true })
  await eventually(
    () => demo.output,
    output => /status --socket \S+\s/.test(output) || demo.child.exitCode !== null,
    200,
    600_000,
  )
  const suggestions = demo.output.slice(demo.output.indexOf('The demo passed'))
  const [, origin, key = ''] = /(http:\S+)\/#code=(\S+)/.exec(suggestions) ?? []
  expect(await send(`${origin}/v1/login`, { method: 'POST', key })).toMatchObject({ status: 200 })

  const [kill = '', status = ''] = suggestions.match(/kill -9 \d+|\S+ status --socket \S+/g) ?? []
  expect(spawnSync('sh', ['-c', status], { encoding: 'utf8' }).stdout).toMatch(/^web +host-\d.* ready/m)
  execSync(kill)
  await demo.untilOutput(/killed by SIGKILL.*starting → ready/s)

  process.kill(Number(/^PID (\d+)/.exec(demo.output)?.[1]), 'SIGINT')
  expect(await demo.exited, demo.output).toBe(0)
  expect(demo.output).toMatch(
    /requests: \d+ answered, (\d+ POSTs? failed with \w+ host, )?0 ran twice.\s*$/,
  )
  await until(() => leftovers().length === 0)
})

test('a demo that loses requests fails, and says which requests were lost, when and why', async () => {
  const { demo, directory } = startDemo()
  // A lost request is reported under the phase in which it was sent. Wait until the traffic has been
  // rising for a while, so that the open requests no longer belong to the calm phase.
  await demo.untilOutput(/The traffic rises.*web: 3 → \d+ replicas/s)
  const [sandbox = ''] = readdirSync(directory)
  const status = await apiRequest(join(directory, sandbox, 'balancer/a.sock'), 'GET /v1/status')
  const master = identifyProcess(status.balancer?.haproxy.pid ?? 0) as ProcessIdentity
  for (const worker of listWorkerPids(master)) process.kill(worker, 'SIGKILL')
  expect(await demo.exited).toBe(1)
  expect(demo.output).toMatch(
    /^lost: \d\d:\d\d:\d\d\.\d+ \S+ \w+-\d+ in "rising traffic": .+ after \d+ ms/m,
  )
  expect(demo.output).toMatch(/^failed: \d+ requests? w\w+ lost/m)
})

test("the demo fails if a host dies that the demo didn't kill", async () => {
  const { demo, directory } = startDemo()
  await demo.untilOutput('Sending')
  const [sandbox = ''] = readdirSync(directory)
  const { pid } = await apiRequest(join(directory, sandbox, 'host-1/a.sock'), 'GET /v1/status')
  process.kill(pid, 'SIGKILL')
  expect(await demo.exited).toBe(1)
  expect(demo.output).toMatch(/^failed: /m)
})

/**
 * Starts the demo with its own temporary directory. The directory's name in `TMPDIR` also identifies
 * the demo's processes.
 */
function startDemo({ inTerminal = false } = {}) {
  const directory = mkdtempSync(join(tmpdir(), 'd-'))
  const command = [process.execPath, MUSTER, 'demo']
  const withTerminal = [
    'script',
    '--quiet',
    '--return',
    '--command',
    `echo PID $$; exec ${command.join(' ')}`,
    '/dev/null',
  ]
  const demo = new TestProcess(inTerminal ? withTerminal : command, {
    TMPDIR: directory,
    SHELL: '/bin/sh',
  })
  onTestFinished(async () => {
    await demo.killAndWait('SIGINT')
    rmSync(directory, { recursive: true, force: true })
  })
  const leftovers = () => [...readdirSync(directory), ...findProcessesWithEnv('TMPDIR', directory)]
  return { demo, directory, leftovers }
}
