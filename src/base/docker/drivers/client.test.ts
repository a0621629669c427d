import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { expect, onTestFinished, test } from 'vitest'
import { DockerClient } from './client.ts'

const DOCKER_20 = { oldest: 12, newest: 41 }
const DOCKER_29 = { oldest: 44, newest: 52 }

/** Starts a fake Docker that checks the API version of each request, with the real error messages. */
async function startDocker(versions: typeof DOCKER_20) {
  const directory = mkdtempSync(join(tmpdir(), 'docker-client-'))
  const socket = join(directory, 'socket')
  const docker = { versions, executed: [] as string[], client: new DockerClient(socket) }
  const respond = (url: string, body: string): [status: number, body: object] => {
    const { oldest, newest } = docker.versions
    if (url === '/version') return [200, { MinAPIVersion: `1.${oldest}` }]
    const version = Number(/^\/v1\.(\d+)/.exec(url)?.[1])
    const refuse = (reason: string): [number, object] => [
      400,
      { message: `client version 1.${version} is ${reason}` },
    ]
    if (version < oldest) return refuse(`too old. Minimum supported API version is 1.${oldest}`)
    if (version > newest) return refuse(`too new. Maximum supported API version is 1.${newest}`)
    docker.executed.push(`${url} ${body}`.trim())
    return url.endsWith('/invalid') ? [400, { message: 'invalid parameter' }] : [200, {}]
  }
  const server = createServer((request, response) => {
    void text(request).then(body => {
      const [status, content] = respond(request.url ?? '', body)
      response.writeHead(status).end(JSON.stringify(content))
    })
  }).listen(socket)
  onTestFinished(() => {
    server.close()
    rmSync(directory, { recursive: true })
  })
  await once(server, 'listening')
  return docker
}

test.each([
  ['upgraded', DOCKER_20, DOCKER_29, '/v1.44'],
  ['downgraded', DOCKER_29, DOCKER_20, '/v1.41'],
])(
  'no request fails after Docker is %s under a running agent (C7)',
  async (_, before, after, prefix) => {
    const docker = await startDocker(before)
    await docker.client.execute('GET', '/info')
    docker.versions = after

    await Promise.all([
      docker.client.execute('POST', '/kill'),
      docker.client.execute('POST', '/create', { body: { Image: 'web' } }),
    ])

    expect(docker.executed.slice(1).sort()).toEqual([
      `${prefix}/create {"Image":"web"}`,
      `${prefix}/kill`,
    ])
  },
)

test('an upload arrives whole if it is the first request after an upgrade of Docker (C7)', async () => {
  const docker = await startDocker(DOCKER_20)
  await docker.client.execute('GET', '/info')
  docker.versions = DOCKER_29

  await docker.client.execute('POST', '/load', { body: Readable.from(['an ', 'image']) })

  expect(docker.executed.slice(1)).toEqual(['/v1.44/load an image'])
})

test('a request that Docker refuses for another reason is not repeated', async () => {
  const docker = await startDocker(DOCKER_20)
  await expect(docker.client.execute('POST', '/invalid')).rejects.toThrow('invalid parameter')
  expect(docker.executed).toEqual(['/v1.41/invalid'])
})
