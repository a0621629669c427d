import { existsSync } from 'node:fs'
import { connect } from 'node:net'
import { expect, test } from 'vitest'
import { RequestLog } from '../../load/index.ts'
import { listenForMarks, sendToProveSocket } from './marks.ts'

test('marks and kills that a command sends are recorded, and invalid messages are rejected with a reason', async () => {
  const ledger = new RequestLog('r')
  const marks = await listenForMarks(ledger)
  await sendToProveSocket(marks.path, ['mark', 'the', 'second act'])
  await sendToProveSocket(marks.path, ['kill-begins', 'web-1'])
  expect(ledger.kills).toBe(1)
  await expect(sendToProveSocket(marks.path, ['kill-ends', 'web-2'])).rejects.toThrow(
    'without a matching',
  )
  await sendToProveSocket(marks.path, ['kill-ends', 'web-1'])
  await expect(sendToProveSocket(marks.path, ['stop'])).rejects.toThrow('"stop" is not one of')
  expect(ledger.stats(0).acts.map(({ name }) => name)).toEqual(['start', 'the second act'])
  await marks[Symbol.asyncDispose]()
  expect(existsSync(marks.path)).toBe(false)
  await expect(sendToProveSocket(marks.path, ['mark', 'x'])).rejects.toThrow()
})

test('the connection is closed if a line never ends', async () => {
  await using marks = await listenForMarks(new RequestLog('r'))
  const socket = connect(marks.path)
  socket.on('error', () => {}) // The server closes the connection while the line is still being sent.
  socket.write('x'.repeat(100_000))
  await new Promise(resolve => socket.once('close', resolve))
})
