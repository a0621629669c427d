import { describe, expect, test } from 'vitest'
import { seededRandom } from '../../base/tools/index.ts'
import {
  withDeployReason,
  type Recommendation,
  type RuleSettings,
  ScalingRule,
  type PoolSecond,
} from './rule.ts'

const START_SECONDS = 10
const TIMEOUT_SECONDS = 10

/**
 * A model of a pool that treats requests as a continuous flow. Each replica handles 20 requests per
 * second. `test/simulator/scaling` simulates individual requests instead.
 */
class Site {
  rate = 80
  /** A factor for the CPU time that a request uses, or for the time that it occupies a worker. */
  weight = 1
  /**
   * `slowness` multiplies the time spent waiting for the database, and `responsesMax` limits the
   * database's responses per second.
   */
  database = { slowness: 1, responsesMax: Number.POSITIVE_INFINITY }
  hasOnlyErrors = false
  /** Whether clients retry failed requests. */
  retries = false
  /**
   * If set, the traffic comes from this many clients, each of which sends a new request as soon as it
   * gets a response.
   */
  clients: number | undefined
  /**
   * The number of hosts, and the cores that each has for its replicas. A host's cores only count once
   * it runs a replica.
   */
  hosts: { count: number; cores: number } | undefined
  /** How long a new replica uses a whole core while it warms up. */
  burnSeconds = 0
  more: Partial<PoolSecond> = {}
  settings: RuleSettings
  advice!: Recommendation
  readonly rule = new ScalingRule()
  readonly #hasWorkers: boolean
  readonly #random = seededRandom(1)
  /** For each replica, the seconds since it began to serve requests. Negative while it is starting. */
  #ages: number[]
  #waiting = 0
  #failed = 0

  constructor(kind: 'node' | 'workers', settings: Partial<RuleSettings> = {}, replicas = 5) {
    this.#hasWorkers = kind === 'workers'
    this.settings = {
      min: 2,
      max: 40,
      downAfterMs: 600_000,
      concurrency: this.#hasWorkers ? 4 : undefined,
      ...settings,
    }
    this.#ages = Array<number>(replicas).fill(1_000)
    this.rule.raiseReplicasTo(replicas)
  }

