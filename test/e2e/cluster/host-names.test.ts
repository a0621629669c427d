/** In a container, a member's name is its host name followed by the start of the container's ID. */
import { expect, test } from 'vitest'
import { Tier, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

test("commands accept a container's host name, even after the container was replaced", async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer()
  const muster = (...args: string[]) => tier.ask(balancer, ...args)
  tier.backend('web-d4a4', 2)
  const first = tier.backend('s3-0a1b', 3)
  await untilReady(balancer, ['s3-0a1b', 'web-d4a4'])
  await tier.signal('s3-0a1b', 'TERM')
  await first.process.exited
  const second = tier.backend('s3-e8ec', 4)
  await untilReady(balancer, ['s3-e8ec', 'web-d4a4'])
  const port = (await second.status()).services[0]?.port
  const json = async (...args: string[]): Promise<unknown> =>
    JSON.parse(await muster(...args, '-o', 'json'))

  expect(await json('why', 's3')).toMatchObject({ what: 's3-e8ec' })
  // This must resolve to the pool, not to the member web-d4a4.
  expect(await json('why', 'web')).toMatchObject({ what: 'web' })
  expect(await muster('history', 's3')).toContain('s3-e8ec')
  expect(await muster('logs', `s3:${port}`)).toContain('listening')
  expect(await json('query', 'ping', '--node', 's3', '--timeout', '2s')).toMatchObject({
    reached: ['s3-e8ec'],
  })
  await muster('restart', 'web', '--on', 's3')
  expect(await json('drain', 's3')).toMatchObject({ server: 's3-e8ec', done: true })
  await muster('drain', '--undo', 's3')

  await tier.signal('s3-e8ec', 'KILL')
  await eventually(
    () => muster('members'),
    members => /s3-e8ec .*failed/.test(members),
  )
  expect(await json('force-leave', 's3')).toMatchObject({ node: 's3-e8ec', was: 'failed' })
  await expect(muster('history', 's3')).rejects.toThrow(/s3-0a1b \(left\) and s3-e8ec \(left\)/)
})
