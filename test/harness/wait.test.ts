import { expect, test } from 'vitest'
import { TestProcess } from './test-process.ts'
import { Tier } from './tier.ts'
import { BROKEN_MS, eventually, PermanentError } from './wait.ts'

test("waiting for an agent that rejected its configuration fails with the agent's error message", async () => {
  await using tier = await Tier.open()
  const agent = tier.muster('web', 1, { node: { colour: 'red' } })
  const wait = eventually(() => agent.status(), Boolean)
  await expect(wait).rejects.toThrow(PermanentError)
  await expect(wait).rejects.toThrow('colour')
})

test('waiting for output fails once the process has exited', async () => {
  const program = new TestProcess(['echo', 'last words'])
  await expect(program.untilOutput('ready')).rejects.toThrow(PermanentError)
  expect(await program.untilOutput(/last/)).toBe('last words\n')
})

test("a wait that never succeeds fails at its own limit, long before the test's timeout", async ({
  task,
}) => {
  await expect(eventually(() => false, Boolean, 1, 10)).rejects.toThrow('not within 10 ms')
  expect(BROKEN_MS).toBeLessThan(task.timeout / 2)
})
