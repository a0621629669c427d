import { expect, test } from 'vitest'
import { type ReleaseSet, computeReleaseSetSettings, listAffectedDatabases } from './release-set.ts'
import type { Release } from './schema.ts'

function releaseOf(v: number, ip: string, more: object = {}): Release {
  const services = {
    web: { pool: 'web', weight: v },
    jobs: { weight: v },
    db: { image: `pg:${v}` },
    ...more,
  }
  const pools = { web: { domains: [`${v}.org`], allow_servers: [ip] } }
  return { databases: ['db'], settings: { services, balancer: { pools } } }
}

const RELEASES: Record<string, Release> = {
  old: releaseOf(1, 'a', { gone: { weight: 1 } }),
  next: releaseOf(2, 'b'),
}
const settings = (releaseSet: Partial<ReleaseSet>) =>
  computeReleaseSetSettings(
    { complete: 'old', databases: 'old', hasWorkers: true, ...releaseSet },
    id => RELEASES[id] as Release,
  )

test('a deploy in progress switches servers before workers, and neither removes services nor moves domains', () => {
  const { services, balancer } = settings({ tried: { release: 'next', stage: 'servers', tries: [] } })
  expect(services).toMatchObject({ web: { weight: 2 }, jobs: { weight: 1 }, gone: { weight: 1 } })
  expect(balancer?.pools).toEqual({ web: { domains: ['1.org'], allow_servers: ['a', 'b'] } })
  expect(settings({ tried: { release: 'next', stage: 'all', tries: [] } }).services).toMatchObject({
    jobs: { weight: 2 },
  })
  expect(Object.keys(settings({ complete: 'next' }).services)).not.toContain('gone')
})

test('a deploy in progress neither adds nor changes a scheduled service', () => {
  const scheduled = (v: number) => ({ schedule: '@daily', weight: v })
  const old = releaseOf(1, 'a', { mail: scheduled(1) })
  const next = releaseOf(2, 'a', { mail: scheduled(2), backup: scheduled(2) })
  const tried = { release: 'next', stage: 'all', tries: [] } as const
  const { services } = computeReleaseSetSettings({ complete: 'old', tried, hasWorkers: false }, id =>
    id === 'old' ? old : next,
  )
  expect([services['mail'], services['backup']]).toEqual([scheduled(1), undefined])
})

test('a renamed service takes over its domain in the last stage, while the old service is still running', () => {
  const pools = { front: { domains: ['http://1.org', 'new.org'] } }
  const renamed = {
    databases: [],
    settings: { services: { front: { pool: 'front' } }, balancer: { pools } },
  }
  const at = (stage: 'all' | 'domains') =>
    computeReleaseSetSettings(
      { complete: 'old', tried: { release: 'renamed', stage, tries: [] }, hasWorkers: true },
      id => RELEASES[id] ?? renamed,
    )
  expect(at('all').balancer?.pools).toMatchObject({
    web: { domains: ['1.org'] },
    front: { domains: [] },
  })
  expect(at('domains').balancer?.pools).toMatchObject({
    web: { domains: [] },
    front: { domains: ['1.org'] },
  })
  expect(Object.keys(at('domains').services)).toEqual(expect.arrayContaining(['web', 'front']))
})

test('a redirect stays with its domain while a service is renamed', () => {
  const read = (id: string): Release => {
    const pools = { [id]: { domains: ['a.org'], redirect_from: ['www.a.org'] } }
    return { databases: [], settings: { services: {}, balancer: { pools } } }
  }
  const redirectsAt = (stage: 'all' | 'domains') => {
    const releaseSet = {
      complete: 'web',
      tried: { release: 'front', stage, tries: [] },
      hasWorkers: true,
    }
    const pools = computeReleaseSetSettings(releaseSet, read).balancer?.pools
    return ['web', 'front'].map(name => pools?.[name]?.['redirect_from'] ?? [])
  }
  expect(redirectsAt('all')).toEqual([['www.a.org'], []])
  expect(redirectsAt('domains')).toEqual([[], ['www.a.org']])
})

test('a host that runs the canary check for a worker switches the worker before its servers', () => {
  const { services } = settings({ tried: { release: 'next', stage: 'prepared', tries: ['jobs'] } })
  expect(services).toMatchObject({ web: { weight: 1 }, jobs: { weight: 2 } })
})

test.each([
  [undefined, { min: 3, max: 6 }],
  [{ per_host: 2 }, 3],
  [3, undefined],
])('a change of scale from %j to %j waits until all hosts switch together', (before, after) => {
  const read = (id: string) =>
    releaseOf(1, 'a', { web: { pool: 'web', id, scale: id === 'old' ? before : after } })
  const webAt = (stage: 'servers' | 'all') =>
    computeReleaseSetSettings(
      { complete: 'old', tried: { release: 'next', stage, tries: [] }, hasWorkers: true },
      read,
    ).services['web']
  expect(webAt('servers')).toEqual({ pool: 'web', id: 'next', scale: before })
  expect(webAt('all')).toEqual({ pool: 'web', id: 'next', scale: after })
})

test('a changed database is kept when the other services are rolled back', () => {
  expect(settings({ databases: 'next' }).services).toMatchObject({
    web: { weight: 1 },
    db: { image: 'pg:2' },
  })
})

test('an outdated host keeps its servers and its database, but runs no workers', () => {
  expect(Object.keys(settings({ hasWorkers: false }).services)).toEqual(['web', 'db'])
})

test('an outdated host stops a worker with scale.per_host, and leaves shared replicas to placement', () => {
  const services = { fixed: { scale: { per_host: 2 } }, shared: { scale: 2 } }
  const release = { ...releaseOf(1, 'a'), databases: [], settings: { services } } as Release
  const releaseSet = { complete: 'old', databases: 'old', hasWorkers: false } as const
  expect(Object.keys(computeReleaseSetSettings(releaseSet, () => release).services)).toEqual(['shared'])
})

test('adding a host does not restart a database, but changing its image does', () => {
  expect(listAffectedDatabases(releaseOf(1, 'a'), releaseOf(1, 'b'))).toEqual([])
  expect(listAffectedDatabases(releaseOf(1, 'a'), releaseOf(2, 'a'))).toEqual(['db'])
})

test('a path that gets access rules is routed to its own pool before the new code starts (S68)', () => {
  const release = (pools: object): Release => ({
    databases: [],
    settings: { services: {}, balancer: { pools: { ...pools } } },
  })
  const web = { domains: ['shop.org'], rate_limit: { average: 5 } }
  const old = release({ web })
  const admin = { domains: ['shop.org/admin'], basic_auth: { ada: 'x' } }
  const next = release({ web: { domains: ['shop.org'] }, admin, other: { domains: ['other.org'] } })
  const tried = { release: 'next', stage: 'prepared', tries: [] } as const
  const { balancer } = computeReleaseSetSettings({ complete: 'old', tried, hasWorkers: true }, id =>
    id === 'old' ? old : next,
  )
  expect(balancer?.pools).toEqual({ web, admin, other: { domains: [] } })
})
