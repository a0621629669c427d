/**
 * Tests the `zookeeper` provider against a real ZooKeeper. All nodes are written with ZooKeeper's own
 * client.
 */
import { createHash } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { makeCertificate } from '../harness/certificates.ts'
import { Tier } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import { ZooKeeper } from '../harness/zookeeper.ts'
import { Scope } from '../../src/base/tools/index.ts'
import type { PoolContext } from '../../src/balancer/providers/provider.ts'
import { startZooKeeperProvider } from '../../src/balancer/providers/zookeeper/zookeeper-provider.ts'
import { untilListed, untilUnknown } from '../support/follow-provider.ts'
import { poolContext } from '../support/provider-conformance.ts'
import { registryConformance } from '../support/registry-conformance.ts'

const A = '10.0.0.1:3000'
const B = '10.0.0.2:3000'
const C = '10.0.0.3:3000'
const ready = (...addresses: string[]) => addresses.map(address => `${address} ready`)

function follow(scope: Scope, zookeeper: PoolContext['settings']['zookeeper'], path = '/web') {
  return startZooKeeperProvider(path, poolContext({ settings: { zookeeper } }), scope)
}

registryConformance('zookeeper', async tier => {
  const zookeeper = await ZooKeeper.start(tier)
  const cli = async (...lines: string[]) => {
    await zookeeper.cli(...lines)
  }
  const node = (number: number, enabled: boolean) =>
    `/web/web-${number} ${JSON.stringify({ address: tier.ip(number), port: tier.ports.web, enabled })}`
  const list = (number: number) => cli('create /web', `create ${node(number, true)}`)
  return {
    from: { zookeeper: '/web' },
    providers: { zookeeper: { address: zookeeper.address } },
    async add(number) {
      tier.web(`web-${number}`, number)
      await list(number)
      return `${tier.ip(number)}:${tier.ports.web}`
    },
    drain: number => cli(`set ${node(number, false)}`),
    remove: number => cli(`delete /web/web-${number}`),
    stop: number => tier.signal(`web-${number}-web`, 'KILL'),
    kill: () => zookeeper.kill(),
    startEmpty: () => zookeeper.startEmpty(),
    listAgain: list,
  }
})

test('the provider follows a node in a chroot before it exists, through many changes, and after it is deleted and recreated', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const zookeeper = await ZooKeeper.start(tier)
  const provider = await follow(scope, { address: [`${tier.ip(9)}:2181,${zookeeper.address}/prod`] })
  await untilListed(provider, [])
  expect(provider.alerts?.()).toMatchObject([{ why: 'the node does not exist' }])
  await zookeeper.cli(
    'create /prod',
    'create /prod/web',
    `create /prod/web/${A}`,
    'create /prod/web/lock x',
  )
  await untilListed(provider, ready(A))
  expect(provider.list()).toMatchObject({
    refused: ['"lock" does not contain an address such as 10.0.0.1:3000'],
  })

  // Create and delete a node in quick succession, because Prometheus used to miss changes in that
  // situation.
  const churn = Array.from({ length: 200 }, () => [
    `create /prod/web/m ${B}`,
    `set /prod/web/m ${C}`,
    'delete /prod/web/m',
  ])
  await zookeeper.cli(...churn.flat(), `create /prod/web/m ${C}`, `set /prod/web/m ${B}`)
  await untilListed(provider, ready(A, B))
  await zookeeper.cli('deleteall /prod')
  await eventually(
    () => JSON.stringify(provider.alerts?.()),
    alerts => alerts.includes('the node does not exist'),
  )
  await zookeeper.cli('create /prod', 'create /prod/web', 'create /prod/web/m 10.0.0.4:1')
  await eventually(
    () => JSON.stringify(provider.list()),
    list => list.includes('10.0.0.4'),
  )
})

test('the provider logs in, and names the node that it lacks permission to read', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const zookeeper = await ZooKeeper.start(tier)
  const acl = `digest:muster:${createHash('sha1').update('muster:sesame').digest('base64')}:r`
  await zookeeper.cli(
    'addauth digest admin:admin',
    `create /web x ${acl},auth::cdrwa`,
    `create /web/a ${A} ${acl}`,
    `create /web/b ${B} auth::cdrwa`,
  )
  const password_file = join(tier.directory, 'password')
  writeFileSync(password_file, 'wrong\n')
  const address = [zookeeper.address]
  await untilUnknown(
    await follow(scope, { address }),
    /READ permission on "\/web" \(see providers.zookeeper.user/,
  )
  const provider = await follow(scope, { address, user: 'muster', password_file })
  await untilUnknown(provider, /muster lacks the READ permission on "\/web", or its password is wrong/)
  writeFileSync(password_file, 'sesame\n')
  await untilListed(provider, ready(A))
  expect(provider.list()).toMatchObject({
    refused: [expect.stringContaining('READ permission on "/web/b"')],
  })
  await zookeeper.cli('addauth digest admin:admin', `setAcl /web/b ${acl}`)
  await untilListed(provider, ready(A, B))
})

test('the provider uses TLS with a client certificate, and says which TLS setting is missing', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const tls = await makeCertificate(tier, [tier.ip(1)])
  const zookeeper = await ZooKeeper.start(tier, { tls })
  await zookeeper.cli('create /web', `create /web/a ${A}`)
  const address = [zookeeper.tlsAddress]
  await untilListed(await follow(scope, { address, ...tls }), ready(A))
  await untilUnknown(await follow(scope, { address }), /require TLS/)
  await untilUnknown(
    await follow(scope, { address, ca_file: tls.ca_file }),
    /client certificate|cert_file/,
  )
  await untilUnknown(await follow(scope, { address, ...tls, ca_file: undefined }), /ca_file/)
  await untilUnknown(
    await follow(scope, { address: [zookeeper.address], ...tls }),
    /(speak|support) (no )?TLS/,
  )
})

test('the provider reports when ZooKeeper has no leader, and switches away from a member that hangs', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const members = [1, 2, 3]
  const first = await ZooKeeper.start(tier, { members })
  await untilUnknown(await follow(scope, { address: [first.address] }), /may have no leader/)
  const second = await ZooKeeper.start(tier, { host: 2, members })
  const third = await ZooKeeper.start(tier, { host: 3, members })
  const untilCreated = (member: ZooKeeper, address: string) =>
    eventually(
      () => member.cli('create /web', `create /web/${address}`, 'ls /web'),
      output => output.includes(`${address}]`),
    )
  await untilCreated(third, A)
  const provider = await follow(scope, { address: [first.address, second.address] })
  await untilListed(provider, ready(A))
  await first.signal('STOP') // the member with the lowest number is not the leader
  await untilCreated(third, B)
  await untilListed(provider, ready(A, B))
})
