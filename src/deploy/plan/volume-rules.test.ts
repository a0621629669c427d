/**
 * Simulates an operator who edits `muster.yaml` at random. The services write numbered rows to
 * whichever volumes their settings mount, and the tests check that no row is lost.
 */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { type ModelCommand, ModelSite, sourceOf } from '../../../test/support/model-site.ts'
import { envOf, filterWritableMounts } from '../../host/volumes/index.ts'

const CHOICES = {
  name: ['shop', 'store'],
  hosts: ['ab', 'ba', 'b'],
  db: ['db', 'pg'],
  dbHost: ['', 'a', 'b'],
  volume: ['data', 'pgdata', '/srv/data'],
  target: ['/var/lib/postgresql/data', '/var/lib/postgresql'],
  image: ['postgres:15', 'postgres:15.1'],
  web: ['web', 'app'],
  webHost: ['', 'a', 'b'],
  path: ['uploads', 'files', ''],
}
type File = Record<keyof typeof CHOICES, string>
const FIRST = Object.fromEntries(Object.entries(CHOICES).map(([key, [first]]) => [key, first])) as File

const HARMLESS = ['database-restarts', 'volume-moves', 'backup-host-changes']

const edit = fc.constantFrom(
  ...Object.entries(CHOICES).flatMap(([key, all]) => all.map(value => ({ [key]: value }))),
)
const act = fc.record({
  kind: fc.constantFrom('edit', 'edit', 'edit', 'revert', 'rollback', 'remove', 'clean', 'reinstall'),
  edits: fc.array(edit, { minLength: 1, maxLength: 2 }),
  consents: fc.boolean(),
})
type Act = typeof act extends fc.Arbitrary<infer T> ? T : never

const RENAMED_AND_BACK: Act[] = [
  { kind: 'edit', edits: [{ name: 'store' }], consents: true },
  { kind: 'edit', edits: [{ name: 'shop' }], consents: true },
  { kind: 'edit', edits: [{ name: 'store' }], consents: false },
]
const REPLACED_AND_BACK: Act[] = [
  { kind: 'edit', edits: [{ volume: '/srv/data' }, { db: 'pg' }], consents: true },
  { kind: 'rollback', edits: [], consents: true },
]
const LOST_DURING_A_MOVE: Act[] = [
  { kind: 'edit', edits: [{ webHost: 'b' }], consents: false },
  { kind: 'reinstall', edits: [], consents: false },
  { kind: 'edit', edits: [{ webHost: 'a' }], consents: true },
  { kind: 'edit', edits: [{ volume: 'pgdata' }], consents: false },
]

function fileOf({ name, hosts, db, dbHost, volume, target, image, web, webHost, path }: File) {
  const on = (host: string) => (host && hosts.includes(host) ? { hosts: host } : {})
  const services = {
    [db]: { image, port: 5432, volumes: [`${volume}:${target}`], ...on(dbHost) },
    [web]: {
      command: 'serve',
      domains: 'shop.example.org',
      env: { FOLDER: path },
      ...(path && { data: [path] }),
      ...on(webHost),
    },
  }
  return { name, hosts: hosts.split(''), services }
}

/**
 * Returns the rows that each running service sees. The rows are found through the service's own
 * settings, and not through the application's table of volumes.
 */
function storesOf(site: ModelSite, { name, hosts }: File) {
  return hosts.split('').flatMap(label => {
    const host = site.host(label)
    return Object.values(host.running(name)?.settings.services ?? {}).map(service => {
      const [mount] = filterWritableMounts(service.mounts)
      const source = mount && sourceOf(name, mount.volume)
      const place = service.image ? mount?.target : envOf(service)['FOLDER']
      const rows = host.volumes.get(`${source} ${place}`) ?? []
      host.volumes.set(`${source} ${place}`, rows)
      return {
        kind: service.image ? 'db' : 'web',
        rows,
        all: host.volumes.get(source ?? ''),
        place,
      } as const
    })
  })
}

