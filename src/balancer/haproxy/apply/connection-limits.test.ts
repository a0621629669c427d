import { expect, test } from 'vitest'
import { HIGH_MAXCONN } from '../config/config.ts'
import { parseStructure } from '../file/config-structure.ts'
import {
  ConnectionLimits,
  commandsToKeepBusyServersUp,
  type ServerTraffic,
} from './connection-limits.ts'

/**
 * Simulates a pool with one server. The returned function feeds in one second of traffic, and returns
 * the server's current connection limit in HAProxy.
 */
function poolWith(
  { concurrency = 0, max_connections = null as number | null, line = 'timeout queue 30s' },
  limits = new ConnectionLimits(),
) {
  const file = parseStructure(
    `backend web\n${line}\nserver slot1 10.0.0.2:80\nserver muster_queue unix@/queue maxconn 9`,
  )
  if (concurrency > 0) limits.concurrencies = new Map([['web', concurrency]])
  const settings = { web: { mode: 'http', max_connections } } as const
  let limit: number | undefined
  return (
    given: Partial<ServerTraffic> & { long?: number; uploads?: number; maxconn?: number },
    queued = 0,
  ) => {
    const { requests = 0, open = 0, long = 0, uploads = 0, maxconn } = given
    const backends = [{ backend: 'web', server: 'slot1', open, long, uploads, maxconn }]
    const idle = {
      responses: 0,
      errors: 0,
      broken: 0,
      retries: 0,
      downs: 0,
      clientAborts: 0,
      meanMs: 200,
    }
    const server = { pool: 'web', address: '10.0.0.2:80', requests, open, backends, ...idle, ...given }
    limits.addSample(
      { spanMs: 1_000, servers: [server], pools: new Map([['web', { queued }]]) },
      settings,
    )
    for (const command of limits.takePendingCommands(1, file, settings))
      if (command.kind === 'maxconn') limit = command.to
    return limit
  }
}

const FULL = { requests: 10, responses: 10, open: 2 }

test('a server with an event loop gets no connection limit, however many requests it has', () => {
  expect(poolWith({})({ requests: 5_000, responses: 5_000, open: 900 })).toBeUndefined()
})

test('a server with a fixed concurrency keeps its limit when it is overloaded, and WebSockets do not count', () => {
  const second = poolWith({ concurrency: 2 })
  expect([second(FULL, 50), second(FULL, 90)]).toEqual([2, 2])
  expect(second({ ...FULL, open: 12, long: 10 })).toBeGreaterThanOrEqual(12)
  expect(second(FULL)).toBe(2)
})

test('unfinished uploads and idle streams do not count toward the limit, and do not let extra requests in', () => {
  const second = poolWith({ max_connections: 2 })
  expect(second({ requests: 3, open: 30, long: 10, uploads: 20 })).toBeGreaterThanOrEqual(32)
  expect(second({ ...FULL, open: 32, long: 10, uploads: 20 }, 50)).toBe(32)
})

const OVERFLOW = { ...FULL, open: 40, retries: 20, downs: 1 }

test('a server whose backlog overflows gets a limit, which is lifted once no request has been queued for 10 s', () => {
  const second = poolWith({})
  expect(second(OVERFLOW)).toBe(5)
  const afterSurge = Array.from({ length: 10 }, () => second(FULL))
  expect(afterSurge.slice(-2)).toEqual([5, HIGH_MAXCONN])
})

test('the limit after an overflow keeps rising while requests are queued, as long as that increases throughput', () => {
  const second = poolWith({})
  second(OVERFLOW)
  expect([10, 14, 18, 18, 18].map(responses => second({ ...FULL, responses }, 30))).toEqual([
    7, 9, 12, 12, 12,
  ])
})

test('retries caused by the application closing its connections do not trigger a limit', () => {
  expect(poolWith({})({ ...OVERFLOW, downs: 0 })).toBeUndefined()
})

test('when clients give up before their response, the queue serves the newest requests first until it is empty', () => {
  const limits = new ConnectionLimits()
  const second = poolWith({ concurrency: 2 }, limits)
  const isLifo = (clientAborts: number, queued: number) => {
    second({ ...FULL, clientAborts }, queued)
    return limits.lifoPools.includes('web')
  }
  expect([isLifo(1, 90), isLifo(20, 90), isLifo(0, 90), isLifo(20, 0)]).toEqual([
    false,
    true,
    true,
    false,
  ])
})

test('a server that has died gets no limit', () => {
  expect(poolWith({})({ responses: 10, retries: 20, downs: 1 })).toBeUndefined()
})

test('a limit that the previous agent set during a surge is lifted', () => {
  expect(poolWith({})({ ...FULL, maxconn: 5 })).toBe(HIGH_MAXCONN)
})

test("a backend with the user's own maxconn, or without timeout queue, is left alone", () => {
  for (const line of ['timeout queue 5s\ndefault-server maxconn 7', 'timeout connect 1s'])
    expect(poolWith({ concurrency: 2, line })({ ...FULL, maxconn: 7 })).toBeUndefined()
})

test('a late health check is excused only while its server returns good responses', () => {
  const commandsFor = (responses: number, errors: number, isCheckLate = true) => {
    const backends = [{ backend: 'web', server: 'slot1', isCheckLate }]
    const servers = [{ responses, errors, backends } as unknown as ServerTraffic]
    return commandsToKeepBusyServersUp({ spanMs: 1_000, servers, pools: new Map() })
  }
  expect(commandsFor(9, 1)).toEqual([{ kind: 'health-up', server: 'web/slot1' }])
  expect([commandsFor(0, 0), commandsFor(9, 9), commandsFor(9, 0, false)]).toEqual([[], [], []])
})
