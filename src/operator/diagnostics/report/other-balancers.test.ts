import { expect, test } from 'vitest'
import { systemClock } from '../../../base/tools/index.ts'
import { askForSummary } from './other-balancers.ts'

const askSilent = (members: readonly object[], hasKey = true) =>
  askForSummary({
    serf: { members: () => members } as never,
    peers: {
      canAsk: () => hasKey,
      askEach: async () => ({ responses: new Map(), failures: new Map() }),
    },
    clock: systemClock,
  }).then(({ summary }) => summary)

test('a server says that it does not know the status, if its balancers do not answer or it lacks the key', async () => {
  const balancer = { name: 'lb-1', status: 'alive', tags: { role: 'balancer' } }
  expect(await askSilent([balancer])).toMatchObject({ status: 'unknown' })
  expect((await askSilent([balancer], false))?.headline).toContain('cluster key')
  expect((await askSilent([{ ...balancer, status: 'left' }]))?.headline).toContain('hears no balancer')
  expect(await askSilent([])).toBeUndefined()
})
