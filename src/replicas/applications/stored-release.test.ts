import { expect, test } from 'vitest'
import { buildHostRelease, createReleaseOrigin, readApplication } from '../../application/index.ts'
import { type Field, toFields, toSettings } from './release-fields.ts'
import { parseStoredRelease, toStoredRelease } from './stored-release.ts'

const FILE = `
name: shop
hosts: lb
services:
  web: { command: ./web, data: [db], domains: shop.example.org, env: { ready: yes }, before: [{ command: ./a }] }
  db: { image: postgres:17, port: 5432, volumes: ['data:/var/lib/postgresql/data'] }
balancer: { pools: { web: { client_limits: false, sticky: { cookie: s } } } }
log: { ship: { syslog: udp://10.0.0.9 } }`

function buildRelease() {
  const application = readApplication([{ path: 'muster.yaml', text: FILE }], {})
  const host = { destination: 'lb', ip: '10.0.0.1', stateDir: '/state', isBalancer: true }
  const release = buildHostRelease(application, host, [host], part => `${part}.${'0'.repeat(32)}`)
  return JSON.parse(
    JSON.stringify({ ...release, origin: createReleaseOrigin(application, 'salt', 'code') }),
  )
}

test('a release is read back as it was stored', () => {
  const release = buildRelease()
  expect(parseStoredRelease(JSON.parse(JSON.stringify(toStoredRelease(release))))).toEqual(release)
})

test('a release with an unknown field is unreadable, instead of running without that setting', () => {
  const stored = toStoredRelease(buildRelease())
  stored.sections['balancer'] = { pools: { shop_web: { password: 'secret' } } }
  expect(() => parseStoredRelease(stored)).toThrow('no field for balancer.pools.shop_web.password')
})

test('a renamed setting is read from the field that an earlier version wrote, and is stored there too', () => {
  const pool: Field = { fields: { slots: {}, slow_start: { setting: 'warm_up' } } }
  const renamed: Field = { fields: { pools: { each: pool } } }
  const stored = { pools: { slow_start: { slow_start: '5s', slots: 8 } } }
  const settings = toSettings(stored, renamed)
  expect(settings).toEqual({ pools: { slow_start: { warm_up: '5s', slots: 8 } } })
  // A service's digest is computed from this text.
  expect(JSON.stringify(toFields(settings, renamed))).toBe(JSON.stringify(stored))
})
