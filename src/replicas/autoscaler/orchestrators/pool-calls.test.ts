import { expect, test } from 'vitest'
import { PoolCalls } from './pool-calls.ts'

/**
 * Simulates load balancers that decide once a second whether to call the orchestrator, and that see
 * each other's tags one second late. Each call takes `callSeconds`.
 */
function site(names: string[], callSeconds = 0) {
  const balancers = new Map(names.map(name => [name, new PoolCalls('web', name)]))
  const running = new Map<string, { desired: number; untilSecond: number }>()
  const state = {
    desired: 2,
    servers: 2,
    broken: [] as string[],
    second: 0,
    balancers,
    /**
     * Simulates `seconds`, and returns each call as a string with the load balancer, the second and the
     * replica count, such as `a 31s 5`.
     */
    run(seconds: number): string[] {
      const calls: string[] = []
      for (const end = state.second + seconds; state.second < end; state.second++) {
        const { desired, servers, second } = state
        const heard = [...balancers.values()].map(({ announcedState: own }) => own)
        for (const [name, balancer] of balancers) {
          const others = heard.filter(other => other.name !== name)
          if (balancer.decideWhetherToCall({ desired, servers, others }, second * 1_000)) {
            expect([...running.keys()], 'a second call at once').toEqual([])
            running.set(name, { desired, untilSecond: second + callSeconds })
            calls.push(`${name} ${second}s ${desired}`)
          }
          const call = running.get(name)
          if (call === undefined || call.untilSecond > second) continue
          running.delete(name)
          balancer.recordCallResult(
            call.desired,
            state.broken.includes(name) ? 'no' : undefined,
            second * 1_000,
          )
        }
      }
      return calls
    },
    alert: (name: string) => balancers.get(name)?.alert(state.second * 1_000),
  }
  return state
}

test('the orchestrator is called once for each replica count, and not again because of surplus servers', () => {
  const pool = site(['a'])
  expect(pool.run(1_000)).toEqual(['a 1s 2'])
  Object.assign(pool, { desired: 1 })
  expect(pool.run(1_000)).toEqual(['a 1000s 1'])
})

test('if servers are slow to appear, calls are repeated at growing intervals, with an alert after five minutes', () => {
  const pool = site(['a'])
  pool.desired = 5
  expect(pool.run(290)).toEqual(['a 1s 5', 'a 31s 5', 'a 91s 5', 'a 211s 5'])
  expect(pool.alert('a')).toBeUndefined()
  expect(pool.run(800)).toEqual(['a 451s 5', 'a 751s 5', 'a 1051s 5'])
  expect(pool.alert('a')).toMatchObject({ code: 'scale-servers-missing', servers: 2, replicas: 5 })
})

test('losing servers triggers a call after one second, but repeated losses are handled with growing delays', () => {
  const pool = site(['a'])
  const loseAndReturn = () => {
    pool.servers = 0
    const calls = pool.run(2)
    pool.servers = 2
    return [...calls, ...pool.run(2)]
  }
  pool.run(100)
  expect(loseAndReturn()).toEqual(['a 101s 2'])
  expect(Array.from({ length: 50 }, loseAndReturn).flat().length).toBeLessThan(7)
  pool.run(61)
  expect(loseAndReturn()).toHaveLength(1)
})

test('only one of two load balancers calls the orchestrator, and the other takes over when it dies', () => {
  const pool = site(['b', 'a'])
  expect(pool.run(100)).toEqual(['a 1s 2'])
  pool.balancers.delete('a')
  expect(pool.run(100)).toEqual(['b 101s 2'])
})

test('a load balancer that joins waits for the running call to finish', () => {
  const pool = site(['b'], 20)
  pool.run(5)
  pool.balancers.set('a', new PoolCalls('web', 'a'))
  expect(pool.run(100)).toEqual(['a 23s 2'])
})

test('after two failed calls another load balancer takes over, and stays in charge as long as its command works', () => {
  const pool = site(['a', 'b'], 3)
  pool.broken = ['a']
  expect(pool.run(1_000).map(call => call[0])).toEqual(['a', 'a', 'b'])
  expect(pool.alert('a')).toMatchObject({ code: 'scale-command-failed', caller: 'b' })
  pool.run(3_600)
  expect(pool.alert('a')).toBeUndefined()
})

test('if all commands fail, the load balancers take turns with growing delays until one succeeds', () => {
  const pool = site(['a', 'b'], 3)
  pool.broken = ['a', 'b']
  expect(pool.run(3_600).length).toBeLessThan(40)
  pool.broken = ['a']
  expect(pool.run(1_000).at(-1)).toMatch(/^b/)
  expect([pool.run(1_000), pool.alert('b')]).toEqual([[], undefined])
})
