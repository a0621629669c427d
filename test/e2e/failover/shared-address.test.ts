/** Two load balancers share a virtual IP, with real keepalived and ARP. */
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { WebSocket } from 'ws'
import { AddressTier } from '../../harness/address-tier.ts'
import type { Machine } from '../../harness/machine-tier.ts'
import { programPath } from '../../harness/programs.ts'
import { ask, linesOf } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'

/**
 * Uses a longer VRRP interval than the default of 100 ms. On a busy machine, the active load balancer
 * could otherwise miss three advertisements, and the virtual IP would move unexpectedly.
 */
const failover = { interval: '1s' }

async function echoOf(socket: WebSocket, text: string): Promise<string> {
  if (socket.readyState !== WebSocket.OPEN) return 'closed'
  socket.send(text)
  return await Promise.race([
    once(socket, 'message').then(([echo]) => String(echo)),
    once(socket, 'close').then(() => 'closed'),
  ])
}

test('a WebSocket survives a switchover, and the site survives a power loss of the new active load balancer', async () => {
  await using tier = await AddressTier.start({ settings: () => ({ balancer: { failover } }) })
  const first = await tier.untilSteady()
  const socket = new WebSocket(tier.site).on('error', () => {})
  await once(socket, 'open')

  await tier.askOn(first, 'move-address', '--no-wait')
  const second = await tier.untilActive(tier.address, first)
  await eventually(
    () => tier.balancerInArpCache(),
    active => active === second.name,
  )
  expect(await echoOf(socket, 'after the move')).toBe('after the move')
  expect(await ask(tier.site)).toBe('web-1')
  socket.terminate()

  await tier.cutPower(second)
  await eventually(
    () => ask(tier.site),
    server => server === 'web-1',
  )
  expect((await tier.activeBalancers()).map(active => active.name)).toEqual([first.name])
})

test("VRRP packets from a machine that isn't a peer don't make the active load balancer lose the virtual IP", {
  tags: 'slow',
}, async () => {
  await using tier = await AddressTier.start({ settings: () => ({ balancer: { failover } }) })
  const active = await tier.untilSteady()
  const movesBefore = tier.moves.length
  const { host } = tier.servers[0] as Machine
  const path = (name: string) => join(tier.directory, name)
  writeFileSync(
    path('stranger.conf'),
    `vrrp_instance stranger {
      version 3
      interface data
      virtual_router_id 50
      priority 1
      advert_int 0.1
      unicast_peer {
        ${tier.ip(active.host)}
      }
      virtual_ipaddress {
        127.112.0.50/32 dev lo
      }
    }`,
  )

  const files = ['-f', path('stranger.conf'), '-p', path('parent.pid'), '-r', path('child.pid')]
  tier.spawn([programPath('keepalived'), '-nP', ...files], {}, host)
  const log = join(active.agent.directory, 's/services/keepalived.log')
  const refused = () => linesOf(log).filter(line => line.includes('not a unicast peer')).length
  await until(() => refused() >= 60, 'the stranger has sent for six intervals of the active balancer')

  expect(tier.moves.slice(movesBefore)).toEqual([])
})
