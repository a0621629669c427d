import { expect, test } from 'vitest'
import { silenceText } from './run.ts'

test("if the site doesn't respond, the error says that COMMAND was not started, but only if one was given", () => {
  expect(silenceText('http://lb/', 'ECONNREFUSED', ['./deploy.sh'])).toContain(
    'COMMAND was not started',
  )
  expect(silenceText('http://lb/', 'ECONNREFUSED', undefined)).toBe(
    'http://lb/ did not return a good response (ECONNREFUSED); nothing was proved',
  )
})
