import { expect, test } from 'vitest'
import { silentLog, systemClock } from '../../base/tools/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { ServiceStatus } from '../../host/supervisor/index.ts'
import { LeavingServices } from './leaving-services.ts'

const SERVICE = {
  spec: {},
  name: 'web',
  instance: { id: '1' },
  endpoint: { pool: 'web', port: 3000 },
} as unknown as ServiceStatus

/**
 * Asks the load balancers for permission to stop a service.
 * @param responses one entry per query. It maps each load balancer that responds to the member that the
 *   service must wait for, or to `undefined` if the service may stop.
 */
async function waitForBudget(...responses: Readonly<Record<string, string | undefined>>[]) {
  const member = (name: string) => ({ name, status: 'alive', tags: { role: 'balancer' } })
  let asked = 0
  const askBalancers = async () => {
    const round = Object.entries(responses[asked++] ?? {})
    return new Map(
      round.map(([from, awaits]) => [
        from,
        { hasPool: true, isInTraffic: true, isDrained: false, awaits },
      ]),
    )
  }
  const serf = {
    local: () => ({ name: 'web-1', ip: '10.0.0.5' }),
    members: () => [member('lb-2'), member('lb-1')],
  } as unknown as Serf
  const waited: string[] = []
  const eventLog = { append: ({ what }: { what?: string }) => void waited.push(what ?? '') }
  const deps = { clock: systemClock, log: silentLog, serf, eventLog, drainsEndAtMs: () => undefined }
  const leaving = new LeavingServices({ ...deps, peers: { askBalancers }, tags: {} } as never)
  await leaving.waitForBudget(SERVICE, new AbortController().signal)
  return { asked, waited }
}

test('the first load balancer decides which server may stop, even if another one responds sooner', async () => {
  const granted = { 'lb-1': undefined, 'lb-2': undefined }
  const result = await waitForBudget({ 'lb-2': undefined }, { ...granted, 'lb-1': 'web-2' }, granted)
  expect(result).toEqual({ asked: 3, waited: [expect.stringContaining('until web-2 is in rotation')] })
})

test('if the first load balancer does not respond, the next one decides', async () => {
  const onlySecond = { 'lb-2': undefined }
  const result = await waitForBudget(onlySecond, onlySecond, onlySecond, onlySecond)
  expect(result).toEqual({ asked: 4, waited: [] })
})

function behindOneBalancer(askBalancers: unknown): LeavingServices {
  const serf = {
    local: () => ({ name: 'web-1', ip: '10.0.0.5' }),
    members: () => [{ name: 'lb', status: 'alive', tags: { role: 'balancer' } }],
  }
  const tags = { isDraining: () => true, drain: () => undefined, withdraw: () => undefined }
  const deps = { clock: systemClock, log: silentLog, serf, tags, drainsEndAtMs: () => undefined }
  return new LeavingServices({
    ...deps,
    peers: { askBalancers },
    eventLog: { append: () => 0 },
  } as never)
}

test('a drain works with a load balancer that takes 800 ms for each response', async () => {
  const heard = new Set<string>()
  const leaving = behindOneBalancer(
    async (call: { timeoutMs: number }, { phase }: { phase: string }) => {
      if (call.timeoutMs < 800) return new Map()
      heard.add(phase)
      return new Map([['lb', { sessions: 0, hasStickyClients: false }]])
    },
  )
  const service = { ...SERVICE, spec: { stop: { drain: 10_000 } } }
  await leaving.drain(service as never, new AbortController().signal)
  expect([...heard]).toEqual(['drain', 'out'])
})

test('after stop.drain, an instance over its memory limit still waits for requests, but not for WebSockets or sticky clients', async () => {
  const open = [3, 3, 3, 2]
  const askBalancers = async (_: unknown, { phase }: { phase: string }) => {
    const sessions = phase === 'drain' ? (open.shift() ?? 2) : 0
    return new Map([['lb', { sessions, tunnels: 2, hasStickyClients: phase === 'drain' }]])
  }
  const leaving = behindOneBalancer(askBalancers)
  const { signal } = new AbortController()
  const replaced = {
    spec: { stop: { drain: 0 } },
    replaceCause: { code: 'memory-limit' },
    gracePeriod: signal,
  }
  await leaving.drain({ ...SERVICE, ...replaced } as never, signal)
  expect(open).toEqual([])
})