  /** Simulates `seconds`, and returns the desired replica count for each second. */
  run(seconds: number): number[] {
    return Array.from({ length: seconds }, () => {
      this.advice = this.rule.step({ ...this.#serve(), ...this.more }, this.settings)
      const { wanted } = this.advice
      this.#ages = Array.from(
        { length: wanted },
        (_, index) => (this.#ages[index] ?? -START_SECONDS) + 1,
      )
      return wanted
    })
  }

  #serve(): PoolSecond {
    const ready = this.#ages.filter(age => age >= 0).length
    const cpuSeconds = this.#hasWorkers ? 0.005 : 0.05 * this.weight
    const seconds = 0.2 * this.database.slowness * (this.#hasWorkers ? this.weight : 1)
    const cores = this.hosts ? this.hosts.cores * Math.min(ready, this.hosts.count) : ready
    const capacity = Math.min(
      Math.min(ready, cores) / cpuSeconds,
      this.#hasWorkers ? (4 * ready) / seconds : 1e9,
    )
    const responsesMax = Math.min(capacity, this.database.responsesMax)
    const visitors = this.clients === undefined ? this.rate * (0.9 + 0.2 * this.#random.float()) : 0
    const inLoop = Math.min(responsesMax, (this.clients ?? 0) / seconds)
    const arrived = visitors + inLoop + (this.retries ? (2 / 3) * this.#failed : 0)
    if (this.hasOnlyErrors)
      return { arrived, good: 0, failed: arrived, inFlight: 0, ready, cpu: 0.02 * ready }
    const good = Math.min(responsesMax, this.#waiting + arrived)
    this.#failed = Math.max(
      0,
      this.#waiting + arrived - good - TIMEOUT_SECONDS * Math.max(responsesMax, arrived / 4),
    )
    this.#waiting += arrived - good - this.#failed
    const inFlight = this.clients ?? this.#waiting + good * seconds
    const burning = this.#ages.filter(age => age >= 0 && age < this.burnSeconds).length
    const cpu = Math.min(ready, good * cpuSeconds + 0.02 * ready + burning)
    // The busier the hosts are, the longer each replica waits for the CPU.
    const cpuWait = this.hosts
      ? Math.max(0, (ready - cpu) * Math.min(1, (good * cpuSeconds) / cores) ** 2)
      : 0
    const areHostsBusy =
      this.hosts !== undefined && ready >= this.hosts.count && cpuWait >= 0.25 * ready
    return { arrived, good, failed: this.#failed, inFlight, ready, cpu, cpuWait, areHostsBusy }
  }
}

function settled(kind: 'node' | 'workers', settings: Partial<RuleSettings> = {}): Site {
  const site = new Site(kind, settings)
  site.run(700)
  expect(site.advice).toMatchObject({ wanted: 5, reason: { code: 'traffic' }, alerts: [] })
  return site
}

const highest = (numbers: number[]) => Math.max(...numbers)
const changesIn = (numbers: number[]) =>
  numbers.filter((number, index) => index > 0 && number !== numbers[index - 1]).length

describe.each(['node', 'workers'] as const)('%s', kind => {
  test('steady traffic causes no change, whatever its rate', () => {
    for (let rate = 40; rate < 120; rate += 7) {
      const site = new Site(kind)
      site.rate = rate
      site.run(1_300)
      // Allows for one rare peak.
      expect(changesIn(site.run(1_800)), `${rate} requests/s`).toBeLessThanOrEqual(1)
    }
  })

  test('the replica count rises within seconds of a jump in traffic, and falls only after down_after', () => {
    const site = settled(kind)
    site.rate *= 4
    expect(site.run(5).at(-1)).toBeGreaterThanOrEqual(16)
    expect(highest(site.run(120))).toBeLessThanOrEqual(22)
    site.rate /= 4
    expect(Math.min(...site.run(400))).toBeGreaterThanOrEqual(18)
    expect(site.advice.reason).toMatchObject({ code: 'earlier-peak' })
    expect(site.run(220).at(-1)).toBeLessThanOrEqual(6)
  })

  test.each([
    ['is ten times slower', { slowness: 10, responsesMax: 1e9 }, false],
    ['is at capacity', { slowness: 1, responsesMax: 60 }, false],
    ['is slower and at capacity, and clients retry', { slowness: 10, responsesMax: 10 }, true],
  ])(
    'the replica count stays below three times its previous value if the database %s',
    (_, database, retries) => {
      const site = Object.assign(settled(kind), { database, retries })
      expect(highest(site.run(1_800))).toBeLessThan(15)
    },
  )

  test('the replica count stays the same while every response is a 500', () => {
    const site = Object.assign(settled(kind), { hasOnlyErrors: true })
    expect(new Set(site.run(1_800))).toEqual(new Set([5]))
    expect(site.advice.reason).toEqual({ code: 'failing' })
  })

  test('the replica count adapts to requests that become three times as expensive', () => {
    const site = Object.assign(settled(kind), { weight: 3 })
    expect(highest(site.run(1_500))).toBeLessThanOrEqual(20)
    expect(site.advice.wanted).toBeGreaterThanOrEqual(13)
  })

  test('new replicas that use a whole core for 30 s do not cause runaway scaling', () => {
    const site = Object.assign(settled(kind), { burnSeconds: 30, rate: 120 })
    expect(highest(site.run(600))).toBeLessThanOrEqual(14)
  })

  test('500 idle WebSockets change nothing', () => {
    const site = Object.assign(settled(kind), { more: { tunnels: 500 } })
    expect(new Set(site.run(900))).toEqual(new Set([5]))
  })

  test('a load test whose clients send requests back to back increases the replica count', () => {
    const site = Object.assign(settled(kind), { clients: 80 })
    expect(site.run(300).at(-1)).toBeGreaterThanOrEqual(18)
  })

  test('a cold start with little traffic uses only one replica', () => {
    const site = Object.assign(new Site(kind, { min: 0 }, 0), { rate: 4 })
    expect(new Set(site.run(300))).toEqual(new Set([1]))
  })

  test('a deploy changes neither the replica count nor the estimated cost of a request', () => {
    const site = settled(kind, { downAfterMs: 30_000 })
    Object.assign(site, { rate: 20, weight: 3, more: { isDeploying: true } })
    expect(new Set(site.run(300))).toEqual(new Set([5]))
    expect(withDeployReason(site.advice).reason).toEqual({ code: 'deploy' })
    expect(site.advice.reason.code, 'the reason ends with the deploy').not.toBe('deploy')
    Object.assign(site, { rate: 80, weight: 1, more: {} })
    expect(new Set(site.run(100))).toEqual(new Set([5]))
  })

  test('waiting requests also raise the at-max alert if the replica count is fixed', () => {
    const site = Object.assign(new Site(kind, { min: 6, max: 6 }), { rate: 150 })
    site.run(60)
    expect(site.advice).toMatchObject({ reason: { code: 'fixed' }, alerts: ['at-max'] })
  })

  test('being at max while requests wait raises an alert', () => {
    const site = Object.assign(settled(kind, { max: 6 }), { rate: 150 })
    site.run(60)
    expect(site.advice).toMatchObject({ wanted: 6, reason: { code: 'max' }, alerts: ['at-max'] })
  })
})

test("a client's short burst causes at most one scale-up step, and a trickle of errors cannot keep the count high", () => {
  const rule = new ScalingRule()
  const settings = { min: 2, max: 50, downAfterMs: 10_000, concurrency: 4 }
  const run = (seconds: number, second: Partial<PoolSecond>) =>
    Array.from(
      { length: seconds },
      () =>
        rule.step(
          { arrived: 0, good: 0, failed: 0, inFlight: 0, ready: 2, cpu: undefined, ...second },
          settings,
        ).wanted,
    )
  run(25, { arrived: 1, good: 1, inFlight: 4 }) // uploads that never finish make each request look expensive
  expect(highest(run(2, { arrived: 150, good: 1, inFlight: 300 }))).toBe(8)
  expect(run(60, { arrived: 0.3, failed: 0.3 }).at(-1)).toBe(2)
})

test('a queue that is stuck on old replicas does not make idle replicas look busy', () => {
  const site = settled('workers')
  site.more = { inFlight: 300, excess: 284 }
  expect(new Set(site.run(60))).toEqual(new Set([5]))
})

test('with a saturated database, the count does not double again if new replicas fill slowly or a host starts too many', () => {
  const site = Object.assign(settled('workers'), { database: { slowness: 1, responsesMax: 50 } })
  const doubled = highest(site.run(60))
  for (const more of [{ inFlight: 200, excess: 180 }, {}, { ready: doubled + 2 }, {}]) {
    site.more = more
    expect(highest(site.run(more.excess ? 4 : 30))).toBe(doubled)
  }
})

test.each([5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16])(
  'an overloaded pool keeps growing if a replica that helps becomes ready after %i s',
  readyAfterSeconds => {
    const rule = new ScalingRule()
    const settings = { min: 1, max: 3, downAfterMs: 600_000, concurrency: 1 }
    const step = (second: Pick<PoolSecond, 'arrived' | 'good' | 'inFlight' | 'ready'>) =>
      rule.step({ ...second, failed: 0, cpu: 0 }, settings)
    // Cheap requests come first, so the measured cost of a request is too low for the traffic below.
    for (let second = 0; second < 60; second++) step({ arrived: 5, good: 5, inFlight: 0.7, ready: 1 })
    const wanted = Array.from({ length: 60 }, (_, second) => {
      const ready = second < readyAfterSeconds ? 1 : 2
      return step({ arrived: 10, good: 5 * ready, inFlight: 30, ready }).wanted
    })
    expect(wanted.at(-1)).toBe(3)
  },
)

test('the recommendation says so if adding replicas did not help', () => {
  const site = Object.assign(settled('workers'), { database: { slowness: 1, responsesMax: 60 } })
  site.run(120)
  expect(site.advice).toMatchObject({ reason: { code: 'no-help' }, alerts: ['no-help'] })
})

test('workers without a concurrency setting raise an alert while requests pile up, but a slow Node.js app does not', () => {
  const workers = Object.assign(new Site('workers', { concurrency: undefined }), { rate: 150 })
  workers.run(120)
  expect(workers.advice.alerts).toEqual(['needs-concurrency'])
  workers.rate = 20
  workers.run(60)
  expect(workers.advice.alerts).toEqual([])
  const node = Object.assign(settled('node'), {
    rate: 40,
    database: { slowness: 10, responsesMax: 1e9 },
  })
  node.run(120)
  expect(node.advice.alerts).toEqual([])
})

test('replicas on busy hosts spread to the other hosts, and stay there', () => {
  const site = Object.assign(new Site('node', {}, 2), { rate: 30, hosts: { count: 20, cores: 0.3 } })
  site.run(1_300)
  const numbers = site.run(1_800)
  expect(Math.min(...numbers)).toBeGreaterThanOrEqual(6)
  expect(highest(numbers)).toBeLessThanOrEqual(9)
  expect(changesIn(numbers)).toBeLessThanOrEqual(1)
})

test.each([50, 58, 62, 90])(
  'scaling does not run away when all hosts are busy, at %i requests/s',
  rate => {
    const site = Object.assign(new Site('node', {}, 3), { rate, hosts: { count: 3, cores: 1 } })
    expect(highest(site.run(3_600))).toBeLessThanOrEqual(12)
    if (rate > 60) expect(site.advice.alerts).toEqual(['hosts-busy'])
  },
)

describe('with min: 0', () => {
  const settings = { min: 0, max: 20, downAfterMs: 600_000, concurrency: undefined }
  const quiet = { arrived: 0, good: 0, failed: 0, inFlight: 0, ready: 1, cpu: 0.2 }
  const run = (rule: ScalingRule, seconds: number, second: (index: number) => Partial<PoolSecond>) =>
    Array.from(
      { length: seconds },
      (_, index) => rule.step({ ...quiet, ...second(index) }, settings).wanted,
    )

  test('one request a minute keeps one replica running, and so does an open WebSocket', () => {
    const rule = new ScalingRule()
    expect(
      new Set(run(rule, 1_800, index => (index % 60 === 0 ? { arrived: 1, good: 1 } : {}))),
    ).toEqual(new Set([1]))
    expect(new Set(run(rule, 1_800, () => ({ tunnels: 1 })))).toEqual(new Set([1]))
    expect(run(rule, 601, () => ({})).slice(-2)).toEqual([1, 0])
  })

  test('occasional errors do not keep the replica count at an old peak', () => {
    const rule = new ScalingRule()
    rule.raiseReplicasTo(10)
    expect(run(rule, 700, index => (index % 100 === 0 ? { arrived: 1, failed: 1 } : {})).at(-1)).toBe(1)
  })

  test("the replica's idle CPU use during a quiet night does not inflate the estimate for a burst", () => {
    const rule = new ScalingRule()
    run(rule, 1_800, index => (index % 10 === 0 ? { arrived: 1, good: 1 } : {}))
    expect(highest(run(rule, 30, () => ({ arrived: 100, good: 100, cpu: 0.3 })))).toBeLessThanOrEqual(2)
  })

  test('replicas that are busy with WebSockets are kept even though no requests arrive', () => {
    const rule = new ScalingRule()
    rule.raiseReplicasTo(8)
    expect(run(rule, 1_800, () => ({ tunnels: 5_000, ready: 8, cpu: 6 })).at(-1)).toBe(7)
  })
})

describe('connections that stay open', () => {
  const settings = { min: 1, max: 100, downAfterMs: 60_000, concurrency: undefined }
  /**
   * Opens 2 connections every 10 s and 100 at once near the end, and returns the final desired replica
   * count.
   */
  const wantedAfter = (concurrency: number | undefined, kind: 'inFlight' | 'tunnels') => {
    const rule = new ScalingRule()
    let open = 0
    let wanted = 1
    for (let index = 0; index < 320; index++) {
      const arrived = index === 305 ? 100 : index % 10 === 0 ? 2 : 0
      open += arrived
      const good = kind === 'tunnels' && index % 20 === 0 ? 1 : 0
      const second = {
        arrived: arrived + good,
        good,
        failed: 0,
        inFlight: 0,
        ready: wanted,
        cpu: 0.2 * wanted,
      }
      wanted = rule.step({ ...second, [kind]: open }, { ...settings, concurrency }).wanted
    }
    return wanted
  }

  test('new event streams or WebSockets do not add replicas while the CPU is idle', () => {
    expect([wantedAfter(undefined, 'inFlight'), wantedAfter(undefined, 'tunnels')]).toEqual([1, 1])
  })

  test('with a concurrency setting, the replica count follows the number of open connections', () => {
    expect(wantedAfter(20, 'inFlight')).toBe(10) // 164 connections plus 10 % headroom
  })
})
