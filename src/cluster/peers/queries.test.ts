import { expect, test } from 'vitest'
import { silentLog } from '../../base/index.ts'
import type { Engine, QueryAnswer } from '../../serf/index.ts'
import { VirtualClock } from '../../../test/support/index.ts'
import { encodeJson, text } from '../../codec/index.ts'
import { type Call, isOwnQuery, peerQueries } from './queries.ts'

const CALL: Call<string, string> = {
  name: 'echo',
  request: text(),
  answer: text(),
  timeoutMs: 2_000,
  retryMs: 800,
}

type Query = Parameters<Engine['query']>[0]

/**
 * A cluster in which the nth question is answered by those whom `answers` names for it; `web-1 ack`
 * only acknowledges it.
 */
function cluster(answers: readonly (readonly string[])[]) {
  const clock = new VirtualClock()
  const asked: (readonly string[])[] = []
  async function* answered(names: readonly string[], timeoutMs: number): AsyncGenerator<QueryAnswer> {
    const over = new Promise<void>(resolve => clock.after(timeoutMs, resolve))
    const payload = encodeJson('hello')
    for (const name of names) {
      const [from = '', kind = 'response'] = name.split(' ')
      yield { kind: kind as QueryAnswer['kind'], from, payload }
    }
    await over
  }
  const query = async ({ name, filters, directTo, timeoutMs = 0 }: Query) => {
    expect(isOwnQuery({ kind: 'query', name })).toBe(true)
    expect(directTo).toEqual(filters?.nodes)
    asked.push(filters?.nodes ?? [])
    return answered(answers[asked.length - 1] ?? [], timeoutMs)
  }
  return {
    asked,
    clock,
    peers: peerQueries({ serf: { query } as unknown as Engine, clock, log: silentLog }),
  }
}

/** Runs the clock until the answer is there. @returns it, and when */
async function outcome<T>(clock: VirtualClock, work: Promise<T>) {
  let found: T | undefined
  void work.then(value => (found = value))
  for (;;) {
    await new Promise(setImmediate)
    if (found !== undefined) return { ...found, atMs: clock.nowMs() }
    if (!clock.step(60_000)) throw new Error('it waits for nothing')
  }
}

test('only an agent that has not answered is asked a second time', async () => {
  const { asked, clock, peers } = cluster([['web-1'], ['web-2']])
  const { silent, answers, atMs } = await outcome(
    clock,
    peers.askNodes(CALL, ['web-1', 'web-2'], 'web'),
  )
  expect({ silent, names: [...answers.keys()], atMs }).toEqual({
    silent: [],
    names: ['web-1', 'web-2'],
    atMs: 800,
  })
  expect(asked).toEqual([['web-1', 'web-2'], ['web-2']])
})

test('an agent that has not answered any query after two seconds counts as silent', async () => {
  const { asked, clock, peers } = cluster([[], []])
  const { silent, atMs } = await outcome(clock, peers.askNodes(CALL, ['web-1'], 'web'))
  expect({ silent, atMs, asked }).toEqual({
    silent: ['web-1'],
    atMs: 2_000,
    asked: [['web-1'], ['web-1']],
  })
})

test('a plain serf agent, which only acknowledges the query, does not count as silent', async () => {
  const { clock, peers } = cluster([['web-1 ack'], []])
  const { silent, answers } = await outcome(clock, peers.askNodes(CALL, ['web-1', 'web-2'], 'web'))
  expect({ silent, size: answers.size }).toEqual({ silent: ['web-2'], size: 0 })
})

test('an agent that has answered is not asked again, and answers of other nodes are ignored', async () => {
  const { asked, clock, peers } = cluster([['stranger', 'web-1']])
  const { silent, answers, atMs } = await outcome(clock, peers.askNodes(CALL, ['web-1'], 'web'))
  expect({ silent, names: [...answers.keys()], atMs, asked }).toEqual({
    silent: [],
    names: ['web-1'],
    atMs: 0,
    asked: [['web-1']],
  })
})

test("Muster's own queries are recognized, so that they can be hidden from event handlers", () => {
  const named = (name: string) => isOwnQuery({ kind: 'query', name })
  expect(['_muster_why', 'muster-deploy', 'load'].map(named)).toEqual([true, false, false])
})
