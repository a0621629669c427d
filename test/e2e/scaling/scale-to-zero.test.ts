/**
 * With `min: 0`, the last replica stops when there is no traffic, and the next request starts a replica
 * again.
 */
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { WebSocket } from 'ws'
import { ask, LONG_TIMEOUT_CHECK, Tier, type TierAgent } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'
import { wantedOn } from '../../support/wanted.ts'

const LONG_TIMEOUTS = { check: LONG_TIMEOUT_CHECK, hold: { time: '50s' }, timeouts: { server: '60s' } }

test('with min: 0, a request starts the first replica, which stops when idle and starts again on the next request', async () => {
  await using tier = await Tier.open()
  const { host } = await startSleeping(tier, LONG_TIMEOUTS)
  expect(await replicasOn(host)).toEqual([])
  expect(await ask(tier.site)).toBe('host')
  await untilAsleep(host) // even though HAProxy checks the replica every second
  expect((await fetch(tier.site, { method: 'POST', body: 'x' })).status).toBe(200)
})

test("a request to a pool with no replicas succeeds while the load balancer's agent is being replaced", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  // During a handover, HAProxy retries a request every 250 ms, for about 8 s by default. Allow more
  // retries, because the next agent can take longer than 8 s to start on a busy test machine.
  const { balancer } = await startSleeping(tier, LONG_TIMEOUTS, { extraLines: ['retries 200'] })
  await tier.signal('lb', 'USR2')
  await balancer.process.exited
  const responses = ['GET', 'POST'].map(method => fetch(tier.site, { method }))
  tier.startAgain('lb', 1)
  expect((await Promise.all(responses)).map(({ status }) => status)).toEqual([200, 200])
})

test('requests that arrive while the last replica is stopping are not lost', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const { balancer, host } = await startSleeping(tier, LONG_TIMEOUTS)
  const moments = [
    async () => (await wantedOn(balancer, 'web')) === 0,
    async () => (await replicasOn(host)).every(state => state !== 'ready'),
    async () => (await replicasOn(host)).length === 0,
  ]
  expect(await ask(tier.site)).toBe('host')
  for (const hasCome of moments) {
    await eventually(hasCome, yes => yes)
    const responses = await Promise.all(['GET', 'POST'].map(method => fetch(tier.site, { method })))
    expect(responses.map(({ status }) => status)).toEqual([200, 200])
  }
})

test('an open WebSocket keeps the last replica running, even across a reload', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const other = {
    ...LONG_TIMEOUTS,
    scale: { min: 0, max: 1, concurrency: 1, down_after: '3s', command: 'true' },
  }
  const { balancer, host } = await startSleeping(tier, LONG_TIMEOUTS, { otherPools: { other } })
  const socket = new WebSocket(tier.site.replace('http', 'ws'))
  await once(socket, 'open')
  /**
   * Wakes the pool `other` and waits until it has scaled back to zero. Because `other` has a longer
   * `down_after`, `web` would have scaled to zero by then if it were idle.
   */
  const outlastOther = async () => {
    const visitor = new AbortController()
    fetch(`${tier.site}other`, { signal: visitor.signal }).catch(() => undefined)
    await until(async () => (await wantedOn(balancer, 'other')) === 1)
    visitor.abort()
    await until(async () => (await wantedOn(balancer, 'other')) === 0)
    expect(await wantedOn(balancer, 'web')).toBe(1)
  }
  await outlastOther()
  const file = `${balancer.directory}/muster.yaml`
  await tier.exec('sed', '-i', 's/"60s"/"61s"/', file)
  expect(await tier.ask(balancer, 'apply')).toContain('reload')
  await outlastOther()
  socket.send('still here')
  expect(String(await once(socket, 'message'))).toContain('still here')
  socket.close()
  await untilAsleep(host)
})

