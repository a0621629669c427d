import { expect, test } from 'vitest'
import { type Log, silentLog, systemClock } from '../../../base/tools/index.ts'
import { asText, decodeMsgpack } from '../../../base/codec/index.ts'
import type { RpcBackend } from './backend.ts'
import { RpcDispatcher } from './dispatcher.ts'
import { createLogLineFilter } from './log-line-filter.ts'
import { decodeRecord, type Fields } from './records.ts'

const textField = (fields: Fields, name: string) => asText(fields.get(name))
const stamp = '2026/11/20 09:43:12'

/**
 * Simulates a connection to an agent whose recent log lines are `kept`. While `state.isOpen` is false,
 * the client doesn't read anything.
 */
function connection(kept: readonly string[] = []) {
  const listeners = new Set<(line: string) => void>()
  const lines: string[] = []
  const state = { isOpen: true, warnings: 0 }
  const write = (line: string) => listeners.forEach(listener => listener(line))
  const logs = {
    recent: () => kept,
    onLine: (listener: (line: string) => void) => {
      listeners.add(listener)
      return () => void listeners.delete(listener)
    },
  }
  // As in a real agent, the RPC server's warnings go to the same log that is being monitored.
  const warn: Log['warn'] = (_fields, sentence) => {
    state.warnings++
    write(`${stamp} [WARN] rpc: ${sentence}`)
  }
  const push = (bytes: Uint8Array) => {
    if (!state.isOpen) return false
    const { end } = decodeMsgpack(bytes)
    lines.push(textField(decodeRecord(bytes.subarray(end)), 'Log'))
    return true
  }
  const deps = { clock: systemClock, log: { ...silentLog, warn } }
  const dispatcher = new RpcDispatcher({ logs } as unknown as RpcBackend, deps, push)
  const monitor = async (level: string, seq = 3) => {
    const response = await dispatcher.perform({ seq, command: 'monitor', level })
    response.followUp?.()
    return textField(decodeRecord(response.bytes), 'Error')
  }
  return { dispatcher, monitor, write, lines, state, listeners }
}

test('a monitor receives the recent lines at or above its level, oldest first, followed by new lines', async () => {
  const { monitor, write, lines } = connection([
    `${stamp} [DEBUG] a`,
    `${stamp} [WARN] b`,
    `${stamp} [ERR] c`,
  ])
  expect(await monitor('Warn')).toBe('')
  write(`${stamp} [INFO] d`)
  write(`${stamp} [ERR] e`)
  expect(lines.map(line => line.slice(-1))).toEqual(['b', 'c', 'e'])
})

test('an unknown level and a second monitor are refused, and stop ends a monitor', async () => {
  const { dispatcher, monitor, write, lines, listeners } = connection()
  expect(await monitor('loud')).toBe('Unknown log level: LOUD')
  expect(await monitor('debug')).toBe('')
  expect(await monitor('err', 4)).toBe('Monitor already exists')
  await dispatcher.perform({ seq: 5, command: 'stop', startedSeq: 3 })
  write(`${stamp} [ERR] after`)
  expect([lines, listeners.size]).toEqual([[], 0])
  expect(await monitor('err', 6)).toBe('')
  dispatcher.end()
  expect(listeners.size).toBe(0)
})

test('a slow monitor loses lines, which is logged once when it starts and once when the client reads again', async () => {
  const { monitor, write, lines, state } = connection()
  await monitor('debug')
  state.isOpen = false
  for (let i = 0; i < 1000; i++) write(`${stamp} [INFO] ${i}`)
  expect([lines.length, state.warnings]).toEqual([0, 1])
  state.isOpen = true
  write(`${stamp} [INFO] again`)
  expect(lines.map(line => line.slice(stamp.length + 1))).toEqual([
    '[INFO] again',
    '[WARN] rpc: an RPC client is reading again; some of its records were dropped',
  ])
})

test('a line without a known level passes every filter, and other lines need at least the level of the filter', () => {
  const filter = createLogLineFilter('err') as (line: string) => boolean
  expect(['[NOTICE] x', 'no level', '[unclosed', '[] empty', '[ERR] x'].map(filter)).toEqual(
    Array.from({ length: 5 }, () => true),
  )
  expect(['[WARN] x [ERR]', '[DEBUG] x', '[TRACE] x'].map(filter)).toEqual([false, false, false])
  expect(createLogLineFilter('trace')?.('[DEBUG] x')).toBe(true)
  expect(createLogLineFilter('')).toBeUndefined()
})
