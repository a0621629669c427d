import { expect, test } from 'vitest'
import { parseAccessRecord } from './access-record.ts'

const PARTS = {
  decisions: { table: new Map(), findAnnouncedEndpoints: () => undefined },
  layout: { findMemberInSlot: () => 'web-1', config: { pools: {} } },
} as unknown as Parameters<typeof parseAccessRecord>[1]

function endingOf(status: number, bodyMs: number, upload = '1') {
  const request = `1800000000000 10.0.0.9 POST ${status} 9000 SD web.unsafe slot1 10.0.0.7:3000 "/"`
  return parseAccessRecord(`${request} host=- id=- body=${bodyMs} upload=${upload} grpc=-`, PARTS)
    ?.ending
}

test('a server may close the connection after responding to an upload, but not before responding or during a stream', () => {
  expect([endingOf(200, 5), endingOf(413, 5_000), endingOf(500, 5)]).toEqual(['--', '--', '--'])
  expect([endingOf(-1, -1), endingOf(200, 5_000), endingOf(200, 5, '-')]).toEqual(['SD', 'SD', 'SD'])
})
