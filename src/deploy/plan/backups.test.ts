/**
 * Tests which hosts can fetch backups (S66). The planner writes the settings of the hosts `a`, `b` and `c`,
 * and their real request handlers answer. The data is on `c`.
 */
import { expect, test } from 'vitest'
import { folderWith } from '../../../test/support/folder-with.ts'
import { DB, ModelSite, WEB } from '../../../test/support/model-site.ts'
import { RefusedError } from '../../cluster/api/index.ts'
import { FileExchange } from '../../replicas/backups/drivers/file-exchange.ts'
import { deriveToken } from '../../replicas/backups/drivers/pieces.ts'
import { Repository } from '../../replicas/backups/index.ts'
import type { BackupSettings } from '../../replicas/backups/schema.ts'

function deploy(site: ModelSite, host: string, skipped: string[] = []) {
  const file = { services: { web: WEB, db: { ...DB, hosts: 'c' } }, backup: { host } }
  return site.run({ file, skipped, accepts: ['backup-host-changes'] })
}

async function openSite(): Promise<ModelSite> {
  const site = new ModelSite('lan', 'lan', 'lan')
  await deploy(site, 'a')
  return site
}

function settingsOf(site: ModelSite, host: string): BackupSettings {
  return site.host(host).application('shop').backups.settings as BackupSettings
}

/** Returns every password and key in a host's backup settings. */
function listSecrets(site: ModelSite, host: string): string[] {
  return JSON.stringify(settingsOf(site, host)).match(/\b[0-9a-f]{32}\b/g) ?? []
}

/** Returns true if one of the secrets opens a host's repository (`pull`) or the inbox of `c` on it (`push`). */
async function canRead(site: ModelSite, host: string, purpose: 'pull' | 'push', secrets: string[]) {
  const settings = settingsOf(site, host)
  const { ip } = site.host('c').agent
  const sources = Object.fromEntries(Object.entries(settings.sources).filter(([each]) => each === ip))
  const repository = new Repository(folderWith({}), 'shop')
  const exchange = new FileExchange(repository, { ...settings, sources }, {} as never)
  const request = { application: 'shop', path: 'keys/', offset: 0, length: 9 }
  const opens = (secret: string) =>
    Promise.try(() => exchange.read({ ...request, token: deriveToken(purpose, secret) })).then(
      () => true,
      failure => (failure instanceof RefusedError ? false : Promise.reject(failure)),
    )
  return (await Promise.all(secrets.map(opens))).includes(true)
}

/** Gives the hosts the settings that they have after an upgrade, until the next deploy. */
function removeKeys(site: ModelSite): void {
  for (const { label } of site.hosts) {
    delete settingsOf(site, label).copyKey
    delete settingsOf(site, label).sourceKeys
  }
}

test('a former backup host can read neither the repository nor the inbox on its successor (S66)', async () => {
  const site = await openSite()
  const saved = listSecrets(site, 'a')
  const { password } = settingsOf(site, 'c')
  expect(await canRead(site, 'c', 'pull', saved)).toBe(true)
  await deploy(site, 'b')
  saved.push(...listSecrets(site, 'a'))
  expect(await canRead(site, 'c', 'pull', saved)).toBe(false)
  expect(await canRead(site, 'b', 'push', saved)).toBe(false)
  expect(await canRead(site, 'c', 'pull', listSecrets(site, 'b'))).toBe(true)
  expect(await canRead(site, 'b', 'push', listSecrets(site, 'c'))).toBe(true)
  expect(settingsOf(site, 'c').password).toBe(password)
})

test('a backup host loses access even if the deploy skips its successor (S66)', async () => {
  const site = await openSite()
  removeKeys(site)
  const saved = listSecrets(site, 'a')
  await deploy(site, 'b', ['b'])
  expect(await canRead(site, 'c', 'pull', saved)).toBe(false)
})

test('what was saved from a backup host is useless once that host is reinstalled (S66)', async () => {
  const site = await openSite()
  const saved = listSecrets(site, 'a')
  site.reinstall('a')
  await deploy(site, 'a')
  expect(await canRead(site, 'c', 'pull', saved)).toBe(false)
  expect(await canRead(site, 'c', 'pull', listSecrets(site, 'a'))).toBe(true)
})

test('a host without a backup host serves its repository to nobody (S66)', async () => {
  const site = await openSite()
  removeKeys(site)
  delete settingsOf(site, 'c').copyHost
  expect(await canRead(site, 'c', 'pull', listSecrets(site, 'a'))).toBe(false)
})

test('upgraded hosts keep copying with the password, until a deploy reaches both (S66)', async () => {
  const site = await openSite()
  removeKeys(site)
  const saved = listSecrets(site, 'a')
  await deploy(site, 'a', ['a'])
  expect(await canRead(site, 'c', 'pull', saved)).toBe(true)
  expect(await canRead(site, 'a', 'push', listSecrets(site, 'c'))).toBe(true)
  await deploy(site, 'a')
  expect(await canRead(site, 'c', 'pull', saved)).toBe(false)
  expect(await canRead(site, 'c', 'pull', listSecrets(site, 'a'))).toBe(true)
})

test('a deploy that skips a host keeps the keys that the other hosts share with it', async () => {
  const site = await openSite()
  const before = structuredClone(site.hosts.map(({ label }) => settingsOf(site, label)))
  for (const skipped of ['a', 'b']) await deploy(site, 'a', [skipped])
  expect(site.hosts.map(({ label }) => settingsOf(site, label))).toEqual(before)
})
