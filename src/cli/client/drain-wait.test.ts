import { expect, test } from 'vitest'
import {
  AgentUnreachableError,
  ApiResponseError,
  type DrainList,
  type DrainReport,
} from '../../cluster/api/index.ts'
import { systemClock } from '../../base/tools/index.ts'
import { drainExitCode, waitForDrain } from './drain-wait.ts'

const lb = { name: 'lb-1', sessions: 1, bound: false, open: false, confirmed: true }
const BUSY: DrainReport = {
  server: 'web-2',
  by: 'root@lb-1',
  since: '2026-11-21T12:03:07.000Z',
  forced: false,
  takenBack: false,
  sessions: 1,
  done: false,
  balancers: [lb],
  silent: [],
}
const EMPTY = { ...BUSY, sessions: 0, done: true, balancers: [{ ...lb, sessions: 0 }] }
const listOf = (...drains: DrainReport[]): DrainList => ({ drains, answered: ['lb-1'], silent: [] })
const gone = () => new AgentUnreachableError('/run/a.sock', { cause: new Error('ECONNREFUSED') })
const starting = () => new ApiResponseError(503, 'the agent is starting; ask again in a moment')

/**
 * Waits up to 30 s for a drain. The fake agent returns `responses` in order, and then repeats the last
 * one.
 */
async function waitFor(...responses: (DrainList | Error)[]) {
  let nowMs = 0
  const said: string[] = []
  const outcome = await waitForDrain(BUSY, {
    waitMs: 30_000,
    signal: new AbortController().signal,
    clock: {
      nowMs: () => nowMs,
      wallMs: () => nowMs,
      after(ms, fn) {
        nowMs += ms
        return systemClock.after(0, fn)
      },
    },
    printMessage: text => void said.push(text),
    requestDrains: () => {
      const next = responses.length > 1 ? responses.shift() : responses[0]
      return next instanceof Error ? Promise.reject(next) : Promise.resolve(next as DrainList)
    },
  })
  return { outcome, said, tookMs: nowMs }
}

const STAYS = 'the drain of web-2 stays active on every load balancer (lb-1)'

test('the drain command continues while its agent restarts, and says that the server stays drained', async () => {
  const unjoined: DrainList = { drains: [], answered: [], silent: [] }
  const { outcome, said } = await waitFor(
    listOf(BUSY),
    gone(),
    gone(),
    starting(),
    unjoined,
    listOf(BUSY),
    listOf(EMPTY),
  )
  expect(outcome).toEqual({ drain: EMPTY })
  expect(said).toEqual([
    '1 session left on lb-1',
    `the local agent is not responding; ${STAYS}; asking again`,
    `the local agent is starting; ${STAYS}; asking again`,
    `no load balancer has reported its progress yet; ${STAYS}; asking again`,
    '1 session left on lb-1',
  ])
})

test("the drain command gives up without a result if the agent doesn't come back in time", async () => {
  const { outcome, tookMs } = await waitFor(gone())
  expect(outcome).toEqual({ drain: BUSY, problem: 'the local agent is not responding' })
  expect(tookMs).toBe(30_000)
})

test('a drain counts as canceled if a load balancer that reported it no longer does', async () => {
  expect((await waitFor(listOf(BUSY), listOf())).outcome.drain.takenBack).toBe(true)
  await expect(waitFor(new ApiResponseError(500, 'broken'))).rejects.toThrow('broken')
})

test('the drain command exits with 1 if someone canceled the drain, and with 5 if it timed out', async () => {
  const { drain } = (await waitFor(listOf(BUSY), listOf())).outcome
  expect([
    drainExitCode(drain),
    drainExitCode({ ...EMPTY, takenBack: true }),
    drainExitCode(BUSY),
    drainExitCode(EMPTY),
  ]).toEqual([1, 1, 5, 0])
})
