/** The database has run on the host b. The hosts a and b are the balancers. */
import { expect, test } from 'vitest'
import { type ModelCommand, ModelSite, WEB } from '../../../test/support/model-site.ts'
import type { Snapshot } from '../../replicas/backups/schema.ts'

const PG = { image: 'postgres:15', port: 5432, volumes: ['data:/var/lib/postgresql/data'], hosts: 'b' }
const OFFSITE = {
  backup: {
    repository: 's3:example.org/shop',
    password: 'long-enough-here',
    env: { KEY: 'key-of-s3' },
  },
}
const db = (settings: object = {}, keys: object = {}) => ({
  file: { services: { web: WEB, db: { ...PG, ...settings } }, ...keys },
  mayRestart: ['db'],
})
const FROM_B = { ...db(), skipped: ['b'], restore: { from: 'b' } }
const snapshot = (id: string, atMs: number, generation = 1): Snapshot => ({
  id,
  volume: 'data',
  ip: '10.0.5.2',
  generation,
  sequence: atMs,
  method: 'postgres',
  atMs,
  untilMs: atMs,
  storedMs: atMs,
  bytes: 1,
})

async function deployed(keys: object = {}): Promise<ModelSite> {
  const site = new ModelSite('lan', 'lan', 'lan')
  await site.run(db({}, keys))
  site.host('b').volumes.set('shop_data', [1])
  site.host('a').application('shop').backups.snapshots = [snapshot('new', 20), snapshot('old', 10)]
  return site
}

/** Returns the refusals, or else the transfers. */
function resultOf(site: ModelSite, command: ModelCommand): string {
  const { steps, refusals } = site.plan(command)
  const transfers = steps.flatMap(step => (step.kind === 'stage' ? step.transfers : []))
  const texts = transfers.map(
    ({ to, source }) => `${source.kind === 'snapshot' ? source.copies[0]?.id : source.kind} to ${to}`,
  )
  return [...refusals.map(({ code }) => code), ...texts].join()
}

const hostsOfDatabase = (site: ModelSite) =>
  site.hosts.flatMap(host => (host.running('shop')?.settings.services['shop_db'] ? host.label : []))

test.for<[string, ModelCommand, string]>([
  ['the data follows its service', db({ hosts: 'c' }), 'files to c'],
  [
    'it stays behind with the consent',
    { ...db({ hosts: 'c' }), consents: { abandon: ['data@1'], confirm: [] } },
    '',
  ],
  [
    'a deploy never takes a snapshot for a skipped host',
    { ...db({ hosts: 'c' }), skipped: ['b'] },
    'volume-left',
  ],
  [
    'a move does not excuse another path',
    db({ hosts: 'c', volumes: ['data:/var/lib/postgresql'] }),
    'volume-remounted',
  ],
  ['a restore takes the last snapshot', { ...db(), restore: {} }, 'new to b'],
  [
    'a restore takes the last one before a time',
    { ...db(), restore: { timeMs: 19, to: 'c' } },
    'old to c',
  ],
  ['a restore stops if none is that old', { ...db(), restore: { timeMs: 9 } }, 'nothing-to-restore'],
  ['a restore from a silent host goes to the one with the copy', FROM_B, 'new to a'],
  [
    'a restore from a host without data changes nothing',
    { ...db(), skipped: ['c'], restore: { from: 'c' } },
    'not-a-data-host',
  ],
])('%s', async ([, command, result]) => {
  expect(resultOf(await deployed(), command)).toBe(result)
})

test.for([
  ['postgres:17-alpine', 'dump to b'],
  ['pgvector/pgvector:0.8-pg17', 'dump to b'],
  ['postgres:15.4', ''],
  ['example.org:50/postgres', ''],
])('the image %s after PostgreSQL 15 gives "%s"', async ([image, result]) => {
  const site = await deployed()
  site.host('b').lie = {
    found: { data: { hasFiles: true, isLost: false, lacksBytes: 0, postgresMajor: 15 } },
  }
  expect(resultOf(site, db({ image }))).toBe(result)
})

test('a restore takes neither the invention of a plain host, nor a later snapshot of an older generation', async () => {
  const site = await deployed()
  await site.run({ ...db(), restore: {} })
  site.host('c').application('shop').backups.snapshots = [snapshot('forged', 30, 2)]
  site
    .host('a')
    .application('shop')
    .backups.snapshots.push(snapshot('right', 15, 2))
  expect(resultOf(site, FROM_B)).toBe('right to a')
})

test('a repeated restore does not go back again, and the old host gets no database by a rollback', async () => {
  const site = await deployed()
  await site.run({ ...FROM_B, version: 2 })
  expect(resultOf(site, { ...FROM_B, version: 2 })).toBe('')
  await site.run({ ...db(), kind: 'rollback' })
  expect(hostsOfDatabase(site)).toEqual(['a'])
})

