import { expect, test } from 'vitest'
import { describeSinglePointsOfFailure } from '../../replicas/applications/index.ts'
import { readApplication, buildHostRelease, withSecrets } from '../index.ts'
import { recreateApplication, restrictOriginToHost, createReleaseOrigin } from '../release/origin.ts'
import type { PlacedHost } from '../release/release.ts'
import { chooseHostPorts, withAddresses } from './addresses.ts'

const A = { destination: 'a', ip: '10.0.0.1', stateDir: '/s', isBalancer: true, isNamed: true }
const B = { ...A, destination: 'b', ip: '10.0.0.2', isBalancer: false, isNamed: false }
const DB = { image: 'postgres', hosts: 'b', port: 5432, volumes: ['data:/data'] }
const WEB = {
  command: 'x',
  domains: 'shop.example.org',
  env: { URL: 'pg://${DB_SERVICE_HOST}:${DB_SERVICE_PORT}' },
}

function specOf(services: object, more: object = {}) {
  const text = JSON.stringify({ name: 'shop', hosts: ['a', 'b'], services, ...more })
  return withSecrets(readApplication([{ path: 'muster.yaml', text }], {}), { TOKEN: 'hunter2' }, String)
}

function releaseOn(host: PlacedHost, services: object, more: object = {}) {
  const { application } = specOf(services, more)
  const origin = restrictOriginToHost(createReleaseOrigin(application, 'salt', 'code'), host)
  const placed = withAddresses(
    recreateApplication(origin, application),
    { db: 30_123 },
    name => (name === 'a' ? A : B).ip,
  )
  return { ...buildHostRelease(placed, host, [A, B], part => part), origin }
}

test("a service gets its database's address and port, and neither is a secret", () => {
  expect(releaseOn(A, { web: WEB, db: DB }).settings.services['shop_web']?.['env']).toMatchObject({
    URL: 'pg://10.0.0.2:30123',
    DB_SERVICE_HOST: '10.0.0.2',
    DB_SERVICE_PORT: '30123',
  })
  const db = releaseOn(B, { web: WEB, db: DB }).settings.services['shop_db']
  expect(db).toMatchObject({ ports: ['30123:5432'], networks: ['shop_default'] })
  expect([db?.['env'], specOf({ web: WEB, db: DB }).application.secrets]).toEqual([{}, []])
  expect(() => specOf({ web: WEB, db: { ...DB, port: undefined } })).toThrow('db has no address')
})

test('a database keeps its host port, and a new database avoids the ports of other applications', () => {
  const { application } = specOf({ db: DB })
  const { db: first = 0 } = chooseHostPorts(application, {}, [])
  expect(chooseHostPorts(application, {}, [first])).toEqual({ db: first + 1 })
  expect(chooseHostPorts(application, { db: 30_001 }, [])).toEqual({ db: 30_001 })
  expect(chooseHostPorts(specOf({ db: { ...DB, ports: ['5433:5432'] } }).application, {}, [])).toEqual(
    {},
  )
})

test("a host that is not a load balancer gets none of the load balancer's settings or secrets", () => {
  const services = {
    web: { command: 'x', domains: 'shop.example.org', hsts: '1d' },
    admin: { command: 'x', domains: 'admin.example.org', basic_auth: { ada: '${TOKEN}' } },
  }
  const more = {
    notify: 'true',
    balancer: { failover: { hook: 'deploy/dns.sh', env: { KEY: '${TOKEN}' } } },
  }
  expect(releaseOn(A, services, more).settings.balancer?.['failover']).toMatchObject({
    hook: '/s/apps/shop/trees/balancer-secrets/files/deploy/dns.sh',
    env: { KEY: 'hunter2' },
  })
  const plain = releaseOn(B, services, more)
  expect(JSON.stringify(plain)).not.toMatch(/hunter2|dns\.sh/)
  expect([plain.origin.sections, plain.settings.balancer]).toEqual([{ notify: 'true' }, undefined])
})

test('each single point of failure is described in one line', () => {
  const release = releaseOn(A, { web: { ...WEB, domains: ['shop.example.org'] }, db: DB })
  const volumes = [{ name: 'data', host: 'b', generation: 1, users: [{ service: 'db', paths: [] }] }]
  const linesOf = (balancers: string[], hasFailover: boolean) =>
    describeSinglePointsOfFailure(
      new Map([['shop', { ...release, balancers, volumes }]]),
      hasFailover,
      {
        volumes: [{ application: 'shop', name: 'data', host: 'b', copyMs: 1 }],
        nowMs: 400_000,
      },
    )
  const data =
    'if b dies, db of shop is down until you restore a backup, which would currently lose the last 7 minutes of writes'
  expect(linesOf([A.ip], true)).toEqual([
    'if a dies, shop.example.org is down, because no other host is a load balancer',
    data,
  ])
  expect(linesOf([A.ip, B.ip], false)[0]).toMatch(
    /^if the load balancer that DNS points to dies, shop.example.org is down until you change DNS/,
  )
  expect(linesOf([A.ip, B.ip], true)).toEqual([data])
})

test('a volume without a confirmed backup is reported as unconfirmed, rather than as having no backup (V29)', () => {
  const release = releaseOn(A, { db: DB })
  const volumes = [{ name: 'data', host: 'b', generation: 2, users: [{ service: 'db', paths: [] }] }]
  const releases = new Map([['shop', { ...release, volumes }]])
  expect(describeSinglePointsOfFailure(releases, true, { volumes: [], nowMs: 0 })).toEqual([
    'if b dies, db of shop is down, and no other host has confirmed a backup of its current data yet',
  ])
})
