/** Tests `muster deploy` on hosts that can't run `scale.min` replicas. */
import { expect, test } from 'vitest'
import { apiRequest } from '../../../src/cluster/api/index.ts'
import { deploy, openShop, pidsOn, servicesOf } from '../../support/deployed-shop.ts'

test('a deploy that ends below scale.min fails and says why, but a rollback only warns (S80)', async () => {
  await using fleet = await openShop([1, 2], [1, 2], { scale: 2 })
  expect(await deploy(fleet)).not.toContain('scale.min')
  await apiRequest(fleet.agent(1).socket, 'POST /v1/drain', { server: 'host-2' })
  fleet.configure('shop', [1, 2], servicesOf(fleet, { scale: { min: 4, max: 4, max_per_host: 2 } }))
  const shortage = /web has \d of the 4 replicas .*host-2: drained/
  const output = await deploy(fleet, [], 1)
  expect(output).toMatch(shortage)
  expect(output).toContain('scale.max_per_host limits each host to 2')
  expect(await pidsOn(fleet, 1, 'shop_web')).toHaveLength(2)

  fleet.commit('shop', 'v2')
  expect(await deploy(fleet, ['--skip', fleet.tier.ip(2)])).toMatch(/warning: web has \d of the 4/)
  const rollback = await fleet.muster('shop', ['rollback'])
  expect(rollback).toMatchObject({ status: 0, output: expect.stringMatching(shortage) })
})
