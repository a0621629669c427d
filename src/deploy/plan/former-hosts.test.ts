import { expect, test } from 'vitest'
import { DB, type ModelCommand, ModelSite, WEB } from '../../../test/support/model-site.ts'

const ACCEPTS = { accepts: ['hosts-removed'] }
const withData = (hosts: string[], more: object = {}) => ({
  file: { hosts, balancers: ['a'], services: { web: WEB, db: { ...DB, hosts: 'a' } }, ...more },
})
const codesOf = (site: ModelSite, command: ModelCommand) =>
  site.plan(command).refusals.map(({ code }) => code)

async function deployed(command: ModelCommand = {}, ...networks: ('lan' | 'public')[]) {
  const site = new ModelSite(...(networks.length > 0 ? networks : (['lan', 'lan', 'lan'] as const)))
  await site.run(command)
  site.ran.length = 0
  return site
}

test('one confirmation retires a host, drops it from the tunnel and changes the key (P52)', async () => {
  const site = await deployed({}, 'public', 'public', 'public')
  const command = { file: { hosts: ['a', 'b'] } }
  const { clusterKey } = site.host('a').agent
  expect(codesOf(site, command)).toEqual(['hosts-removed'])
  await site.run({ ...command, ...ACCEPTS })
  expect(site.host('c').survey.agent).toBeUndefined()
  expect(site.host('a').agent.clusterKey).not.toBe(clusterKey)
  expect(site.host('a').survey.network.tunnel?.peers.map(({ label }) => label)).toEqual(['b'])
  expect(site.plan(command)).toMatchObject({ steps: [], refusals: [], notes: [] })
  expect(await site.run()).toBe('complete')
})

test('the key stays if another member could not receive it', async () => {
  const site = new ModelSite('lan', 'lan', 'lan', 'lan')
  await site.run({ file: { hosts: ['a', 'b', 'c'] } })
  await site.run({
    file: { name: 'blog', hosts: ['a', 'b', 'd'], services: { jobs: { command: 'work' } } },
  })
  const { steps, notes } = site.plan({ file: { hosts: ['a', 'b'] }, ...ACCEPTS })
  expect(steps.map(({ kind }) => kind)).toEqual(expect.arrayContaining(['retire', 'forget-members']))
  expect(steps.map(({ kind }) => kind)).not.toContain('new-key')
  expect(notes).toContainEqual({ code: 'key-not-changed', nodes: ['d'] })
})

test('a load balancer stays while a domain points to it, unless it is dead', async () => {
  const site = await deployed()
  const command = { file: { hosts: ['a', 'c'], balancers: ['a'] }, ...ACCEPTS }
  site.others = { ...site.others, dns: { 'shop.example.org': ['10.0.5.2'] } }
  expect(codesOf(site, command)).toEqual(['removed-host-in-dns'])
  site.host('b').isDown = true
  expect(codesOf(site, command)).toEqual([])
  expect(site.plan(command).notes).toContainEqual(
    expect.objectContaining({ code: 'secrets-left', host: 'b' }),
  )
})

test('a backup host is only removed once the data has another second copy', async () => {
  const site = await deployed(withData(['a', 'b', 'c']))
  site.backUp('a', 'shop', 'data')
  expect(codesOf(site, { ...withData(['a']), ...ACCEPTS })).toEqual(['removed-host-has-last-copy'])
  await site.run({ ...withData(['a', 'c']), ...ACCEPTS })
  const order = site.ran.map(({ kind }) => kind).filter(kind => /copy|switch|retire/.test(kind))
  expect(order).toEqual(['second-copy', 'switch', 'retire'])
  expect(site.host('c').application('shop').backups.snapshots).toHaveLength(1)
})

test("another machine that has taken over a former host's name is left alone", async () => {
  const site = await deployed()
  site.host('c').lie = { clusterKey: 'b3RoZXI=' }
  const { steps, notes } = site.plan({ file: { hosts: ['a', 'b'] }, ...ACCEPTS })
  expect(steps.filter(step => 'host' in step && step.host === 'c')).toEqual([])
  expect(notes).toContainEqual(expect.objectContaining({ code: 'secrets-left', host: 'c' }))
})
