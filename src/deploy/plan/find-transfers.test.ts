/**
 * Tests how moves and restores of volumes are planned. In most tests, the database was deployed to host
 * `b`, and hosts `a` and `b` are the load balancers.
 */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { type ModelCommand, ModelSite, WEB } from '../../../test/support/model-site.ts'
import type { Agent } from '../protocol/survey.ts'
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
  accepts: ['database-restarts', 'volume-replaced', 'volume-moves'],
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
  site.snapshotRows.set('new', [1])
  site.host('a').application('shop').backups.snapshots = [snapshot('new', 20), snapshot('old', 10)]
  return site
}

/**
 * Plans `command`, and returns its refusal codes or, if there are none, its transfers, such as
 * `files to c`.
 */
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
  ['a volume moves to the new host of its service', db({ hosts: 'c' }), 'files to c'],
  [
    'a volume is left behind if the operator accepts that',
    { ...db({ hosts: 'c' }), accepts: ['database-restarts', 'volume-left'], skipped: ['b'] },
    '',
  ],
  [
    "a deploy never falls back to a snapshot if the volume's host is skipped",
    { ...db({ hosts: 'c' }), skipped: ['b'] },
    'volume-left',
  ],
  [
    'moving a volume does not also allow mounting it at a different path',
    db({ hosts: 'c', volumes: ['data:/var/lib/postgresql'] }),
    'volume-remounted',
  ],
  ['a restore uses the latest snapshot', { ...db(), restore: {} }, 'new to b'],
  [
    'a restore to a given time uses the latest snapshot before that time',
    { ...db(), restore: { timeMs: 19 } },
    'old to b',
  ],
  [
    'a restore is refused if no snapshot is old enough',
    { ...db(), restore: { timeMs: 9 } },
    'nothing-to-restore',
  ],
  [
    'restoring a volume that is not in the release is refused',
    { ...db(), restore: { volumes: ['x'] } },
    'volume-unknown',
  ],
  [
    'restoring two snapshots into one volume is refused',
    { ...db(), restore: { snapshots: ['new', 'old'] } },
    'two-snapshots',
  ],
  [
    'a restore does not treat a skipped host as lost',
    { ...db(), skipped: ['b'], restore: {} },
    'nothing-to-restore',
  ],
  ["an unreachable host's volume is restored on its backup host", FROM_B, 'new to a'],
  [
    'restoring from a host that has no data is refused',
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
])('changing the image from PostgreSQL 15 to %s plans the transfer "%s"', async ([image, result]) => {
  const site = await deployed()
  site.host('b').lie = {
    found: { data: { hasFiles: true, isLost: false, lacksBytes: 0, postgresMajor: 15 } },
  }
  expect(resultOf(site, db({ image }))).toBe(result)
})

test.for([
  ['postgres:18', '/var/lib/postgresql/data', {}, 'postgres-mount'],
  ['postgis/postgis:18-3.6', '/var/lib/postgresql/data', {}, 'postgres-mount'],
  ['postgres:18', '/var/lib/postgresql', {}, 'dump to b'],
  ['postgres:18', '/var/lib/postgresql/data', { PGDATA: '/var/lib/postgresql/data' }, 'dump to b'],
] as const)(
  'an upgrade to %s with the volume at %s and %j results in %s (C1)',
  async ([image, path, env, result]) => {
    const site = await deployed()
    site.host('b').lie = {
      found: { data: { hasFiles: true, isLost: false, lacksBytes: 0, postgresMajor: 15 } },
    }
    expect(resultOf(site, db({ image, env, volumes: [`data:${path}`] }))).toBe(result)
  },
)

test('a restore ignores a snapshot forged by a non-balancer host, and a later snapshot of an older generation', async () => {
  const site = await deployed()
  await site.run({ ...db(), restore: {} })
  site.host('c').application('shop').backups.snapshots = [snapshot('forged', 30, 2)]
  site
    .host('a')
    .application('shop')
    .backups.snapshots.push(snapshot('right', 15, 2))
  expect(resultOf(site, FROM_B)).toBe('right to a')
})

