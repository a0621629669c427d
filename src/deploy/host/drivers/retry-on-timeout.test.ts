import { expect, test } from 'vitest'
import { AgentUnreachableError, LateResponseError } from '../../../cluster/api/errors.ts'
import { retryOnAgentTimeout } from './retry-on-timeout.ts'

test.for([
  ['a slow response does not end a restore (V30)', new LateResponseError(), 2, 'answered'],
  ['an agent that never answers in time does', new LateResponseError(), 99, 'did not answer in time'],
  ['so does an agent that is gone', new Error('ECONNREFUSED'), 1, 'no agent is responding'],
] as const)('%s', async ([, cause, failures, result]) => {
  let attempts = 0
  const ask = async () => {
    if (attempts++ < failures) throw new AgentUnreachableError('socket', { cause })
    return 'answered'
  }
  expect(await retryOnAgentTimeout(ask).catch(String)).toContain(result)
})
