/**
 * Runs `muster prove` around a command, as a user would, against sites that do and don't lose requests.
 */
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, request, type Server } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { MUSTER, programPath, WEBAPP } from '../../harness/programs.ts'
import { TestProcess } from '../../harness/test-process.ts'
import { ask } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

const IP = '127.0.181.1'
const APP = `http://${IP}:3000/`
const LOAD = ['--rate', '40', '--tail', '200ms', '--echo', '--ws-life', '1s']
const ALL = ['--kinds', 'close,keep-alive,post,websocket']

let directory: string
let app: TestProcess

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'prove-'))
  const own = { PORT: '3000', HOST: IP, SERVER_IP: IP, SERVER_NAME: 'web-1', SERVER_LEDGER: ledger() }
  app = new TestProcess([process.execPath, WEBAPP], own)
  await eventually(
    () => ask(APP),
    name => name === 'web-1',
  )
})

afterAll(async () => {
  await app.killAndWait('SIGKILL')
  rmSync(directory, { recursive: true })
})

const ledger = () => join(directory, 'executed')

/**
 * Runs `muster prove`. The `output` combines stdout and stderr, and includes what the wrapped command
 * printed.
 */
async function prove(...args: string[]): Promise<{ code: number | null; output: string }> {
  const run = new TestProcess([process.execPath, MUSTER, 'prove', ...args])
  const code = await run.exited
  await eventually(
    () => run.child.stderr?.readableEnded === true,
    isRead => isRead,
  )
  return { code, output: run.output }
}

type Meddle = (nth: number, method: string) => 'lose' | 'double' | 'pass'

/**
 * Starts a faulty proxy in front of the application. `meddle` decides whether each request is dropped,
 * sent twice or passed on.
 */
async function proxy(port: number, meddle: Meddle): Promise<Server> {
  let nth = 0
  const server = createServer((asked, response) => {
    /**
     * If `isTwice` is true, only the second execution's response is returned, so the ledger already
     * lists both executions when the client gets it.
     */
    const forward = (isTwice: boolean) => {
      const { method, headers, url } = asked
      const sent = request({ host: IP, port: 3000, method, path: url, headers, agent: false }, got => {
        if (isTwice) return void got.resume().on('end', () => forward(false))
        response.writeHead(got.statusCode ?? 502, got.headers)
        got.pipe(response)
      })
      sent.on('error', () => response.destroy())
      sent.end()
    }
    const how = meddle(nth++, asked.method ?? '')
    if (how === 'lose') return void asked.socket.destroy()
    forward(how === 'double')
  })
  await once(server.listen(port, IP), 'listening')
  return server
}

async function closed(server: Server): Promise<void> {
  server.closeAllConnections()
  await new Promise(done => server.close(done))
}

test("muster prove exits with 0 if no request is lost, and reports each kind of request under the command's marks", async () => {
  const told = `echo hello; ${process.execPath} ${MUSTER} prove mark second; sleep 0.3`
  const { code, output } = await prove(
    '--url',
    APP,
    ...LOAD,
    ...ALL,
    '--ledger',
    ledger(),
    '--',
    'sh',
    '-c',
    told,
  )
  expect(output).toMatch(/^hello$/m)
  for (const kind of ['close', 'keep-alive', 'post', 'websocket'])
    expect(output).toMatch(new RegExp(`^second +${kind} +\\d+ +\\d+ +0 +0 +0 `, 'm'))
  expect(output).toMatch(/proved: \d+ requests, 0 lost, 0 doubled/)
  expect(code).toBe(0)
})

test('muster prove exits with 1 if the site loses requests, and shows what happened to them', async () => {
  const server = await proxy(3001, nth => (nth % 20 === 19 ? 'lose' : 'pass'))
  const { code, output } = await prove('--url', `http://${IP}:3001/`, ...LOAD, '--', 'sleep', '0.5')
  await closed(server)
  expect(output).toMatch(/failed: \d+ requests? (were|was) lost/)
  expect(output).toMatch(/lost: \S+ (close|keep-alive) \w+-\d+ in ".*": ECONNRESET/)
  expect(code).toBe(1)
})

