/**
 * Tests rolling replacement behind three load balancers with sticky sessions. The applications die
 * immediately on SIGTERM, even in the middle of a request.
 */
// @module-tag slow
import { writeFileSync } from 'node:fs'
import { Agent, request } from 'node:http'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { expect, test } from 'vitest'
import {
  sentencesIn,
  LONG_TIMEOUT_CHECK,
  Tier,
  type TierAgent,
  untilReady,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

const BALANCERS = [1, 2, 3]
const BACKENDS = [11, 12, 13]
/**
 * The number of sticky users per load balancer. Each load balancer gets the same number of users
 * without a cookie.
 */
const USERS = 2

/**
 * An application that responds after 30 to 60 ms, records each POST before it responds, and doesn't
 * handle SIGTERM.
 */
const APP = `
import { appendFileSync } from 'node:fs'
import { createServer } from 'node:http'
const { HOST, LEDGER, NAME } = process.env
createServer({ keepAliveTimeout: 75_000 }, (request, response) => {
  request.resume()
  setTimeout(() => {
    if (request.method === 'POST') appendFileSync(LEDGER, request.url.slice(1) + '\\n')
    response.setHeader('x-backend-name', NAME).end('done')
  }, request.url === '/' ? 0 : 30 + Math.random() * 30)
}).listen(3000, HOST)
`

interface Load {
  readonly sent: () => number
  readonly failed: readonly string[]
  /** The IDs of the POST requests that succeeded. */
  readonly posted: readonly string[]
  end(): Promise<void>
}

/**
 * Starts simulated users on these sites. Each user alternates between POST and GET, and sends the next
 * request 20 ms after each response.
 */
function startUsers(sites: readonly string[]): Load {
  const failed: string[] = []
  const posted: string[] = []
  let sent = 0
  let isOver = false
  const user = async (host: string, name: string, isSticky: boolean) => {
    const agent = new Agent({ keepAlive: isSticky })
    let cookie: string | undefined
    for (let turn = 0; !isOver; turn++) {
      const id = `${name}-${turn}`
      const method = turn % 2 === 0 ? 'POST' : 'GET'
      sent++
      const response = await ask(agent, host, method, id, cookie)
      if (response.failure !== undefined) failed.push(`${method} ${id}: ${response.failure}`)
      else if (method === 'POST') posted.push(id)
      if (isSticky) cookie = response.cookie ?? cookie
      await pause(20)
    }
    agent.destroy()
  }
  const users = sites.flatMap(host =>
    Array.from({ length: 2 * USERS }, (_, at) => user(host, `${host}-${at}`, at < USERS)),
  )
  const end = async () => {
    isOver = true
    await Promise.all(users)
  }
  return { sent: () => sent, failed, posted, end }
}

interface Answered {
  readonly failure?: string
  readonly cookie?: string
}

function ask(
  agent: Agent,
  host: string,
  method: string,
  id: string,
  cookie: string | undefined,
): Promise<Answered> {
  const headers = cookie === undefined ? {} : { cookie }
  return new Promise(done => {
    const asked = request(
      { agent, host, port: 8080, method, path: `/${id}`, headers, timeout: 15_000 },
      response => {
        response.resume()
        response.once('error', failure => done({ failure: failure.message }))
        response.once('end', () => {
          const set = response.headers['set-cookie']?.[0]?.split(';')[0]
          const at = `${response.statusCode} of ${String(response.headers['x-backend-name'])}`
          done({
            ...(response.statusCode === 200 ? {} : { failure: at }),
            ...(set === undefined ? {} : { cookie: set }),
          })
        })
      },
    )
    asked.once('timeout', () => asked.destroy(new Error('no response within 15 s')))
    asked.once('error', failure => done({ failure: failure.message }))
    asked.end()
  })
}

function balancerOn(tier: Tier, host: number, cluster: object): TierAgent {
  const frontends = { http: { bind: `${tier.ip(host)}:8080`, pool: 'web' } }
  return tier.muster(`lb-${host}`, host, {
    node: { tags: { role: 'balancer' } },
    cluster: { ...cluster, ...(host === 1 ? {} : { join: [tier.gossip(1)] }) },
    balancer: {
      stats: `${tier.ip(host)}:1936`,
      frontends,
      pools: { web: { check: { ...LONG_TIMEOUT_CHECK, interval: '500ms' }, sticky: 'cookie' } },
    },
  })
}

function backendOn(tier: Tier, host: number, cluster: object, stop: object): TierAgent {
  const name = `web-${host}`
  const env = { HOST: tier.ip(host), NAME: name, LEDGER: join(tier.directory, `${name}.ledger`) }
  const command = [process.execPath, join(tier.directory, 'app.mjs')]
  const web = { command, env, pool: 'web', port: 3000, ready: { http: '/' }, stop }
  const join2 = BALANCERS.map(balancer => tier.gossip(balancer))
  return tier.muster(name, host, { cluster: { ...cluster, join: join2 }, services: { web } })
}

const NAMES = BACKENDS.map(host => `web-${host}`)

async function standUp(tier: Tier, cluster: object, stop: object) {
  writeFileSync(join(tier.directory, 'app.mjs'), APP)
  const balancers = BALANCERS.map(host => balancerOn(tier, host, cluster))
  // Wait for the load balancers first, so that each server joins all of them directly. Otherwise,
  // anything that gossip missed would arrive only with the next push/pull, up to a minute later.
  for (const balancer of balancers) await eventually(() => balancer.status(), Boolean)
  const backends = new Map(BACKENDS.map(host => [host, backendOn(tier, host, cluster, stop)]))
  for (const balancer of balancers) await untilReady(balancer, NAMES)
  return { balancers, backends }
}

test('a rolling replacement of applications that die immediately on SIGTERM loses no request, even for sticky users', async () => {
  await using tier = await Tier.open()
  const cluster = { profile: 'local' }
  const stop = { drain: '700ms' }
  const { balancers, backends } = await standUp(tier, cluster, stop)
  const load = startUsers(BALANCERS.map(host => tier.ip(host)))
  for (const host of BACKENDS) {
    await tier.signal(`web-${host}`, 'TERM')
    await backends.get(host)?.process.exited
    backends.set(host, backendOn(tier, host, cluster, stop))
    for (const balancer of balancers) await untilReady(balancer, NAMES)
  }
  await load.end()
  expect(load.failed).toEqual([])
  expect(tier.executed().sort()).toEqual([...load.posted].sort())
  expect(load.sent()).toBeGreaterThan(100)
})

test('a stopping server names a frozen load balancer and waits for it until the deadline, and the others lose no request', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const cluster = { profile: 'wan' }
  const stop = { drain: '8s' } // a frozen member counts as alive for 18 s
  const { balancers, backends } = await standUp(tier, cluster, stop)
  const [first, second, third] = balancers as [TierAgent, TierAgent, TierAgent]
  const haproxy = (await third.status()).balancer?.haproxy.pid as number
  const leaving = backends.get(11) as TierAgent
  await eventually(
    () => leaving.status(),
    ({ members }) => members.alive === BALANCERS.length + BACKENDS.length, // so it knows about lb-3
  )
  const load = startUsers([1, 2].map(host => tier.ip(host)))
  await pause(500)
  await tier.signal(haproxy, 'STOP')
  await tier.signal('lb-3', 'STOP')
  await tier.signal('web-11', 'TERM')
  await eventually(
    async () => sentencesIn(await leaving.status()),
    // On a busy machine, the alert may also list other load balancers that are slow to respond.
    alerts =>
      alerts.some(alert =>
        /^web is being stopped and is waiting for a response from .*lb-3\./.test(alert),
      ),
    20,
  )
  await leaving.process.exited
  expect(leaving.process.output).toMatch(/even though load balancers are still using it .*lb-3/)
  backends.set(11, backendOn(tier, 11, cluster, stop))
  for (const balancer of [first, second]) await untilReady(balancer, NAMES)
  await load.end()
  expect(load.failed).toEqual([])
  expect(tier.executed().sort()).toEqual([...load.posted].sort())
  await tier.signal(haproxy, 'CONT')
  await tier.signal('lb-3', 'CONT')
  await untilReady(third, NAMES)
})
