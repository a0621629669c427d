import { expect, test } from 'vitest'
import type { AccessRecord } from '../haproxy/index.ts'
import { toRequestFailure } from './failures.ts'

function failureFor(changes: Partial<AccessRecord>) {
  const request = {
    atMs: 1,
    client: '10.0.0.9',
    method: 'GET',
    path: '/',
    status: 500,
    durationMs: 2_000,
  }
  return toRequestFailure({
    ...request,
    ending: '--',
    pool: 'web',
    server: 'web-1',
    isSuspect: false,
    isStalledUpload: false,
    isUncountedTimeout: false,
    ...changes,
  })
}

test.each([
  ['/orders/17/items', '/orders/*/items'],
  ['/api/v2/health', '/api/v2/health'],
  ['/reset/6fa459ea-ee8a-3ca4-894e-db77e160355e', '/reset/*'],
  ['/share/QmFzZVNpeHRyRmdVyVGbtlbkFiYw', '/share/*'],
  ['/users/ann%40example.org', '/users/*'],
  ['/cart;jsessionid=abc', '/cart'],
  ['/$(reboot)/<b>', '/__reboot_/_b_'],
  ['/a'.repeat(2_000), '/a'.repeat(40)],
])('the path %.50s is shown as %.50s', (path, shown) => {
  expect(failureFor({ path })?.path).toBe(shown)
})

test('each failed request is classified by cause, and an unknown termination state also counts as a failure', () => {
  expect(failureFor({ status: 503, ending: 'SC', server: undefined })?.code).toBe('no-server')
  expect(failureFor({ status: 504, ending: 'sH' })?.code).toBe('timed-out')
  expect(failureFor({ status: 200, ending: 'SD' })?.code).toBe('broken-off')
  expect(failureFor({ status: 400, ending: 'CH' })).toMatchObject({
    code: 'given-up',
    status: undefined,
  })
  expect(failureFor({ status: 500, ending: 'IH' })?.code).toBe('other')
  expect(failureFor({ status: 404 })).toBeUndefined()
  expect(failureFor({ status: 400, ending: 'CH', durationMs: 100 })).toBeUndefined()
})
