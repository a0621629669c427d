/**
 * When Muster stops a surplus replica by itself, the replica's work and its sticky clients are not cut
 * off.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { linesOf, LONG_TIMEOUT_CHECK, Tier, type TierAgent } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'

test('a surplus worker can finish its job unless someone asks for a stop, after which doctor suggests raising stop.timeout', async () => {
  await using tier = await Tier.open()
  const lines = join(tier.directory, 'lines')
  const done = join(tier.directory, 'done')
  const finish = `echo signal >> ${lines}; until rm ${done}; do sleep 0.1; done 2>&-; echo done >> ${lines}; exit`
  const command = `trap '${finish}' TERM; echo start >> ${lines}; while :; do sleep 0.1; done`
  const jobs = { command, scale: 2, stop: { timeout: '200ms' } }
  const host = tier.muster('host', 1, { services: { jobs } })
  const untilLines = (count: number) => until(() => linesOf(lines).length === count)
  await untilLines(2)
  await tier.ask(host, 'scale', 'jobs', '1')
  await untilLines(3)
  await sleep(1_000) // five times `stop.timeout`
  expect(await statesOn(host)).toEqual(['ready', 'stopping'])
  writeFileSync(done, '')
  await untilLines(4)
  expect(await doctorOn(tier, host)).not.toContain('stop.timeout')

  await tier.ask(host, 'scale', 'jobs', '0')
  await untilLines(5)
  await tier.signal('host', 'TERM')
  await host.process.exited
  const next = tier.startAgain('host', 1)
  await eventually(
    () => doctorOn(tier, next),
    text => text.includes('raise services.jobs.stop.timeout'),
  )
})

test('a surplus replica keeps its sticky client even if the client sends no request for a while', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  tier.balancer({}, {}, {}, { pools: { web: { check: LONG_TIMEOUT_CHECK, sticky: 'cookie' } } })
  const env = {
    HOST: tier.ip(2),
    SERVER_IP: tier.ip(2),
    SERVER_NAME: 'host',
    SERVER_LEDGER: '/dev/null',
  }
  const web = {
    command: [process.execPath, tier.webapp],
    env,
    pool: 'web',
    port: 'auto',
    scale: 2,
    stop: { drain: '1s' },
  }
  const host = tier.muster('host', 2, { cluster: { join: [tier.gossip(1)] }, services: { web } })
  const cookieFor = async (cookie = '') =>
    (await fetch(tier.site, { headers: { cookie } })).headers.get('set-cookie')?.split(';')[0]
  const cookies = new Set<string>()
  await until(async () => {
    const cookie = await cookieFor().catch(() => undefined)
    return (cookie === undefined ? cookies : cookies.add(cookie)).size === 2
  })
  await tier.ask(host, 'scale', 'web', '1')
  await until(async () => (await statesOn(host)).includes('stopping'))
  await sleep(7_000) // an ordinary drain ends after 5 s without a request
  expect(await Promise.all([...cookies].map(cookie => cookieFor(cookie)))).toEqual([
    undefined,
    undefined,
  ])
  await tier.signal('host', 'TERM')
  await host.process.exited
})

async function statesOn(host: TierAgent): Promise<string[]> {
  return (await host.status()).services.map(({ state }) => state).sort()
}

function doctorOn(tier: Tier, host: TierAgent): Promise<string> {
  return tier.ask(host, 'doctor').catch(String)
}
