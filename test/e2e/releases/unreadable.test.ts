/** Tests that stored files which an agent can't use harm nothing but their own application. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { get } from '../../../src/sandbox/drivers/get.ts'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { Tier } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { deploy, pidsOn } from '../../support/deployed-shop.ts'
import { readTree } from '../../support/volume-host.ts'

const web = (fleet: DeployTier, more: object) => ({
  web: { command: 'node app.js', env: fleet.env, ...more },
})

function editRelease(directory: string, edit: (text: string) => string): void {
  const { complete } = JSON.parse(readFileSync(`${directory}/state.json`, 'utf8'))
  const path = `${directory}/releases/${complete[0].release}.json`
  writeFileSync(path, edit(readFileSync(path, 'utf8')))
}

const DAMAGES = [
  {
    code: 'release-unreadable',
    isNewCommit: false,
    damage: (at: string) => editRelease(at, text => text.slice(0, 99)),
  },
  {
    code: 'release-unreadable',
    isNewCommit: true,
    damage: (at: string) => editRelease(at, text => text.replace('"slots"', '"visitor_limits"')),
  },
  {
    code: 'release-not-applied',
    isNewCommit: true,
    damage: (at: string) => editRelease(at, text => text.replace(/"slots":\d+/, '"slots":"many"')),
  },
  {
    code: 'release-unreadable',
    isNewCommit: false,
    damage: (at: string) => writeFileSync(`${at}/state.json`, '{'),
  },
]

test('an unusable release raises an alert, keeps its data, leaves other applications running, and is replaced by a deploy', async () => {
  await using fleet = await DeployTier.open([1])
  fleet.configure('shop', [1], web(fleet, { domains: '*' }))
  fleet.configure('wiki', [1], web(fleet, { pool: 'web', data: true }), {
    backup: { exclude: 'DATA_DIR' },
  })
  for (const name of ['shop', 'wiki']) {
    fleet.commit(name, 'v1')
    await deploy(fleet, ['--canary-time', '0'], 0, name)
  }
  const directory = join(fleet.agent(1).directory, 's/apps/wiki')
  writeFileSync(`${directory}/data/rows`, 'confirmed')
  const pids = await pidsOn(fleet, 1)

  for (const [index, { code, isNewCommit, damage }] of DAMAGES.entries()) {
    await fleet.tier.ask(fleet.agent(1), 'handover')
    await fleet.agent(1).process.exited
    damage(directory)
    fleet.startAgent(1)
    await eventually(
      () => fleet.muster('wiki', ['doctor', '-o', 'json']),
      ({ output }) => output.includes(`"${code}"`),
    )
    expect(await pidsOn(fleet, 1)).toEqual(pids)
    expect((await get(fleet.tier.site)).status).toBe(200)
    expect((await fleet.muster('wiki', ['volumes'])).output).not.toContain('unused')
    expect((await fleet.muster('wiki', ['volumes', 'delete', 'DATA_DIR', '--yes'])).output).toContain(
      'nothing was deleted',
    )

    if (isNewCommit) fleet.commit('wiki', `v${index + 2}`)
    await deploy(fleet, ['--canary-time', '0'], 0, 'wiki')
    await eventually(
      () => pidsOn(fleet, 1, 'wiki_'),
      ready => ready.length === 1,
    )
    expect(readFileSync(`${directory}/data/rows`, 'utf8')).toBe('confirmed')
    await eventually(
      () => fleet.muster('wiki', ['doctor', '-o', 'json']),
      ({ output }) => !output.includes(`"${code}"`),
    )
  }
}, 600_000)

test('an agent records its format, and changes nothing if it finds a newer one', async () => {
  await using tier = await Tier.open()
  const first = tier.muster('one', 1, {})
  await eventually(() => first.status(), Boolean)
  await tier.ask(first, 'handover')
  await first.process.exited
  const state = join(first.directory, 's')
  expect(readdirSync(state)).toContain('format.json')

  writeFileSync(`${state}/format.json`, JSON.stringify({ number: 99, since: '7.1.0' }))
  const before = readTree(state)
  const second = tier.startAgain('one', 1)
  expect(await second.process.exited).toBe(1)
  expect(second.process.output).toContain('needs Muster 7.1.0 or newer')
  expect(readTree(state)).toEqual(before)
})
