import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { ServiceState } from './service-core.ts'
import { makeServiceSpec, type ServiceSpec } from './spec.ts'
import { type ManagedService, planNextSteps, findOutgoingVolumeWriter } from './steps.ts'

const service = (name: string, version = 'a', port = 3000 + Number(name.slice(1))): ServiceSpec =>
  makeServiceSpec(name, [version], { pool: 'web', port })

const runs = (
  spec: ServiceSpec,
  state: ServiceState = 'ready',
  hasNewConfig = false,
): ManagedService => {
  const wasReady = state === 'ready' || state === 'stopping'
  return { key: spec.name, spec, state, hasNewConfig, mustRestart: false, wasReady }
}

test('a service that already runs as configured needs no step, even if its weight changes', () => {
  expect(planNextSteps([{ ...service('w1'), weight: 9 }], [runs(service('w1'))], true)).toEqual([])
})

test('changed services are replaced one at a time, and removed services are stopped last', () => {
  const wanted = [service('w1', 'b'), service('w2', 'b')]
  const found = [runs(service('w1')), runs(service('w2')), runs(service('w3'))]
  const waits = (key: string, unready: string[] = []) => ({ kind: 'wait-for-ready', key, unready })
  expect(planNextSteps(wanted, found, true)).toEqual([
    { kind: 'stop', key: 'w1' },
    waits('w2'),
    waits('w3'),
  ])
  const half = [runs(service('w1', 'b'), 'starting', true), ...found.slice(1)]
  expect(planNextSteps(wanted, half, true)).toEqual([waits('w2', ['w1']), waits('w3', ['w1'])])
  const last = [runs(service('w1', 'b')), runs(service('w2', 'b')), runs(service('w3'))]
  expect(planNextSteps(wanted, last, true)).toEqual([{ kind: 'stop', key: 'w3' }])
})

test('a service waits for the service that it replaces on a volume, but not for one that shares the volume', () => {
  const mounts = [{ volume: 'data', target: '/data', isReadOnly: false, engine: 'files' }] as const
  const writer = (name: string) => makeServiceSpec(name, [], { image: 'any', mounts })
  const wanted = [writer('pg'), writer('backup')]
  const stepsBeside = (...others: ManagedService[]) => {
    const own = [runs(writer('pg'), 'stopped', true), runs(writer('backup'))]
    const byName = new Map(wanted.map(spec => [spec.name, spec]))
    const steps = planNextSteps(wanted, own, true, true, spec =>
      findOutgoingVolumeWriter(spec, [...own, ...others], byName),
    )
    return steps.map(({ kind, key }) => `${kind} ${key}`)
  }
  const adopted = makeServiceSpec('db', [], { recordedVolumes: ['data'] })
  expect(stepsBeside(runs(adopted))).toEqual(['wait-for-volume pg', 'stop db'])
  expect(stepsBeside(runs(writer('db'), 'stopping'))).toEqual(['wait-for-volume pg'])
  expect(stepsBeside({ ...runs(service('w1'), 'stopped'), isUnknown: true })).toEqual([
    'wait-for-volume pg',
  ])
  expect(stepsBeside(runs(writer('db'), 'stopped'))).toEqual(['start pg'])
})

test('a surplus replica is stopped even if another service on the host does not become ready', () => {
  const found = [{ ...runs(service('w1')), isSurplus: true }, runs(service('w2'), 'backoff', true)]
  expect(planNextSteps([service('w2')], found, true, true)).toEqual([{ kind: 'stop', key: 'w1' }])
})

test('a removed service waits for replicas on other hosts, unless a new service needs its port', () => {
  const old = runs(service('w1'))
  expect(planNextSteps([], [old], true, true)).toEqual([
    { kind: 'wait-for-ready', key: 'w1', unready: [] },
  ])
  const next = service('w2', 'a', 3001)
  expect(planNextSteps([next], [old, runs(next, 'stopped')], true, true)).toContainEqual({
    kind: 'stop',
    key: 'w1',
  })
})

test('services in rotation are not stopped while load balancers cannot drain them', () => {
  expect(planNextSteps([], [runs(service('w1'))], false)).toEqual([
    { kind: 'wait-for-ready', key: 'w1', unready: [] },
  ])
  expect(planNextSteps([], [runs(service('w1'), 'quarantined')], false)).toEqual([
    { kind: 'stop', key: 'w1' },
  ])
})

