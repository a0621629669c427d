// @module-tag slow
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { linesOf, loadOn } from '../../harness/tier.ts'
import { deploy } from '../../support/deployed-shop.ts'

test('renaming a service with data under load, next to another service, loses no write and no request', async () => {
  await using fleet = await DeployTier.open([1, 2])
  const server = { command: 'node app.js', ready: { http: '/up' }, hosts: [fleet.destination(2)] }
  const writer = { ...server, data: true, domains: '*', env: { LEDGER: '${DATA_DIR}/rows' } }
  const api = { ...server, domains: '*/api' }
  fleet.configure('shop', [1, 2], { web: writer, api })
  fleet.commit('shop', 'v1')
  await deploy(fleet, ['--canary-time', '0'])
  await using load = loadOn(fleet.tier, { inFlightMax: 10_000, timeoutMs: 90_000 })
  await load.waitForResponseFrom('v1')

  // The new service takes longer to start than the default `hold.time`.
  fleet.configure('shop', [1, 2], { app: { ...writer, command: 'sleep 11; exec node app.js' }, api })
  fleet.commit('shop', 'v2')
  await deploy(fleet)
  await load.waitForResponseFrom('v2')
  await load.stop()

  const rows = linesOf(join(fleet.agent(2).directory, 's/apps/shop/data/rows'))
  expect(rows).not.toEqual([])
  expect(load.reconcileWithLedgers(rows)).toMatchObject({ doubled: [], unexecuted: [] })
  const { lost, failures } = load.stats()
  expect({ lost, first: failures[0] }).toEqual({ lost: 0, first: undefined })
})
