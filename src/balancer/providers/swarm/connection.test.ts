import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { connectToSwarm } from './connection.ts'

const directory = mkdtempSync(join(tmpdir(), 'docker-config-'))
afterAll(() => rmSync(directory, { recursive: true }))

const connect = (env: Record<string, string>, settings = {}) =>
  connectToSwarm({ settings, env: { HOME: directory, ...env }, dockerSocket: '/run/docker.sock' })

test('DOCKER_TLS enables TLS on port 2376 without verifying the certificate', async () => {
  expect(await connect({ DOCKER_HOST: 'tcp://a', DOCKER_TLS: '1' })).toMatchObject({
    endpoints: [{ name: 'a:2376', usesTls: true }],
    tls: { skipsVerify: true },
  })
})

test('ssh:// and Docker contexts are reported as unsupported, unless an address setting overrides them', async () => {
  writeFileSync(join(directory, 'config.json'), '{"currentContext":"production"}')
  await expect(connect({ DOCKER_HOST: 'ssh://me@a' })).rejects.toThrow('ssh:// is not supported')
  for (const env of [{ DOCKER_CONTEXT: 'production' }, { DOCKER_CONFIG: directory }]) {
    await expect(connect(env)).rejects.toThrow('contexts are not supported')
    expect((await connect(env, { swarm: { address: ['b'] } })).endpoints[0]?.name).toBe('b:2375')
  }
  const local = await connect({ DOCKER_CONFIG: directory, DOCKER_CONTEXT: 'default' })
  expect(local.endpoints[0]?.name).toBe('/run/docker.sock')
})