test('muster why warns if requests cannot wait for the first replica', { tags: 'slow' }, async () => {
  await using tier = await Tier.open()
  const { balancer } = await startSleeping(tier, { check: LONG_TIMEOUT_CHECK, hold: { time: '0s' } })
  expect(await tier.ask(balancer, 'why', 'web').catch(String)).toContain('its requests cannot wait')
})

test('the first requests wait for their replica to start, even for longer than hold.time and timeouts.server', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const { responses, gate } = await wakeSlowly(tier, '6s')
  writeFileSync(gate, 'true')
  expect(await responses).toEqual([200, 200, 200])
})

test("requests that wait for the first replica survive an 8 s stall of the load balancer's agent", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const { responses, gate, sentAtMs } = await wakeSlowly(tier, '24s')
  // Stall the agent across the moment at which the requests would reach `timeouts.server`.
  await sleep(Math.max(0, sentAtMs + 18_000 - performance.now()))
  await tier.signal('lb', 'STOP')
  await sleep(8_000)
  await tier.signal('lb', 'CONT')
  writeFileSync(gate, 'true')
  expect(await responses).toEqual([200, 200, 200])
})

/**
 * Sends a GET, a POST and an upload, and resolves once they have waited for 7 s, which is longer than
 * `hold.time`. The replica doesn't start until a script is written to the file `gate`.
 * @param server The pool's `timeouts.server`.
 */
async function wakeSlowly(tier: Tier, server: string) {
  const gate = join(tier.directory, 'gate')
  const command = `until [ -s ${gate} ]; do sleep 0.1; done; . ${gate}; exec ${process.execPath} ${tier.webapp}`
  const web = { check: LONG_TIMEOUT_CHECK, hold: { time: '4s' }, timeouts: { server } }
  const { balancer } = await startSleeping(tier, web, { command })
  const requests = [{}, { method: 'POST', body: 'x' }, { method: 'POST', body: 'x'.repeat(20_000) }]
  const sentAtMs = performance.now()
  const responses = Promise.all(requests.map(async request => (await fetch(tier.site, request)).status))
  expect(await Promise.race([responses, sleep(7_000, 'waiting')])).toBe('waiting')
  expect(await tier.ask(balancer, 'status').catch(String)).not.toContain('requests wait for up to')
  return { responses, gate, sentAtMs }
}

interface SiteOptions {
  readonly otherPools?: object
  readonly command?: string | string[]
  /** Extra lines for the HAProxy backends of the pool `web`. */
  readonly extraLines?: readonly string[]
}

async function startSleeping(tier: Tier, web: object, options: SiteOptions = {}) {
  const { otherPools = {}, command = [process.execPath, tier.webapp], extraLines = [] } = options
  const extra = { pools: { web: extraLines } }
  const routes = Object.keys(otherPools).map(pool => ({ path: `/${pool}`, pool }))
  const frontends = { http: { bind: new URL(tier.site).host, pool: 'web', routes } }
  const balancer = tier.balancer(
    {},
    { balancer: { stats: false, frontends, pools: { web, ...otherPools }, extra } },
  )
  const env = {
    HOST: tier.ip(2),
    SERVER_IP: tier.ip(2),
    SERVER_NAME: 'host',
    SERVER_LEDGER: '/dev/null',
  }
  const scale = { min: 0, max: 2, down_after: '1s' }
  const service = { command, env, pool: 'web', port: 'auto', scale }
  const host = tier.muster('host', 2, {
    cluster: { join: [tier.gossip(1)] },
    services: { web: service },
  })
  await eventually(
    () => wantedOn(balancer, 'web'),
    wanted => wanted === 0,
  )
  return { balancer, host }
}

async function replicasOn(host: TierAgent): Promise<string[]> {
  return (await host.status()).services.map(({ state }) => state)
}

async function untilAsleep(host: TierAgent): Promise<void> {
  await eventually(
    () => replicasOn(host),
    states => states.length === 0,
  )
}
