import { expect, test } from 'vitest'
import { buildContainerInvocation } from './run.ts'

test("a secret whose name merely resembles one of Docker's environment variables never appears in the command line", () => {
  const secrets = { DOCKER_PASSWORD: 'secret', GOOGLEAPIKEY: 'secret', DATABASE_URL: 'secret' }
  const own = { DOCKER_CONFIG: '/data', GODEBUG: 'x', LD_PRELOAD: '/data/x.so', PATH: '/data' }
  const context = { image: 'web', dockerSocket: '/run/docker.sock', env: { ...secrets, ...own } }
  const { argv, env } = buildContainerInvocation(context, ['true'], false)
  expect(argv.join(' ')).not.toContain('secret')
  expect(env).toEqual(secrets)
})
