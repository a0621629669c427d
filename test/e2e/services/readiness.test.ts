/**
 * Tests that the readiness check either reaches the application's page, or produces a message that
 * names the setting to change.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { Tier } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

/**
 * Starts an agent that runs `script` as its application, and returns the output of `muster restart`,
 * even if the restart fails.
 */
async function restartWith(
  script: string,
  ready: object = {},
  { host = 1, port = 'process.env.PORT' } = {},
): Promise<string> {
  await using tier = await Tier.open()
  const file = join(tier.directory, 'app.cjs')
  writeFileSync(file, `${script}.listen(${port}, '${tier.ip(host)}')`)
  const web = {
    command: [process.execPath, file],
    pool: 'api',
    port: 3000,
    ready: { http: '/', ...ready },
  }
  const agent = tier.muster('web-1', 1, { services: { web } })
  await eventually(
    () => agent.status(),
    ({ services }) => services[0]?.pid !== undefined,
  )
  const output = await tier.ask(agent, 'restart', 'web').catch(String)
  return output.replaceAll(tier.ip(1), 'IP')
}

const serving = (head: string) => `require('http').createServer((q, a) => a.writeHead(${head}).end())`
const forcingHttps = (status: number) =>
  serving(
    `...(q.headers['x-forwarded-proto'] === 'https' ? [${status}] : [301, { location: 'https://' + q.headers.host + q.url }])`,
  )

test.concurrent('a broken version behind a redirect to HTTPS fails the readiness check, and a working version passes', async () => {
  expect(await restartWith(forcingHttps(200))).toMatch(/web: ready$/)
  expect(await restartWith(forcingHttps(404))).toContain(
    'web failed: the readiness check is failing: GET / answered 404',
  )
})

test.concurrent('a readiness check that gets only a redirect, or only HTTP/2, passes with a note', {
  tags: 'slow',
}, async () => {
  expect(await restartWith(serving("302, { location: '/login' }"))).toContain(
    'web: ready; its readiness check only gets a redirect to /login',
  )
  expect(await restartWith("require('http2').createServer()")).toMatch(
    /web: ready; it speaks only HTTP\/2.*`balancer\.pools\.api\.protocol: h2`/,
  )
})

test.concurrent('if the application rejects the Host header, the error names ready.host without waiting for the timeout', {
  tags: 'slow',
}, async () => {
  const app = serving("q.headers.host === 'club.example' ? 200 : 400")
  expect(await restartWith(app)).toContain(
    'web failed: the readiness check is failing: GET / answered 400; the check sent `Host: IP:3000`. Set `ready.host`',
  )
  expect(await restartWith(app, { host: 'club.example' })).toMatch(/web: ready$/)
})

test.concurrent("the error for a slow start names ready.timeout, and doesn't quote output that the stop signal caused", async () => {
  await using tier = await Tier.open()
  const command =
    'trap "echo Error: shutting down; exit" TERM; echo migrating; while :; do sleep 0.1; done'
  const web = { command, port: 3000, ready: { timeout: '1s' }, restart: { min: '1m' } }
  const agent = tier.muster('web-1', 1, { services: { web } })
  const { services } = await eventually(
    () => agent.status(),
    status => status.services[0]?.state === 'backoff',
  )
  expect(services[0]?.why).toMatchObject({ code: 'ready-timeout', also: { code: 'ready-more-time' } })
  expect(JSON.stringify(services[0]?.why)).not.toContain('shutting down')
})

test.concurrent('an application that listens on another address, such as localhost, is reported without waiting for the timeout', async () => {
  expect(await restartWith(serving('200'), {}, { host: 2 })).toContain(
    'web failed: the readiness check is failing: its process listens on port 3000, but not on the address IP; make the service listen on 0.0.0.0',
  )
})

test.concurrent("the error for an application that ignores PORT points to the port, and doesn't suggest a longer timeout", {
  tags: 'slow',
}, async () => {
  const output = await restartWith(serving('200'), { timeout: '10s' }, { port: '0' })
  expect(output).toMatch(
    /not on port 3000; make the service listen on the port in the PORT environment variable/,
  )
  expect(output).not.toContain('raise `ready.timeout`')
})
