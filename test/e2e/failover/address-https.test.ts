/** Tests HTTPS behind a virtual IP, with real agents, keepalived and the Pebble ACME server. */
// @module-tag slow
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import { type ClientHttp2Session, connect as connectHttp2, constants } from 'node:http2'
import { Agent, request } from 'node:https'
import { text } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import { connect } from 'node:tls'
import { expect, test } from 'vitest'
import { AddressTier } from '../../harness/address-tier.ts'
import { TestAuthority } from '../../harness/authority.ts'
import type { Machine } from '../../harness/machine-tier.ts'
import { Tier } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'
import { Scope } from '../../../src/base/tools/index.ts'

const NAME = 'shop.example.test'
/** The host number of the test process on the LAN. */
const CLIENT = 254

/** Starts two load balancers and a server. The domain `NAME` resolves to the virtual IP. */
async function startSite(scope: Scope, options: { readonly lifetimeS?: number } = {}) {
  const frontends = { http: { bind: ':80', pool: 'web', tls: { hosts: [NAME] } } }
  const tier: AddressTier = scope.use(
    await AddressTier.lay({ settings: () => ({ acme: authority.settings, balancer: { frontends } }) }),
  )
  const outside = scope.use(await Tier.open())
  const authority = scope.use(await TestAuthority.start(outside, { ...options, ip: tier.ip(CLIENT) }))
  await authority.point(NAME, [tier.address])
  for (const host of [1, 2]) await tier.machines.processes(host).exec(...authority.useDns)
  tier.addBalancer()
  tier.addBalancer()
  tier.addServer()
  return { tier, authority, ca: await authority.root() }
}

/**
 * Performs a TLS handshake with `host`, as a browser would.
 * @returns The certificate's serial number.
 * @throws If the certificate isn't valid.
 */
async function served(host: string, ca: string): Promise<string> {
  const socket = connect({ host, port: 443, servername: NAME, ca })
  try {
    await once(socket, 'secureConnect')
    return socket.getPeerCertificate().serialNumber
  } finally {
    socket.destroy()
  }
}

/**
 * Waits until the virtual IP and both load balancers serve the same certificate, and returns its serial
 * number.
 */
async function untilNewCertificate(tier: AddressTier, ca: string): Promise<string> {
  const [serial = ''] = await eventually(
    () => Promise.all([tier.address, tier.ip(1), tier.ip(2)].map(ip => served(ip, ca))),
    serials => new Set(serials).size === 1,
  )
  return serial
}

test('a standby load balancer renews the certificate for a domain that resolves to the virtual IP', async () => {
  await using scope = new Scope()
  const { tier, ca } = await startSite(scope, { lifetimeS: 30 })
  const serial = await untilNewCertificate(tier, ca)
  const active = await tier.untilSteady()
  const backup = tier.balancers.find(balancer => balancer !== active) as Machine
  await tier.kill(active, 'agent') // The host's HAProxy and keepalived keep running.
  await eventually(
    () => served(tier.ip(backup.host), ca),
    other => other !== serial,
  )
  expect(await tier.activeBalancers()).toEqual([active])
})

/** A client that reuses its connection. */
interface Client extends Disposable {
  readonly connections: () => number
  /** Sends a POST request with this ledger ID, and returns the response's status code. */
  readonly post: (id: string) => Promise<number | undefined>
}

function http1Client(host: string, ca: string): Client {
  const agent = new Agent({ keepAlive: true, servername: NAME, ca })
  let connections = 0
  return {
    connections: () => connections,
    async post(id) {
      const outgoing = request({
        host,
        agent,
        method: 'POST',
        headers: { 'x-ledger-id': id, host: NAME },
      })
      const [response] = (await once(outgoing.end('a'), 'response')) as [IncomingMessage]
      if (!outgoing.reusedSocket) connections++
      await text(response)
      return response.statusCode
    },
    [Symbol.dispose]: () => agent.destroy(),
  }
}

/**
 * Creates an HTTP/2 client. Like a browser, it only retries a request if the server refused the stream
 * without processing it.
 */
function http2Client(host: string, ca: string): Client {
  let session: ClientHttp2Session | undefined
  let connections = 0
  const post: Client['post'] = async id => {
    if (session === undefined || session.closed || session.destroyed) {
      session = connectHttp2(`https://${host}`, { servername: NAME, ca }).on('error', () => undefined)
      connections++
    }
    const stream = session.request({ ':method': 'POST', 'x-ledger-id': id })
    try {
      const [headers] = await once(stream.end('a'), 'response')
      await text(stream)
      return headers[':status']
    } catch (failure) {
      if (stream.rstCode !== constants.NGHTTP2_REFUSED_STREAM) throw failure
      session.close()
      return await post(id)
    }
  }
  return { connections: () => connections, post, [Symbol.dispose]: () => session?.destroy() }
}

test('clients with persistent HTTPS or HTTP/2 connections move to the new active load balancer, and lose no request', async () => {
  await using scope = new Scope()
  const { tier, ca } = await startSite(scope)
  await untilNewCertificate(tier, ca)
  await tier.untilSteady()
  const clients = [http1Client, http2Client].flatMap(open =>
    [1, 2, 3, 4].map(() => scope.use(open(tier.address, ca))),
  )
  const [sent, failures]: [string[], string[]] = [[], []]
  let isOver = false
  scope.defer(() => void (isOver = true))
  const browsing = clients.map(async (client, index) => {
    while (!isOver) {
      const id = randomUUID()
      sent.push(id)
      const outcome = await client.post(id).catch(String)
      if (outcome !== 200) failures.push(`client ${index}: ${outcome}`)
      // This pause sets the client's request rate. It doesn't wait for a condition.
      await pause(10 * (index % 4))
    }
  })
  const moves = [
    (active: Machine) => tier.askOn(active, 'move-address'),
    (active: Machine) => tier.shutDown(active),
  ]
  await until(() => clients.every(client => client.connections() > 0))
  for (const move of moves) {
    const active = await tier.untilSteady()
    const before = clients.map(client => client.connections())
    await move(active)
    await until(() => clients.every((client, i) => client.connections() > (before[i] ?? 0)))
    if (!tier.machines.hasPower(active.host)) continue
    const open = ['ss', '-Htn', 'state', 'established', 'src', tier.address]
    await until(async () => (await tier.machines.network.exec(active.host, ...open)) === '')
  }
  isOver = true
  await Promise.all(browsing)
  expect(failures).toEqual([])
  expect(tier.executed().sort()).toEqual(sent.sort())
  console.log({ moves: moves.length, sent: sent.length, lost: 0, doubled: 0 })
})
