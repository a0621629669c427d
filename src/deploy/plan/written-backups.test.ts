/** Tests where the files outside the volumes are backed up (S73), on the hosts `a`, `b` and `c`. */
import { expect, test } from 'vitest'
import { ModelSite, WEB } from '../../../test/support/model-site.ts'
import type { Snapshot } from '../../replicas/backups/schema.ts'

const DB = { image: 'postgres:15', port: 5432, volumes: ['data:/var/lib/postgresql/data'] }
const JOBS = { command: 'sleep 600' }
const BUCKET = { backup: { repository: 's3:example.org/shop', password: 'long-enough-here' } }

/** Returns, for each host, its copy host, a minus sign with the services that it leaves out, and `bucket` if it uploads. */
async function deploy(services: object, keys: object = {}) {
  const site = new ModelSite('lan', 'lan', 'lan')
  await site.run({ file: { services, ...keys } })
  const places = site.hosts.map(host => {
    const { copyHost = 'none', written, offsite } = host.application('shop').backups.settings ?? {}
    const excluded = written?.excluded.map(name => `-${name || 'processes'}`) ?? ['-all']
    return [copyHost, ...excluded, ...(offsite && written?.isUploaded ? ['bucket'] : [])].join(' ')
  })
  return { site, places }
}

test.for([
  ['a service on all hosts is copied to another host', { web: WEB }, {}, ['b', 'a', 'a']],
  ['without a volume, the first host uses the bucket', { web: WEB }, BUCKET, ['b bucket', 'a', 'a']],
  [
    'the files of a service that only one host has stay there',
    { web: WEB, jobs: { ...JOBS, hosts: 'c' } },
    {},
    ['b', 'a', 'none'],
  ],
  [
    'a backup host is only copied by the host with the data',
    { web: WEB, db: { ...DB, hosts: 'c' } },
    BUCKET,
    ['c bucket', 'a', 'a bucket'],
  ],
  [
    'a service whose secrets the backup host lacks is left out',
    { web: { ...WEB, hosts: ['b', 'c'] }, db: { ...DB, hosts: 'c' } },
    {},
    ['none', 'none', 'a -processes'],
  ],
] as const)('%s', async ([, services, keys, places]) => {
  expect((await deploy(services, keys)).places).toEqual(places)
})

test("the first deploy after a host's reinstallation offers and pins the files that it had written", async () => {
  const { site } = await deploy({ web: WEB })
  const times = { atMs: 1, untilMs: 1, storedMs: 1 }
  const numbers = { generation: 0, sequence: 1, bytes: 1, ...times }
  const snapshot: Snapshot = {
    id: 'loose',
    volume: 'written:ALL',
    ip: site.host('c').agent.ip,
    method: 'files',
    ...numbers,
  }
  for (const label of ['a', 'c']) site.host(label).application('shop').backups.snapshots = [snapshot]
  const listOffers = () =>
    site.plan({ version: 2 }).notes.filter(({ code }) => code === 'written-files-saved')
  expect(listOffers()).toEqual([])

  site.reinstall('c')
  expect(listOffers()).toMatchObject([{ snapshot: { id: 'loose' } }])
  const pins = site
    .plan({ version: 2 })
    .steps.flatMap(step => (step.kind === 'store' && step.input.pins) || [])
  expect(pins).toContain('loose')
  site.host('a').application('shop').backups.snapshots = [{ ...snapshot, isPinned: true }]
  expect(listOffers()).toEqual([])
})