test('repeating a restore does not restore again, and a rollback does not return the database to its old host', async () => {
  const site = await deployed()
  await site.run({ ...db(), version: 2 })
  await site.run(FROM_B)
  expect(resultOf(site, FROM_B)).toBe('')
  await site.run({ ...db(), kind: 'rollback' })
  expect(hostsOfDatabase(site)).toEqual(['a'])
})

test('after a move is interrupted at any step, repeating it or rolling back keeps all rows', async () => {
  const start = await deployed()
  const move = { ...db({ hosts: 'c' }), version: 2 }
  const { steps } = start.plan(move)
  for (let count = 0; count < steps.length; count++)
    for (const next of [move, { ...move, kind: 'rollback', to: 'c1' }] as const) {
      const site = Object.assign(start.clone(), { stepsLeft: count })
      await expect(site.run(move)).rejects.toThrow('the client has died')
      await Object.assign(site, { stepsLeft: Infinity }).run(next)
      expect(hostsOfDatabase(site).map(host => site.host(host).volumes.get('shop_data'))).toEqual([[1]])
    }
})

test("only the host with the data and its backup host get the bucket's keys and the backup password", async () => {
  const site = await deployed(OFFSITE)
  const { password = '' } = site.host('b').application('shop').backups
  const knowing = (secret: string) =>
    site.hosts.flatMap(host =>
      JSON.stringify(host.application('shop').backups).includes(secret) ? host.label : [],
    )
  expect([knowing('key-of-s3'), knowing(password)]).toEqual([
    ['a', 'b'],
    ['a', 'b'],
  ])
  expect(JSON.stringify(site.host('b').running('shop'))).not.toContain('key-of-s3')
  expect(site.plan(db({}, OFFSITE))).toMatchObject({ steps: [], notes: [] })
})

test('new hosts do not start with an empty volume if an offsite backup exists, and continue from its generation', async () => {
  const site = new ModelSite('lan', 'lan')
  site.others = { ...site.others, offsite: { snapshots: [snapshot('outside', 5, 7)] } }
  expect(resultOf(site, db({}, OFFSITE))).toBe('volume-has-backup')
  await site.run({ ...db({}, OFFSITE), accepts: ['volume-has-backup'] })
  expect(site.host('b').running('shop')?.volumes).toMatchObject([{ generation: 8 }])
  // The volume is restored before the build, so that a build that reads the database finds the data
  // (V27).
  expect(site.ran.filter(({ kind }) => ['swap', 'build'].includes(kind))).toMatchObject([
    { kind: 'swap' },
    { kind: 'build', databases: ['db'] },
  ])
})

test('a deploy offers the snapshots of a volume that was lost after the application was removed', async () => {
  const site = await deployed()
  await site.run({ ...db(), kind: 'remove' })
  site.host('b').volumes.delete('shop_data')
  const { refusals } = site.plan(db())
  expect(refusals).toMatchObject([{ code: 'volume-has-backup' }, { code: 'volume-lost', allLost: [] }])
  expect(resultOf(site, { ...db(), accepts: ['volume-lost'] })).toBe('')
  const accepted = refusals.flatMap(each => ('choices' in each ? (each.choices[0]?.token ?? []) : []))
  await site.run({ ...db(), accepted })
  expect([hostsOfDatabase(site), site.host('b').volumes.get('shop_data')]).toEqual([['b'], [1]])
})

test("a deploy that can't reach the host with the data suggests a restore", async () => {
  const site = await deployed()
  site.host('b').isDown = true
  expect(site.plan(db()).refusals).toMatchObject([{ code: 'unreachable', hasData: true }])
  expect(site.plan({ ...db(), skipped: ['b'] }).notes).toContainEqual({
    code: 'data-host-skipped',
    volume: 'data',
    on: 'b',
  })
})

