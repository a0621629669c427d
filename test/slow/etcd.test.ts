/** Tests the `etcd` provider against a real etcd: prefixes, logins, TLS and failures. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { makeCertificate } from '../harness/certificates.ts'
import { Etcd } from '../harness/etcd.ts'
import { Tier } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import { Scope } from '../../src/base/tools/index.ts'
import {
  createEtcdRegistry,
  startEtcdProvider,
} from '../../src/balancer/providers/etcd/etcd-provider.ts'
import type { PoolContext } from '../../src/balancer/providers/provider.ts'
import { untilListed, untilUnknown } from '../support/follow-provider.ts'
import { poolContext } from '../support/provider-conformance.ts'

const A = '10.0.0.1:3000'
const B = '10.0.0.2:3000'
const C = '10.0.0.3:3000'
const ready = (...addresses: string[]) => addresses.map(address => `${address} ready`)
const ROOT = '--user=root:root'

function follow(
  scope: Scope,
  etcd: PoolContext['settings']['etcd'],
  env = {},
  prefix = '/services/web',
) {
  return startEtcdProvider(prefix, poolContext({ settings: { etcd }, env }), scope)
}

/** Enables authentication, and adds the user `muster`, who can read `/services/web/`. */
async function enableAuth(etcd: Etcd): Promise<void> {
  await etcd.ctl('user', 'add', 'root:root')
  await etcd.ctl('user', 'add', 'muster', '--new-user-password=open: sesame')
  await etcd.ctl('role', 'add', 'web')
  await etcd.ctl('role', 'grant-permission', 'web', '--prefix', 'read', '/services/web/')
  await etcd.ctl('user', 'grant-role', 'muster', 'web')
  await etcd.ctl('auth', 'enable')
}

test("a prefix doesn't match keys under a longer name, and an invalid key is reported without its value", async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const etcd = await Etcd.start(tier)
  await etcd.ctl('put', '/services/web2/b', B)
  const provider = await follow(scope, undefined, {
    ETCDCTL_ENDPOINTS: `${tier.ip(9)}:2379,${etcd.url}`,
  })
  await untilListed(provider, [])
  expect(provider.alerts?.()).toMatchObject([{ why: 'no key has that prefix' }])
  await etcd.ctl('put', '/services/web-old/c', C)
  await etcd.ctl('put', '/services/web/password', 'hunter2')
  await etcd.ctl('put', '/services/web/twice', A)
  await etcd.ctl('put', '/services/web/\n  server evil', `http://${A}`)
  await etcd.ctl('put', `/services/web/${B}`, '')
  await untilListed(provider, ready(A, B))
  expect(provider.list()).toMatchObject({
    servers: [{ name: 'server_evil' }, { name: B }],
    refused: ['"password" does not contain an address such as 10.0.0.1:3000'],
  })
})

test('the provider logs in when etcd starts to require it, and again when its token is no longer valid', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const etcd = await Etcd.start(tier, { flags: ['--bcrypt-cost=4'] })
  const password_file = join(tier.directory, 'password')
  writeFileSync(password_file, 'open: sesame\n')
  const settings = { etcd: { address: [etcd.address], user: 'muster', password_file } }
  const registry = createEtcdRegistry('/services/web', poolContext({ settings }))
  const count = async () => {
    for await (const { entries } of registry.watch(new AbortController().signal)) return entries.length
    return -1
  }
  await etcd.ctl('put', '/services/web/a', A)
  expect(await count()).toBe(1)
  await enableAuth(etcd)
  expect(await count()).toBe(1)
  const provider = await follow(scope, settings.etcd)
  await etcd.ctl(ROOT, 'put', '/services/web/b', B)
  await untilListed(provider, ready(A, B))

  await etcd.ctl(ROOT, 'role', 'add', 'other')
  expect(await count()).toBe(2)
  writeFileSync(password_file, 'new\n')
  await tier.exec(
    'sh',
    '-c',
    `echo new | etcdctl --endpoints ${etcd.url} ${ROOT} user passwd muster --interactive=false`,
  )
  expect(await count()).toBe(2)
  await etcd.kill()
  await etcd.startAgain()
  await etcd.ctl(ROOT, 'put', '/services/web/c', C)
  expect(await count()).toBe(3)
  await untilListed(provider, ready(A, B, C))
})

test('a missing user, a wrong password and a missing permission each get their own error message', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const etcd = await Etcd.start(tier, { flags: ['--bcrypt-cost=4'] })
  await etcd.ctl('put', '/services/web/a', A)
  await enableAuth(etcd)
  const as = (ETCDCTL_USER?: string, prefix?: string) =>
    follow(scope, { address: [etcd.address] }, { ETCDCTL_USER }, prefix)
  await untilListed(await as('muster:open: sesame'), ready(A))
  await untilUnknown(await as(), /user name is empty.*providers.etcd.user/)
  await untilUnknown(await as('muster'), /set ETCDCTL_PASSWORD/)
  await untilUnknown(await as('muster:hunter2'), /^(?!.*hunter2).*invalid user ID or password/)
  await untilUnknown(
    await as('muster:open: sesame', '/db'),
    /needs the permission read on the prefix \/db\//,
  )
  await untilUnknown(await follow(scope, undefined, { ETCDCTL_DISCOVERY_SRV: 'test' }), /SRV is not/)
})

test('the provider presents its client certificate, and reports a certificate that is missing or has a CN', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const tls = await makeCertificate(tier, [tier.ip(1)], '/CN=root')
  const etcd = await Etcd.start(tier, { tls })
  await etcd.ctl('put', '/services/web/a', A)
  const address = [etcd.address]
  const env = { ETCDCTL_CACERT: tls.ca_file, ETCDCTL_CERT: tls.cert_file, ETCDCTL_KEY: tls.key_file }
  await untilListed(await follow(scope, { address }, env), ready(A))
  await untilUnknown(await follow(scope, { address, ca_file: tls.ca_file }), /cert_file/)
  await untilUnknown(await follow(scope, { address: [etcd.url] }), /ca_file/)
  await enableAuth(etcd)
  await untilUnknown(await follow(scope, { address, ...tls }), /certificate without a CN/)
})

test('a compaction between listing and watching is not treated as a failure', async () => {
  await using tier = await Tier.open()
  const etcd = await Etcd.start(tier)
  const registry = createEtcdRegistry(
    '/web/',
    poolContext({ settings: { etcd: { address: [etcd.address] } } }),
  )
  const lists = registry.watch(new AbortController().signal)[Symbol.asyncIterator]()
  await lists.next()
  for (const address of [A, B, C]) await etcd.ctl('put', `/web/${address}`, '')
  await etcd.ctl('compact', '4', '--physical')
  expect(await lists.next()).toMatchObject({ done: true })
})

test('the provider switches away from an etcd member that hangs, and reports when etcd has no leader', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const members = [1, 2, 3]
  const all = await Promise.all(members.map(host => Etcd.start(tier, { host, members })))
  const [first, second, third] = all as [Etcd, Etcd, Etcd]
  await first.ctl('put', '/services/web/a', A)
  const provider = await follow(scope, { address: all.map(({ address }) => address) })
  await untilListed(provider, ready(A))
  await first.signal('STOP')
  await eventually(() => second.ctl('put', '/services/web/b', B), Boolean)
  await untilListed(provider, ready(A, B))

  await first.kill()
  await third.kill()
  await untilUnknown(provider, /no leader/)
  await third.startAgain()
  await eventually(() => second.ctl('put', '/services/web/c', C), Boolean)
  await untilListed(provider, ready(A, B, C))
})
