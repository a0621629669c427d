import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { RelpError, RelpSession } from './relp.ts'

const confirm = (number: number) => `${number} rsp 6 200 OK\n`

test('a batch is confirmed only once all responses have arrived, in any order and however they are split', async () => {
  const orders = fc.shuffledSubarray([1, 2, 3, 4, 5], { minLength: 5 })
  await fc.assert(
    fc.property(orders, fc.integer({ min: 1, max: 40 }), (order, size) => {
      const session = new RelpSession()
      expect(session.send(['é', 'b', 'c', 'd', 'e'])).toMatch(/^1 syslog 2 é\n2 syslog 1 b\n/)
      const responses = Buffer.from(order.map(confirm).join(''))
      for (let start = 0; start < responses.length; start += size) {
        expect(session.isConfirmed).toBe(false)
        session.receive(responses.subarray(start, start + size))
      }
      expect(session.isConfirmed).toBe(true)
    }),
  )
})

test('at most 1,024 messages can be waiting for a response', () => {
  const session = new RelpSession()
  expect(session.send(Array(2_000).fill('x')).match(/syslog/g)).toHaveLength(1_024)
  expect(session.receive(Buffer.from(confirm(1)))).toBe('1025 syslog 1 x\n')
})

test.each([
  ['1 rsp 13 500 disk full\n', 'responded "500 disk full"'],
  ['1 rsp 0\n', 'responded without a status'],
  ['0 serverclose 0\n', 'closed the connection'],
  [confirm(1) + confirm(1), 'acknowledged a message that was never sent'],
  ['1 rsp 999999999 ', 'sent a response of 999999999 bytes'],
  ['1'.repeat(100), 'is not RELP'],
  ['HTTP/1.1 400 Bad Request\r\n', 'is not RELP: "HTTP/1.1 400 Bad Request.."'],
])('the response %j ends the session', (response, problem) => {
  const session = new RelpSession()
  session.send(['a', 'b'])
  const receive = () => session.receive(Buffer.from(response))
  expect(receive).toThrow(
    expect.toSatisfy(error => error instanceof RelpError && error.message.includes(problem)),
  )
})