async function play(start: ModelSite, acts: readonly Act[], outcomes: Set<string>): Promise<void> {
  const site = start.clone()
  const files = [FIRST]
  const ledger: Record<'db' | 'web', number[]> = { db: [], web: [] }
  // Simulates a careless deploy script for each application, which keeps passing every token that it
  // ever needed.
  const scripts: Record<string, string[]> = {}
  let count = 0
  const checkAndWrite = () => {
    const stores = storesOf(site, files.at(-1) as File)
    expect(stores.filter(({ kind }) => kind === 'db').length).toBeLessThan(2)
    for (const { kind, rows, all, place } of stores) {
      if (all && !place) continue // This release is from before the service had a data directory.
      expect(rows, kind).toEqual(expect.arrayContaining(ledger[kind]))
      if (all) for (const list of [rows, all, ledger[kind]]) list.push(count)
      count++
    }
  }
  checkAndWrite()
  for (const { kind, edits, consents: agrees } of acts) {
    const last = files.at(-1) as File
    const file: File =
      kind === 'edit'
        ? Object.assign({ ...last }, ...edits)
        : kind === 'revert'
          ? (files.at(-2) ?? last)
          : last
    const accepted = (scripts[file.name] ??= [])
    if (kind === 'reinstall') site.reinstall('a')
    const command: ModelCommand = {
      kind: kind === 'rollback' || kind === 'remove' ? kind : 'deploy',
      file: fileOf(file),
      isClean: kind === 'clean',
      isForced: true,
      accepted,
    }
    // A real load balancer routes a domain to only one application, so the application with the old
    // name has to be removed first.
    if (file.name !== last.name) {
      const removal = { ...command, kind: 'remove', file: fileOf(last) } as const
      if (site.plan(removal).refusals.length > 0) continue
      await site.run(removal)
    }
    // The refusals in `HARMLESS` involve no loss of data, so the operator always accepts them.
    const harmless = site.withTokens({ ...command, accepts: HARMLESS }).accepted ?? []
    accepted.push(...harmless.slice(accepted.length))
    const { refusals } = site.plan(command)
    for (const { code } of refusals) outcomes.add(code)
    const doubts = refusals.filter(refusal => 'token' in refusal && 'volume' in refusal)
    if (refusals.length > 0 && (!agrees || doubts.length < refusals.length)) continue
    for (const { token, volume } of doubts) {
      accepted.push(token)
      ledger[volume.endsWith('DATA_DIR') ? 'web' : 'db'] = []
    }
    outcomes.add(`${kind} ${await site.run({ ...command, accepts: HARMLESS })}`)
    files.push(file)
    // Accepting `volume-older` in a rollback brings a removed database back alongside the current
    // database. The scenario stops here, because the ledger can only track one database.
    const databases = storesOf(site, file).filter(store => store.kind === 'db')
    if (
      kind === 'rollback' &&
      databases.length > 1 &&
      doubts.some(({ code }) => code === 'volume-older')
    ) {
      expect(databases[0]?.all).not.toBe(databases[1]?.all)
      return
    }
    checkAndWrite()
    if (command.kind === 'deploy')
      expect(site.plan({ ...command, isClean: false })).toMatchObject({ steps: [], refusals: [] })
  }
}

async function search(numRuns: number): Promise<string[]> {
  const start = new ModelSite('lan', 'lan')
  await start.run({ file: fileOf(FIRST) })
  const outcomes = new Set<string>()
  await fc.assert(
    fc.property(fc.array(act, { minLength: 1, maxLength: 8 }), acts => play(start, acts, outcomes)),
    { numRuns, examples: [[RENAMED_AND_BACK], [REPLACED_AND_BACK], [LOST_DURING_A_MOVE]] },
  )
  return [...outcomes]
}

test('no sequence of edits, reverts and rollbacks loses a row unless the operator consents for that volume', async () => {
  expect(await search(40)).toContain('edit complete')
})

