import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import type { ProviderSettings } from '../schema.ts'
import { connectToKubernetes } from './connection.ts'

let home: string

beforeEach(() => {
  home = mkdtempSync(join(tmpdir(), 'kubeconfig-'))
  mkdirSync(join(home, '.kube'))
  writeFileSync(join(home, '.kube/token'), 'from-file\n')
})
afterEach(() => rmSync(home, { recursive: true }))

const write = (user: string, cluster = 'server: "https://10.0.0.8:6443"') =>
  writeFileSync(
    join(home, '.kube/config'),
    `current-context: a
contexts: [{ name: a, context: { cluster: a, user: a } }]
clusters: [{ name: a, cluster: { ${cluster} } }]
users: [{ name: a, user: { ${user} } }]`,
  )
const connect = (kubernetes: ProviderSettings['kubernetes'] = {}) =>
  connectToKubernetes({ settings: { kubernetes }, env: { HOME: home } })

test('the kubeconfig in the home directory is the default, and its tokenFile takes precedence over its token', async () => {
  write('token: inline, tokenFile: token, exec: null')
  expect(await connect()).toMatchObject({
    endpoints: [{ name: '10.0.0.8:6443', usesTls: true }],
    headers: { authorization: 'Bearer from-file' },
    namespace: 'default',
  })
})

test.each(['exec', 'auth-provider', 'as'])(
  'a kubeconfig user with %s is refused unless token_file is set',
  async key => {
    write(`${key}: something`)
    await expect(connect()).rejects.toThrow(
      new RegExp(`has "${key}", .* set providers.kubernetes.token_file`),
    )
    const { headers } = await connect({ token_file: join(home, '.kube/token') })
    expect(headers['authorization']).toBe('Bearer from-file')
  },
)

test('a cluster with proxy-url is refused', async () => {
  write('token: a', 'server: "https://10.0.0.8", proxy-url: "socks5://localhost:1080"')
  await expect(connect()).rejects.toThrow('has "proxy-url", which Muster does not support')
})

test("the default kubeconfig's token is never sent to another address or over plain HTTP", async () => {
  write('token: secret')
  expect((await connect({ address: ['10.0.0.9'] })).headers).not.toHaveProperty('authorization')
  write('token: secret', 'server: "http://10.0.0.8:8001"')
  expect((await connect()).headers).not.toHaveProperty('authorization')
})

test("a kubeconfig's token is treated as a secret, so it isn't sent to just any local listener", async () => {
  write('token: secret', 'server: "https://127.0.0.1:6443", insecure-skip-tls-verify: true')
  expect((await connect()).secret).toEqual({ users: [], file: undefined })
})

test('a missing or invalid kubeconfig is reported without revealing its content', async () => {
  await expect(connect()).rejects.toThrow('cannot find the API server')
  await expect(connect({ kubeconfig: join(home, 'other') })).rejects.toThrow('other does not exist')
  write('token: "secret')
  await expect(connect()).rejects.toThrow(
    /^\S+ is not a valid kubeconfig; "kubectl config view" shows why$/,
  )
})

test('root refuses to read a file that the kubeconfig refers to if a service can modify that file', async () => {
  write('tokenFile: token')
  const findTrustProblem = (path: string) => (path.endsWith('/token') ? 'web can change it' : undefined)
  await expect(
    connectToKubernetes({ settings: {}, env: { HOME: home }, findTrustProblem }),
  ).rejects.toThrow('web can change it')
})
