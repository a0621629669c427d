import { expect, test } from 'vitest'
import { VirtualClock } from '../../../test/simulator/index.ts'
import { seededRandom } from '../../base/tools/index.ts'
import { type CopyAttempt, copyLog } from './copy-log.ts'
import { MemoryLog } from './memory-log.ts'
import type { LogSink } from './sink.ts'

/**
 * Starts copying a log to a fake sink. The sink calls `before` at the start of each write, so that a
 * test can make the write fail or hang.
 */
function startCopy(before: (signal: AbortSignal) => unknown) {
  const clock = new VirtualClock()
  const source = new MemoryLog()
  const stop = new AbortController()
  const written: string[] = []
  const failures = new Set<string>()
  const write: LogSink['write'] = async (lines, signal) => {
    await before(signal)
    written.push(...lines.map(({ text }) => text))
  }
  const onAttempt = (attempt: CopyAttempt) => 'problem' in attempt && failures.add(attempt.problem)
  const copy = { source, sink: { name: 'test', write }, after: '', onAttempt }
  const ended = copyLog(copy, clock, stop.signal)
  const pass = async (ms: number) => {
    for (let passed = 0; passed < ms; passed += 250) {
      await new Promise(setImmediate)
      clock.advance(250)
    }
    await new Promise(setImmediate)
  }
  return { add: (text: string) => source.add({ atMs: 0, text }), pass, stop, ended, written, failures }
}

const hang = (signal: AbortSignal) =>
  new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)))

test('a sink that was down receives each line exactly once when it recovers', async () => {
  let isDown = false
  const { add, pass, written, failures } = startCopy(() => isDown && Promise.reject(new Error('down')))
  for (const outage of ['a', 'b']) {
    isDown = true
    add(`${outage}1`)
    await pass(12_000)
    add(`${outage}2`)
    isDown = false
    await pass(6_000)
  }
  expect(written).toEqual(['a1', 'a2', 'b1', 'b2'])
  expect([...failures]).toEqual(['down'])
})

test('the remaining lines are still copied when the copy is stopped', async () => {
  const { add, stop, ended, written } = startCopy(() => undefined)
  add('last')
  stop.abort()
  await ended
  expect(written).toEqual(['last'])
})

test('a sink that hangs is reported, and delays stopping by only a second', async () => {
  const { add, pass, stop, ended, failures } = startCopy(hang)
  add('a')
  await pass(16_000)
  expect([...failures]).toEqual(['the log lines were not accepted in time'])
  stop.abort()
  await pass(1_000)
  await ended
})

test('an in-memory log drops lines while a mebibyte is pending, until the sink has accepted the pending lines', async () => {
  const { add, pass } = startCopy(() => undefined)
  const line = 'x'.repeat(600_000)
  expect([add(line), add(line), add(line)]).toEqual([true, true, false])
  await pass(1_000)
  expect(add(line)).toBe(true)
})

test('after a failure, the same batch is retried with growing, randomized pauses', async () => {
  const clock = new VirtualClock()
  const source = new MemoryLog()
  const attempts: { atMs: number; count: number }[] = []
  const write: LogSink['write'] = lines => {
    attempts.push({ atMs: clock.nowMs(), count: lines.length })
    source.add({ atMs: 0, text: 'later' })
    return Promise.reject(new Error('down'))
  }
  source.add({ atMs: 0, text: 'first' })
  const copy = {
    source,
    sink: { name: 'test', write },
    after: '',
    random: seededRandom(1),
    onAttempt() {},
  }
  void copyLog(copy, clock, new AbortController().signal)
  while (attempts.length < 10) {
    await new Promise(setImmediate)
    clock.advance(50)
  }
  const pauses = attempts.slice(1).map(({ atMs }, index) => atMs - (attempts[index]?.atMs ?? 0))
  expect(new Set(attempts.map(({ count }) => count))).toEqual(new Set([1]))
  expect(pauses[0]).toBeLessThanOrEqual(550)
  for (const ms of pauses.slice(4)) expect(ms).toSatisfy(pause => pause >= 2_500 && pause <= 5_050)
  expect(new Set(pauses.slice(4)).size).toBeGreaterThan(2)
})