test('a restore on new hosts is refused in favor of a deploy, which offers the offsite snapshots', () => {
  const site = new ModelSite('lan', 'lan')
  site.others = { ...site.others, offsite: { snapshots: [snapshot('outside', 5)] } }
  expect(resultOf(site, { ...db({}, OFFSITE), restore: {} })).toBe('nothing-deployed')
  expect(resultOf(site, { ...db({}, OFFSITE), accepts: ['volume-has-backup'] })).toBe('outside to b')
})

test('a snapshot dated in the future is not preferred to snapshots that were taken after it (V20)', async () => {
  const site = await deployed()
  site
    .host('a')
    .application('shop')
    .backups.snapshots.push({ ...snapshot('future', 4e12), sequence: 15 })
  expect(resultOf(site, { ...db(), restore: {} })).toBe('new to b')
  expect(resultOf(site, { ...db(), restore: { timeMs: 19 } })).toBe('old to b')
})

test("neither the bucket nor another host can outvote the data's host (S64)", async () => {
  const site = await deployed(OFFSITE)
  site.host('b').application('shop').backups.snapshots = [snapshot('own', 20), snapshot('own-old', 10)]
  site.host('a').application('shop').backups.snapshots = [snapshot('forged', 99)]
  site.others = { ...site.others, offsite: { snapshots: [snapshot('planted', 15)] } }
  expect(resultOf(site, { ...db({}, OFFSITE), restore: {} })).toBe('own to b')
  expect(resultOf(site, { ...db({}, OFFSITE), restore: { timeMs: 19 } })).toBe('own-old to b')
})

test('after the loss of the data host, only its backup host decides which snapshot is the latest (S64)', async () => {
  const site = await deployed(OFFSITE)
  site.host('c').application('shop').backups.snapshots = [snapshot('forged', 99)]
  site.others = { ...site.others, offsite: { snapshots: [snapshot('planted', 98)] } }
  expect(resultOf(site, { ...FROM_B, ...db({}, OFFSITE) })).toBe('new to a')
})

