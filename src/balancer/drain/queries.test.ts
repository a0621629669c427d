import { expect, test } from 'vitest'
import { POOL_CALL, SERVICE_CALL } from './queries.ts'

test("a request whose address or pool could inject a command into HAProxy's socket is refused", () => {
  const accepts = (change: object) =>
    POOL_CALL.request.safeParse({ ip: 'fd00::7', port: 80, phase: 'close', pool: 'web', ...change })
      .success
  expect(accepts({})).toBe(true)
  const changes = [
    { ip: '10.0.0.7\nshutdown' },
    { ip: 'fe80::1%a;b' },
    { port: 1e6 },
    { pool: 'a b' },
    { phase: 'now' },
  ]
  expect(changes.filter(accepts)).toEqual([])
})

test('an invalid response from a load balancer counts as one open request', () => {
  for (const json of [undefined, 0, {}, { sessions: -1, hasStickyClients: false }])
    expect(SERVICE_CALL.response.parse(json)).toEqual({ sessions: 1, hasStickyClients: false })
})
