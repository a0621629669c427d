import { expect, test } from 'vitest'
import { NO_REQUESTS, type PoolSample } from '../../balancer/metrics/index.ts'
import { computePoolCounts } from './own-counts.ts'

const countsOf = (pool: Partial<PoolSample>, servers: { open: number; tunnels: number }[] = []) =>
  computePoolCounts({ ...NO_REQUESTS, ...pool }, servers, { spanMs: 2_000, concurrency: 4 })

test('tunnels do not count as in flight, and a request that the client aborted counts as failed', () => {
  const pool = {
    requests: 30,
    responses: 18,
    errors: 2,
    clientAborts: 2,
    open: 10,
    queued: 1,
    ready: 2,
  }
  expect(countsOf(pool, [{ open: 9, tunnels: 5 }])).toEqual({
    requests: 15,
    good: 8,
    lost: 2,
    inFlight: 5,
    excess: 0,
    queued: 1,
    tunnels: 5,
  })
})

test("an old HAProxy worker's connections are counted as tunnels", () => {
  expect(countsOf({ openInOldWorkers: 3 })).toMatchObject({ inFlight: 0, tunnels: 3 })
})

test('requests that pile up on one server count as excess, but its tunnels and requests waiting for a server do not', () => {
  const servers = [
    { open: 62, tunnels: 10 },
    { open: 1, tunnels: 0 },
  ]
  expect(countsOf({ open: 73, waiting: 10 }, servers)).toMatchObject({ inFlight: 63, excess: 48 })
})

test('requests refused because of a password, a limit or maintenance mode do not count as load', () => {
  const pool = {
    ...NO_REQUESTS,
    requests: 100,
    responses: 100,
    errors: 32,
    denied: 90,
    deniedErrors: 30,
  }
  const counts = computePoolCounts(pool, [], { spanMs: 1_000, concurrency: 4 })
  expect(counts).toMatchObject({ requests: 10, good: 8, lost: 2 })
})