test('a snapshot that was planted in the bucket is only restored if the operator names it (S57)', async () => {
  const site = await deployed(OFFSITE)
  site.host('b').application('shop').backups.snapshots = [snapshot('new', 20), snapshot('old', 10)]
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

test('replaced contents can be restored by their ID, but never count as the latest snapshot (V21)', async () => {
  const site = await deployed()
  site.host('b').application('shop').backups.snapshots = [
    { ...snapshot('original', 30), reason: 'replaced' },
  ]
  expect(resultOf(site, { ...db(), restore: {} })).toBe('new to b')
  expect(resultOf(site, { ...db(), restore: { snapshots: ['orig'] } })).toBe('original to b')
})

test.for<[string, ModelCommand, string[]]>([
  ['a restore', { ...db(), restore: { timeMs: 19 } }, []],
  ['accepting the loss', { ...db(), accepts: ['volume-lost'] }, ['data']],
])(
  '%s pins the last snapshot of a lost volume, and the volume only starts empty with consent (V15, V16)',
  async ([, command, accepted]) => {
    const site = await deployed()
    site.host('b').volumes.clear()
    const stores = site.plan(command).steps.flatMap(step => (step.kind === 'store' ? step.input : []))
    expect(stores.map(({ pins }) => pins)).toEqual([['new'], ['new'], ['new']])
    expect(stores.flatMap(({ acceptsLoss }) => acceptsLoss)).toEqual(accepted)
  },
)

test.for<[string, ModelCommand[]]>([
  ['after a deploy', []],
  [
    'after a rollback',
    [
      { ...db({ image: 'postgres:15.1' }), version: 2 },
      { ...db(), kind: 'rollback' },
    ],
  ],
])(
  'a restore %s runs the release and database image that the hosts have, whatever muster.yaml and Git say (V27)',
  async ([, before]) => {
    const site = await deployed()
    for (const command of before) await site.run(command)
    const image = site.host('b').running('shop')?.settings.services['shop_db']?.image ?? PG.image
    site.snapshotRows.set('new', [7])
    site.host('b').isDown = true
    site.ran.length = 0
    const services = { other: { command: 'run', env: { KEY: '${UNSET}' } } }
    expect(await site.run({ ...FROM_B, file: { services }, version: 9 })).toBe('complete')
    expect(site.ran.filter(({ kind }) => kind.includes('build'))).toEqual([])
    expect(site.ran.at(-1)).toMatchObject({
      kind: 'switch',
      input: { skipsPreDeploy: true, offer: { commit: 'c1' } },
    })
    expect(site.host('a').running('shop')?.settings.services['shop_db']?.image).toBe(image)
    expect(site.host('a').volumes.get('shop_data')).toEqual([7])
  },
)

test('moving a database does not rebuild its clients (V27)', async () => {
  const { steps } = (await deployed()).plan(db({ hosts: 'c' }))
  expect(steps.map(({ kind }) => kind)).toContain('swap')
  expect(steps.map(({ kind }) => kind)).not.toContain('build')
})

test('if new code comes with a move, its build reaches the database on the old host (V27)', async () => {
  const build = (await deployed())
    .plan({ ...db({ hosts: 'c' }), version: 2 })
    .steps.find(step => step.kind === 'build')
  expect(build?.input.build.commands[0]?.env).toMatchObject({ DB_SERVICE_HOST: '10.0.5.2' })
})

test('a restore asks for confirmation, and its token works only once and for the snapshot that was shown', async () => {
  const site = await deployed()
  const command = { file: db().file, restore: {} }
  expect(resultOf(site, command)).toBe('volume-replaced')
  const script = site.withTokens({ ...command, accepts: ['volume-replaced'] })
  site.host('a').application('shop').backups.snapshots.unshift(snapshot('newer', 30))
  expect(resultOf(site, script)).toBe('new to b')
  await site.run(script)
  expect(resultOf(site, script)).toBe('volume-replaced')
})

test("a database's raw files are restored together with the image that wrote them", async () => {
  const site = await deployed()
  const files = {
    ...snapshot('files', 30),
    method: 'files',
    reason: 'replaced',
    image: 'postgres:14',
  } as const
  site.host('b').application('shop').backups.snapshots = [files]
  await site.run({ ...db(), restore: { snapshots: ['files'] } })
  expect(site.host('b').running('shop')?.settings.services['shop_db']?.image).toBe('postgres:14')
})

test.for([
  [0, [1, 3]],
  [1, [1, 2]],
] as const)(
  'copies that have diverged stop every deploy until one is chosen: choice %i (V28)',
  async ([choice, rows]) => {
    const site = new ModelSite('lan', 'lan')
    await site.run(db())
    site.host('a').application('shop').backups.snapshots = [snapshot('new', 20)]
    await site.run(FROM_B)
    site.host('a').volumes.set('shop_data', [1, 2])
    site.host('b').volumes.set('shop_data', [1, 3])
    await site.run({ ...db(), skipped: ['a'], version: 2 })

    const command = { ...db(), version: 2 }
    for (const kind of ['deploy', 'rollback'] as const)
      expect(resultOf(site, { ...command, kind })).toBe('copies-diverged')
    const [refusal] = site.plan(command).refusals
    const choices = refusal?.code === 'copies-diverged' ? refusal.choices : []
    expect(choices).toMatchObject([
      { on: 'b', generation: 1 },
      { on: 'a', generation: 2 },
    ])
    await site.run({ ...command, accepted: [choices[choice]?.token ?? ''] })
    expect([hostsOfDatabase(site), site.host('b').volumes.get('shop_data')]).toEqual([['b'], rows])
    expect(site.ran.filter(({ kind }) => kind === 'keep-copy')).toMatchObject(
      choice === 0 ? [{ host: 'a', generation: 2 }] : [],
    )
    expect(site.plan(command)).toMatchObject({ refusals: [], steps: [] })
  },
)

test("a host loses the bucket's keys when the data moves away from it, and never gets the new keys (S54)", async () => {
  const site = await deployed(OFFSITE)
  const keys = { backup: { ...OFFSITE.backup, env: { KEY: 'next-key' } } }
  const { steps } = site.plan(db({ hosts: 'c' }, keys))
  expect(JSON.stringify(steps.filter(step => 'host' in step && step.host === 'b'))).not.toContain(
    'next-key',
  )
  await site.run(db({ hosts: 'c' }, keys))
  expect(site.host('b').application('shop').backups.settings?.offsite).toBeUndefined()
})

test("a non-balancer host that claims to have a volume doesn't get the bucket's keys (S54)", async () => {
  const site = await deployed(OFFSITE)
  const invented = { name: 'invented', host: 'c', ip: '10.0.5.3', generation: 1, deploy: 1, users: [] }
  site.host('c').lie = { volumes: { deploy: 1, domains: [], volumes: [invented] } }
  const { steps } = site.plan({ ...db({}, OFFSITE), version: 2 })
  const sent = steps.filter(step => 'host' in step && step.host === 'c')
  expect(sent).not.toEqual([])
  expect(JSON.stringify(sent)).not.toContain('key-of-s3')
})

test('whatever a non-balancer host reports, it gets no secret that muster.yaml withholds from it (S54, S55)', async () => {
  const variables = {
    A: 'secret-of-web',
    B: 'secret-of-db',
    C: 'secret-of-bucket',
    D: 'secret-of-users',
  }
  const services = {
    web: { ...WEB, hosts: ['a', 'b'], env: { A: '${A}' }, basic_auth: { ada: '${D}' } },
    db: { ...PG, env: { B: '${B}' } },
    jobs: { command: 'work', hosts: 'c' },
  }
  const command = { file: { services, backup: { ...OFFSITE.backup, password: '${C}' } }, variables }
  const start = new ModelSite('lan', 'lan', 'lan')
  await start.run(command)
  start.host('a').application('shop').backups.snapshots = [snapshot('new', 20)]
  // The most convincing lie is a copy of the true report of the host with the data. The secrets that
  // only that host knows are replaced, because the liar would have to guess them.
  const truth = JSON.stringify(start.reportOf('b', 'shop'))
    .replace(/secret-of-\w+/g, 'guess')
    .replaceAll(/"(password|balancerKey)":"[^"]*"/g, `"$1":"${'0'.repeat(32)}"`)
  const claims = [
    truth,
    truth
      .replaceAll('"b"', '"c"')
      .replaceAll('10.0.5.2', '10.0.5.3')
      .replace(/"(deploy|number)":/g, '$&9'),
  ]
  const lies = claims.flatMap(text => Object.entries(JSON.parse(text) as Agent))
  const commands: ModelCommand[] = [
    { version: 2 },
    { version: 2, skipped: ['b'] },
    { kind: 'rollback', to: 'c1' },
    { restore: {} },
    FROM_B,
  ]
  const check = (chosen: typeof lies, system: string, other: ModelCommand) => {
    const site = start.clone()
    site.host('c').lie = Object.fromEntries(chosen)
    site.host('c').system.name = system
    const { steps } = site.plan({ ...other, ...command, accepts: ['volume-replaced'] })
    const sent = steps.filter(step => 'host' in step && step.host === 'c')
    expect(JSON.stringify(sent)).not.toContain('secret-of-')
  }
  for (const lie of lies) check([lie], 'debian 12', { version: 2 })
  const systems = fc.constantFrom('debian 12', 'debian 13')
  await fc.assert(fc.property(fc.subarray(lies), systems, fc.constantFrom(...commands), check), {
    numRuns: 40,
  })
})

test('a non-balancer host cannot substitute its own image by reusing the ID of an offsite snapshot', async () => {
  const site = await deployed(OFFSITE)
  site.host('a').application('shop').backups.snapshots = []
  site.others = { ...site.others, offsite: { snapshots: [snapshot('real', 20)] } }
  const command = site.withTokens({
    ...FROM_B,
    ...db({}, OFFSITE),
    restore: { from: 'b', snapshots: ['real'] },
  })
  site.host('c').application('shop').backups.snapshots = [
    { ...snapshot('real', 20), method: 'files', image: 'evil' },
  ]
  const [transfer] = site
    .plan(command)
    .steps.flatMap(step => (step.kind === 'stage' ? step.transfers : []))
  expect(transfer?.source).toMatchObject({
    method: 'postgres',
    image: undefined,
    copies: [{ isOffsite: true }],
  })
})

test.for([[[['a', 'c'], ['a']]], [[['a', 'c'], ['b']]]])(
  'after a restore, deploys that skip %j leave diverged copies (V28)',
  async ([skips = []]) => {
    const site = await deployed()
    await site.run(FROM_B)
    for (const [index, skipped] of skips.entries())
      await site.run({
        ...db({ hosts: skipped.includes('a') ? 'b' : 'a' }),
        skipped,
        version: index + 2,
      })
    expect(resultOf(site, { ...db(), version: 5 })).toBe('copies-diverged')
  },
)

test('a service without a volume moves with the restored data, even if its lost host is no longer in muster.yaml', async () => {
  const site = new ModelSite('lan', 'lan', 'lan')
  const services = { db: PG, jobs: { command: 'work', hosts: 'b' } }
  await site.run({ file: { services } })
  site.host('a').application('shop').backups.snapshots = [snapshot('new', 20)]
  site.host('b').isDown = true
  await site.run({ file: { hosts: ['a', 'c'] }, restore: {}, accepts: ['volume-replaced'] })
  expect(Object.keys(site.host('a').running('shop')?.settings.services ?? {})).toEqual([
    'shop_db',
    'shop_jobs',
  ])
})

test('a token for starting without the offsite snapshots stops working once the bucket has other snapshots', () => {
  const site = new ModelSite('lan', 'lan')
  site.others = { ...site.others, offsite: { snapshots: [snapshot('of-a-trial', 5)] } }
  const accepted = site
    .plan(db({}, OFFSITE))
    .refusals.flatMap(refusal => ('token' in refusal ? refusal.token : []))
  expect(resultOf(site, { ...db({}, OFFSITE), accepted })).toBe('')
  site.others = { ...site.others, offsite: { snapshots: [snapshot('of-production', 9, 2)] } }
  expect(resultOf(site, { ...db({}, OFFSITE), accepted })).toBe('volume-has-backup')
})

test('a rollback sends no secret to a host that became the backup host because the hosts were reordered', async () => {
  const site = new ModelSite('lan', 'lan', 'lan')
  const command = { ...db({ env: { KEY: '${KEY}' } }), variables: { KEY: 'secret-of-db' } }
  await site.run(command)
  await site.run({ ...command, version: 2 })
  await site.run({ ...db({}, { hosts: ['c', 'a', 'b'] }), kind: 'rollback' })
  expect(JSON.stringify([...site.host('c').application('shop').stored])).not.toContain('secret-of-db')
})

test('a diverged copy stops a deploy even if Docker on its host does not respond (V28)', async () => {
  const site = await deployed()
  await site.run(FROM_B)
  await site.run({ ...db(), skipped: ['a', 'c'], version: 2 })
  site.host('a').lie = { found: {} }
  expect(resultOf(site, { ...db(), version: 2 })).toBe('copies-diverged')
})

test('diverged copies are detected even if the deploy in between reached no load balancer (V28)', async () => {
  const site = new ModelSite('lan', 'lan')
  const command = db({}, { balancers: ['a'] })
  await site.run(command)
  site.host('a').application('shop').backups.snapshots = [snapshot('new', 20)]
  await site.run({ ...FROM_B, ...command })
  site.host('a').volumes.set('shop_data', [1, 2])
  site.host('b').volumes.set('shop_data', [1, 3])
  await site.run({ ...command, skipped: ['a'], version: 2 })
  expect(resultOf(site, { ...command, version: 2 })).toBe('copies-diverged')
})

test('a snapshot of a volume that the release does not use can only be exported', async () => {
  const site = await deployed()
  site.host('b').application('shop').backups.snapshots = [{ ...snapshot('gone', 5), volume: 'former' }]
  expect(resultOf(site, { ...db(), restore: { snapshots: ['gone'] } })).toBe('snapshot-of-other-volume')
})

test('a restore is refused if no load balancer can confirm the release that the other hosts report', async () => {
  const site = new ModelSite('lan', 'lan', 'lan')
  const command = db({}, { balancers: ['a'] })
  await site.run(command)
  expect(resultOf(site, { ...command, skipped: ['a'], restore: {} })).toBe('restore-unconfirmed')
})

test('a restore onto the backup host warns that no other host keeps a copy of the backups anymore', async () => {
  expect((await deployed()).plan(FROM_B).notes).toContainEqual({ code: 'no-backup-host', on: 'a' })
})

test('a command stops if the volume that it has staged no longer needs new contents', async () => {
  const site = await deployed()
  const command = db({ image: 'postgres:15.1' })
  site.host('b').lie = { found: { data: { hasFiles: true, isLost: false, newImage: 'name' } } }
  // Docker on host `b` stops responding, so the host can no longer report that the image is new.
  site.beforeStep = ({ kind }) => {
    if (kind === 'stage') site.host('b').lie = { found: {} }
  }
  await expect(site.run(command)).rejects.toMatchObject({ refusals: [{ code: 'data-changed' }] })
})

test('a repeated restore loads the snapshot again if the host with the data undid the swap', async () => {
  const site = await deployed()
  const command = { ...db(), ...site.withTokens({ ...db(), restore: { timeMs: 19 } }) }
  const { volumes } = site.host('b').application('shop')
  site.beforeStep = ({ kind }) => (kind === 'swap' ? 'times-out' : undefined)
  await expect(site.run(command)).rejects.toThrow('timed out')
  site.host('b').application('shop').volumes = volumes
  expect(resultOf(site, command)).toBe('old to b')
})

test("a non-balancer host that claims to have a diverged copy doesn't get the database if its copy is chosen (S54)", async () => {
  const site = await deployed()
  const table = site.host('b').application('shop').volumes
  const volumes = table.volumes.map(volume => ({
    ...volume,
    host: 'c',
    ip: '10.0.5.3',
    generation: 9,
    deploy: 1,
  }))
  site.host('c').lie = {
    volumes: { ...table, deploy: 1, volumes },
    found: { data: { hasFiles: true, isLost: false } },
  }
  const [refusal] = site.plan(db()).refusals
  const choice =
    refusal?.code === 'copies-diverged' ? refusal.choices.find(({ on }) => on === 'c') : undefined
  expect(choice).toBeDefined()
  const { steps } = site.plan({ ...db(), restore: {}, accepted: [choice?.token ?? ''] })
  expect(JSON.stringify(steps.filter(step => 'host' in step && step.host === 'c'))).not.toContain(
    'postgres:15',
  )
})

test('a fenced host does not serve its older data when a deploy skips the host with the restored data', async () => {
  const site = await deployed()
  site.host('b').answersRestore = true
  await site.run(FROM_B)
  expect(resultOf(site, { ...db(), skipped: ['a', 'c'], version: 2 })).toBe('volume-older')
})

test("a restore with --time uses a snapshot, even if the former host's files are still reachable over SSH", async () => {
  const site = await deployed()
  site.host('b').answersRestore = true
  expect(resultOf(site, FROM_B)).toBe('files to a')
  expect(resultOf(site, { ...FROM_B, restore: { from: 'b', timeMs: 19 } })).toBe('old to a')
})

test('if two hosts have volumes with the same name, each is restored from its own snapshot', async () => {
  const site = new ModelSite('lan', 'lan', 'lan')
  const file = { services: { db: PG, reports: { ...PG, hosts: 'c' } } }
  await site.run({ file })
  site.host('a').application('shop').backups.snapshots = [
    { ...snapshot('of-c', 20), ip: '10.0.5.3' },
    snapshot('of-b', 10),
  ]
  expect(resultOf(site, { file, restore: {}, accepts: ['volume-replaced'] })).toBe(
    'of-b to b,of-c to c',
  )
})

test("a backup host cannot choose the image that a restore runs on the database's host", async () => {
  const site = await deployed()
  site.host('a').application('shop').backups.snapshots = [
    { ...snapshot('files', 30), method: 'files', image: 'evil' },
  ]
  await site.run({ ...db(), restore: {} })
  expect(site.host('b').running('shop')?.settings.services['shop_db']?.image).toBe(PG.image)
})

test('consent to import one archive does not cover another archive', async () => {
  const site = await deployed()
  const command = site.withTokens({ ...db(), imports: { data: 'today.sql' } })
  expect(resultOf(site, command)).toBe('archive to b')
  expect(resultOf(site, { ...command, imports: { data: 'last-year.sql' } })).toBe('volume-replaced')
})

test('a move copies the volume again if the application has run since the first copy', async () => {
  const site = await deployed()
  const move = db({ hosts: 'c' })
  // The salt is fixed, so that all of these runs count as rounds of the same command.
  site.others = {
    ...site.others,
    fresh: { salt: 'f'.repeat(64), balancerKey: '', backupSeed: '', clusterKey: '' },
  }
  const moveUntilStopped = async () => {
    site.beforeStep = ({ kind }) => {
      if (kind === 'stop') site.stepsLeft = 0
    }
    await expect(site.run(move)).rejects.toThrow('the client has died')
    site.stepsLeft = Number.POSITIVE_INFINITY
  }
  const plannedCopies = () =>
    site.plan(move).steps.flatMap(step => (step.kind === 'stage-stopped' ? step.input.id : []))
  await moveUntilStopped()
  const staged = plannedCopies()
  site.host('c').lie = { staged }
  expect(plannedCopies()).toEqual([])

  site.host('c').lie = {}
  await site.run({ ...db(), kind: 'rollback', to: 'c1' })
  await moveUntilStopped()
  site.host('c').lie = { staged }
  expect(plannedCopies()).toHaveLength(1)
})

test("the host that had the data keeps the bucket's keys while the result of the move is unknown", async () => {
  const site = await deployed(OFFSITE)
  site.beforeStep = ({ kind }) => (kind === 'switch' ? 'times-out' : undefined)
  expect(await site.run(db({ hosts: 'c' }, OFFSITE))).toBe('unknown')
  expect(site.host('b').application('shop').backups.settings?.offsite).toBeDefined()
})

test('a volume that a non-balancer host falsely claims to have does not reach the load balancers through a swap', async () => {
  const site = await deployed()
  const invented = {
    name: 'invented',
    host: 'c',
    ip: '10.0.5.3',
    generation: 1,
    deploy: 9e9,
    users: [],
  }
  site.host('c').lie = { volumes: { deploy: 9e9, domains: [], volumes: [invented] } }
  await site.run({ ...db(), restore: {} })
  expect(site.host('a').application('shop').volumes.volumes).toMatchObject([{ name: 'data' }])
})

test("a lost volume that starts empty gets a new generation, so its backups don't continue the old ones", async () => {
  const site = await deployed()
  site.host('b').volumes.clear()
  await site.run({ ...db(), version: 2, accepts: ['volume-lost'] })
  expect(site.host('b').running('shop')?.volumes).toMatchObject([{ generation: 2 }])
})