test('none of 2,000 random sequences of edits, reverts and rollbacks loses a row without consent', {
  tags: 'slow',
  timeout: 3_600_000, // needs about 10 minutes of CPU time
}, async () => {
  expect(await search(2_000)).toEqual(
    expect.arrayContaining([
      'rollback complete',
      'volume-remounted',
      'volume-lost',
      'volume-older',
      'volume-of-other-name',
    ]),
  )
})

test('a second rollback does not start a renamed database again on an empty volume', async () => {
  const site = new ModelSite('lan', 'lan')
  const moved = { ...FIRST, dbHost: 'b', volume: 'pgdata' }
  const file = fileOf({ ...moved, db: 'pg' })
  await site.run({ file: fileOf(FIRST) })
  site.host('a').volumes.set('shop_data', [1])
  await site.run({ file: fileOf(moved), accepts: [...HARMLESS, 'volume-left'] })
  await site.run({ file, accepts: HARMLESS })
  await site.run({ kind: 'rollback', file })

  expect(site.plan({ kind: 'rollback', file }).refusals).toMatchObject([
    { code: 'volume-older', volume: 'data', on: 'a' },
  ])
})

test('accepting the loss of a volume does not cover the data that is written afterwards', async () => {
  const site = new ModelSite('lan', 'lan')
  await site.run({ file: fileOf(FIRST) })
  site.host('a').volumes.delete('shop_data')
  const { accepted = [] } = site.withTokens({ file: fileOf(FIRST), accepts: ['volume-lost'] })
  const script = { accepted, accepts: HARMLESS }
  expect(await site.run({ ...script, file: fileOf(FIRST), version: 2 })).toBe('complete')

  const { refusals } = site.plan({
    ...script,
    file: fileOf({ ...FIRST, volume: 'pgdata' }),
    version: 3,
  })
  expect(refusals).toMatchObject([{ code: 'volume-left' }])
  site.host('a').volumes.delete('shop_data')
  expect(site.plan({ ...script, file: fileOf(FIRST) }).refusals).toMatchObject([
    { code: 'volume-lost' },
  ])
})

test('a rollback asks before it starts a removed database whose volume is gone', async () => {
  const site = new ModelSite('lan', 'lan')
  const file = fileOf({ ...FIRST, db: 'pg', volume: 'pgdata' })
  await site.run({ file: fileOf(FIRST) })
  site.host('a').volumes.set('shop_data', [1])
  await site.run({ file, accepts: [...HARMLESS, 'volume-left'] })
  site.host('a').volumes.delete('shop_data')

  expect(site.plan({ kind: 'rollback', file }).refusals).toMatchObject([
    { code: 'unused-volume-empty', volume: 'data', on: 'a' },
  ])
  expect(await site.run({ kind: 'rollback', file, accepts: ['unused-volume-empty'] })).toBe('complete')
})

const WITHOUT_DATABASE = { ...fileOf(FIRST), services: { web: fileOf(FIRST).services['web'] } }

/** Deploys a database, and writes a row. */
async function siteWithDatabase(dbHost = 'a'): Promise<ModelSite> {
  const site = new ModelSite('lan', 'lan')
  await site.run({ file: fileOf({ ...FIRST, dbHost }) })
  site.host(dbHost).volumes.set('shop_data', [1])
  return site
}

/** Deploys a database, writes a row, and then deploys the application without the database. */
async function siteWithRemovedDatabase(dbHost = 'a'): Promise<ModelSite> {
  const site = await siteWithDatabase(dbHost)
  await site.run({ file: WITHOUT_DATABASE, accepts: [...HARMLESS, 'volume-left'] })
  return site
}

test.each([
  ['gone', (volumes: Map<string, number[]>) => volumes.delete('shop_data')],
  ['empty', (volumes: Map<string, number[]>) => volumes.set('shop_data', [])],
])('a deploy asks before it brings back a removed database whose volume is %s', async (_, damage) => {
  const site = await siteWithRemovedDatabase()
  const file = fileOf(FIRST)
  const { accepted = [] } = site.withTokens({ file, accepts: ['volume-older'] })
  damage(site.host('a').volumes)

  expect(site.plan({ file, accepted }).refusals).toMatchObject([
    { code: 'unused-volume-empty', volume: 'data', on: 'a' },
  ])
  expect(await site.run({ file, accepts: ['unused-volume-empty'] })).toBe('complete')
})

