import { expect, test } from 'vitest'
import { decodeBase64 } from './base64.ts'
import type { ReceivedResponse } from '../effects.ts'
import { KeyRequests } from './key-requests.ts'
import { decodeSerfMessage, encodeSerfMessage, type KeyResponse } from '../messages.ts'
import type { QueryParams } from '../serf-types.ts'

const KEY = 'AAECAwQFBgcICQoLDA0ODw=='

function said(from: string, response: Partial<KeyResponse>): ReceivedResponse {
  const whole = {
    type: 'keyResponse',
    keys: undefined,
    message: '',
    primaryKey: '',
    result: true,
    ...response,
  } as const
  return { kind: 'response', from, payload: encodeSerfMessage(whole) }
}

/**
 * Simulates a cluster of `members` members that sends the given responses to a key query. In the
 * result, `unread()` returns the number of responses that were not read.
 */
function cluster(members: number, responses: readonly ReceivedResponse[]) {
  const asked: QueryParams[] = []
  let left = responses.length
  const requests = new KeyRequests({
    memberCount: () => members,
    async query(params) {
      asked.push(params)
      return (async function* () {
        for (const response of responses) {
          left--
          yield response
        }
      })()
    },
  })
  return { requests, asked, unread: () => left }
}

test('a change succeeds if every member reports success, and its query carries the decoded key', async () => {
  const { requests, asked } = cluster(2, [said('a', {}), said('b', {})])
  const responses = await requests.send('install', KEY)
  expect(responses).toMatchObject({ error: '', keys: {}, errors: 0, nodes: 2, responses: 2 })
  expect(asked[0]?.name).toBe('_serf_install-key')
  const request = decodeSerfMessage(asked[0]?.payload as Uint8Array)
  expect(request).toMatchObject({ type: 'keyRequest', key: new Uint8Array(Buffer.from(KEY, 'base64')) })
})

test('the result has the error of each member that refused, or reports missing responses if none refused (Serf 9)', async () => {
  const refusal = { result: false, message: 'Removing the primary key is not allowed' }
  const some = await cluster(3, [said('a', {}), said('b', refusal)]).requests.send('remove', KEY)
  expect([some.error, some.errors, some.responses]).toEqual(['1/3 nodes reported failure', 1, 2])
  expect(some.messages).toEqual({ b: 'Removing the primary key is not allowed' })
  const few = await cluster(3, [said('a', {})]).requests.send('use', KEY)
  expect(few.error).toBe('1/3 nodes reported success')
})

test('listing keys counts the members that have each key, and a success with a message is not a failure', async () => {
  const other = 'AAAAAAAAAAAAAAAAAAAAAA=='
  const responses = await cluster(2, [
    said('a', { keys: [KEY], primaryKey: KEY }),
    said('b', { keys: [KEY, other], primaryKey: other, message: 'truncated' }),
  ]).requests.send('list')
  expect(responses.error).toBe('')
  expect(responses.keys).toEqual({ [KEY]: 2, [other]: 1 })
  expect(responses.messages).toEqual({ b: 'truncated' })
})

test('malformed responses count as failures, and acknowledgments are not counted', async () => {
  const none = (from: string, ...bytes: number[]): ReceivedResponse => ({
    kind: 'response',
    from,
    payload: Uint8Array.from(bytes),
  })
  const ack: ReceivedResponse = { kind: 'ack', from: 'd', payload: new Uint8Array(0) }
  const responses = await cluster(3, [
    ack,
    none('a', 7, 0x80),
    none('b'),
    none('c', 8, 0xc1),
  ]).requests.send('list')
  expect([responses.error, responses.responses]).toEqual(['3/3 nodes reported failure', 3])
  expect(responses.messages).toEqual({
    a: 'the response is not a key response: [7 128]',
    b: 'the response is not a key response: []',
    c: 'the response is unreadable: [8 193]',
  })
})

test('a key query finishes as soon as all members have responded, without waiting for its deadline', async () => {
  const { requests, unread } = cluster(1, [said('a', {}), said('late', {})])
  expect(await requests.send('install', KEY)).toMatchObject({ responses: 1 })
  expect(unread()).toBe(1)
})

test('key changes run one after the other, even if one of them has an invalid key', async () => {
  const order: string[] = []
  const requests = new KeyRequests({
    memberCount: () => 1,
    async query({ name }) {
      order.push(`${name} asked`)
      return (async function* () {
        yield said('a', {})
        await Promise.resolve()
        order.push(`${name} done`)
      })()
    },
  })
  const results = await Promise.all([
    requests.send('install', KEY),
    requests.send('install', 'not base64!'),
    requests.send('use', KEY),
  ])
  expect(order[0]).toBe('_serf_install-key asked')
  expect(order.filter(line => line.endsWith('asked'))).toEqual([
    '_serf_install-key asked',
    '_serf_use-key asked',
  ])
  expect(results.map(({ error }) => error)).toEqual(['', 'illegal base64 data at input byte 3', ''])
})

test('if the query cannot be sent, the result contains the error', async () => {
  const requests = new KeyRequests({
    memberCount: () => 3,
    query: () => Promise.reject(new Error('query exceeds limit of 1024 bytes')),
  })
  expect(await requests.send('list')).toMatchObject({
    error: 'query exceeds limit of 1024 bytes',
    nodes: 0,
    errors: 0,
  })
})

test('base64 is decoded as in Go, and errors report the same byte offset', () => {
  expect(decodeBase64(KEY)).toEqual(Buffer.from(KEY, 'base64'))
  expect(decodeBase64('')).toHaveLength(0)
  expect(decodeBase64('QU\nJD\r\n')).toEqual(Buffer.from('ABC'))
  // These are the offsets that the real `serf keys -install` (0.9.4) prints for the same strings.
  for (const [text, at] of [
    ['abc', 0],
    ['abcde', 4],
    ['a*==', 1],
    ['a===', 1],
    ['ab=', 3],
    ['ab=c', 2],
    ['ab==c', 4],
    ['abc=d', 4],
    ['abcd=', 4],
    ['äbcd', 0],
  ] as const)
    expect(() => decodeBase64(text), text).toThrow(`illegal base64 data at input byte ${at}`)
})
