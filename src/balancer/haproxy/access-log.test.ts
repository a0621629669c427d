// @module-tag haproxy
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { endAll, endings, get, rig, web } from '../../../test/support/drivers/haproxy-rig.ts'
import { until } from '../../../test/harness/wait.ts'

afterEach(endAll)

function logFile(): { path: string; lines: () => string[] } {
  const directory = mkdtempSync(join(tmpdir(), 'access-'))
  endings.push(async () => rmSync(directory, { recursive: true }))
  const path = join(directory, 'access.log')
  return { path, lines: () => readFileSync(path, 'latin1').split('\n').filter(Boolean) }
}

/** Sends bytes that no HTTP client would send, and waits for the response. */
function send(port: number, text: string): Promise<void> {
  return new Promise(resolve => {
    const socket = connect(port, '127.0.21.1', () => socket.write(text, 'latin1'))
    socket.once('data', () => socket.destroy())
    socket.once('close', () => resolve())
  })
}

test('the access log names the member that served a request, even after the member is gone', async () => {
  const log = logFile()
  const { start, port } = await rig({}, { accessLog: log.path })
  const first = await web('127.0.21.2')
  const second = await web('127.0.21.3')
  const balancer = await start()
  for (const { server } of [first, second]) {
    balancer.setServers([server])
    await until(async () => (await get(port)).body === server.ip)
  }
  await until(() => log.lines().some(line => line.includes(second.server.ip)))
  const requests = log.lines().map(line => balancer.parseAccessLine(line))
  expect(requests[0]).toMatchObject({ client: '127.0.0.1', method: 'GET', path: '/', pool: 'web' })
  const servers = requests.flatMap(request => request?.server ?? [])
  expect([...new Set(servers)]).toEqual(['web-127-0-21-2', 'web-127-0-21-3'])
})

test('a request cannot forge a line or field in the access log, and its query string is not logged', async () => {
  const log = logFile()
  const { start, port } = await rig({ access_log: true }, { accessLog: log.path })
  const { server } = await web('127.0.21.2')
  const balancer = await start()
  balancer.setServers([server])
  await until(async () => (await get(port)).status === 200)
  // HAProxy writes the log line only after it has responded.
  await until(() => log.lines().some(line => balancer.parseAccessLine(line)?.status === 200))
  const before = log.lines().length
  const targets = [
    '/a?token=secret',
    '/"b" 200 --',
    '/c\x01\x1b[31m',
    '/d%0a%22',
    'http://x/e?f',
    '*',
    '/\xff',
  ]
  // The method is OPTIONS because newer versions of HAProxy refuse the target `*` with any other
  // method.
  for (const [index, target] of targets.entries()) {
    await send(port, `OPTIONS ${target} HTTP/1.1\r\nHost: x\r\n\r\n`)
    // Wait for each line, so that the lines stay in order.
    await until(() => log.lines().length > before + index)
  }
  const found = log.lines().slice(before)
  expect(found).toHaveLength(targets.length)
  expect(found.join('')).not.toMatch(/[^ -~]|secret|\?/)
  expect(found.map(line => balancer.parseAccessLine(line)?.path)).toEqual([
    '/a',
    '<BADREQ>',
    '<BADREQ>',
    '/d%0a%22',
    '/e',
    '',
    '<BADREQ>',
  ])
})

test('HAProxy serves all requests while the disk of the access log is full', async () => {
  const { start, port } = await rig({}, { accessLog: '/dev/full' })
  const { server } = await web('127.0.21.2')
  const balancer = await start()
  balancer.setServers([server])
  await until(async () => (await get(port)).status === 200)
  const responses = await Promise.all(Array.from({ length: 200 }, () => get(port)))
  expect(new Set(responses.map(({ status }) => status))).toEqual(new Set([200]))
})
