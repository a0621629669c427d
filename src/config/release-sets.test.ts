import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { fakeWorld } from '../../test/support/fake-world.ts'
import { toStoredRelease } from '../replicas/applications/index.ts'
import { applicationPaths } from '../replicas/applications/schema.ts'
import { readApplication, buildHostRelease } from '../application/index.ts'
import { loadConfig } from './load.ts'

const ID = 'a'.repeat(12)
const SHOP = '{ pools: { web: { domains: shop.example.org } } }'

/**
 * Loads the configuration of a load balancer that serves the given applications, each of which has a
 * pool named `web`.
 * @param balancers the `balancer` section of each application's `muster.yaml`, by application name
 */
function load(balancers: Readonly<Record<string, string>>) {
  const stateDir = mkdtempSync(join(tmpdir(), 'releaseSets-'))
  onTestFinished(() => rmSync(stateDir, { recursive: true }))
  const host = { destination: 'lb', ip: '10.0.0.1', stateDir, isBalancer: true }
  const releaseSets = Object.entries(balancers).map(([name, balancer]) => {
    const text = `{ name: ${name}, hosts: lb, services: { web: { image: a, port: 80, pool: web } }, balancer: ${balancer} }`
    const release = buildHostRelease(
      readApplication([{ path: 'muster.yaml', text }], {}),
      host,
      [host],
      part => part,
    )
    mkdirSync(applicationPaths(stateDir, name).releases, { recursive: true })
    writeFileSync(
      applicationPaths(stateDir, name).release(ID),
      JSON.stringify(toStoredRelease(release)),
    )
    return [name, { complete: ID, hasWorkers: true }]
  })
  const own = `{ state_dir: ${stateDir}, balancer: { frontends: { http: { bind: ":80" } }, pools: {} } }`
  const files = [{ kind: 'file', path: '/muster.yaml' }] as const
  return loadConfig(
    { files, releaseSets: Object.fromEntries(releaseSets) },
    fakeWorld({ '/muster.yaml': own }),
  )
}

function routed(route: string): string {
  return `{ frontends: { http: { routes: [{ ${route}, pool: web }] } } }`
}

test.for([
  routed('host: Shop.example.org, path: /login'),
  routed('host: [blog.example.org, "*.example.org"]'),
  routed('path: /login'),
  '{ frontends: { http: { tls: { hosts: shop.example.org } } } }',
  '{ pools: { web: { domains: "http://shop.example.org" } } }',
  '{ pools: { web: { domains: blog.example.org, redirect_from: shop.example.org } } }',
])("an application cannot claim another application's domain with %s", balancer => {
  for (const name of ['blog', 'wiki'])
    expect(() => load({ shop: SHOP, [name]: balancer })).toThrow(
      'two applications claim shop.example.org',
    )
})

test('a route without a host cannot take a path away from the application that serves all other domains', () => {
  for (const shop of ['{ pools: { web: { domains: "*" } } }', '{ frontends: { http: { pool: web } } }'])
    expect(() => load({ shop, blog: routed('path: /login') })).toThrow('claim all other domains')
})

test.for([
  routed('host: blog.example.org, path: /login'),
  '{ pools: { web: { domains: ["*", "http://*.example.org"] } } }',
  '{ frontends: { http: { pool: web } } }',
  '{ frontends: { admin: { bind: ":8080", pool: web } } }',
])('an application keeps its domain when another application uses %s', blog => {
  const { routes = [] } = load({ shop: SHOP, blog }).balancer?.frontends['http'] ?? {}
  expect(routes).toContainEqual({ host: ['shop.example.org'], path: null, pool: 'shop_web' })
})

test.for(['{ plain_pool: shop_web }', '{ labels: { pools: [shop_web] } }'])(
  "an application cannot refer to another application's pool in %s",
  blog => expect(() => load({ shop: SHOP, blog })).toThrow('there is no pool "blog_shop_web"'),
)
