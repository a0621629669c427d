/** Checks that requests wait in the load balancer while no server in their pool responds. */
import { rmSync, writeFileSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { loadOn, Tier, untilReady, verdictOn } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'

const FROZEN_MS = 8_000
/** Lets requests wait longer than by default, because a busy machine needs time to start a server. */
const LONG_TIMEOUTS = { hold: { time: '30s' }, timeouts: { server: '60s' } }
const NOTHING = { lost: 0, unsent: 0, doubled: 0, failures: [] }

test('when the only server is killed and restarts 1.5 s later, no request is lost and no POST runs twice', async () => {
  await using tier = await Tier.open()
  const frontends = { http: { bind: `${tier.ip(1)}:8080`, pool: 'web' } }
  const pools = { web: { check: { http: '/' }, ...LONG_TIMEOUTS } }
  const balancer = tier.balancer({}, { balancer: { stats: false, frontends, pools } })
  const backend = tier.backend('web-2', 2, { restart: { min: '1500ms', max: '1500ms' } })
  await untilReady(balancer, ['web-2'])
  const pid = (await backend.status()).services[0]?.pid as number
  await using load = loadOn(tier, { ratePerSecond: 100, inFlightMax: 10_000, timeoutMs: 60_000 })
  await eventually(
    () => load.stats().good,
    good => good > 200,
  )
  load.recordKillStart('web-2')
  await tier.signal(pid, 'KILL')
  await eventually(
    () => backend.status(),
    status => status.services[0]?.pid !== pid,
    1,
  )
  // The kill only counts as over now, because the kernel accepts connections for the killed process
  // until its sockets are closed.
  load.recordKillEnd('web-2')
  const { good } = load.stats()
  await eventually(
    () => load.stats().good,
    now => now > good + 200,
  )
  const { lost, unsent, doubled, failures, latencies } = await verdictOn(tier, load)
  expect({
    lost,
    unsent,
    doubled,
    failures: failures.filter(failure => failure.countedAs === 'lost'),
  }).toEqual(NOTHING)
  // This shows that requests waited, and that no other server responded to them.
  expect(latencies.maxMs).toBeGreaterThan(1_000)
})

test('requests wait longer than hold.time while a service with data is replaced, even across a handover', async () => {
  await using tier = await Tier.open()
  const pools = { web: { check: { http: '/' }, hold: { time: '2s' } } }
  const balancer = tier.balancer({}, {}, {}, { pools })
  const gate = `${tier.directory}/gate`
  const { web } = tier.services('web-2', 2) as { web: { command: string[] } }
  const command = ['sh', '-c', 'while [ -e "$0" ]; do sleep 0.1; done; exec "$@"', gate, ...web.command]
  const host = tier.muster('web-2', 2, {
    cluster: { join: [tier.gossip(1)] },
    services: { web: { ...web, command, stop: { first: true } } },
  })
  const untilStarting = () =>
    eventually(
      () => host.status(),
      ({ services }) => services.some(({ state, pid }) => state === 'starting' && pid),
    )
  await untilReady(balancer, ['web-2'])

  writeFileSync(gate, '')
  await using load = loadOn(tier, { inFlightMax: 10_000, timeoutMs: 60_000 })
  // The handover can make this command fail.
  const restart = tier.ask(host, 'restart', 'web').catch(() => undefined)
  await untilStarting()
  const upload = fetch(tier.site, { method: 'POST', body: 'x'.repeat(100_000) })
  await apiRequest(host.socket, 'POST /v1/handover')
  await host.process.exited
  tier.startAgain('web-2', 2)
  await untilStarting()
  const { sent } = load.stats()
  // Sending 200 requests takes 4 s, which is longer than `hold.time`.
  await eventually(
    () => load.stats(),
    now => now.sent > sent + 200,
  )
  rmSync(gate)
  expect((await verdictOn(tier, load)).lost).toBe(0)
  expect((await upload).status).toBe(200)
  await restart
})

test('when all servers freeze for 8 s at 600 requests per second, no request is lost and the agent grows by less than 100 MB', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const frontends = { http: { bind: `${tier.ip(1)}:8080`, pool: 'web' } }
  const pools = { web: { check: { http: '/' }, ...LONG_TIMEOUTS } }
  const balancer = tier.balancer({}, { balancer: { stats: false, frontends, pools } })
  const names = ['web-2', 'web-3', 'web-4']
  const servers = names.map((name, at) => tier.backend(name, at + 2))
  await untilReady(balancer, names)
  const processes = await Promise.all(
    servers.map(async server => (await server.status()).services[0]?.pid as number),
  )
  const { pid } = await balancer.status()
  const memoryMb = async (what: string) => {
    const status = await tier.exec('cat', `/proc/${pid}/status`)
    return (Number(new RegExp(`^${what}:\\s+(\\d+) kB`, 'm').exec(status)?.[1]) * 1024) / 1e6
  }
  await using load = loadOn(tier, { ratePerSecond: 600, inFlightMax: 10_000, timeoutMs: 60_000 })
  await eventually(
    () => load.stats().good,
    good => good > 1_000,
  )
  const beforeMb = await memoryMb('VmRSS')
  // Declare a kill, because POST requests that a frozen server has received must not be retried.
  load.recordKillStart()
  await Promise.all(processes.map(process => tier.signal(process, 'STOP')))
  await pause(FROZEN_MS)
  await Promise.all(processes.map(process => tier.signal(process, 'CONT')))
  load.recordKillEnd()
  for (const name of names) await load.waitForResponseFrom(name)
  const { lost, unsent, doubled, failures, latencies } = await verdictOn(tier, load)
  expect({
    lost,
    unsent,
    doubled,
    failures: failures.filter(failure => failure.countedAs === 'lost'),
  }).toEqual(NOTHING)
  expect(latencies.maxMs).toBeGreaterThan(FROZEN_MS / 2)
  expect((await memoryMb('VmHWM')) - beforeMb).toBeLessThan(100)
})
