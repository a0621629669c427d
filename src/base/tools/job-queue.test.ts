import { expect, test } from 'vitest'
import { JobQueue } from './index.ts'

test('a queue runs its jobs in order and within its concurrency limit, even after a job fails', async () => {
  const queue = new JobQueue(2)
  const log: string[] = []
  const ends: (() => void)[] = []
  const job = (name: string) => () => {
    log.push(name)
    return new Promise<void>((end, fail) => ends.push(name === 'a' ? () => fail(new Error(name)) : end))
  }
  const results = ['a', 'b', 'c', 'd'].map(name => queue.run(job(name)).catch(String))
  expect(log).toEqual(['a', 'b'])
  ends[0]?.()
  expect(await results[0]).toBe('Error: a')
  expect(log).toEqual(['a', 'b', 'c'])
  for (let next = 1; next < 4; next++) {
    ends[next]?.()
    await results[next]
  }
  expect(log).toEqual(['a', 'b', 'c', 'd'])
})
