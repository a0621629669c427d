/**
 * Tests sticky sessions from the sample application's point of view. Each session lives in one server's
 * memory, so a user's view counter restarts at 1 if even one request goes to another server.
 */
import { execFile } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { Agent, type IncomingMessage, request } from 'node:http'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { apiRequest, type HistoryPage, type RequestOf } from '../../../src/cluster/api/index.ts'
import { Scope } from '../../../src/base/tools/index.ts'
import { toRpcSocketPath } from '../../../src/cluster/api/index.ts'
import { connectRpc, type RpcClient } from '../../../src/gossip/serf/index.ts'
import { MUSTER, WEBAPP } from '../../harness/programs.ts'
import { LONG_TIMEOUT_CHECK, Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

const USERS = 200
/** The request rate of all users combined. */
const PER_SECOND = 300
const ROUNDS = 2
const CHANGES_PER_ROUND = 10
/** The servers that hold the users' sessions. web-13 is announced only through its tags. */
const KEPT = ['web-11', 'web-12', 'web-13']
const TICK_MS = 10
/** How many responses to wait for between one pool change and the next. */
const RESPONSES_PER_CHANGE = 25

interface User {
  readonly name: string
  readonly cookies: Map<string, string>
  readonly agent: Agent
  views: number
  server: string | undefined
  isAsking: boolean
}

/**
 * Simulates users who keep sending requests, each with their own cookies. Incorrect responses are
 * collected in `wrong`.
 */
class Users {
  readonly wrong: string[] = []
  readonly all: readonly User[]
  answered = 0
  readonly #host: string
  #isOver = false
  readonly #running: Promise<void>
  readonly #asked = new Set<Promise<void>>()

  constructor(host: string) {
    this.#host = host
    const kept = new Agent({ keepAlive: true, maxSockets: 32 })
    const fresh = new Agent({ keepAlive: false })
    this.all = Array.from({ length: USERS }, (_, at) => ({
      name: `user-${at}`,
      cookies: new Map(),
      agent: at % 2 === 0 ? kept : fresh,
      views: 0,
      server: undefined,
      isAsking: false,
    }))
    this.#running = this.#run().finally(() => kept.destroy())
  }

  /**
   * Waits until every user has at least `times` page views, or until a user gets an incorrect response.
   */
  async untilAsked(times: number): Promise<void> {
    await eventually(
      () => Math.min(...this.all.map(user => user.views)),
      fewest => fewest >= times || this.wrong.length > 0,
    )
  }

  /** Waits for `more` additional responses. */
  async untilAnswered(more: number): Promise<void> {
    const wanted = this.answered + more
    await eventually(
      () => this.answered,
      answered => answered >= wanted,
      10,
    )
  }

  async end(): Promise<void> {
    this.#isOver = true
    await this.#running
  }

  async #run(): Promise<void> {
    let turn = 0
    let sent = 0
    const startedAtMs = performance.now()
    while (!this.#isOver) {
      const due = ((performance.now() - startedAtMs) * PER_SECOND) / 1_000
      for (; sent < due; sent++) this.#ask(this.all[turn++ % USERS] as User)
      await pause(TICK_MS)
    }
    await Promise.all(this.#asked)
  }

  /**
   * Sends the user's next request. Every third request is a POST, which goes through a different
   * HAProxy backend with the same cookie.
   */
  #ask(user: User): void {
    if (user.isAsking) return // Like a real user, wait for the response before the next click.
    user.isAsking = true
    const method = user.views % 3 === 2 ? 'POST' : 'GET'
    const asking = this.#answer(user, method)
      .then(problem => {
        if (problem !== undefined) this.wrong.push(`${user.name}: ${method} ${problem}`)
      })
      .finally(() => {
        this.answered++
        user.isAsking = false
        this.#asked.delete(asking)
      })
    this.#asked.add(asking)
  }

  /**
   * Sends one request as `user`.
   * @returns What is wrong with the response, or undefined if it is correct.
   */
  #answer(user: User, method: string): Promise<string | undefined> {
    const cookie = [...user.cookies].map(([name, value]) => `${name}=${value}`).join('; ')
    const headers = cookie === '' ? {} : { cookie }
    const path = `/?id=${user.name}-${user.views}`
    return new Promise(done => {
      const asked = request(
        { host: this.#host, port: 8080, method, path, agent: user.agent, headers, timeout: 15_000 },
        response => {
          let text = ''
          response.setEncoding('utf8').on('data', (chunk: string) => (text += chunk))
          response.once('error', failure => done(failure.message))
          response.once('end', () => done(take(user, response, text)))
        },
      )
      asked.once('timeout', () => asked.destroy(new Error('no response within 15 s')))
      asked.once('error', failure => done(failure.message))
      asked.end()
    })
  }
}

