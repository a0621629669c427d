/**
 * Tests the ways in which people restart services, under 100 POSTs per second. No request may be lost
 * or executed twice. The tests are slow because most applications here need 14 s to start.
 */
import { randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import type { LoadGenerator } from '../../src/load/index.ts'
import { WEBAPP } from '../harness/programs.ts'
import {
  loadOn,
  LONG_TIMEOUT_CHECK,
  poolOf,
  Tier,
  type TierAgent,
  untilReady,
  verdictOn,
} from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'

const START_S = 14
const KEY = randomBytes(32).toString('base64')
const RUN = `exec ${process.execPath} ${WEBAPP}`

interface Site {
  readonly tier: Tier
  readonly lb: TierAgent
  readonly webs: readonly TierAgent[]
  readonly load: LoadGenerator
  /** Installs a new version of the application, given as a shell script, on all hosts. */
  release(script: string): void
}

/**
 * Starts a load balancer, `count` servers named `web-2`, `web-3` and so on, and the load. The servers'
 * application is a shell script.
 */
async function standUp(tier: Tier, count: number, more: object = {}): Promise<Site> {
  const app = join(tier.directory, 'app.sh')
  const release = (script: string) => writeFileSync(app, script)
  release(RUN)
  const cluster = { profile: 'local', encrypt: KEY }
  const lb = tier.balancer(cluster, {}, LONG_TIMEOUT_CHECK)
  const names = Array.from({ length: count }, (_, index) => `web-${index + 2}`)
  const webs = names.map((name, index) => {
    const { web } = tier.services(name, index + 2) as { web: { env: Record<string, string> } }
    const { PORT: _, ...env } = web.env
    const service = { ...web, env, command: ['sh', app], ...more }
    const join = [tier.gossip(1)]
    return tier.muster(name, index + 2, { cluster: { ...cluster, join }, services: { web: service } })
  })
  await untilReady(lb, names)
  const load = loadOn(tier, { rates: { post: 100 } })
  return { tier, lb, webs, load, release }
}

async function expectNothingLost({ tier, load }: Site): Promise<void> {
  const { lost, doubled, unknown, failures, posts } = await verdictOn(tier, load)
  expect({ lost, doubled, unknown, failures: failures.slice(0, 5) }).toEqual({
    lost: 0,
    doubled: 0,
    unknown: 0,
    failures: [],
  })
  expect(posts).toBeGreaterThan(100)
}

/** Sets `VERSION` for the service in a host's configuration file, without applying the change. */
function edit(agent: TierAgent, version: string): void {
  const path = join(agent.directory, 'muster.yaml')
  const config = JSON.parse(readFileSync(path, 'utf8')) as {
    services: { web: { env: Record<string, string> } }
  }
  config.services.web.env['VERSION'] = version
  writeFileSync(path, JSON.stringify(config))
}

const pidOf = async (agent: TierAgent) => (await agent.status()).services[0]?.pid

test.concurrent('if all hosts apply a change at once, they take turns and lose no request', async () => {
  await using tier = await Tier.open()
  const site = await standUp(tier, 2)
  site.release(`sleep ${START_S}; ${RUN}`)
  for (const web of site.webs) edit(web, '2')
  await Promise.all(site.webs.map(web => tier.ask(web, 'apply')))
  await expectNothingLost(site)
})

test.concurrent('a host that an operator has drained gets the new version, and stays drained', async () => {
  await using tier = await Tier.open()
  const site = await standUp(tier, 3)
  await tier.ask(site.lb, 'drain', 'web-2')
  const before = await Promise.all(site.webs.map(pidOf))
  const told = await tier.ask(site.lb, 'restart', 'web', '--all-hosts')
  expect(told).toContain('web-2: ready, but gets no requests, because it is drained')
  const after = await Promise.all(site.webs.map(pidOf))
  expect(after.every((pid, index) => pid !== undefined && pid !== before[index])).toBe(true)
  await untilReady(site.lb, ['web-3', 'web-4'])
  await expectNothingLost(site)
})

test.concurrent('two agents that get SIGTERM at the same moment and then start again lose no request', async () => {
  await using tier = await Tier.open()
  const site = await standUp(tier, 2)
  site.release(`sleep ${START_S}; ${RUN}`)
  await Promise.all(
    site.webs.map(async ({ name, process: agent }, index) => {
      await tier.signal(name, 'TERM')
      await agent.exited
      tier.startAgain(name, index + 2)
    }),
  )
  await untilReady(
    site.lb,
    site.webs.map(({ name }) => name),
  )
  await expectNothingLost(site)
})

test.concurrent('with port: auto, a single server loses no request during an apply or a restart', async () => {
  await using tier = await Tier.open()
  const site = await standUp(tier, 1, { port: 'auto' })
  const [web] = site.webs as [TierAgent]
  site.release(`sleep ${START_S}; ${RUN}`)
  edit(web, '2')
  await tier.ask(web, 'apply')
  await tier.ask(web, 'restart', 'web')
  await expectNothingLost(site)
})

test.concurrent('if the only server has a fixed port and its new version fails to start, the command says that the pool is empty', async () => {
  await using tier = await Tier.open()
  const site = await standUp(tier, 1)
  const [web] = site.webs as [TierAgent]
  await site.load.stop()
  site.release('echo "Error: no such table: users"; exit 1')
  const failure = String(await tier.ask(web, 'restart', 'web').catch(String))
  expect(failure).toContain('no such table: users')
  expect(failure).toContain('pool web has no server in rotation')
  site.release(RUN)
  expect(await tier.ask(web, 'restart', 'web')).toContain('in rotation in pool web')
})

test.concurrent('a new version that never becomes ready reaches only the first host, and the error says why', async () => {
  await using tier = await Tier.open()
  const site = await standUp(tier, 3, { ready: { http: '/', timeout: '5s' } })
  const before = await Promise.all(site.webs.map(pidOf))
  site.release('sleep 300')
  const failure = await tier.ask(site.lb, 'restart', 'web', '--all-hosts').catch(String)
  const [firstLine = ''] = String(failure)
    .split('\n')
    .filter(line => line.includes('failed'))
  expect(firstLine).toContain('not ready within 5')
  const after = await Promise.all(site.webs.map(pidOf))
  expect(after.slice(1)).toEqual(before.slice(1))
  await expectNothingLost(site)
})

test.concurrent('a server that was ejected after many crashes gets requests immediately after a restart', async () => {
  await using tier = await Tier.open()
  const site = await standUp(tier, 2, { restart: { max: '100ms' } })
  const [web] = site.webs as [TierAgent]
  site.load.recordKillStart()
  await eventually(
    async () => {
      const servers = await poolOf(site.lb)
      const isReady = servers.some(({ name, state }) => name === web.name && state === 'ready')
      const pid = await pidOf(web)
      // The process may have exited already.
      if (isReady && pid !== undefined) await tier.signal(pid, 'KILL').catch(() => undefined)
      return servers
    },
    servers => servers.some(({ why }) => why?.code === 'ejected-flapping'),
  )
  site.load.recordKillEnd()
  expect(await tier.ask(web, 'restart', 'web')).toContain('in rotation in pool web')
  await untilReady(site.lb, ['web-2', 'web-3'])
  await site.load.stop()
})

test.concurrent('a restart waits for a version that needs a minute to start if ready.timeout allows it', async () => {
  await using tier = await Tier.open()
  const site = await standUp(tier, 2, { ready: { http: '/', timeout: '90s' } })
  site.release(`sleep 60; ${RUN}`)
  await tier.ask(site.lb, 'restart', 'web', '--all-hosts')
  await eventually(
    () => site.lb.status(),
    ({ balancer }) => balancer?.pools[0]?.servers.every(({ state }) => state === 'ready') === true,
  )
  await expectNothingLost(site)
})
