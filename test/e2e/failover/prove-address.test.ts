/** `muster prove address`: balancers in network namespaces share an address, while they are maintained or fail. */
// @module-tag slow
import { readdirSync } from 'node:fs'
import { expect, test } from 'vitest'
import { MUSTER } from '../../harness/programs.ts'
import type { TestProcess } from '../../harness/test-process.ts'
import { Tier } from '../../harness/tier.ts'
import { until } from '../../harness/wait.ts'

/** @param tier has the directory for temporary files, and ends the command with the test */
function proveAddress(tier: Tier, ...args: string[]): TestProcess {
  return tier.spawn([process.execPath, MUSTER, 'prove', 'address', ...args], { TMPDIR: tier.directory })
}

test('each balancer is drained, stopped and started again, and no connection breaks', {
  tags: 'slow',
}, async () => {
  await using tier = Tier.ofAgents()
  const run = proveAddress(tier, '--rounds', '1')
  expect(await run.exited, run.output).toBe(0)
  expect(run.output).toMatch(/^long downloads: \d+, [1-9]\d* of them open during a move, 0 broken$/m)
  expect(run.output).toMatch(/WebSockets that outlived the limit of 10 s: 1$/m)
})

test('each kind of fault causes no needless move, and leaves one active balancer', {
  tags: 'slow',
}, async () => {
  await using tier = Tier.ofAgents()
  const run = proveAddress(tier, '--faults', '--times', '1')
  expect(await run.exited, run.output).toBe(0)
  expect(run.output).toMatch(/^proved: 10 faults with seed \d+/m)
})

test('Ctrl-C ends all hosts, and leaves no file', async () => {
  await using tier = Tier.ofAgents()
  const run = proveAddress(tier)
  await until(() => /^1 muster /m.test(run.output), 'the first act has ended')
  expect(await run.end('SIGINT'), run.output).toBe(130)
  expect(run.output).toMatch(/^total /m)
  expect(readdirSync(tier.directory)).toEqual([])
})
