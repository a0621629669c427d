/** Tests the `consul` provider against a real Consul. */
// @module-tag slow
import { copyFileSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { makeCertificate } from '../harness/certificates.ts'
import { Consul } from '../harness/consul.ts'
import { Tier } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import { Scope } from '../../src/base/tools/index.ts'
import type { ProviderSelection } from '../../src/balancer/pool/schema.ts'
import { startConsulProvider } from '../../src/balancer/providers/consul/consul-provider.ts'
import type { RegistryAccess } from '../../src/balancer/providers/index.ts'
import { untilListed, untilUnknown } from '../support/follow-provider.ts'
import { poolContext } from '../support/provider-conformance.ts'
import { registryConformance } from '../support/registry-conformance.ts'

const READ_WEB = 'service "web" { policy = "read" }'
const READ_NODES = 'node_prefix "" { policy = "read" }'

registryConformance('consul', async tier => {
  const consul = await Consul.start(tier)
  const list = (number: number) =>
    register(consul, tier.ports.web, { ID: `web-${number}`, Address: tier.ip(number) })
  const put = async (path: string) => {
    await consul.api('PUT', `agent/service/${path}`)
  }
  return {
    from: { consul: 'web' },
    providers: { consul: { address: consul.address } },
    async add(number) {
      tier.web(`web-${number}`, number)
      await list(number)
      return `${tier.ip(number)}:${tier.ports.web}`
    },
    drain: number => put(`maintenance/web-${number}?enable=true`),
    remove: number => put(`deregister/web-${number}`),
    stop: number => tier.signal(`web-${number}-web`, 'KILL'),
    kill: () => consul.kill(),
    startEmpty: () => consul.startEmpty(),
    listAgain: list,
  }
})

test("Consul's checks, maintenance mode, weights and lost nodes determine each server's state and weight", async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const consul = await Consul.start(tier)
  const client = await Consul.start(tier, { host: 101, server: consul })
  // Both registrations have the same ID, and neither has an address, so each uses its node's address.
  const service = { ID: 'web', Check: { TTL: '1h', Status: 'passing' } }
  await register(consul, 3000, { ...service, Weights: { Passing: 10, Warning: 2 } })
  await register(client, 3000, service)
  const provider = await follow(scope, at(consul))
  const until = (first: string, second: string) =>
    untilListed(provider, [`${consul.ip}:3000 ${first}`, `${client.ip}:3000 ${second}`])
  const untilFirst = (wanted: object) =>
    eventually(
      () => expect(provider.list()).toMatchObject({ servers: [wanted, {}] }),
      () => true,
    )
  await until('ready', 'ready')
  await untilFirst({ name: 'consul-100:3000', weight: 10 })

  await consul.api('PUT', 'agent/check/warn/service:web')
  await untilFirst({ state: 'ready', weight: 2 })
  await consul.api('PUT', 'agent/check/fail/service:web')
  await untilFirst({ drain: { why: `says that its check "Service 'web' check" is critical` } })
  await consul.api('PUT', 'agent/check/pass/service:web')
  await client.cli('maint', '-enable')
  await until('ready', 'draining')
  await client.cli('maint', '-disable')
  await until('ready', 'ready')
  await client.kill()
  await until('ready', 'lost')
})

test('a server that loses a required tag is removed, even if it is the last one', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const consul = await Consul.start(tier)
  await register(consul, 3001, { Tags: ['primary', 'eu'] })
  await register(consul, 3002, { Tags: ['eu'] })
  const provider = await follow(scope, at(consul), { tags: ['eu', 'primary'] })
  await untilListed(provider, [`${consul.ip}:3001 ready`])
  await register(consul, 3001, { Tags: ['eu'] })
  await untilListed(provider, [])
  expect(provider.alerts?.()).toMatchObject([{ why: expect.stringContaining('from.consul.tags') }])
})

test("checks that haven't run since Consul restarted don't drain the whole pool", async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const consul = await Consul.start(tier)
  await register(consul, 3001, { Check: { TTL: '1h', Status: 'passing' } })
  const provider = await follow(scope, at(consul))
  await untilListed(provider, [`${consul.ip}:3001 ready`])
  await consul.kill()
  await consul.startEmpty()
  for (const port of [3001, 3002]) await register(consul, port, { Check: { TTL: '1h' } })
  await untilListed(provider, [`${consul.ip}:3001 lost`, `${consul.ip}:3002 draining`])

  await consul.api('PUT', 'agent/check/pass/service:web-3001')
  await untilListed(provider, [`${consul.ip}:3001 ready`, `${consul.ip}:3002 draining`])
  await consul.api('PUT', 'agent/check/fail/service:web-3001')
  await untilListed(provider, [`${consul.ip}:3001 draining`, `${consul.ip}:3002 draining`])
})

