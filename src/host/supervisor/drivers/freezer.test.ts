/**
 * Freezes real processes.
 * @module-tag system
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { expect, onTestFinished, test } from 'vitest'
import { until } from '../../../../test/harness/wait.ts'
import { folderWith } from '../../../../test/support/folder-with.ts'
import { startWriter } from '../../../../test/support/live-files.ts'
import { wasRecentlyFrozen, withFrozen } from './freezer.ts'

async function startIdleProcess() {
  const root = folderWith({})
  return { root, ...(await startWriter(root, root, 'print(); input()')) }
}

test('a freeze that takes too long ends by itself, and fails', async () => {
  const { targets, isFrozen } = await startIdleProcess()
  const waitForAbort = (signal: AbortSignal) =>
    signal.aborted ? Promise.resolve() : once(signal, 'abort')
  await expect(withFrozen(targets, waitForAbort, 300)).rejects.toThrow(/took more than 0.3 seconds$/)
  expect(isFrozen()).toBe(false)
})

test('a service resumes if the agent is killed during a freeze', async () => {
  const { targets, isFrozen } = await startIdleProcess()
  const program = `import { withFrozen } from '${import.meta.dirname}/freezer.ts'
    await withFrozen(${JSON.stringify(targets)}, () => new Promise(() => console.log()), 3_600_000)`
  const agent = spawn(process.execPath, ['--import=tsx', '--input-type=module'])
  onTestFinished(() => void agent.kill('SIGKILL'))
  agent.stdin.end(program)
  await once(agent.stdout, 'data')
  expect(isFrozen()).toBe(true)
  agent.kill('SIGKILL')
  await until(() => !isFrozen())
})

test('a freeze excuses a service for a minute', async () => {
  const { root, freeze } = await startIdleProcess()
  expect(wasRecentlyFrozen(root, Date.now())).toBe(false)
  await freeze(async () => undefined)
  expect([0, 61_000].map(ms => wasRecentlyFrozen(root, Date.now() + ms))).toEqual([true, false])
})
