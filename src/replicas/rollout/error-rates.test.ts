import { expect, test } from 'vitest'
import type { AccessRecord } from '../../balancer/haproxy/index.ts'
import { ErrorRates, describeErrors } from './error-rates.ts'
import { aggregateVisits } from './visits.ts'

/**
 * Returns ten requests from each client.
 * @param page the method and path, such as `GET /`
 */
function visits(clients: readonly string[], page: string, status: number) {
  const [method, path] = page.split(' ')
  const request = { pool: 'web', address: 'a:1', method, path, status }
  return aggregateVisits(
    clients.flatMap(client => Array<AccessRecord>(10).fill({ ...request, client } as never)),
  )
}

function ratesOf(all: Partial<Record<'before' | 'old' | 'new', ReturnType<typeof visits>[]>>) {
  const rates = new ErrorRates()
  for (const version of ['before', 'old', 'new'] as const)
    for (const visit of all[version]?.flat() ?? []) rates.add(version, visit)
  return rates
}

const crowd = (count: number) => Array.from({ length: count }, (_, index) => `10.0.0.${index}`)
const flood = (client: string, status: number) =>
  Array.from({ length: 500 }, (_, index) => visits([client], `POST /page-${index}`, status))
const worked = (page: string) => visits(['10.1.1.1'], page, 200)

test('errors for several client addresses mark a release as bad, and the message contains no secrets', () => {
  const { state, errors } = ratesOf({
    before: [worked('POST /pay/4712/__')],
    new: [visits(crowd(3), 'POST /pay/4711/\u001b"?key=1', 502)],
  }).evaluateRelease()
  expect(state).toBe('bad')
  expect(describeErrors(errors)).toBe('30 errors for 3 client addresses: POST /pay/*/__ (502)')
})

test('a single client cannot mark a release as bad, even with a whole IPv6 network', () => {
  const network = ['2001:db8::1', '2001:db8:0:1::2', '2001:db8:0:ffff::3']
  expect(ratesOf({ new: flood('10.9.9.9', 500) }).evaluateRelease().state).toBe('good')
  expect(
    ratesOf({ before: [worked('POST /')], new: [visits(network, 'POST /', 500)] }).evaluateRelease()
      .state,
  ).toBe('good')
})

test('a single client cannot hide a bad release by causing errors on the old servers or by flooding the new ones', () => {
  const old = [worked('POST /pay'), visits(['10.9.9.9'], 'POST /pay', 500), ...flood('10.9.9.9', 500)]
  const fresh = [visits(crowd(3), 'POST /pay', 500), ...flood('10.9.9.9', 200)]
  expect(ratesOf({ before: old, old, new: fresh }).evaluateRelease().state).toBe('bad')
})

test('a page that fails in both releases is ignored, and does not hide errors on other pages', () => {
  const broken = visits(crowd(9), 'GET /icon', 500)
  const pay = visits(crowd(3), 'POST /pay', 500)
  expect(ratesOf({ before: [broken], new: [broken] }).evaluateRelease().state).toBe('good')
  expect(
    ratesOf({ before: [broken, worked('POST /pay')], new: [broken, pay] }).evaluateRelease(),
  ).toMatchObject({
    state: 'bad',
    errors: { length: 3 },
  })
})

test("a page is ignored if an old server also fails Muster's request for it, unless it used to work for clients", () => {
  const failed = visits(crowd(3), 'GET /search', 500)
  const stateAfter = (before: ReturnType<typeof visits>) => {
    const rates = ratesOf({ before: [before], new: [failed] })
    for (const visit of failed) rates.markBrokenOnOldServer(visit)
    return rates.evaluateRelease().state
  }
  expect([stateAfter([]), stateAfter(visits(crowd(2), 'GET /search', 200))]).toEqual(['good', 'bad'])
})

test('an outage that affects both releases on different pages is ignored', () => {
  const outage = (name: string) =>
    crowd(9).map(client => visits([client], `GET /${name}${client}`, 500))
  expect(ratesOf({ old: outage('a'), new: outage('b') }).evaluateRelease().state).toBe('good')
})

test('errors for only a few out of many clients are ignored', () => {
  const fresh = [visits(crowd(100), 'GET /', 200), visits(crowd(3), 'GET /odd', 500)]
  expect(ratesOf({ before: [worked('GET /odd')], new: fresh }).evaluateRelease().state).toBe('good')
})

test.each([
  [3, 500, 'POST /pay', 'bad'],
  [3, 500, 'GET /', 'doubtful'],
  [5, 500, 'GET /', 'bad'],
  [5, 501, 'POST /pay', 'good'],
])(
  'if %i addresses get %i for POST /pay, and %s worked before, the release is %s',
  (count, status, page, state) => {
    const rates = ratesOf({ before: [worked(page)], new: [visits(crowd(count), 'POST /pay', status)] })
    expect(rates.evaluateRelease().state).toBe(state)
  },
)