function take(user: User, response: IncomingMessage, text: string): string | undefined {
  if (response.statusCode !== 200) return `answered ${response.statusCode}: ${text.slice(0, 200)}`
  for (const line of response.headers['set-cookie'] ?? []) {
    const [, name, value] = /^([^=]+)=([^;]*)/.exec(line) ?? []
    if (name !== undefined && value !== undefined) user.cookies.set(name, value)
  }
  const { sessionViews, host } = JSON.parse(text) as { sessionViews: number; host: string }
  const wanted = user.views + 1
  const before = user.server
  user.views = sessionViews
  user.server = host
  return sessionViews === wanted
    ? undefined
    : `${sessionViews} of ${host} after ${wanted - 1} of ${String(before)}`
}

/** Makes changes to the pool one at a time, and waits until each has been applied to HAProxy. */
class Changes {
  made = 0
  readonly #lb: TierAgent
  readonly #clients: ReadonlyMap<string, RpcClient>
  readonly #users: Users

  constructor(lb: TierAgent, clients: ReadonlyMap<string, RpcClient>, users: Users) {
    this.#lb = lb
    this.#clients = clients
    this.#users = users
  }

  get socket(): string {
    return join(this.#lb.directory, 'a.sock')
  }

  async joins(name: string): Promise<void> {
    await this.#until(
      name,
      async () => await this.#clients.get(name)?.updateTags({ role: 'backend', weight: '1' }),
    )
  }

  async leaves(name: string): Promise<void> {
    await this.#until(name, async () => await this.#clients.get(name)?.updateTags({}, ['role']))
  }

  async weighs(name: string, weight: number): Promise<void> {
    await this.#until(
      name,
      async () => await this.#clients.get(name)?.updateTags({ weight: String(weight) }),
    )
  }

  async drain(server: string): Promise<void> {
    const order = { server, reason: 'a look at its fans' }
    await this.#until(server, () => patiently(() => apiRequest(this.socket, 'POST /v1/drain', order)))
  }

  async undo(server: string): Promise<void> {
    await this.#until(server, () =>
      patiently(() => apiRequest(this.socket, 'DELETE /v1/drain', { server })),
    )
  }

  async #until(server: string, change: () => Promise<unknown>): Promise<void> {
    const after = await this.#last()
    await change()
    await eventually(
      () => this.#receipts({ after, what: server }),
      ({ records }) => records.length > 0,
      20,
    )
    await this.#users.untilAnswered(RESPONSES_PER_CHANGE)
    this.made++
  }

  async #last(): Promise<number> {
    return (await this.#receipts({ limit: 1 })).records.at(-1)?.index ?? 0
  }

  async #receipts(query: RequestOf<'GET /v1/history'>): Promise<HistoryPage> {
    return (await apiRequest(this.socket, 'GET /v1/history', {
      kind: ['receipt'],
      ...query,
    })) as HistoryPage
  }
}

/**
 * Makes ten pool changes. The servers with sessions are drained or get a new weight, and must keep
 * their users, while web-14 joins and leaves.
 */
