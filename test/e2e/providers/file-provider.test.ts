/** Tests a pool whose servers are listed in a file, with a real HAProxy under load. */
import { readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { get } from '../../../src/sandbox/drivers/get.ts'
import {
  sentencesIn,
  askMany,
  loadOn,
  LONG_TIMEOUT_CHECK,
  poolOf,
  Tier,
  type TierAgent,
  untilReady,
  verdictOn,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

const address = (tier: Tier, host: number) => `${tier.ip(host)}:${tier.ports.web}`

function writeList(tier: Tier, name: string, hosts: readonly number[], labels = {}): string {
  const path = join(tier.directory, name)
  writeFileSync(
    `${path}.new`,
    JSON.stringify([{ targets: hosts.map(host => address(tier, host)), labels }]),
  )
  renameSync(`${path}.new`, path)
  return path
}

/**
 * Starts a load balancer. Its configuration file is one directory below the server lists, so the paths
 * in `from` begin with `../`.
 */
function balancerWith(tier: Tier, from?: object): TierAgent {
  return tier.balancer({}, {}, undefined, { pools: { web: { check: LONG_TIMEOUT_CHECK, from } } })
}

/**
 * Waits until the pool has exactly these servers, and all are in rotation. A number stands for the
 * listed server on that host, and a string is a member's name.
 */
async function untilPool(tier: Tier, balancer: TierAgent, ...servers: (number | string)[]) {
  const names = servers.map(server => (typeof server === 'number' ? address(tier, server) : server))
  await untilReady(balancer, names.sort())
  await eventually(
    () => poolOf(balancer),
    pool => pool.length === names.length,
  )
}

function untilAlert(balancer: TierAgent, wanted: RegExp) {
  return eventually(
    () => balancer.status(),
    status => sentencesIn(status).some(alert => wanted.test(alert)),
  )
}

async function killAgent(tier: Tier, balancer: TierAgent): Promise<void> {
  await tier.signal('lb', 'KILL')
  await balancer.process.exited
}

test.concurrent('editing the file adds and removes servers, a broken file changes nothing, and no request is lost', async () => {
  await using tier = await Tier.open()
  for (const host of [2, 3, 4]) tier.web(`web-${host}`, host)
  const path = writeList(tier, 'servers.json', [2])
  let balancer = balancerWith(tier, { file: '../servers.json' })
  await untilPool(tier, balancer, 2)
  const load = loadOn(tier)

  writeList(tier, 'servers.json', [3, 4], { job: 'shop' })
  await untilPool(tier, balancer, 3, 4)
  await tier.signal('web-2-web', 'KILL')
  const status = await tier.ask(balancer, 'status')
  expect(status).toMatch(/ready +\d+ +file +listed in \S+servers.json/)
  expect(await tier.ask(balancer, 'why', 'web')).toContain('label "job"')
  expect(await tier.ask(balancer, 'why', address(tier, 2)).catch(String)).toContain(
    'is no longer listed',
  )
  await tier.ask(balancer, 'drain', tier.ip(4))
  expect(await askMany(tier.site)).toEqual(['web-3'])

  writeFileSync(path, '[{"targets": ["')
  const broken =
    /pool web .*servers.json for [^:]+: it is not valid JSON, or was only partly written.* 2 servers/
  await untilAlert(balancer, broken)
  await killAgent(tier, balancer)
  balancer = tier.startAgain('lb', 1)
  await untilAlert(balancer, broken)
  await untilReady(balancer, [address(tier, 3)])
  const why = await tier.ask(balancer, 'why', address(tier, 3)).catch(String)
  expect(why).toMatch(/is in rotation in pool web: listed in \S+servers.json/)
  expect(why).toMatch(broken)
  await expect(tier.ask(balancer, 'doctor')).rejects.toThrow(broken)
  await tier.ask(balancer, 'drain', '--undo', tier.ip(4))
  await untilPool(tier, balancer, 3, 4)

  // The load balancer must remove the unlisted server, even though it never joined a cluster and has
  // lost its saved list.
  await killAgent(tier, balancer)
  rmSync(join(balancer.directory, 's/lists.json'))
  writeList(tier, 'servers.json', [4])
  balancer = tier.startAgain('lb', 1)
  await untilPool(tier, balancer, 4)
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
})

test.concurrent('apply adds, changes and removes `from`, and a pool with `from` only includes members if `cluster` is true', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const balancer = balancerWith(tier)
  const member = tier.backend('member', 2)
  for (const host of [3, 4]) tier.web(`web-${host}`, host)
  const apply = async (from?: object) => {
    const file = join(balancer.directory, 'muster.yaml')
    const config = JSON.parse(readFileSync(file, 'utf8'))
    config.balancer.pools.web.from = from
    writeFileSync(file, JSON.stringify(config))
    await tier.ask(balancer, 'apply')
  }
  await untilPool(tier, balancer, 'member')
  const load = loadOn(tier)

  await expect(apply({ file: '../*.json' })).rejects.toThrow(/must be one file/)
  await expect(apply({ file: '../a.yml' })).rejects.toThrow(/YAML is not supported/)
  await expect(apply({ file: '../a.json' })).rejects.toThrow(/a.json for \d+ s: it does not exist/)
  await untilAlert(balancer, /a.json for \d+ s: it does not exist/)
  expect(await askMany(tier.site)).toEqual(['member'])
  writeList(tier, 'a.json', [3])
  await untilPool(tier, balancer, 3)
  await untilAlert(balancer, /^member was not added to pool web.* cluster: true/)

  writeList(tier, 'b.json', [2, 4]) // Host 2 has the same address as the member's server.
  await apply({ file: '../b.json', cluster: true })
  await untilPool(tier, balancer, 4, 'member')
  expect(await tier.ask(member, 'why', address(tier, 4))).toMatch(/listed in \S+b.json/)
  await tier.ask(member, 'restart', 'web')
  await untilPool(tier, balancer, 4, 'member')

  await apply()
  await untilPool(tier, balancer, 'member')
  await apply({ file: '../b.json', cluster: true })
  await untilPool(tier, balancer, 4, 'member')
  expect((await balancer.status()).balancer?.haproxy.reloads).toBe(0)
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
})

test.concurrent("while the list can't be read, an unknown program at the address of a dead server gets no requests", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  for (const host of [2, 3, 4]) tier.web(`web-${host}`, host)
  const path = writeList(tier, 'servers.json', [2, 3, 4])
  const balancer = balancerWith(tier, { file: '../servers.json' })
  await untilPool(tier, balancer, 2, 3, 4)
  rmSync(path)
  await untilAlert(balancer, /unable to use/)

  await tier.signal('web-2-web', 'KILL')
  await eventually(
    () => tier.ask(balancer, 'why', address(tier, 2)).catch(String),
    response => response.includes('another program may now be using its address'),
  )
  tier.web('stranger', 2)
  await eventually(() => get(`http://${address(tier, 2)}/`), Boolean)
  expect(await askMany(tier.site)).toEqual(['web-3', 'web-4'])

  writeList(tier, 'servers.json', [2, 3, 4])
  await untilPool(tier, balancer, 2, 3, 4)
})
