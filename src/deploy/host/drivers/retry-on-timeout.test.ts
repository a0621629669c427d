import { expect, test } from 'vitest'
import { AgentUnreachableError, LateResponseError } from '../../../cluster/api/errors.ts'
import { retryOnAgentTimeout } from './retry-on-timeout.ts'

test.for([
  ['a slow response does not abort a restore (V30)', new LateResponseError(), 2, 'answered'],
  [
    'an agent that never responds in time aborts a restore',
    new LateResponseError(),
    99,
    'did not answer in time',
  ],
  ['an agent that is down aborts a restore', new Error('ECONNREFUSED'), 1, 'no agent is responding'],
] as const)('%s', async ([, cause, failures, result]) => {
  let attempts = 0
  const ask = async () => {
    if (attempts++ < failures) throw new AgentUnreachableError('socket', { cause })
    return 'answered'
  }
  expect(await retryOnAgentTimeout(ask).catch(String)).toContain(result)
})
