/**
 * Tests `muster deploy` over real SSH to hosts whose agents are already running.
 * `test/system/journey.ts` starts from bare machines instead.
 */
// @module-tag haproxy
import { expect, test } from 'vitest'
import { get } from '../../src/sandbox/drivers/get.ts'
import { loadOn, verdictOn } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import { deploy, openShop, pidsOn, SECRET, untilAllRun } from '../support/deployed-shop.ts'

test('a deploy, a deploy that fails to start, and a rollback lose no request and show no secret', {
  tags: 'root',
}, async () => {
  await using fleet = await openShop([1, 2])
  const first = await deploy(fleet)
  expect(JSON.parse((await get(fleet.tier.site)).body)).toEqual({ version: 'v1', secret: SECRET })
  expect(first).toMatch(/migrating with +\*\*\*/)
  expect(first).not.toContain('quotes')

  await using load = loadOn(fleet.tier)
  fleet.commit('shop', 'v2')
  const second = await deploy(fleet)
  // The other lines are the migration's output.
  const ownLines = second.split('\n').filter(line => line !== '' && !line.includes('***'))
  expect(ownLines.length, second).toBeLessThanOrEqual(10)
  await untilAllRun(fleet, [1, 2], 'v2')
  expect((await get(`${fleet.tier.site}assets/v1.js`)).status).toBe(200)

  const pids = await pidsOn(fleet, 2)
  fleet.commit('shop', 'v3-crash')
  expect(await deploy(fleet, [], 1)).toContain('this version does not start')
  await untilAllRun(fleet, [1, 2], 'v2')
  expect(await pidsOn(fleet, 2)).toEqual(pids)

  const back = await fleet.muster('shop', ['rollback'])
  expect(back.status, back.output).toBe(0)
  await untilAllRun(fleet, [1, 2], 'v1')
  expect(fleet.migrations()).toEqual(['v1', 'v2', 'v3-crash'])
  expect(await verdictOn(fleet.tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })

  const ran = await fleet.muster('shop', [
    'run',
    'web',
    '--',
    'sh',
    '-c',
    'id -un; cat version; ls -A /home 2>/dev/null; [ -e /proc/1 ] || echo " alone"; [ /tmp -ef "$TMPDIR" ] && exit 7',
  ])
  expect(ran.status).toBe(7)
  expect(ran.output).toContain('muster-shop\nv1 alone')
  // Doctor reports the missing limits because these hosts have no systemd.
  await eventually(
    () => fleet.muster('shop', ['doctor']),
    ({ output }) => output.includes("without Muster's CPU and process limits"),
  )
})
