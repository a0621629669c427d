/**
 * Tests what a member can do with only the cluster key, how keys are changed, and the guide for stolen
 * keys in docs/guides/keys.md.
 */
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:https'
import { join } from 'node:path'
import { connect } from 'node:tls'
import { expect, onTestFinished, test } from 'vitest'
import { TestAuthority } from '../../harness/authority.ts'
import { LONG_TIMEOUT_CHECK, Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { deriveAcmeAccount } from '../../../src/balancer/acme/acme-account.ts'
import { orderCertificate } from '../../../src/balancer/acme/drivers/order.ts'
import { acme } from '../../../src/balancer/acme/schema.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'
import { systemClock } from '../../../src/base/tools/index.ts'
import { askPeer } from '../../support/ask-peer.ts'

const NAME = 'shop.example.test'
const keyOf = (byte: number) => Buffer.alloc(32, byte).toString('base64')
const CLUSTER = keyOf(1)
const BALANCER = keyOf(2)
const NEW_CLUSTER = keyOf(3)
const NEW_BALANCER = keyOf(4)
const cluster = { encrypt: CLUSTER, profile: 'local' }

function startHttps(tier: Tier, authority: TestAuthority): TierAgent {
  const tls = { bind: `${tier.ip(1)}:443`, hosts: [NAME] }
  const frontends = { http: { bind: `${tier.ip(1)}:80`, pool: 'web', tls } }
  const keys = { ...cluster, balancer_key: BALANCER }
  return tier.balancer(keys, { acme: authority.settings }, LONG_TIMEOUT_CHECK, { frontends })
}

/**
 * Returns the public key in the certificate that the site serves.
 * @throws if a browser would reject the certificate
 */
async function servedKey(tier: Tier, authority: TestAuthority): Promise<string | undefined> {
  const socket = connect({ host: tier.ip(1), port: 443, servername: NAME, ca: await authority.root() })
  try {
    await once(socket, 'secureConnect')
    return socket.getPeerCertificate().pubkey?.toString('hex')
  } finally {
    socket.destroy()
  }
}

/**
 * Orders a certificate as a thief would on their own machine, using the ACME account that is derived
 * from `key`.
 */
function orderWith(key: string, { settings }: TestAuthority) {
  const request = {
    host: NAME,
    settings: acme.parse(settings),
    account: deriveAcmeAccount(key),
    replaces: undefined,
  }
  const deps = { clock: systemClock, runCommand: () => Promise.resolve(undefined) }
  const order = { ...request, dueAtMs: undefined, earlier: undefined, onOrder: () => Promise.resolve() }
  return orderCertificate(order, deps, new AbortController().signal)
}

function askWith(key: string, ip: string, path: string, method = 'GET') {
  return askPeer('peer', { ip, port: 7947 }, { keys: [Buffer.from(key, 'base64')] }, { method, path })
}

function replaceInFile({ directory }: TierAgent, old: string, next: string): void {
  const path = join(directory, 'muster.yaml')
  writeFileSync(path, readFileSync(path, 'utf8').replace(old, next))
}

async function restart(tier: Tier, agent: TierAgent, host: number, env = {}): Promise<TierAgent> {
  await tier.ask(agent, 'handover')
  await agent.process.exited
  const next = tier.startAgain(agent.name, host, env)
  await eventually(() => next.status(), Boolean)
  return next
}

test('a key from muster keys --rotate survives a restart, and doctor fails if the next start would use a different key', async () => {
  await using tier = await Tier.open()
  const lb = tier.balancer(cluster, {}, LONG_TIMEOUT_CHECK)
  const web = tier.backend('web-2', 2, { cluster })
  await untilReady(lb, ['web-2'])
  await tier.ask(web, 'keys', '--rotate')
  const keyOfBoth = async () =>
    /^(\S+) +\[2\/2\]$/m.exec(await tier.ask(lb, 'keys', '--list'))?.[1] ?? ''
  // Each member's response is a single packet, which can arrive too late.
  const key = await eventually(keyOfBoth, Boolean)
  await expect(askWith(CLUSTER, tier.ip(1), '/v1/status')).rejects.toThrow('a different cluster key')
  expect(await askWith(key, tier.ip(1), '/v1/status')).toMatchObject({ status: 200 })
  expect((await apiRequest(web.socket, 'GET /v1/plan')).restart).toEqual([])

  const again = await restart(tier, web, 2)
  await eventually(
    () => tier.ask(again, 'doctor'),
    output => output.includes('no problems'),
  )
  expect(await askWith(key, tier.ip(2), '/v1/status')).toMatchObject({ status: 200 })
  replaceInFile(again, CLUSTER, NEW_CLUSTER)
  await expect(tier.ask(again, 'doctor')).rejects.toThrow('would use a different cluster key')
})

test('a member that fails during a key rotation is not locked out', { tags: 'slow' }, async () => {
  await using tier = await Tier.open()
  const lb = tier.balancer(cluster, {}, LONG_TIMEOUT_CHECK)
  tier.backend('web-2', 2, { cluster })
  await untilReady(lb, ['web-2'])
  await tier.signal('web-2', 'STOP')
  await lb.process.untilOutput('member is suspect')
  await expect(tier.ask(lb, 'keys', '--rotate')).rejects.toThrow(/locked out|run the command again/)
  await tier.signal('web-2', 'CONT')
  await eventually(
    () => tier.ask(lb, 'keys', '--rotate'),
    () => true,
  )
})

test('the history shows the address of a member that restarted a service', async () => {
  await using tier = await Tier.open()
  const lb = tier.balancer(cluster, {}, LONG_TIMEOUT_CHECK)
  const web = tier.backend('web-2', 2, { cluster })
  await untilReady(lb, ['web-2'])
  const { status } = await askWith(CLUSTER, tier.ip(2), '/v1/restart?service=web&user=ops', 'POST')
  expect(status).toBe(200)
  expect(await tier.ask(web, 'history')).toMatch(/ops from \d+\.\d+\.\d+\.\d+/)
})

test("a member that pretends to be a load balancer can't plant, order or delay a certificate", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  await authority.point(NAME, [1])
  const rogue = { node: { tags: { role: 'balancer' } }, api: { peer_port: false } }
  const members = [2, 3].map(host =>
    tier.muster(`rogue-${host}`, host, {
      ...rogue,
      cluster: { ...cluster, join: [tier.gossip(1)], retry_interval: '1s' },
    }),
  )
  // The first rogue member forwards each request back to the load balancer, which then sees its own
  // order as if it were another member's.
  const mirror = `net.createServer(s => s.on('error', () => {}).pipe(net.connect(7947, '${tier.ip(1)}').on('error', () => {})).pipe(s)).listen(7947, '${tier.ip(2)}')`
  tier.run('mirror', [process.execPath, '-e', mirror])
  // The second rogue member has no balancer key, but has a TLS certificate that the load balancer
  // trusts.
  const tls = {
    cert: readFileSync(authority.settings.ca),
    key: readFileSync(join(tier.directory, 'tls.key')),
  }
  const state = JSON.stringify({ node: 'rogue-3', nowMs: 0, ordering: NAME, hosts: [] })
  const liar = createServer(tls, (_, response) => response.end(state)).listen(7947, tier.ip(3))
  onTestFinished(() => void liar.close())
  for (const member of members) await eventually(() => member.status(), Boolean)

  await authority.point(NAME, [])
  const first = startHttps(tier, authority)
  await eventually(() => first.status(), Boolean)
  const lb = await restart(tier, first, 1, { NODE_EXTRA_CA_CERTS: authority.settings.ca })
  await eventually(
    () => lb.status(),
    status => status.members.alive === 3,
  )
  await authority.point(NAME, [1])
  await eventually(() => servedKey(tier, authority), Boolean, 200, 90_000)
  await expect(orderWith(CLUSTER, authority)).rejects.toMatchObject({
    problem: { code: 'acme-challenge' },
  })
})

