/**
 * Tests what happens with a neighbor that doesn't have the cluster key, and with a program that has
 * taken over a member's address.
 */
import { randomBytes } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import { expect, test } from 'vitest'
import { sentencesIn, poolOf, Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'

const QUICK = { profile: 'local', encrypt: randomBytes(32).toString('base64') }

const untilServer = (balancer: TierAgent, name: string, code: string) =>
  eventually(
    () => poolOf(balancer),
    servers =>
      servers.some(
        server => server.name === name && server.state === 'maint' && server.why?.code === code,
      ),
  )

const untilAlert = (agent: TierAgent, text: string) =>
  eventually(
    () => agent.status(),
    status => sentencesIn(status).some(warning => warning.includes(text)),
  )

test.concurrent("a failed member's server that went down stays out of rotation until an operator or its agent brings it back", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer(QUICK)
  const app = tier.web('web-2', 2)
  const config = { cluster: { ...QUICK, join: [tier.gossip(1)] }, node: { tags: { role: 'backend' } } }
  tier.muster('web-2', 2, config)
  await untilReady(balancer, ['web-2'])
  await tier.signal('web-2', 'KILL')
  await tier.signal('web-2-web', 'KILL')
  await app.exited
  await untilServer(balancer, 'web-2', 'failed-down')
  expect(await tier.ask(balancer, 'drain', '--undo', 'web-2')).toContain('but web-2 ')
  tier.web('stranger', 2)
  await eventually(
    () => fetch(`http://${tier.ip(2)}:3000/`),
    ({ ok }) => ok,
  )
  expect(await poolOf(balancer)).toMatchObject([{ state: 'maint' }])
  await apiRequest(balancer.socket, 'DELETE /v1/drain', { server: 'web-2' })
  await untilReady(balancer, ['web-2'])
  await tier.signal('stranger-web', 'KILL')
  await untilServer(balancer, 'web-2', 'failed-down')
  tier.web('again', 2)
  tier.startAgain('web-2', 2)
  await untilReady(balancer, ['web-2'])
})

test.concurrent("a container's server leaves rotation when its agent dies, even though its health checks never fail", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer(QUICK)
  for (const host of [2, 3]) {
    tier.web(`web-${host}`, host)
    const tags = { role: 'backend', 'muster.container': '1' }
    tier.muster(`web-${host}`, host, { cluster: { ...QUICK, join: [tier.gossip(1)] }, node: { tags } })
  }
  await untilReady(balancer, ['web-2', 'web-3'])
  await tier.signal('web-2', 'KILL')
  await tier.signal('web-3', 'STOP') // the host goes silent, as if its cable were cut
  await untilServer(balancer, 'web-2', 'container-gone')
  await eventually(
    () => balancer.status(),
    ({ members }) => members.failed === 2,
  )
  await untilReady(balancer, ['web-3'])
  await tier.signal('web-3', 'CONT')
})

test.concurrent('a replayed join gets no requests, and unreadable packets raise only an info alert', async () => {
  await using tier = await Tier.open()
  const recorded: Buffer[] = []
  const listener = createServer(socket => {
    socket.on('error', () => undefined).once('data', (chunk: Buffer) => recorded.push(chunk))
  }).listen(0, tier.ip(9))
  await once(listener, 'listening')
  const join = [`${tier.ip(9)}:${(listener.address() as AddressInfo).port}`]
  const member = tier.muster('web-2', 2, {
    cluster: { ...QUICK, join },
    node: { tags: { role: 'backend' } },
  })
  const [recording] = await eventually(
    () => recorded,
    chunks => chunks.length > 0,
  )
  await tier.signal('web-2', 'KILL')
  await member.process.exited
  listener.close()

  tier.web('neighbour', 2)
  const balancer = tier.balancer(QUICK, { services: tier.services('lb', 1) })
  await untilReady(balancer, ['lb'])
  const udp = createSocket('udp4').bind(0, tier.ip(8))
  const { alerts } = await eventually(
    async () => {
      udp.send(Buffer.concat([Buffer.of(1), randomBytes(80)]), 7946, tier.ip(1))
      return await balancer.status()
    },
    status => sentencesIn(status).join().includes('packets that this node cannot read'),
  )
  udp.close()
  expect(alerts).toMatchObject([{ code: 'untrusted-packets', severity: 'info' }])

  connect(7946, tier.ip(1))
    .end(recording as Buffer)
    .resume()
  await eventually(
    () => balancer.status(),
    ({ members }) => members.failed === 1,
  )
  expect((await poolOf(balancer)).map(({ name }) => name)).toEqual(['lb'])
})

test.concurrent('an agent without a cluster key warns if other hosts can reach it', async () => {
  await using tier = await Tier.open()
  tier.defaultKey = undefined
  const agent = tier.muster('open', 1, { cluster: { bind: '0.0.0.0:0', advertise: tier.ip(1) } })
  await untilAlert(agent, 'has no cluster key')
  expect(agent.process.output).toContain('has no cluster key')
  expect((await apiRequest(agent.socket, 'GET /v1/why')).alerts[0]?.code).toBe('no-cluster-key')
  await expect(tier.ask(agent, 'doctor')).rejects.toThrow()
})
