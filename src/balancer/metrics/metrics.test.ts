import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { VirtualClock } from '../../../test/simulator/index.ts'
import { Scope, silentLog } from '../../base/tools/index.ts'
import type { BackendTotals, Receipt, ServerCounters } from '../haproxy/index.ts'
import type { LoggedRequests } from './access-log-reader.ts'
import { Metrics } from './metrics.ts'
import type { Sample } from './sample.ts'

const ADDRESS = '10.0.0.7:3000'
const BACKEND: BackendTotals = {
  backend: 'web.unsafe',
  id: 1,
  requests: 0,
  errors: 0,
  clientErrors: 0,
  denied: 0,
  unanswered: 0,
  open: 0,
  openInOldWorkers: 0,
  servers: 0,
  responses: 0,
  clientAborts: 0,
  responseErrors: 0,
  serverAborts: 0,
  queued: 0,
  responseMs: 0,
}
const SERVER: ServerCounters = {
  backend: 'web',
  server: 'slot1',
  address: ADDRESS,
  status: 'UP',
  isHttp: true,
  isBackup: false,
  isCheckLate: false,
  open: 0,
  queued: 0,
  maxconn: undefined,
  requests: 0,
  responses: 0,
  errors: 0,
  broken: 0,
  serverAborts: 0,
  connectErrors: 0,
  retries: 0,
  clientAborts: 0,
  downs: 0,
  meanMs: 0,
}

/**
 * @param responses The backend's counters for each successive query. The last entry is repeated for all
 *   later queries.
 */
async function start(responses: Partial<BackendTotals>[] = [{ open: 1 }], log?: LoggedRequests) {
  const clock = new VirtualClock()
  const haproxy = {
    pid: 1,
    servers: [SERVER],
    sessionLists: 0,
    onReceipt: (() => {}) as (receipt: Receipt) => void,
  }
  const metrics = new Metrics({
    clock,
    log: silentLog,
    accessLog: { read: () => log },
    notableClients: async () => ({ full: undefined, proxies: [], limited: [], addressCount: 0 }),
    serverCounters: async () => haproxy,
    longSessions: async () => {
      haproxy.sessionLists++
      return new Map([['web/slot1', { tunnels: 2, streams: 1, uploads: 0 }]])
    },
    balancer: {
      countRefusedConnections: () => 0,
      countWaitingRequests: () => new Map(),
      resolveBackendPool: () => 'web',
      readCounters: async () => [
        { ...BACKEND, ...(responses.length > 1 ? responses.shift() : responses[0]) },
      ],
      onReceipt: listener => {
        haproxy.onReceipt = listener
        return () => {}
      },
    },
  })
  const samples: Sample[] = []
  metrics.onSample(sample => samples.push(sample))
  await metrics.start(new Scope())
  /** Advances the clock by one second, and returns the servers in that second's sample. */
  const next = async (...servers: Partial<ServerCounters>[]) => {
    haproxy.servers = servers.map(server => ({ ...SERVER, ...server }))
    clock.advance(1_000)
    await setImmediate()
    return samples.at(-1)?.servers
  }
  return { metrics, haproxy, next }
}

async function totalsAfter(samples: number, ...responses: Partial<BackendTotals>[]) {
  const { metrics, next } = await start(responses)
  for (let i = 1; i < samples; i++) await next()
  return metrics.computePoolTotals('web')
}

test("a server's counts survive a reload, and neither the request queue nor a free slot counts as a server", async () => {
  const { metrics, haproxy, next } = await start()
  const others = [
    { server: 'muster_queue', address: 'unix', open: 5 },
    { server: 'slot2', address: '10.0.0.8:3000', status: 'MAINT' },
  ]
  expect(await next({ requests: 5, responses: 5 }, ...others)).toMatchObject([{ requests: 5 }])
  haproxy.pid = 2
  expect(await next({ requests: 7, responses: 7 })).toMatchObject([{ requests: 7 }])
  expect(await next({ requests: 9, responses: 9 })).toMatchObject([{ requests: 2 }])
  expect(metrics.serverSeries('web', ADDRESS)?.totals.requests).toBe(14)
})

test("a replaced server's errors aren't attributed to the next server in its slot or at its address", async () => {
  const { metrics, haproxy, next } = await start()
  const counts = (requests: number, errors: number) => ({ requests, responses: requests, errors })
  await next(counts(90, 30))
  haproxy.onReceipt({
    changes: [{ pool: 'web', address: ADDRESS, before: null }],
  } as unknown as Receipt)
  await next(counts(100, 40))
  await next(counts(150, 41))
  expect(metrics.serverSeries('web', ADDRESS)?.totals).toMatchObject({ requests: 50, errors: 1 })
  expect(await next({ ...counts(160, 50), address: '10.0.0.8:3000' })).toMatchObject([{ errors: 0 }])
})

test("HAProxy's session list is only fetched when HTTP sessions are open and have changed", async () => {
  const { haproxy, next } = await start()
  expect(await next({ isHttp: false, open: 6 })).toMatchObject([{ long: 6, tunnels: 0 }])
  expect(haproxy.sessionLists).toBe(0)
  await next({ open: 4 })
  expect(await next({ open: 4 })).toMatchObject([{ long: 3, tunnels: 2 }])
  expect(haproxy.sessionLists).toBe(1)
})

test('a request without a response counts as failed, but a brief mismatch between counters does not', async () => {
  expect(await totalsAfter(2, {}, { unanswered: 1 })).toMatchObject({ failed: 1 })
  expect(await totalsAfter(4, {}, { unanswered: 1 }, {}, { unanswered: -1 }, {})).toMatchObject({
    failed: 0,
  })
})

test("an aborted response counts as one failure, and a stream that merely times out doesn't count", async () => {
  expect(await totalsAfter(2, {}, { responseErrors: 1, serverAborts: 1 })).toMatchObject({ failed: 1 })
  expect(await totalsAfter(2, {}, { errors: 1, responseErrors: 1, serverAborts: 1 })).toMatchObject({
    failed: 1,
  })
  expect(await totalsAfter(2, {}, { serverAborts: 1 })).toMatchObject({ failed: 0 })
})

test('without an access log, client aborts count as failures only if no client gets a response from the pool', async () => {
  expect(await totalsAfter(2, {}, { responses: 5, clientAborts: 5 })).toMatchObject({ failed: 5 })
  expect(await totalsAfter(2, {}, { responses: 9, clientAborts: 5 })).toMatchObject({ failed: 0 })
})

test("503s in maintenance mode aren't failures even if the access log lacks them, and many 429s don't hide real failures", async () => {
  const failedAfter = async (counters: Partial<BackendTotals>, earlyEnds?: object[]) => {
    const none = { requests: [], weight: 1 }
    const log = earlyEnds && ({ earlyEnds, errors: none, all: none } as LoggedRequests)
    const { metrics, next } = await start([{}, counters], log)
    for (let second = 0; second < (counters.clientErrors ? 1 : 3); second++) await next()
    return metrics.computePoolTotals('web')?.failed
  }
  expect(await failedAfter({ errors: 9, denied: 9 })).toBe(0)
  expect(await failedAfter({ errors: 9, denied: 9 }, [])).toBe(0)
  const refusals = Array.from({ length: 9 }, () => ({ pool: 'web', ending: 'PR', status: 429 }))
  expect(await failedAfter({ errors: 2, denied: 9, clientErrors: 9 }, refusals)).toBe(2)
})