test('after the guide for stolen keys is followed, a thief who had both keys gets no requests, keys or certificates', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier, { remembers: true })
  await authority.point(NAME, [1])
  const lb = startHttps(tier, authority)
  const web = tier.backend('web-2', 2, { cluster })
  const thief = tier.backend('thief', 3, { cluster: { ...cluster, retry_interval: '1s' } })
  await untilReady(lb, ['thief', 'web-2'])
  const stolen = await eventually(() => servedKey(tier, authority), Boolean)
  await orderWith(BALANCER, authority)
  await tier.ask(lb, 'keys', '--rotate') // the thief gets this key, too
  await tier.ask(thief, 'drain', 'web-2', '--force', '--reason', 'forged')
  const [, rotated = ''] = /^(\S+) +\[3\/3\]$/m.exec(await tier.ask(thief, 'keys', '--list')) ?? []

  for (const agent of [lb, web]) replaceInFile(agent, CLUSTER, NEW_CLUSTER)
  replaceInFile(lb, BALANCER, NEW_BALANCER)
  const [next] = await Promise.all([restart(tier, lb, 1), restart(tier, web, 2)])

  await untilReady(next, ['web-2'])
  await eventually(
    () => servedKey(tier, authority),
    key => key !== stolen,
  )
  for (const key of [CLUSTER, rotated, BALANCER])
    await expect(askWith(key, tier.ip(1), '/internal/certificates', 'POST')).rejects.toThrow(
      'a different cluster key',
    )
  await expect(tier.ask(thief, 'join', tier.gossip(1))).rejects.toThrow('exit code 1')
  await expect(orderWith(BALANCER, authority)).rejects.toMatchObject({
    problem: { code: 'acme-challenge' },
  })
})

test('a drain survives a key rotation, but not a switch to a completely new key', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  let lb = tier.balancer(cluster, {}, LONG_TIMEOUT_CHECK)
  const drained = async () => (await apiRequest(lb.socket, 'GET /v1/drains', {})).drains.length
  const web = tier.backend('web-2', 2, { cluster })
  await untilReady(lb, ['web-2'])
  await tier.ask(lb, 'drain', 'web-2', '--force', '--reason', 'a test')
  await tier.ask(lb, 'keys', '--rotate')
  const [, rotated = ''] = /^(\S+) +\[2\/2\]$/m.exec(await tier.ask(lb, 'keys', '--list')) ?? []
  await tier.ask(web, 'handover') // so that it cannot send the drain again
  await web.process.exited
  replaceInFile(lb, CLUSTER, rotated)
  lb = await restart(tier, lb, 1)
  expect(await drained()).toBe(1)
  replaceInFile(lb, rotated, NEW_CLUSTER)
  lb = await restart(tier, lb, 1)
  expect(await drained()).toBe(0)
})
