/**
 * Tests that no request or process is lost if the agent exits while a service is draining before its
 * replacement.
 */
// @module-tag slow
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { linesOf, LONG_TIMEOUT_CHECK, Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { curl } from '../../support/drivers/site.ts'

const SLOW_MS = 12_000

/**
 * Returns a service that writes its version and PID to a file when it starts. It responds to `/slow`
 * after 12 seconds, but not before `allowResponse` was called.
 */
function web(tier: Tier, version: string): object {
  const listens = `const [pids, host] = process.argv.slice(1)
    require('node:fs').appendFileSync(pids, process.env.VERSION + ' ' + process.pid + '\\n')
    const answer = (q, a) => { a.setHeader('x-backend-name', process.env.VERSION); a.end('ok') }
    const later = (q, a) => require('node:fs').existsSync(pids + '.allowed') ? answer(q, a) : setTimeout(later, 50, q, a)
    const server = require('node:http').createServer((q, a) => q.url === '/slow' ? setTimeout(later, ${SLOW_MS}, q, a) : answer(q, a))
    server.listen(3000, host)`
  const command = [process.execPath, '-e', listens, pidsOf(tier), tier.ip(2)]
  const patient = { ready: { http: '/' }, stop: { drain: '10m' } }
  return { web: { command, env: { VERSION: version }, pool: 'web', port: 3000, ...patient } }
}

const pidsOf = (tier: Tier) => join(tier.directory, 'pids')
const allowResponse = (tier: Tier) => writeFileSync(`${pidsOf(tier)}.allowed`, '')
const versions = (tier: Tier) => linesOf(pidsOf(tier)).map(line => line.split(' ')[0])

/**
 * Starts a load balancer with a long server timeout, because on a busy machine the slow request stays
 * open for longer than the default 30 s.
 */
function startBalancer(tier: Tier): TierAgent {
  const pools = { web: { check: LONG_TIMEOUT_CHECK, timeouts: { server: '10m' } } }
  return tier.balancer({}, {}, undefined, { pools })
}

/** Requests `/slow`, and returns the version that responded. */
const askSlowly = (tier: Tier) =>
  curl('--output', '/dev/null', '--write-out', '%header{x-backend-name}', `${tier.site}slow`)

const configOf = (tier: Tier, version: string) => ({
  cluster: { join: [tier.gossip(1)] },
  services: web(tier, version),
})

/**
 * Changes the service's configuration while a slow request is open. Returns the agent, the PID of the
 * old instance, and the pending response.
 */
async function changing(
  tier: Tier,
): Promise<{ agent: TierAgent; pid: number; response: Promise<string> }> {
  const balancer = startBalancer(tier)
  const agent = tier.muster('web-2', 2, configOf(tier, 'a'))
  await untilReady(balancer, ['web-2'])
  const pid = Number(linesOf(pidsOf(tier))[0]?.split(' ')[1])
  const response = askSlowly(tier)
  const busy = async () => (await balancer.status()).balancer?.pools[0]?.servers[0]?.sessions
  await eventually(busy, sessions => sessions === 1)
  const file = join(agent.directory, 'muster.yaml')
  const config = JSON.parse(readFileSync(file, 'utf8')) as object
  writeFileSync(file, JSON.stringify({ ...config, services: web(tier, 'b') }))
  await tier.signal('web-2', 'HUP')
  await eventually(
    () => agent.status(),
    ({ services }) => services[0]?.state === 'stopping',
  )
  return { agent, pid, response }
}

test.concurrent('after SIGUSR2 while a service is draining, the next agent adopts the service and finishes replacing it', async () => {
  await using tier = await Tier.open()
  const { agent, pid, response } = await changing(tier)
  await tier.signal('web-2', 'USR2')
  expect(await agent.process.exited).toBe(0)
  const record = JSON.parse(readFileSync(join(agent.directory, 's/services/web.json'), 'utf8')) as {
    pid: number
  }
  expect(record.pid).toBe(pid)
  const next = tier.muster('web-2', 2, configOf(tier, 'b'))
  await eventually(
    () => next.status(),
    ({ services }) => services[0]?.pid === pid,
  )
  allowResponse(tier)
  expect(await response).toBe('a')
  await eventually(
    () => next.status(),
    ({ services }) => services[0]?.state === 'ready' && services[0].pid !== pid,
  )
  expect(versions(tier)).toEqual(['a', 'b'])
})

test.concurrent('the first SIGTERM after muster leave lets HAProxy finish its requests', async () => {
  await using tier = await Tier.open()
  const balancer = startBalancer(tier)
  tier.muster('web-2', 2, configOf(tier, 'a'))
  await untilReady(balancer, ['web-2'])
  const response = askSlowly(tier)
  const busy = async () => (await balancer.status()).balancer?.pools[0]?.servers[0]?.sessions
  await eventually(busy, sessions => sessions === 1)
  await tier.ask(balancer, 'leave', '--force', '--reason', 'the last balancer')
  await tier.signal('lb', 'TERM')
  allowResponse(tier)
  expect(await response).toBe('a')
  expect(await balancer.process.exited).toBe(0)
})
