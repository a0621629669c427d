import { expect, test } from 'vitest'
import { silenceText } from './run.ts'

test('a site that gives no response has kept COMMAND from being started, where there is one', () => {
  expect(silenceText('http://lb/', 'ECONNREFUSED', ['./deploy.sh'])).toContain(
    'COMMAND was not started',
  )
  expect(silenceText('http://lb/', 'ECONNREFUSED', undefined)).toBe(
    'http://lb/ did not return a good response (ECONNREFUSED); nothing was proved',
  )
})