async function round(changes: Changes, at: number, midway: () => Promise<void>): Promise<void> {
  const drained = KEPT[at % 3] as string
  const other = KEPT[at % 2] as string
  await changes.joins('web-14')
  await changes.weighs('web-14', 2 + at)
  await changes.weighs('web-13', 2 + at)
  await changes.drain(drained)
  await changes.undo(drained)
  await changes.weighs('web-14', 0)
  await changes.leaves('web-14')
  await changes.drain(other)
  await midway()
  await changes.weighs('web-13', 20 + at)
  await changes.undo(other)
}

async function standUp(
  tier: Tier,
  scope: Scope,
  sticky: object,
): Promise<{ lb: TierAgent; clients: Map<string, RpcClient> }> {
  const cluster = { profile: 'local' }
  const pools = { web: { check: LONG_TIMEOUT_CHECK, timeouts: { server: '30s' }, ...sticky } }
  const frontends = { http: { bind: `${tier.ip(1)}:8080`, pool: 'web' } }
  const lb = tier.balancer(cluster, { balancer: { stats: `${tier.ip(1)}:1936`, frontends, pools } })
  for (const host of [11, 12]) tier.backend(`web-${host}`, host, { cluster })
  const tagged = [13, 14].map(host => {
    tier.web(`web-${host}`, host)
    const tags = host === 13 ? { role: 'backend' } : {}
    return tier.muster(`web-${host}`, host, {
      node: { tags },
      cluster: { ...cluster, join: [tier.gossip(1)] },
    })
  })
  await untilReady(lb, KEPT)
  const clients = new Map<string, RpcClient>()
  for (const { name, socket } of tagged) {
    const client = await eventually(
      () => connectRpc(toRpcSocketPath(socket), { timeoutMs: 5_000 }),
      connected => connected !== undefined,
    )
    scope.defer(() => client[Symbol.dispose]())
    clients.set(name, client)
  }
  return { lb, clients }
}

test('the view counters of 200 sticky users rise by exactly one per request through 20 pool changes and a reload', {
  tags: 'slow',
  timeout: 900_000,
}, async () => {
  await using tier = await Tier.open()
  tier.webapp = WEBAPP
  await using scope = new Scope()
  const { lb, clients } = await standUp(tier, scope, { sticky: 'cookie' })
  const reloads = (await lb.status()).balancer?.haproxy.reloads ?? 0
  const users = new Users(tier.ip(1))
  scope.defer(() => users.end())
  const changes = new Changes(lb, clients, users)
  const reload = async () => {
    const yaml = join(lb.directory, 'muster.yaml')
    writeFileSync(yaml, readFileSync(yaml, 'utf8').replace('"30s"', '"12s"'))
    const { stdout } = await promisify(execFile)(process.execPath, [
      MUSTER,
      'apply',
      '--socket',
      changes.socket,
    ])
    expect(stdout).toContain('applied with a hitless reload')
  }
  await users.untilAsked(2)
  for (let at = 0; at < ROUNDS; at++)
    await round(changes, at, at === ROUNDS / 2 ? reload : () => Promise.resolve())
  await users.untilAsked(Math.min(...users.all.map(user => user.views)) + 2)
  await users.end()

  expect(users.wrong.slice(0, 20)).toEqual([])
  expect(changes.made).toBe(ROUNDS * CHANGES_PER_ROUND)
  expect((await lb.status()).balancer?.haproxy.reloads).toBe(reloads + 1)
  expect(new Set(users.all.map(user => user.server))).toEqual(new Set(KEPT))
  expect(users.answered).toBeGreaterThanOrEqual(ROUNDS * CHANGES_PER_ROUND * RESPONSES_PER_CHANGE)
})

/**
 * Retries a request until it succeeds, because the request fails if the load balancer takes more than a
 * second to respond.
 */
function patiently<T>(ask: () => Promise<T>): Promise<T> {
  return eventually(ask, () => true)
}
