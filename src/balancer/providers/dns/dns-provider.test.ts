import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { test } from 'vitest'
import { untilListed, untilUnknown } from '../../../../test/support/follow-provider.ts'
import { Scope, systemClock, systemRandom } from '../../../base/tools/index.ts'
import type { PoolContext } from '../provider.ts'
import { startDnsProvider } from './dns-provider.ts'

const SRV = 33
const QUESTION_NAME = [0xc0, 12]
/**
 * The SRV target, uncompressed. RFC 2782 forbids name compression here, and Node 24's resolver rejects
 * it.
 */
const TARGET = [...Buffer.from('\x03web\x04test\0')]

/**
 * Builds a DNS response with `count` records: ports of one target for an SRV query, and IP addresses
 * otherwise.
 */
function responseTo(query: Buffer, count: number): Buffer {
  const question = query.subarray(12, query.indexOf(0, 12) + 5)
  const type = question.readUInt16BE(question.length - 4)
  const records = Array.from({ length: count }, (_, i) => {
    const data = type === SRV ? [0, 0, 0, 1, 1, i, ...TARGET] : [10, 0, 1, i]
    return [...QUESTION_NAME, 0, type, 0, 1, 0, 0, 0, 0, 0, data.length, ...data]
  })
  const header = [...query.subarray(0, 2), 0x81, 0x80, 0, 1, 0, count, 0, 0, 0, 0]
  return Buffer.from([...header, ...question, ...records.flat()])
}

test('SRV records that would expand to too many servers are rejected instead of being cached', async () => {
  await using scope = new Scope()
  let count = 110
  const server = createSocket('udp4').bind(0, '127.0.0.1')
  scope.defer(() => void server.close())
  server.on('message', (query, { port, address }) =>
    server.send(responseTo(query, count), port, address),
  )
  await once(server, 'listening')
  const context = {
    clock: systemClock,
    random: systemRandom,
    pool: 'web',
    lastServers: [],
    settings: { dns: { address: [`127.0.0.1:${server.address().port}`] } },
  } as unknown as PoolContext
  const from = { name: 'web.test', type: 'SRV', interval: 50, hold: 3_600_000 } as const
  const provider = await startDnsProvider(from, context, scope)
  await untilUnknown(provider, /10000/)
  count = 1
  await untilListed(provider, ['10.0.1.0:256 ready'])
})
