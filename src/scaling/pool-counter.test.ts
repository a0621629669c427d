import { expect, test } from 'vitest'
import { VirtualClock } from '../../lab/simulator/virtual-clock.ts'
import type { BackendCounters, ServerStatistics } from '../haproxy/index.ts'
import { poolOf } from '../pool/index.ts'
import { PoolCounter } from './pool-counter.ts'

function backend(name: string, counters: Partial<BackendCounters>): BackendCounters {
  const errors = { errors: 0, unanswered: 0, clientAborts: 0, responseErrors: 0, serverAborts: 0 }
  const others = {
    isHttp: true,
    open: 0,
    servers: 2,
    requests: 0,
    answers: 0,
    queued: 0,
    responseMs: 0,
  }
  return { backend: name, ...errors, ...others, ...counters }
}

function counterOf(mode: 'http' | 'tcp') {
  const clock = new VirtualClock()
  const haproxy = {
    pid: 1,
    backends: [] as BackendCounters[],
    old: [] as BackendCounters[],
    tunnels: 0,
    sessions: {} as Record<string, number>,
  }
  const counter = new PoolCounter({
    clock,
    workerCounters: async () => ({ ...haproxy }),
    oldWorkerCounters: async () => haproxy.old,
    countTunnels: async () => new Map([['web.unsafe/slot1', haproxy.tunnels]]),
    serverStatistics: async () =>
      Object.entries(haproxy.sessions).map(([name, sessions]) => {
        const [backend, server] = name.split('/')
        return { backend, server, traffic: { sessions } } as ServerStatistics
      }),
    poolOfBackend: poolOf,
  })
  return async (next: Partial<typeof haproxy>, afterMs = 1_000) => {
    Object.assign(haproxy, next)
    clock.advance(afterMs)
    return (await counter.read([{ name: 'web', mode, concurrency: 4 }])).get('web')
  }
}

test('both backends of a pool count, tunnels are not in flight, and a client that gives up has failed', async () => {
  const read = counterOf('http')
  const earlier = backend('web', { requests: 900, answers: 900 })
  expect(await read({ backends: [earlier] })).toMatchObject({ arrived: 0, good: 0 })
  const backends = [
    backend('web', { requests: 920, answers: 916, errors: 2, clientAborts: 2, open: 4, queued: 1 }),
    backend('web.unsafe', { requests: 10, answers: 4, open: 6 }),
  ]
  expect(await read({ backends, tunnels: 5 }, 2_000)).toEqual({
    arrived: 15,
    good: 8,
    failed: 2,
    inFlight: 5,
    excess: 0,
    queued: 1,
    tunnels: 5,
    ready: 2,
  })
})

test("after a reload the counters begin at 0, and the old worker's connections count like tunnels", async () => {
  const read = counterOf('http')
  await read({ backends: [backend('web', { requests: 900, answers: 900 })] })
  const backends = [backend('web', { requests: 7, answers: 7 })]
  const old = [backend('web.unsafe', { requests: 900, open: 3 })]
  expect(await read({ pid: 2, backends, old })).toMatchObject({ arrived: 7, good: 7, tunnels: 3 })
  expect(await read({ old: [] })).toMatchObject({ arrived: 0, tunnels: 0 })
})

test('in mode tcp, all connections are in flight', async () => {
  const backends = [backend('web.unsafe', { open: 6 })]
  expect(await counterOf('tcp')({ backends, tunnels: 6 })).toMatchObject({ inFlight: 6, tunnels: 0 })
})

test('requests that pile up on one server are an excess, but its tunnels are not, nor requests that wait for a server', async () => {
  const backends = [backend('web', { open: 61 }), backend('web.unsafe', { open: 12 })]
  const sessions = { 'web/slot1': 50, 'web.unsafe/slot1': 12, 'web/slot2': 1, 'web/door': 10 }
  expect(await counterOf('http')({ backends, sessions, tunnels: 10 })).toMatchObject({
    inFlight: 63,
    excess: 48,
  })
})
