import { expect, test } from 'vitest'
import { parseAccessRecord } from '../../balancer/haproxy/access-record.ts'
import { findStoredPart, formatAccessLine } from './logs.ts'

const ID = '9e4d27a0-c3b8-41f6'
const NAMES = ['web-2', 'cart:3000']

test.each([
  `1767225600000 ::1 GET 200 12 -- web slot1 10.0.0.2:3000 "/cart/7" host=%5B%3A%3A1%5D id=${ID} body=0 upload=- limited=- grpc=14`,
  '1767225600000 10.0.0.9 POST 502 3 LH web.unsafe slot1 10.0.0.2:3000 "/pay" host=shop.example id=-',
  '1767225600000 10.0.0.9 POST 504 3 LH web slot1 10.0.0.2:3000 "/"',
  '1767225600000 10.0.0.9 OPTIONS -1 0 CR web <NOSRV> -:- ""',
])('a search for any part of a shown request never skips its stored line: %s', stored => {
  for (const name of NAMES) {
    const decisions = { table: { get: () => ({ wanted: { name } }) }, findAnnouncedEndpoints() {} }
    const record = parseAccessRecord(stored, { decisions, layout: { config: { pools: {} } } } as never)
    const shown = formatAccessLine(record as NonNullable<typeof record>)
    for (let begin = 0; begin < shown.length; begin++)
      for (let end = begin + 1; end <= shown.length; end++)
        expect(stored).toContain(findStoredPart(shown.slice(begin, end), NAMES) ?? '')
  }
})

test.each([
  [ID, ID],
  ['GET /search 500', 'search'],
  ['web/web-2', undefined],
])('a search of the access log for "%s" scans for %s', (grep, part) => {
  expect(findStoredPart(grep, NAMES)).toBe(part)
})
