import { expect, test } from 'vitest'
import { describeNoGoodResponse } from './run.ts'

test("if the site doesn't respond, the error says that COMMAND was not started, but only if one was given", () => {
  expect(describeNoGoodResponse('http://lb/', 'ECONNREFUSED', ['./deploy.sh'])).toContain(
    'COMMAND was not started',
  )
  expect(describeNoGoodResponse('http://lb/', 'ECONNREFUSED', undefined)).toBe(
    'http://lb/ did not return a good response (ECONNREFUSED); nothing was proved',
  )
})
