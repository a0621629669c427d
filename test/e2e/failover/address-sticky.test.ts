/** Checks that sticky sessions survive switchovers of a virtual IP. */
// @module-tag slow
import { execFileSync } from 'node:child_process'
import { expect, test } from 'vitest'
import { AddressTier } from '../../harness/address-tier.ts'
import type { Machine } from '../../harness/machine-tier.ts'
import { programPath } from '../../harness/programs.ts'
import { until } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'
import { StickySite, strayed, type User } from '../../support/drivers/sticky-site.ts'

/** Host numbers on the LAN: that of the test process, and that of the first simulated user. */
const CLIENT = 254
const FIRST_USER = 100
const USERS_PER_ROUND = 6

async function isHeard(balancer: Machine, by: Machine): Promise<boolean> {
  const { addresses } = await apiRequest(by.agent.socket, 'GET /v1/addresses')
  const seen = addresses[0]?.balancers.find(({ name }) => name === balancer.name)
  return seen?.isSilent === false && seen.role !== 'fault' && seen.health === 'ready'
}

test('sessions that are sticky by cookie, client address, header or hash keep their server through every switchover', async () => {
  await using tier = await AddressTier.lay({
    balancers: 3,
    servers: 0,
    settings: (tier, name) => ({ balancer: site.settings(tier.directory, Number(name.at(-1))) }),
  })
  using site: StickySite = await StickySite.start(tier.ip(CLIENT))
  const balancers = [1, 2, 3].map(() => tier.addBalancer())
  const untilSteady = async () => {
    const running = balancers.filter(({ host }) => tier.machines.hasPower(host))
    for (const { agent } of running) await site.untilReady(agent)
    return await tier.untilSteady()
  }
  const users: User[] = []
  let nextUser = FIRST_USER
  let requests = 0

  /**
   * Adds new users on the active load balancer, and runs `move`. Half of the new users send requests
   * until the virtual IP has moved. Afterwards, every user must still get the same server.
   */
  async function expectSameServers(move: (active: Machine) => Promise<unknown>): Promise<void> {
    const active = await tier.untilActive()
    const ips = Array.from({ length: USERS_PER_ROUND }, () => tier.ip(nextUser++))
    for (const ip of ips)
      execFileSync(programPath('ip'), [
        'addr',
        'add',
        `${ip}/32`,
        'dev',
        tier.machines.network.clientCable,
      ])
    // Half of the users stay idle during the move, because each request sends the user's stick table
    // entry to the other load balancers again.
    const browsing = site.usersAt(ips.slice(0, 3))
    const silent = site.usersAt(ips.slice(3))
    users.push(...browsing, ...silent)
    await strayed([...browsing, ...silent], tier.address)
    let hasMoved = false
    const moving = move(active).finally(() => (hasMoved = true))
    const browse = async () => {
      for (let round = 0; !hasMoved; round++, requests += browsing.length)
        expect(await strayed(browsing, tier.address, round % 2 === 0 ? 'GET' : 'POST')).toEqual([])
    }
    await Promise.all([moving, browse()])
    await tier.untilActive(tier.address, active)
    expect(await strayed(users, tier.address)).toEqual([])
    requests += users.length
  }

  const first = await untilSteady()
  await expectSameServers(active => tier.askOn(active, 'move-address'))
  await untilSteady()
  await expectSameServers(active => tier.askOn(active, 'move-address', first.name))
  await untilSteady()
  await expectSameServers(active => tier.shutDown(active))
  await untilSteady()
  await expectSameServers(active => tier.shutDown(active))
  // Stop the last load balancer as soon as it sees a rebooted one. The rebooted load balancer must have
  // all the sessions by then.
  await expectSameServers(async active => {
    await tier.boot(first)
    await until(() => isHeard(first, active))
    await tier.shutDown(active)
  })
  expect(await tier.untilActive()).toBe(first)
  console.log({ moves: 5, users: users.length, requests, strayed: 0 })
})
