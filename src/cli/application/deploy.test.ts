import { expect, test } from 'vitest'
import { stopAndClean } from './deploy.ts'

test('a clean start that would restart a database is refused before anything stops', async () => {
  const steps: string[] = []
  const stage = async (_: string, operation: string) => {
    steps.push(operation)
    return { databases: ['shop_db'] }
  }
  const hosts = { members: [{ label: 'a', connection: { stage } }] }
  const next = { bring: async () => [], releaseOf: () => ({}) }
  const how = { isBack: false, mayRestart: () => false, onStop: () => steps.push('stop') }
  const work = { application: { name: 'shop' }, terminal: { say: () => undefined } }
  await expect(
    stopAndClean(hosts as never, {} as never, next as never, how as never, work as never),
  ).rejects.toThrow(/restarts or stops db, .* --restart db$/)
  expect(steps).toEqual(['store'])
})
