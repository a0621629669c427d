/** Tests `muster restart` on the only server of a pool while the server has a long-running request. */
// @module-tag slow
import { once } from 'node:events'
import { get, type IncomingMessage } from 'node:http'
import { expect, test } from 'vitest'
import { TestProcess } from '../../harness/test-process.ts'
import { Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

/**
 * An application that, like many others, exits only after all its connections have closed. A request to
 * `/end` finishes the open streams.
 */
const APP = `
const streams = []
const server = require('http').createServer((request, response) => {
  if (request.url === '/end') for (const stream of streams) stream.end('the end')
  if (request.url === '/error') response.statusCode = 500
  if (request.url !== '/stream') return response.end(String(process.pid))
  streams.push(response)
  response.write('the beginning')
}).listen(3000, process.argv[1])
server.on('upgrade', (_, socket) => socket.on('error', () => {}).on('end', () => socket.end()).resume().write('HTTP/1.1 101 OK\\r\\nconnection: upgrade\\r\\nupgrade: test\\r\\n\\r\\n'))
process.on('SIGTERM', () => server.close())`

async function startSite(tier: Tier, drain: string) {
  const command = [process.execPath, '-e', APP, tier.ip(1)]
  const services = { web: { command, pool: 'web', port: 3000, stop: { drain, timeout: '10m' } } }
  const pools = { web: { hold: { time: '8s' }, timeouts: { server: '10m' } } }
  const agent = tier.balancer({}, { services }, undefined, { pools })
  await untilReady(agent, ['lb'])
  const [stream] = (await once(get(new URL('/stream', tier.site)), 'response')) as [IncomingMessage]
  const body = stream.toArray().then(
    chunks => chunks.join(''),
    () => 'cut',
  )
  return { agent, body }
}

const restart = (tier: Tier, { socket }: TierAgent) =>
  new TestProcess([process.execPath, tier.program, 'restart', 'web', '--socket', socket])

test.concurrent('restarting the only server with an event stream and a tunnel open fails no new request, and says what it waits for', async () => {
  await using tier = await Tier.open()
  const { agent, body } = await startSite(tier, '14s')
  const tunnel = get(tier.site, { headers: { connection: 'upgrade', upgrade: 'test' } })
  await once(
    tunnel.on('upgrade', (_, socket) => socket.on('error', () => undefined).resume()),
    'upgrade',
  )
  const command = restart(tier, agent)
  const statuses = new Set<number>()
  let isOver = false
  void command.exited.then(() => (isOver = true))
  await eventually(
    async () => statuses.add((await fetch(tier.site, { method: 'POST' })).status),
    () => isOver,
    100,
  )
  expect([...statuses]).toEqual([200])
  expect(await body).toBe('cut')
  expect(command.output).toMatch(/waiting at most .* for \d long requests?, such as a WebSocket/)
  expect(command.output).toContain('the old instance was stopped with 2 open requests')
  expect(await command.exited).toBe(0)
})

test.concurrent('restarting the only server lets a long download finish, and reports the number of failed requests', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const { agent, body } = await startSite(tier, '10m')
  const command = restart(tier, agent)
  await command.untilOutput('1 long request')
  for (const path of ['/error', '/end']) await fetch(new URL(path, tier.site))
  expect(await body).toBe('the beginningthe end')
  expect(await command.exited).toBe(0)
  expect(command.output).toContain('1 request to the pool failed during the switch')
  expect(command.output).not.toContain('was stopped with')
})