test('consent to start a removed database empty does not cover outdated data that reappears', async () => {
  const site = await siteWithRemovedDatabase()
  const file = fileOf(FIRST)
  site.host('a').volumes.delete('shop_data')
  const { accepted = [] } = site.withTokens({ file, accepts: ['unused-volume-empty'] })
  site.host('a').volumes.set('shop_data', [1])

  expect(site.plan({ file, accepted }).refusals).toMatchObject([{ code: 'volume-older' }])
})

test('a deploy asks before it brings back a removed database on another host, without its data', async () => {
  const site = await siteWithRemovedDatabase()
  const file = fileOf({ ...FIRST, dbHost: 'b' })

  expect(site.plan({ file, accepts: HARMLESS }).refusals).toMatchObject([
    { code: 'unused-volume-elsewhere', volume: 'data', on: 'a', to: 'b' },
  ])
  expect(await site.run({ file, accepts: [...HARMLESS, 'unused-volume-elsewhere'] })).toBe('complete')
  expect(site.host('a').volumes.get('shop_data')).toEqual([1])
})

test('a deploy that returns to an earlier volume asks separately if that volume is gone', async () => {
  const site = new ModelSite('lan', 'lan')
  await site.run({ file: fileOf(FIRST) })
  site.host('a').volumes.set('shop_data', [1])
  await site.run({
    file: fileOf({ ...FIRST, volume: 'pgdata' }),
    accepts: [...HARMLESS, 'volume-left'],
  })
  site.host('a').volumes.delete('shop_data')

  expect(site.plan({ file: fileOf(FIRST), accepts: HARMLESS }).refusals).toMatchObject([
    { code: 'volume-left', volume: 'pgdata', instead: [{ volume: 'data' }] },
    { code: 'unused-volume-empty', volume: 'data', on: 'a' },
  ])
})

test.each([
  ['outdated', 'volume-older', () => {}],
  ['gone', 'unused-volume-empty', (volumes: Map<string, number[]>) => volumes.delete('shop_data')],
])(
  'a deploy names the host with newer data if a removed database returns to a copy that is %s',
  async (_, code, change) => {
    const site = await siteWithDatabase()
    await site.run({ file: fileOf({ ...FIRST, dbHost: 'b' }), accepts: HARMLESS })
    change(site.host('a').volumes)
    await site.run({ file: WITHOUT_DATABASE, accepts: [...HARMLESS, 'volume-left'] })

    expect(site.plan({ file: fileOf(FIRST), accepts: HARMLESS }).refusals).toMatchObject([
      { code: 'unused-volume-elsewhere', volume: 'data', on: 'b', to: 'a' },
      { code, volume: 'data', on: 'a' },
    ])
  },
)

test('consent to use an intact unused volume does not cover other files in its place', async () => {
  const site = await siteWithRemovedDatabase()
  const file = fileOf(FIRST)
  const { accepted = [] } = site.withTokens({ file, accepts: [...HARMLESS, 'volume-older'] })
  expect(site.plan({ file, accepted }).refusals).toEqual([])
  // The disk is unmounted, and the directory under its mount point has files.
  const { found } = site.reportOf('a', 'shop') ?? {}
  site.host('a').lie = { found: { ...found, data: { hasFiles: true, isLost: true } } }

  expect(site.plan({ file, accepted }).refusals).toMatchObject([{ code: 'unused-volume-replaced' }])
})

test('consent to leave a volume for a new one does not cover returning to an outdated one', async () => {
  const site = await siteWithDatabase()
  await site.run({
    file: fileOf({ ...FIRST, volume: 'pgdata' }),
    accepts: [...HARMLESS, 'volume-left'],
  })
  const { accepted = [] } = site.withTokens({
    file: fileOf({ ...FIRST, volume: 'fresh' }),
    accepts: ['volume-left'],
  })

  expect(site.plan({ file: fileOf(FIRST), accepted, accepts: HARMLESS }).refusals).toMatchObject([
    { code: 'volume-older', volume: 'data', on: 'a' },
  ])
})