test('after a move that is interrupted at any step, a repeat or a rollback finds all rows', async () => {
  const [start, move] = [await deployed(), { ...db({ hosts: 'c' }), version: 2 }]
  const { steps } = start.plan(move)
  for (let count = 0; count < steps.length; count++)
    for (const next of [move, { ...move, kind: 'rollback', to: 'c1' }] as const) {
      const site = Object.assign(start.clone(), { stepsLeft: count })
      await expect(site.run(move)).rejects.toThrow('the laptop has died')
      await Object.assign(site, { stepsLeft: Infinity }).run(next)
      expect(hostsOfDatabase(site).map(host => site.host(host).volumes.get('shop_data'))).toEqual([[1]])
    }
})

test('only the host with the data gets the keys for the place outside, and only one other host its password', async () => {
  const site = await deployed(OFFSITE)
  const { password = '' } = site.host('b').application('shop').backups
  const knowing = (secret: string) =>
    site.hosts.flatMap(host =>
      JSON.stringify(host.application('shop').backups).includes(secret) ? host.label : [],
    )
  expect([knowing('key-of-s3'), knowing(password)]).toEqual([['b'], ['a', 'b']])
  expect(JSON.stringify(site.host('b').running('shop'))).not.toContain('key-of-s3')
  expect(site.plan(db({}, OFFSITE))).toMatchObject({ steps: [], notes: [] })
})

test('new hosts do not start empty beside a backup, and go on with its generation', async () => {
  const site = new ModelSite('lan', 'lan')
  site.others = { ...site.others, offsite: { snapshots: [snapshot('outside', 5, 7)] } }
  expect(resultOf(site, db({}, OFFSITE))).toBe('volume-has-backup')
  await site.run({ ...db({}, OFFSITE), restore: { snapshots: ['out'] } })
  expect(site.host('b').running('shop')?.volumes).toMatchObject([{ generation: 8 }])
})

test("a deploy without the data's host points to the restore", async () => {
  const site = await deployed()
  site.host('b').isDown = true
  expect(site.plan(db()).refusals).toMatchObject([{ code: 'unreachable', hasData: true }])
  expect(site.plan({ ...db(), skipped: ['b'] }).notes).toContainEqual({
    code: 'data-host-skipped',
    volume: 'data',
    on: 'b',
  })
})

test('the only host is replaced by a new one, which remembers nothing', () => {
  const site = new ModelSite('lan', 'lan')
  site.others = { ...site.others, offsite: { snapshots: [snapshot('outside', 5)] } }
  const command = { ...FROM_B, ...db({}, OFFSITE) }
  expect(resultOf(site, command)).toBe('snapshot-needed,volume-has-backup')
  expect(resultOf(site, { ...command, restore: { from: 'b', snapshots: ['out'] } })).toBe(
    'outside to a',
  )
})

test('a snapshot with a date in the future does not beat later ones (V20)', async () => {
  const site = await deployed()
  site
    .host('a')
    .application('shop')
    .backups.snapshots.push({ ...snapshot('future', 4e12), sequence: 15 })
  expect(resultOf(site, { ...db(), restore: {} })).toBe('new to b')
  expect(resultOf(site, { ...db(), restore: { timeMs: 19 } })).toBe('old to b')
})

test('a snapshot that was planted in the bucket counts only if the operator names it (S57)', async () => {
  const site = await deployed(OFFSITE)
  site.host('b').application('shop').backups.snapshots = [snapshot('new', 20)]
  const planted = [snapshot('higher', 5, 2), { ...snapshot('later', 5), sequence: 99 }]
  site.others = { ...site.others, offsite: { snapshots: planted } }
  const restores = [{}, { timeMs: 19 }, { snapshots: ['hi'] }, { snapshots: ['nothing'] }]
  expect(restores.map(restore => resultOf(site, { ...db({}, OFFSITE), restore }))).toEqual([
    'new to b',
    'old to b',
    'higher to b',
    'snapshot-unknown',
  ])
})

test('replaced contents come back by their ID, but are never the latest snapshot (V21)', async () => {
  const site = await deployed()
  site.host('b').application('shop').backups.snapshots = [
    { ...snapshot('original', 30), reason: 'replaced' },
  ]
  expect(resultOf(site, { ...db(), restore: {} })).toBe('new to b')
  expect(resultOf(site, { ...db(), restore: { snapshots: ['orig'] } })).toBe('original to b')
})

test.for<[string, ModelCommand, string[]]>([
  ['a restore', { ...db(), restore: { timeMs: 19 } }, []],
  ['accepting the loss', { ...db(), consents: { abandon: ['data@1'], confirm: [] } }, ['data']],
])(
  '%s pins the last snapshot of a lost volume, and only consent lets it start empty (V15, V16)',
  async ([, command, accepted]) => {
    const site = await deployed()
    site.host('b').volumes.clear()
    const stores = site.plan(command).steps.flatMap(step => (step.kind === 'store' ? step.input : []))
    expect(stores.map(({ pins }) => pins)).toEqual([['new'], ['new'], ['new']])
    expect(stores.flatMap(({ acceptsLoss }) => acceptsLoss)).toEqual(accepted)
  },
)
