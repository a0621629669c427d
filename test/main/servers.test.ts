/**
 * Servers join, crash and leave behind a real HAProxy. The clients come over HTTPS, through a trusted
 * proxy that is 50 ms away. All tests share one load balancer.
 */
// @module-tag haproxy
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { formatAddress } from '../../src/base/tools/index.ts'
import { makeSitePem } from '../harness/certificates.ts'
import { type DelayRelay, startDelayRelay } from '../../src/sandbox/index.ts'
import { serf } from '../harness/members.ts'
import {
  askMany,
  loadOn,
  LONG_TIMEOUT_CHECK,
  Tier,
  type TierAgent,
  untilReady,
  verdictOn,
} from '../harness/tier.ts'
import { BROKEN_MS, eventually } from '../harness/wait.ts'
import type { LoadGenerator } from '../../src/load/index.ts'

let tier: Tier
let balancer: TierAgent
let relay: DelayRelay

beforeAll(async () => {
  tier = await Tier.open()
  const target = { ip: tier.ip(1), port: 8443 }
  const pem = await makeSitePem(tier, target.ip)
  const tls = { bind: formatAddress(target), certificates: [pem] }
  balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK, {
    trusted_proxies: ['127.0.0.0/8'],
    frontends: { http: { bind: new URL(tier.site).host, tls, redirect_to_https: false, pool: 'web' } },
  })
  relay = await startDelayRelay({ target, roundTripMs: 50 })
  tier.backend('web-2', 2)
  await untilReady(balancer, ['web-2'])
})
afterAll(async () => {
  await relay[Symbol.asyncDispose]()
  await tier[Symbol.asyncDispose]()
})

/** The rate is low and the timeout long, because this process also does the handshakes and the relaying. */
const startClients = () =>
  loadOn(tier, {
    url: `https://${formatAddress(relay.address)}/`,
    insecure: true,
    clients: 20,
    ratePerSecond: 15,
    timeoutMs: BROKEN_MS,
  })

test('a server joins, crashes, restarts and leaves, and no request is lost', async () => {
  await using load = startClients()
  const hold = join(tier.directory, 'hold')
  const { web } = tier.services('web-3', 3) as { web: object }
  const command = `while [ -e ${hold} ]; do sleep 0.1; done; exec ${process.execPath} ${tier.webapp}`
  const server = tier.muster('web-3', 3, {
    cluster: { join: [tier.gossip(1)] },
    services: { web: { ...web, command } },
  })
  await untilServing(load, 'web-3')

  writeFileSync(hold, '') // delays the restart until the test has seen the server leave rotation
  await crash(load, (await server.status()).services[0]?.pid as number)
  rmSync(hold)
  await untilServing(load, 'web-3')

  await tier.signal('web-3', 'TERM')
  expect(await server.process.exited).toBe(0)
  await untilReady(balancer, ['web-2'])
  await expectNothingLost(load)
})

test('a server with a stock Serf agent joins, crashes, restarts and leaves, and no request is lost', {
  tags: 'serf',
}, async () => {
  await using load = startClients()
  await tier.web('web-4', 4).untilOutput('listening')
  const agent = await tier.serf('web-4', 4, ['-tag=role=backend', `-join=${tier.gossip(1)}`])
  await untilServing(load, 'web-4')

  await crash(load, 'web-4-web')
  tier.web('web-4', 4)
  await untilServing(load, 'web-4')

  await serf(agent, 'leave') // the web server itself keeps running
  await eventually(
    () => askMany(tier.site),
    names => names.join() === 'web-2',
  )
  await expectNothingLost(load)
  for (const event of ['joined', 'left']) {
    const line = `a member ${event} member=web-4 address=${tier.gossip(4)} role=backend`
    await eventually(
      () => balancer.process.output,
      log => log.includes(line),
    )
  }
})

async function untilServing(load: LoadGenerator, server: string): Promise<void> {
  await untilReady(balancer, ['web-2', server])
  await load.waitForResponseFrom(server)
}

/** Kills a server's process, and waits until the load balancer has taken the server out of rotation. */
async function crash(load: LoadGenerator, process: string | number): Promise<void> {
  load.recordKillStart()
  await tier.signal(process, 'KILL')
  await untilReady(balancer, ['web-2'])
  load.recordKillEnd()
}

async function expectNothingLost(load: LoadGenerator): Promise<void> {
  const { lost, doubled, unknown, postsAtKills } = await verdictOn(tier, load)
  expect({ lost, doubled }).toEqual({ lost: 0, doubled: 0 })
  expect(unknown).toBeLessThanOrEqual(postsAtKills)
  expect((await balancer.status()).balancer?.haproxy.reloads).toBe(0)
}
