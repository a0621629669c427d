import { expect, test } from 'vitest'
import { TestProcess } from './test-process.ts'
import { Tier } from './tier.ts'
import { eventually, PermanentError } from './wait.ts'

test('a wait for an agent that has refused its file fails with the words of that agent', async () => {
  await using tier = await Tier.open()
  const agent = tier.muster('web', 1, { node: { colour: 'red' } })
  const wait = eventually(() => agent.status(), Boolean)
  await expect(wait).rejects.toThrow(PermanentError)
  await expect(wait).rejects.toThrow('colour')
})

test('a wait for output ends with the process', async () => {
  const program = new TestProcess(['echo', 'last words'])
  await expect(program.untilOutput('ready')).rejects.toThrow(PermanentError)
  expect(await program.untilOutput(/last/)).toBe('last words\n')
})
