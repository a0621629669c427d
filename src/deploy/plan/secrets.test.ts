import { expect, test } from 'vitest'
import { DB, ModelSite, WEB } from '../../../test/support/model-site.ts'
import { listRereadValues } from '../../replicas/migrations/index.ts'
import { remarkText } from './sentences.ts'

const storedOn = (site: ModelSite, label: string) =>
  JSON.stringify([...site.host(label).application('shop').stored.values()])
const withBackupHost = (host: string, PASSWORD = 'first-password') => ({
  file: {
    backup: { host },
    services: { web: WEB, db: { ...DB, hosts: 'd', env: { PW: '${PASSWORD}' } } },
  },
  variables: { PASSWORD },
  accepts: ['backup-host-changes', 'database-restarts'],
})

test("a former backup host loses the database's password (S66)", async () => {
  const site = new ModelSite('lan', 'lan', 'lan', 'lan')
  await site.run(withBackupHost('b'))
  expect(storedOn(site, 'b')).toContain('first-password')
  await site.run({ ...withBackupHost('c'), version: 2 })
  expect(storedOn(site, 'b')).not.toContain('first-password')
  expect(site.plan({ ...withBackupHost('c'), version: 2 }).steps).toEqual([])
})

test('a former backup host that kept the old settings does not get a restore (S65)', async () => {
  const site = new ModelSite('lan', 'lan', 'lan', 'lan')
  await site.run(withBackupHost('b'))
  const kept = structuredClone(site.host('b').application('shop').stored)
  await site.run({ ...withBackupHost('c', 'second-password'), version: 2 })
  for (const [id, release] of kept) site.host('b').application('shop').stored.set(id, release)
  site.backUp('d', 'shop', 'data')
  const restore = { ...withBackupHost('c'), restore: { from: 'd' }, skipped: ['c', 'd'] }
  expect(site.plan(restore).refusals.map(({ code }) => code)).toEqual(['no-standby'])
})

test('a rollback restores settings, but keeps the secrets and the users of basic_auth (S75)', async () => {
  const site = new ModelSite('lan')
  const release = (version: number, users: object) => ({
    version,
    file: {
      notify: 'tell ${KEY}',
      services: {
        web: {
          ...WEB,
          basic_auth: users,
          env: { KEY: '${KEY}', LEVEL: `level-${version}`, [`OF_${version}`]: '${KEY}' },
        },
      },
    },
    variables: { KEY: `key-${version}` },
  })
  await site.run(release(1, { ada: '${KEY}', eve: '${KEY}' }))
  await site.run(release(2, { ada: '${KEY}' }))
  const { notes } = site.plan({ kind: 'rollback' })
  await site.run({ kind: 'rollback' })
  const { settings } = site.host('a').running('shop') ?? {}
  const { services, balancer } = settings ?? {}
  expect(services?.['shop_web']?.env).toMatchObject({ KEY: 'key-2', LEVEL: 'level-1', OF_1: 'key-1' })
  expect(balancer?.pools['shop_web']?.['basic_auth']).toEqual({ ada: 'key-2' })
  expect(settings?.['notify']).toBe('tell key-2')
  expect(notes).toContainEqual({ code: 'secrets-built-in', names: ['KEY'] })
})

test('an application from before the isolation is told what it loses, and asked if it has neighbours (S74)', async () => {
  const site = new ModelSite('lan')
  await site.run()
  for (const { origin } of site.host('a').application('shop').stored.values()) delete origin?.isIsolated
  expect(site.plan({ version: 2 }).notes.map(({ code }) => code)).toContain('isolation-begins')
  await site.run({ file: { name: 'blog', services: { db: DB } } })
  const [refusal] = site.plan({ version: 2 }).refusals
  const wording = { application: 'shop', file: '', fileOption: '', manual: '' }
  expect(refusal && remarkText(refusal, wording)).toMatch(
    /ports of blog, such as those of db\..*shared_with: \[shop\]/,
  )
  await site.run({ version: 2, accepts: ['neighbours-close'] })
  expect(site.plan({ version: 3 }).refusals).toEqual([])
})

test('a rollback to a release from before the isolation stays isolated, with the current exceptions', async () => {
  const site = new ModelSite('lan')
  const web = { command: 'serve', domains: '*' }
  await site.run({ file: { services: { web } } })
  for (const { origin, settings } of site.host('a').application('shop').stored.values()) {
    delete origin?.isIsolated
    delete settings.services['shop_web']?.['host_paths']
  }
  await site.run({ version: 2, file: { services: { web: { ...web, host_paths: ['/srv/fonts'] } } } })
  await site.run({ kind: 'rollback' })
  expect(site.host('a').running('shop')).toMatchObject({
    origin: { isIsolated: true },
    settings: { services: { shop_web: { host_paths: ['/srv/fonts'] } } },
  })
})

test('a value that an earlier version read differently only changes with consent (N1)', async () => {
  const site = new ModelSite('lan')
  const file = { services: { web: { command: 'serve', domains: '*', env: { URL: 'db://${KEY}@a' } } } }
  const reread = listRereadValues(String.raw`KEY="ab\"cd"`, { KEY: 'ab"cd' })
  const next = { file, variables: { KEY: 'ab"cd' }, reread }
  expect(site.plan(next).refusals).toEqual([])
  await site.run({ file, variables: { KEY: 'ab\\' } })
  expect(site.plan(next).refusals).toMatchObject([{ code: 'values-reread', names: ['KEY'] }])
  await site.run({ ...next, accepts: ['values-reread'] })
  expect(site.plan({ ...next, version: 2 }).refusals).toEqual([])
})

test('sharing a database restarts nothing', async () => {
  const site = new ModelSite('lan')
  await site.run({ file: { services: { db: DB } } })
  const { refusals, steps } = site.plan({ file: { services: { db: { ...DB, shared_with: 'blog' } } } })
  expect(refusals).toEqual([])
  expect(steps.map(({ kind }) => kind)).toEqual(['store', 'switch'])
})