test('the provider recovers after the Consul servers behind its agent lose their leader and their data', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const server = await Consul.start(tier)
  const client = await Consul.start(tier, { host: 101, server })
  for (let index = 0; index < 50; index++) await server.api('PUT', 'kv/raises-the-index', { index })
  await register(client, 3001)
  const provider = await follow(scope, at(client))
  await untilListed(provider, [`${client.ip}:3001 ready`])
  await server.kill()
  await untilUnknown(provider, /answered 500/)
  await server.startEmpty()
  await server.api('PUT', `agent/join/${client.ip}`)
  await eventually(
    () => register(client, 3002),
    () => true,
  )
  await untilListed(provider, [`${client.ip}:3001 ready`, `${client.ip}:3002 ready`])
})

test('invalid entries are reported, and the valid ones are used', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const consul = await Consul.start(tier)
  const external = (Node: string, Service: object) =>
    consul.api('PUT', 'catalog/register', {
      Node,
      Address: '10.0.0.1',
      Service: { Service: 'web', ...Service },
    })
  await external('a\nserver evil 1.2.3.4', { Port: 3001 })
  await external('twice', { Port: 3001 })
  await external('no-port', { Address: '10.0.0.2' })
  await external('hostile', { Address: '1.2.3.4; shutdown', Port: 3001 })
  await external('six', { Address: 'fd00::2', Port: 3001 })
  const provider = await follow(scope, at(consul))
  await untilListed(provider, ['10.0.0.1:3001 ready', '10.0.0.2:3000 ready', 'fd00::2:3001 ready'])
  expect(provider.list()).toMatchObject({ refused: [expect.stringContaining('as its address')] })
  await untilUnknown(await follow(scope, at(consul), { datacenter: 'moon' }), /No path to datacenter/)
  const env = { CONSUL_HTTP_ADDR: consul.address, CONSUL_NAMESPACE: 'shop' }
  await untilUnknown(await follow(scope, { env }), /answered 400.*Namespace/i)
})

test('a wrong token and a token without permission are reported, and a changed token file takes effect', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const consul = await Consul.start(tier, { hasAcls: true })
  await register(consul, 3001)
  const file = join(tier.directory, 'token')
  writeFileSync(file, 'secret-but-wrong\n')
  const env = { CONSUL_HTTP_ADDR: consul.address }
  const provider = await follow(scope, { env: { ...env, CONSUL_HTTP_TOKEN_FILE: file } })
  expect(await untilUnknown(provider, /403.*valid token with read on service "web"/)).not.toContain(
    'secret',
  )
  writeFileSync(file, await consul.token(`${READ_WEB}\n${READ_NODES}`))
  await untilListed(provider, [`${consul.ip}:3001 ready`])

  const blind = await follow(scope, {
    env: { ...env, CONSUL_HTTP_TOKEN: await consul.token(READ_WEB) },
  })
  await untilListed(blind, [])
  expect(blind.alerts?.()).toMatchObject([{ why: expect.stringContaining('node_prefix ""') }])
})

test("TLS with a client certificate can be configured in the settings or with Consul's environment variables", async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const files = await makeCertificate(tier, [tier.ip(100)])
  const config = { ...files, verify_incoming_https: true, ports: { https: 8501 } }
  const consul = await Consul.start(tier, { config })
  await register(consul, 3001)
  const address = `${consul.ip}:8501`
  const listed = [`${consul.ip}:3001 ready`]
  const withDeadFirst = { address: [`${tier.ip(99)}:8501`, address], ...files }
  await untilListed(await follow(scope, { settings: { consul: withDeadFirst } }), listed)

  const directory = join(tier.directory, 'authorities')
  mkdirSync(directory)
  copyFileSync(files.ca_file, join(directory, 'ca.pem'))
  const base = { CONSUL_HTTP_ADDR: address, CONSUL_HTTP_SSL: 'true' }
  const client = { ...base, CONSUL_CLIENT_CERT: files.cert_file, CONSUL_CLIENT_KEY: files.key_file }
  await untilListed(await follow(scope, { env: { ...client, CONSUL_CAPATH: directory } }), listed)
  await untilListed(
    await follow(scope, { env: { ...client, CONSUL_HTTP_SSL_VERIFY: 'false' } }),
    listed,
  )
  await untilUnknown(await follow(scope, { env: client }), /unknown certificate authority/)
  const withoutClient = { ...base, CONSUL_CACERT: files.ca_file }
  await untilUnknown(await follow(scope, { env: withoutClient }), /client certificate/)
})

async function register(consul: Consul, Port: number, more: object = {}): Promise<void> {
  await consul.api('PUT', 'agent/service/register', { Name: 'web', ID: `web-${Port}`, Port, ...more })
}

function at({ address }: Consul): Partial<RegistryAccess> {
  return { settings: { consul: { address: [address] } } }
}

function follow(
  scope: Scope,
  access: Partial<RegistryAccess>,
  more: Partial<ProviderSelection['consul']> = {},
) {
  return startConsulProvider({ ...more, service: 'web' }, poolContext(access), scope)
}
