/** `muster prove scale`: hosts in network namespaces keep the number of replicas under load. */
import { readdirSync } from 'node:fs'
import { expect, test } from 'vitest'
import { processesWith } from '../../../src/sandbox/drivers/leftovers.ts'
import { MUSTER } from '../../harness/programs.ts'
import { TestProcess } from '../../harness/test-process.ts'
import { Tier } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

/** @param tier has the directory for temporary files, and ends the command with the test */
function proveScale(tier: Tier, ...args: string[]): TestProcess {
  return tier.spawn([process.execPath, MUSTER, 'prove', 'scale', ...args], { TMPDIR: tier.directory })
}

test('a host that loses power is replaced, and a drain never leaves too few replicas', async () => {
  await using tier = Tier.ofAgents()
  const run = proveScale(tier, '--quick', '--replicas', '3', '--rate', '5')
  expect(await run.exited, run.output).toBe(0)
  expect(run.output).toMatch(/^1 host-1 loses power: .* 3 again after .* Exactly 3 /m)
  expect(run.output).toMatch(/^2 muster drain host-2: .* 0 on host-2, 3 on host-3$/m)
  expect(run.output).toMatch(/^proved: \d+ requests, 0 lost, 0 doubled/m)
})

test('a hung replica, an overload and a killed agent lose only the requests on that replica', {
  tags: 'slow',
}, async () => {
  await using tier = Tier.ofAgents()
  const run = proveScale(tier, '--hosts', '2', '--acts', 'hang,overload,agent', '--rate', '5')
  expect(await run.exited, run.output).toBe(0)
  expect(run.output).toMatch(/^1 a replica on host-1 hangs: .* 3 again after .* Exactly 3 /m)
  expect(run.output).toMatch(/^2 the pool is overloaded: .* Exactly 3 /m)
  expect(run.output).toMatch(/^3 kill -9 the agent of lb: .* Exactly 3 /m)
  expect(run.output).toMatch(/^proved: \d+ requests, \d+ lost on the hung replica, 0 lost elsewhere/m)
})

test.for([
  '--hosts 3 --acts freeze,split,shutdown',
  '--hosts 2 --containers --acts power-loss,drain',
  '--hosts 2 --hosts-balance --acts power-loss,shutdown',
])(
  'with %s, each act ends with exactly N replicas, and loses no request',
  { tags: 'slow' },
  async form => {
    await using tier = Tier.ofAgents()
    const run = proveScale(tier, ...form.split(' '))
    expect(await run.exited, run.output).toBe(0)
  },
)

test('Ctrl-C ends all hosts, also a frozen one, and leaves no file', { tags: 'slow' }, async () => {
  await using tier = Tier.ofAgents()
  const processes = () => processesWith('TMPDIR', tier.directory)
  const run = proveScale(tier, '--hosts', '2', '--acts', 'freeze', '--rate', '5', '--timeout', '5s')
  await run.untilOutput(/ 1 host-1 freezes$/m)
  expect(processes().length).toBeGreaterThan(5)
  expect(await run.end('SIGINT'), run.output).toBe(130)
  expect(run.output).toMatch(/^total /m)
  expect(readdirSync(tier.directory)).toEqual([])
  await eventually(processes, left => left.length === 0)
})
