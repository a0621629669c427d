import { expect, test } from 'vitest'
import { sumOf } from '../../base/tools/index.ts'
import { MemoryGrowth } from './memory-growth.ts'

const MIB = 2 ** 20
/**
 * The memory use in MiB of each replica, on a host with 1000 MiB. `others` stands for all other
 * processes, and the replica `db` owns data.
 */
type Sizes = Readonly<Record<string, number>>

/**
 * Returns the replica that would be killed at the last sample. The samples are an hour apart, except
 * that the last one immediately follows the one before it.
 */
function culpritAfter(...samples: Sizes[]): string | undefined {
  const growth = new MemoryGrowth()
  const serviceOf = (name: string) => name.replace(/\..*/, '')
  const services = new Set(samples.flatMap(Object.keys).map(serviceOf))
  const measure = ({ others = 100, ...sizes }: Sizes) => {
    const instances = Object.entries(sizes).map(([name, mib]) => {
      const service = serviceOf(name)
      return { service, instanceId: name, bytes: mib * MIB, isReady: true, ownsData: name === 'db' }
    })
    const usedBytes = others * MIB + sumOf(instances, 'bytes')
    return [{ usedBytes, totalBytes: 1_000 * MIB }, instances] as const
  }
  for (const [hour, sizes] of samples.slice(0, -1).entries())
    growth.add(...measure(sizes), services, hour * 3_600_000)
  return growth.findInstanceToKill(...measure(samples.at(-1) ?? {}))?.instanceId
}

test('the service that is growing is killed, rather than a larger one that warmed up earlier', () => {
  expect(culpritAfter({ java: 300, php: 50 }, { java: 600, php: 50 }, { java: 600, php: 220 })).toBe(
    'php',
  )
})

test('a service with a slow leak is killed, even if another service uses up the last of the memory', () => {
  expect(culpritAfter({ leak: 50, web: 50 }, { leak: 730, web: 50 }, { leak: 730, web: 90 })).toBe(
    'leak',
  )
})

test('a new service that does not fit is killed', () => {
  expect(culpritAfter({ web: 700 }, { web: 700, added: 150 })).toBe('added')
})

test('a service with data is killed only if it has grown much more than the others', () => {
  expect(culpritAfter({ db: 300, web: 250 }, { db: 460, web: 350 })).toBe('web')
  expect(culpritAfter({ db: 300, web: 250 }, { db: 550, web: 280 })).toBe('db')
})

test('nothing is killed if memory is available, if a full host is stable, or if a build is using the memory', () => {
  expect(culpritAfter({ web: 50 }, { web: 450 })).toBeUndefined()
  expect(culpritAfter({ web: 830 }, { web: 840 })).toBeUndefined()
  expect(culpritAfter({ web: 300 }, { web: 380, others: 550 })).toBeUndefined()
})

test("a new replica is compared with its service's other replicas, so the leaking service is killed instead", () => {
  const before = { web: 300, leak: 100 }
  expect(culpritAfter(before, { web: 300, 'web.2': 280, leak: 250 })).toBe('leak')
  const former = [{ 'web.2': 500, leak: 100 }, { leak: 100 }]
  expect(culpritAfter(...former, { 'web.3': 500, leak: 250 })).toBe('leak')
})

test('a new replica is killed if it outgrows the other replicas, or if it does not fit and nothing else is growing', () => {
  expect(culpritAfter({ web: 100, shop: 200 }, { web: 100, 'web.2': 450, shop: 300 })).toBe('web.2')
  expect(culpritAfter({ web: 420 }, { web: 420, 'web.2': 400 })).toBe('web.2')
  expect(culpritAfter({ web: 830 }, { 'web.2': 830 })).toBeUndefined()
})

test('an agent that starts on a full host kills nothing', () => {
  expect(culpritAfter({ web: 830 })).toBeUndefined()
})
