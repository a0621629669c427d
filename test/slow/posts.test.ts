/**
 * Sends POST requests to a healthy site at the moments when applications close their connections
 * (docs/decisions/0012).
 */
// @module-tag slow
import { writeFileSync } from 'node:fs'
import { Agent, request } from 'node:http'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { test } from 'vitest'
import { programPath } from '../harness/programs.ts'
import { Tier, untilReady } from '../harness/tier.ts'

const AT_ONCE = 200
const BURSTS = 10
const BURSTS_PER_DEPLOY = 5

/**
 * Each application writes the body of every POST to its ledger, and closes a connection once it has
 * been idle for `idleMs`.
 */
const APPLICATIONS = {
  Node: {
    idleMs: 5_000,
    file: 'app.cjs',
    code: `const fs = require('fs'), ledger = fs.openSync(process.env.LEDGER, 'a')
require('http').createServer((request, answer) =>
  request.on('data', id => fs.writeSync(ledger, id)).on('end', () => answer.end()),
).listen(process.env.PORT, process.env.HOST)`,
    command: () => `${process.execPath} app.cjs`,
  },
  gunicorn: {
    idleMs: 2_000,
    file: 'app.py',
    code: `import os
ledger = open(os.environ['LEDGER'], 'ab', 0)
def app(environ, start_response):
    ledger.write(environ['wsgi.input'].read())
    start_response('200 OK', [('Content-Length', '0')])
    return []
`,
    command: () =>
      `${programPath('gunicorn')} --bind $HOST:$PORT --workers 2 --threads 4 --max-requests 1000 --max-requests-jitter 100 app:app`,
  },
}

test.concurrent.for(['Node', 'gunicorn'] as const)(
  'with the defaults, %s executes each of 20,000 POSTs exactly once, in bursts, after pauses and during deploys',
  async (name, { expect }) => {
    expect(await sendBursts(name, {}, 20_000)).toEqual({ failed: 0, doubled: 0, executed: 20_000 })
  },
)

test.concurrent('with reuse_unsafe, no POST runs twice when gunicorn recycles its workers', async ({
  expect,
}) => {
  const { failed, doubled, executed } = await sendBursts('gunicorn', { reuse_unsafe: true }, 20_000)
  console.log(`with reuse_unsafe, ${failed} of 20,000 POSTs to gunicorn have failed`)
  expect(doubled).toBe(0)
  expect(executed + failed).toBeGreaterThanOrEqual(20_000)
})

async function sendBursts(name: keyof typeof APPLICATIONS, pool: object, count: number) {
  const { idleMs, file, code, command } = APPLICATIONS[name]
  await using tier = await Tier.open()
  writeFileSync(join(tier.directory, file), code)
  const balancer = tier.balancer({}, {}, undefined, { pools: { web: pool } })
  for (const host of [2, 3]) {
    const env = { HOST: tier.ip(host), LEDGER: join(tier.directory, `${host}.ledger`) }
    const web = { command: `exec ${command()}`, cwd: tier.directory, env, pool: 'web', port: 'auto' }
    tier.muster(`web-${host}`, host, { cluster: { join: [tier.gossip(1)] }, services: { web } })
  }
  await untilReady(balancer, ['web-2', 'web-3'])
  let sent = 0
  let failed = 0
  for (let burst = 1; burst <= BURSTS; burst++) {
    const agent = new Agent({ keepAlive: true })
    const visit = async () => {
      while (sent < (burst * count) / BURSTS) if (!(await post(tier.site, agent, sent++))) failed++
    }
    const deploy = () => tier.ask(balancer, 'restart', 'web', '--all-hosts')
    await Promise.all([
      ...Array.from({ length: AT_ONCE }, visit),
      burst % BURSTS_PER_DEPLOY === 0 && deploy(),
    ])
    agent.destroy()
    // Vary the pause, because both applications close idle connections up to a second late.
    await pause(idleMs - 200 + 125 * burst)
  }
  const ids = tier.executed()
  const executed = new Set(ids).size
  return { failed, doubled: ids.length - executed, executed }
}

/** Sends a POST with `id` as its body, and returns true if the response status is 200. */
function post(url: string, agent: Agent, id: number): Promise<boolean> {
  return new Promise(resolve => {
    request(url, { method: 'POST', agent }, response =>
      response.resume().on('close', () => resolve(response.statusCode === 200)),
    )
      .on('error', () => resolve(false))
      .end(`${id}\n`)
  })
}