test('a renamed service waits until the service with the old name has released the port', () => {
  const found = [runs(service('w1')), runs(service('w2', 'a', 3001), 'stopped')]
  expect(planNextSteps([service('w2', 'a', 3001)], found, false)[0]).toEqual({
    kind: 'wait-for-port',
    key: 'w2',
    port: 3001,
    holder: 'w1',
  })
})

test('HAProxy is not restarted if its command changes', () => {
  const haproxy = (command: string) => makeServiceSpec('haproxy', [command], { keepWhenChanged: true })
  expect(planNextSteps([haproxy('b')], [runs(haproxy('a'))], true)).toEqual([])
})

/** Simulates carrying out the next steps. `turn` decides which services finish starting or stopping. */
function act(
  wanted: readonly ServiceSpec[],
  running: readonly ManagedService[],
  turn: number,
): ManagedService[] {
  const taken = new Map(planNextSteps(wanted, running, true).map(step => [step.key, step.kind]))
  const next = running.flatMap((instance, at) => {
    const kind = taken.get(instance.spec.name)
    if (kind === 'remove') return []
    if (kind === 'start') return [{ ...instance, state: 'starting' as const }]
    if (kind === 'stop')
      return [{ ...instance, state: instance.wasReady ? ('stopping' as const) : ('stopped' as const) }]
    if ((turn + at) % 3 !== 0) return [instance]
    if (instance.state === 'starting')
      return [{ ...instance, state: 'ready' as const, wasReady: true, hasNewConfig: false }]
    return [
      instance.state === 'stopping'
        ? { ...instance, state: 'stopped' as const, wasReady: false }
        : instance,
    ]
  })
  const missing = wanted.filter(({ name }) => !next.some(({ spec }) => spec.name === name))
  return [...next, ...missing.map(spec => runs(spec, 'stopped', true))]
}

const anyService = fc
  .tuple(
    fc.constantFrom('w1', 'w2', 'w3', 'w4'),
    fc.constantFrom('a', 'b'),
    fc.integer({ min: 3001, max: 3004 }),
  )
  .map(([name, version, port]) => service(name, version, port))
const anyServices = fc.uniqueArray(anyService, { selector: ({ name }) => name }).filter(hasOwnPorts)
const SETTLED = 60

test('all configured services eventually run, even if the configuration changes several times along the way', async () => {
  const changes = fc.array(fc.tuple(anyServices, fc.nat(15)), { maxLength: 3 })
  await fc.assert(
    fc.property(changes, anyServices, (before, wanted) => {
      let running: ManagedService[] = []
      for (const [specs, turns] of [...before, [wanted, SETTLED] as const])
        for (let turn = 0; turn < turns; turn++) running = act(specs, running, turn)
      expect(new Set(running.map(({ spec }) => spec))).toEqual(new Set(wanted))
      expect(running.every(({ state }) => state === 'ready')).toBe(true)
    }),
  )
})

test('at most one of the services that stay in the configuration is stopped at a time', async () => {
  await fc.assert(
    fc.property(anyServices, anyServices, (before, wanted) => {
      let running = before.map(spec => runs(spec))
      for (let turn = 0; turn < SETTLED; turn++) {
        running = act(wanted, running, turn)
        const stopping = running
          .filter(({ state }) => state === 'stopping')
          .map(({ spec }) => spec.name)
        expect(wanted.filter(({ name }) => stopping.includes(name)).length).toBeLessThan(2)
      }
    }),
  )
})

function hasOwnPorts(specs: readonly ServiceSpec[]): boolean {
  return new Set(specs.map(({ port }) => port)).size === specs.length
}

test('a service whose next instance has no image does not hold up the others', () => {
  const found = [{ ...runs(service('w1')), successorProblem: 'no such image' }, runs(service('w2'))]
  const [first, second] = planNextSteps([service('w1', 'b'), service('w2', 'b')], found, true)
  expect([first?.kind, second]).toEqual(['wait-for-ready', { kind: 'stop', key: 'w2' }])
})
