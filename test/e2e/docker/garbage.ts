/** Tests the agent behind a proxy that garbles some of Docker's responses, and forwards the rest. */
import { createServer, request } from 'node:http'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { docker } from './engine.ts'
import { IMAGE } from '../../harness/docker-engine.ts'
import { sentencesIn, Tier } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

interface Garbage {
  readonly path: RegExp
  readonly body: string
}

async function listen(socket: string, garbage: () => Garbage): Promise<void> {
  const proxy = createServer((asked, response) => {
    const { method, url: path = '', headers } = asked
    if (garbage().path.test(path)) return void response.end(garbage().body)
    const passed = request({ socketPath: docker.socket, method, path, headers, agent: false }, real =>
      real.pipe(response.writeHead(real.statusCode ?? 500)),
    )
    asked.pipe(passed).on('error', () => response.destroy())
    response.on('close', () => passed.destroy())
  })
  await new Promise<void>(resolve => void proxy.listen(socket, resolve))
  onTestFinished(() => proxy.close().closeAllConnections())
}

test('a garbled response from Docker produces a one-sentence error, and the agent keeps running', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const socket = join(tier.directory, 'engine')
  let garbage: Garbage = { path: /./, body: '<html>' }
  await listen(socket, () => garbage)
  const agent = tier.muster('a', 1, {
    docker: { socket, discover: true },
    services: {
      container: { image: IMAGE, command: ['sleep', '60'], restart: { max: '100ms' } },
      process: { command: ['sleep', '600'] },
    },
  })
  const untilStatus = (text: RegExp) =>
    eventually(
      () => agent.status(),
      ({ services }) => text.test(`${services[0]?.state} ${services[0]?.reason}`),
    )
  await untilStatus(/its response to \/version does not match the Docker API/)
  await eventually(
    () => agent.status(),
    status => String(sentencesIn(status)).includes('its response to /version'),
  )
  garbage = { path: /containers\/json|events/, body: '[null]\n' }
  await untilStatus(/its response to \/containers\/json does not match/)
  garbage = { path: /create/, body: '{"Id":7}' }
  await untilStatus(/its response to \/containers\/create does not match/)
  garbage = { path: /containers\/\w+\/json/, body: '{"State":{}}' }
  await untilStatus(/its response to \/containers\/\w+\/json does not match/)

  // Even if its log can't be read, the container runs, and the agent notices when it exits.
  garbage = { path: /logs/, body: 'this is not a frame' }
  const { services } = await untilStatus(/^ready/)
  expect(services[1]).toMatchObject({ state: 'ready', restarts: 0 })
  await tier.signal('a', 'TERM')
  expect(await agent.process.exited).toBe(0)
  expect(agent.process.output).not.toContain('a bug')
})
