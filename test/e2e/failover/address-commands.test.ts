// @module-tag slow
/** Tests the commands with which an operator manages a virtual IP, on real load balancers. */
import { once } from 'node:events'
import { expect, test } from 'vitest'
import { WebSocket } from 'ws'
import { AddressTier } from '../../harness/address-tier.ts'
import type { Machine } from '../../harness/machine-tier.ts'
import { WEBAPP } from '../../harness/programs.ts'
import type { TestProcess } from '../../harness/test-process.ts'
import { eventually } from '../../harness/wait.ts'

async function openSocket(tier: AddressTier) {
  const socket = new WebSocket(`${tier.site.replace('http', 'ws')}ws`)
  await once(socket, 'open')
  return {
    /** Checks that the connection still works, then closes it. */
    async echoAndClose() {
      socket.send('still there')
      expect(String(await once(socket, 'message'))).toContain('still there')
      socket.close()
    },
    [Symbol.dispose]: () => socket.terminate(),
  }
}

function untilPrinted(command: TestProcess, text: string) {
  return command.untilOutput(text)
}

test("move-address, drain and leave move the virtual IP, and wait for the previously active load balancer's connections", async () => {
  await using tier = await AddressTier.start({ webapp: WEBAPP })
  const { address } = tier
  const web = tier.servers[0] as Machine
  const start = ({ host, agent }: Machine, ...args: string[]) =>
    tier.spawn([tier.node, tier.program, ...args, '--socket', agent.socket], {}, host)
  await tier.untilServing()
  await eventually(
    () => tier.askOn(web, 'status').catch(String),
    status => /active +ready/.test(status) && /standby +ready/.test(status),
  )
  const first = await tier.untilActive()
  const second = tier.balancers.find(balancer => balancer !== first) as Machine
  expect(await tier.askOn(web, 'move-address', first.name)).toContain('already')

  // Request the switchover from a host that isn't a load balancer. The command times out, but the
  // connection stays open.
  using beforeMove = await openSocket(tier)
  const move = start(web, 'move-address', '--timeout', '1s')
  expect(await move.exited).toBe(5)
  expect(move.output).toContain(`to move it back: muster move-address ${first.name}`)
  expect(await tier.untilActive(address, first)).toBe(second)
  await eventually(
    () => tier.askOn(web, 'why', address),
    why => why.includes(`${second.name} holds ${address}`) && why.includes('still has 1 connection'),
  )
  await beforeMove.echoAndClose()
  expect(await tier.askOn(first, 'history', address)).toContain('because an operator requested it')

  using beforeDrain = await openSocket(tier)
  const drain = start(web, 'drain', second.name, '--timeout', '5m')
  await untilPrinted(drain, `${second.name} still has 1 connection`)
  expect(await tier.untilActive(address, second)).toBe(first)
  // These commands are refused, because the only other load balancer is drained.
  for (const args of [['drain', first.name], ['leave'], ['move-address']]) {
    const refused = start(first, ...args)
    expect([await refused.exited, refused.output]).toEqual([4, expect.stringContaining('anyway')])
  }
  await beforeDrain.echoAndClose()
  expect([await drain.exited, drain.output]).toEqual([
    0,
    expect.stringContaining('holds no virtual IP'),
  ])
  await tier.askOn(web, 'drain', '--undo', second.name)
  await eventually(
    () => tier.askOn(first, 'status'),
    status => /standby +ready/.test(status),
  )

  using beforeLeave = await openSocket(tier)
  const leave = start(first, 'leave')
  await untilPrinted(leave, `${first.name} still has 1 connection`)
  await beforeLeave.echoAndClose()
  expect(await leave.exited).toBe(0)
  expect(await tier.untilActive(address, first)).toBe(second)
})
