import { expect, test } from 'vitest'
import { silentLog } from '../../base/tools/index.ts'
import type { ApiBackend } from './endpoints.ts'
import { respond } from './respond.ts'
import { findRoute } from './route.ts'
import { ROUTES } from './routes.ts'

/**
 * Returns the parsed request as the handler receives it, or the error response if the request is
 * invalid.
 */
async function read(method: string, url: string): Promise<unknown> {
  const [path = '', search] = url.split('?')
  const endpoint = `${method} ${path}`
  const handlers = { [endpoint]: (request: object) => request }
  const request = { method, path, query: new URLSearchParams(search), readBody: async () => ({}) }
  const route = findRoute(ROUTES, endpoint) ?? expect.unreachable()
  return (await respond(route, request, { node: 'lb', handlers } as unknown as ApiBackend, silentLog))
    .body
}

const history = (query: string) => read('GET', `/v1/history?${query}`)

test('times can be milliseconds or ISO 8601, and omitted parameters stay undefined', async () => {
  expect(await history('')).toEqual({})
  expect(await history('what=&since=&kind=')).toEqual({})
  expect(await history('at=1763726587000')).toEqual({ at: 1763726587000 })
  expect(await history('since=2026-11-21T12:03:07Z&until=2026-11-21T13:03:07.5%2B01:00')).toEqual({
    since: Date.UTC(2026, 10, 21, 12, 3, 7),
    until: Date.UTC(2026, 10, 21, 12, 3, 7, 500),
  })
  expect(await history('kind=member,guard&what=web-2&limit=5&after=7&before=9')).toEqual({
    kind: ['member', 'guard'],
    what: 'web-2',
    limit: 5,
    after: 7,
    before: 9,
  })
})

test('an invalid parameter is refused with an error that names it', async () => {
  const refusals: [string, RegExp][] = [
    ['at=noon', /^at: "noon" is not a time/],
    ['since=2026-11-21', /^since: .* is not a time/],
    ['kind=snapshot', /^kind: "snapshot" is not one of member, service/],
    ['limit=0', /^limit: 0 is not between 1 and 1000/],
    ['limit=1001', /not between 1 and 1000/],
    ['after=-1', /^after: "-1" is not a whole number/],
    ['before=99999999999999999', /not a whole number/],
    [`what=${'x'.repeat(257)}`, /^what: must have at most 256/],
  ]
  for (const [query, sentence] of refusals)
    expect(await history(query), query).toEqual({ error: expect.stringMatching(sentence) })
})

test('a request is refused if a required parameter is missing or empty', async () => {
  for (const query of ['', 'server='])
    expect(await read('POST', `/v1/drain?${query}`)).toEqual({
      error: 'server: the parameter is missing',
    })
  expect(await read('POST', '/v1/keys?user=anna')).toEqual({
    error: 'role: must be one of operator, viewer, metrics, traefik',
  })
})

test('a flag with an unknown value is refused, so that an intended dry run never applies a change', async () => {
  for (const value of ['1', 'true'])
    expect(await read('POST', `/v1/apply?dry-run=${value}`)).toEqual({ 'dry-run': true })
  for (const value of ['yes', ''])
    expect(await read('POST', `/v1/apply?dry-run=${value}`)).toEqual({
      error: 'dry-run: must be 1 or 0',
    })
})

test('a long wait is capped, and the first value of a repeated parameter is used', async () => {
  expect(await read('GET', '/v1/logs?wait=60000&service=web&service=db')).toEqual({
    wait: 5_000,
    service: 'web',
  })
})

test('the user name for a key is reduced to one short line', async () => {
  expect(await read('DELETE', `/v1/keys?which=all&user=a%0A${'b'.repeat(99)}`)).toEqual({
    which: 'all',
    user: `a${'b'.repeat(63)}`,
  })
})