test('a rollback warns that a removed database may start empty on a reinstalled host', async () => {
  const site = await siteWithRemovedDatabase('b')
  const file = WITHOUT_DATABASE
  site.reinstall('b')
  await site.run({ file, accepts: HARMLESS })

  expect(site.plan({ kind: 'rollback', file }).refusals).toMatchObject([
    { code: 'unused-volume-unchecked', volume: 'data', on: 'b' },
  ])
  expect(await site.run({ kind: 'rollback', file, accepts: ['unused-volume-unchecked'] })).toBe(
    'complete',
  )
})

test('the files of a failed empty start are not mistaken for the data of a removed database', async () => {
  const site = await siteWithRemovedDatabase()
  const file = fileOf(FIRST)
  site.host('a').volumes.delete('shop_data')
  site.beforeStep = ({ kind }) => {
    if (kind !== 'switch') return undefined
    site.host('a').volumes.set('shop_data', [99]) // The database initializes its directory.
    return 'fails'
  }
  expect(await site.run({ file, accepts: [...HARMLESS, 'unused-volume-empty'] })).toBe('failed')
  site.beforeStep = () => {}
  expect(site.plan({ file, accepts: HARMLESS }).refusals).toMatchObject([
    { code: 'unused-volume-replaced' },
  ])

  // Once a deploy has completed with the new directory, its files are the database's data.
  await site.run({ file, accepts: [...HARMLESS, 'unused-volume-replaced'] })
  await site.run({ file: WITHOUT_DATABASE, accepts: [...HARMLESS, 'volume-left'] })
  expect(site.plan({ file, accepts: HARMLESS }).refusals).toMatchObject([{ code: 'volume-older' }])
})

test('accepting the loss of a volume does not cancel an import into that volume', async () => {
  const site = await siteWithDatabase()
  const file = fileOf(FIRST)
  site.host('a').volumes.delete('shop_data')
  const { accepted = [] } = site.withTokens({ file, accepts: ['volume-lost'] })

  expect(site.plan({ file, accepted, imports: { data: 'dump.sql' } }).refusals).toMatchObject([
    { code: 'volume-replaced', transfer: { volume: 'data', source: { kind: 'archive' } } },
  ])
})

test("a removed service that returns to its own volume is not pointed to another service's volume", async () => {
  const site = new ModelSite('lan', 'lan')
  const first = { command: 'work', data: true, hosts: 'a' }
  const second = { ...first, hosts: 'b' }
  const web = { command: 'serve', domains: 'shop.example.org' }
  await site.run({ file: { services: { web, first, second } } })
  for (const host of site.hosts) host.volumes.set(sourceOf('shop', 'DATA_DIR'), [1])
  await site.run({ file: { services: { web } }, accepts: [...HARMLESS, 'volume-left'] })

  expect(site.plan({ file: { services: { web, second } }, accepts: HARMLESS }).refusals).toMatchObject([
    { code: 'volume-older', on: 'b' },
  ])
})

test.each([
  ['in use', siteWithDatabase, false, true],
  ['lost', siteWithDatabase, true, false],
  ['unused', siteWithRemovedDatabase, false, false],
])(
  'an image change without a copy only promises a backup if one can be taken: the volume is %s',
  async (_, createSite, isLost, takesBackup) => {
    const site = await createSite()
    const { found } = site.reportOf('a', 'shop') ?? {}
    const data = { hasFiles: true, isLost, newImage: 'name', lacksBytes: 1 } as const
    site.host('a').lie = { found: { ...found, data } }

    expect(site.plan({ file: fileOf({ ...FIRST, image: 'postgres:15.1' }) }).refusals).toContainEqual(
      expect.objectContaining({ code: 'no-copy-for-image', takesBackup }),
    )
  },
)
