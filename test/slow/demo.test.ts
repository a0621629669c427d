/** `muster demo` as a user starts it. */
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { identify, type ProcessIdentity, signalProcess } from '../../src/base/tools/index.ts'
import { send } from '../harness/keys.ts'
import { processesWith } from '../../src/sandbox/drivers/leftovers.ts'
import { MUSTER } from '../harness/programs.ts'
import { TestProcess } from '../harness/test-process.ts'
import { until } from '../harness/wait.ts'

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
    'starts, because \\1 is lost',
    'traffic falls',
    'web: \\d+ → 3 replicas',
    'requests: 0 lost, 0 ran twice',
  ]
  expect(demo.output).toMatch(new RegExp(story.join('.*'), 's'))
  await until(() => leftovers().length === 0)
})

test('Ctrl-C ends the demo and all that it has started', async () => {
  const { demo, leftovers } = startDemo()
  await demo.untilOutput('Sending')
  expect(await demo.end('SIGINT')).toBe(130)
  await until(() => leftovers().length === 0) // the demo's guard ends a moment later
})

test('the demo fails if a host dies that it has not killed', async () => {
  const { demo, directory } = startDemo()
  await demo.untilOutput('Sending')
  const [tier = ''] = readdirSync(directory)
  const pid = Number(readFileSync(join(directory, tier, 'host-1.pid'), 'utf8'))
  signalProcess(identify(pid) as ProcessIdentity, 'SIGKILL')
  expect(await demo.exited).toBe(1)
  expect(demo.output).toMatch(/^failed: /m)
})

/** The demo gets a temporary directory of its own, whose name also marks its processes. */
function startDemo() {
  const directory = mkdtempSync(join(tmpdir(), 'd-'))
  const demo = new TestProcess([process.execPath, MUSTER, 'demo'], { TMPDIR: directory })
  onTestFinished(async () => {
    await demo.end('SIGINT')
    rmSync(directory, { recursive: true, force: true })
  })
  const leftovers = () => [...readdirSync(directory), ...processesWith('TMPDIR', directory)]
  return { demo, directory, leftovers }
}
