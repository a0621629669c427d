/** Tests the states of format 0 that are too rare for the fixtures in `test/fixtures/formats`. */
import { expect, test } from 'vitest'
import { DELETED, Records } from '../../host/volumes/schema.ts'
import { parseStoredRelease } from '../applications/stored-release.ts'
import { type InterruptedSwap, planApplication } from './application.ts'

const DIRECTORY = '/state/apps/shop'
const FIRST = 'a'.repeat(20)
const FAILED = 'b'.repeat(20)
const VOLUME = { name: 'data', host: 'one', ip: '10.0.0.1', generation: 1, users: [] }
const NOTES = { images: [{ name: 'postgres:16', id: 'sha256:16' }], hadFiles: true }
const FOUND = { path: '/somewhere', modifiedMs: 5, id: 'c'.repeat(64) }

const releaseWith = (image: string, web: object = {}) => ({
  databases: ['shop_db'],
  volumes: [VOLUME],
  origin: { salt: '', code: '', packages: [], trees: {}, sections: {}, services: [] },
  settings: {
    services: {
      shop_db: {
        image,
        volumes: ['shop_data:/var/lib/postgresql/data', `${DIRECTORY}/secrets/00:/key:ro`],
      },
      shop_web: { image: 'muster.invalid/shop/redis:1', ...web },
    },
  },
})
const STATE = {
  complete: [{ number: 10, release: FIRST, user: 'ada', atMs: 0 }],
  offers: [],
  databases: FIRST,
}

function plan(files: object = {}, directories: object = {}, swaps: InterruptedSwap[] = []) {
  const all = {
    'state.json': STATE,
    [`releases/${FIRST}.json`]: releaseWith('postgres:16'),
    'databases/shop_data.json': NOTES,
    ...files,
  }
  const found = {
    stateDir: '/state',
    name: 'shop',
    files: new Map(Object.entries(all)),
    directories: new Map(Object.entries(directories)),
  }
  const changes = planApplication(found, swaps)
  const read = (path: string) =>
    JSON.parse(JSON.stringify(changes.writes.get(`${DIRECTORY}/${path}`) ?? null))
  return { ...changes, read, record: () => Records.parse(read('volumes/records.json')).volumes[0] }
}

test("a service's mounts are its volumes, without the files of the release, and a built image is not a database", () => {
  const web = {
    volumes: ['shop_cache:/data', '/srv/my_files:/files', `${DIRECTORY}/trees/code/files/a:/a`],
  }
  const { read } = plan({ [`releases/${FIRST}.json`]: releaseWith('postgres:16', web) })
  const { services } = parseStoredRelease(read(`releases/${FIRST}.json`)).settings
  expect(
    Object.values(services).flatMap(({ mounts = [] }) =>
      mounts.map(({ volume, engine }) => `${volume} ${engine}`),
    ),
  ).toEqual(['data postgres', 'cache files', '/srv/my_files files'])
})

test('a database that a failed deploy upgraded keeps its new image', () => {
  const { read, record } = plan({
    'state.json': { ...STATE, upgraded: { shop_db: FAILED } },
    [`releases/${FAILED}.json`]: releaseWith('postgres:17'),
    'databases/shop_data.json': { ...NOTES, images: [{ name: 'postgres:17', id: 'sha256:17' }] },
  })
  const { databases, upgraded } = read('state.json')
  expect(upgraded).toBeUndefined()
  expect(
    parseStoredRelease(read(`releases/${databases}.json`)).settings.services['shop_db']?.image,
  ).toBe('postgres:17')
  expect(record()?.images).toEqual([
    { service: 'db', name: 'postgres:17', id: 'sha256:17', isServer: true },
  ])
})

test('a volume that a new image may have damaged counts as lost, and its good copy is kept', () => {
  const notes = { 'databases/shop_data.json': { ...NOTES, mustRestore: true } }
  const { record, adoptions } = plan(notes, { 'databases/shop_data.copy': FOUND })
  expect(record()?.identity).toEqual(DELETED)
  expect(adoptions).toMatchObject([
    { from: FOUND.path, snapshot: { volume: 'data', reason: 'replaced' } },
  ])
})

test.each([
  ['before', 10, DELETED],
  ['after', 9, undefined],
])(
  'a restore that was interrupted %s its deploy leaves the earlier contents as a snapshot',
  (_, stop, identity) => {
    const swap = {
      ...FOUND,
      volume: 'data',
      snapshots: '/docker/muster-snapshots',
      note: { stop, isCurrent: true },
    }
    const { record, adoptions } = plan({}, {}, [swap])
    expect(record()?.identity).toEqual(identity)
    expect(adoptions).toMatchObject([
      { directory: `${swap.snapshots}/${FOUND.id}`, snapshot: { reason: 'replaced' } },
    ])
  },
)

test.each([
  ['adds the notes to a record that only a backup has created', [], 'sha256:16'],
  [
    'keeps a record that is newer than the notes',
    [{ service: 'db', name: 'postgres:17', id: 'sha256:17', isServer: true }],
    'sha256:17',
  ],
])('on a host that has run both formats, the migration %s', (_, images, id) => {
  const record = {
    name: 'data',
    identity: { born: '1', inode: '2' },
    hadData: images.length > 0,
    images,
    sequence: 7,
  }
  const { read } = plan({ 'volumes/records.json': { volumes: [record] } })
  const [migrated = record] = read('volumes/records.json')?.volumes ?? []
  expect(migrated).toMatchObject({
    identity: record.identity,
    sequence: 7,
    hadData: true,
    images: [{ id }],
  })
})

test('a release of an unknown shape is left as it is', () => {
  expect(
    plan({ [`releases/${FAILED}.json`]: { settings: 1 } }).read(`releases/${FAILED}.json`),
  ).toBeNull()
})
