/** Tests the everyday commands in an application's directory, over real SSH. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { get } from '../../../src/sandbox/drivers/get.ts'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { loadOn, verdictOn } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

/**
 * Writes the application's `muster.yaml`.
 * @returns A function that runs a Muster command in the application's directory, checks its exit status
 *   and returns its output.
 */
function setUp(fleet: DeployTier, hosts: number[]) {
  const web = { command: 'node app.js', domains: '*', ready: { http: '/up' }, env: fleet.env }
  fleet.configure('shop', hosts, { web })
  return async (line: string, status = 0) => {
    const ended = await fleet.muster('shop', line.split(' '))
    expect(ended.status, ended.output).toBe(status)
    return ended.output
  }
}

test("the everyday commands in an application's directory act on all of its hosts", async () => {
  await using fleet = await DeployTier.open([1, 2])
  const muster = setUp(fleet, [1, 2])
  const pids = () =>
    Promise.all(
      [1, 2].map(
        async host =>
          (await fleet.agent(host).status()).services.find(({ name }) => name === 'shop_web')?.pid,
      ),
    )
  fleet.commit('shop', 'v1')
  await muster('deploy --canary-time 0')

  await using load = loadOn(fleet.tier, { ratePerSecond: 10 })
  const before = await pids()
  expect(await muster('restart web')).toMatch(/^application shop\n/)
  await eventually(pids, after => after.every((pid, host) => pid !== undefined && pid !== before[host]))
  expect(await muster(`status --host ${fleet.tier.ip(1)}`)).toMatch(/^shop_web +host-2 .* ready/m)
  expect(await muster('history web --kind command')).toContain('restart')
  expect(await verdictOn(fleet.tier, load)).toMatchObject({ lost: 0, doubled: 0 })

  const page = fleet.start('shop', ['dashboard'])
  const link = await eventually(
    () => /http:\/\/localhost:\d+\//.exec(page.output)?.[0],
    found => found !== undefined,
  )
  expect((await get(link ?? '')).status).toBe(200)
})

test('after a failed deploy to staging, the suggested command shows the staging logs', {
  tags: 'slow',
}, async () => {
  await using fleet = await DeployTier.open([1])
  const muster = setUp(fleet, [1])
  const staging = 'name: shop-staging\nservices: { web: { domains: "http://staging.test" } }'
  writeFileSync(join(fleet.folderOf('shop'), 'staging.yaml'), staging)
  fleet.commit('shop', 'v3-crash')
  const failure = await muster('deploy --file staging.yaml', 1)
  const hint = /To see more: muster (.*)/.exec(failure)?.[1] ?? ''
  expect(hint).toBe('logs web --since 10m --file staging.yaml')
  expect(await muster(hint)).toContain('this version does not start')
})