test("muster prove uses the server's ledger to find POST requests that ran twice", async () => {
  let posts = 0
  const server = await proxy(3002, (_, method) =>
    method === 'POST' && posts++ % 10 === 0 ? 'double' : 'pass',
  )
  const site = [
    '--url',
    `http://${IP}:3002/`,
    '--kinds',
    'close,post',
    '--ledger',
    `${APP}.muster/ledger`,
  ]
  const { code, output } = await prove(...site, ...LOAD, '-o', 'json', '--', 'sleep', '0.5')
  await closed(server)
  expect(output).toMatch(/failed: \d+ requests? ran more than once/)
  expect(output).toMatch(/"doubled": \[\s+"\w+-\d+"/)
  expect(code).toBe(1)
})

test('muster prove counts requests that were in flight during an announced kill as unknown', async () => {
  const cut = join(directory, 'cut')
  const untilNextCut = `rm -f ${cut}; until [ -e ${cut} ]; do sleep 0.05; done`
  const silent = createServer((asked, response) => {
    if (asked.method === 'GET') response.end('good')
    else if (asked.headers['x-ledger-id'] !== undefined)
      setTimeout(() => asked.socket.once('close', () => writeFileSync(cut, '')).destroy(), 300)
  })
  await once(silent.listen(3003, IP), 'listening')
  const words = (word: string) => `${process.execPath} ${MUSTER} prove ${word} web-1`
  const site = ['--url', `http://${IP}:3003/`, '--kinds', 'close,post', '--rate', '20', '--tail', '0s']
  const told = [untilNextCut, words('kill-begins'), untilNextCut, words('kill-ends')].join('; ')
  const { output } = await prove(...site, '-o', 'json', '--', 'sh', '-c', told)
  await closed(silent)
  const { total } = JSON.parse(output.slice(output.indexOf('{'), output.lastIndexOf('}') + 1)) as {
    total: { unknown: number; atKills: number; lost: number }
  }
  expect(total.unknown).toBeGreaterThan(0)
  expect(total.unknown).toBeLessThanOrEqual(total.atKills)
  expect(total.lost).toBeGreaterThan(0) // Requests that were cut off before the kill began still count as lost.
})

test("muster prove fails if its command fails, and doesn't run the command if the site doesn't respond", async () => {
  const failing = await prove('--url', APP, ...LOAD, '--', 'sh', '-c', 'exit 7')
  expect(failing.output).toMatch('COMMAND failed: exit code 7')
  expect(failing.code).toBe(1)
  const nowhere = await prove('--url', `http://${IP}:3999/`, ...LOAD, '--', 'echo', 'was started')
  expect(nowhere.output).toMatch(/did not return a good response \(ECONNREFUSED\)/)
  expect(nowhere.output).not.toMatch(/^was started/m)
  expect(nowhere.code).toBe(1)
})

test('when muster prove is interrupted, it stops its command and prints the results so far', async () => {
  const run = new TestProcess([
    process.execPath,
    MUSTER,
    'prove',
    '--url',
    APP,
    ...LOAD,
    '--',
    'sh',
    '-c',
    'echo up; sleep 60',
  ])
  await run.untilOutput(/^up$/m)
  expect(await run.killAndWait('SIGINT')).toBe(130)
  expect(run.output).toMatch(/^total +all /m)
})

test('muster prove churn loses no requests during joins, leaves, crashes, freezes and reloads', {
  tags: 'slow',
}, async () => {
  programPath('haproxy')
  const { code, output } = await prove('churn', '--duration', '12s', '--ws-life', '2s')
  expect(output).toMatch(/proved: \d+ requests, 0 lost, 0 doubled/)
  expect(code, output).toBe(0)
})
