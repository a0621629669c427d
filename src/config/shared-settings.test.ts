import { expect, test } from 'vitest'
import * as z from 'zod'
import { schemasAt } from './schema-walk.ts'
import { FileSchema } from './schema.ts'
import { differingSettings, leftOutOf, readSharedSettings, ruleFor } from './shared-settings.ts'

function read(balancer: object, others: object = {}, template?: string) {
  const settings = readSharedSettings({ sections: { balancer, ...others }, template })
  if (settings === undefined) throw new Error(`invalid: ${JSON.stringify(balancer)}`)
  return settings
}

const leftOut = (balancer: object, others?: object) =>
  leftOutOf(read(balancer, others)).map(({ path, why }) => `${path} ${why}`)

test('each setting of a balancer has a row that says whether it is copied', () => {
  const withoutRow = (path: string[]): string[] => {
    if (ruleFor(path.join('.')) !== undefined) return []
    const keys = schemasAt(FileSchema, path).flatMap(schema => {
      if (schema instanceof z.ZodObject) return Object.keys(schema.shape)
      return schema instanceof z.ZodRecord ? ['name'] : []
    })
    return keys.length === 0 ? [path.join('.')] : keys.flatMap(key => withoutRow([...path, key]))
  }
  expect(['balancer', 'acme', 'dashboard'].flatMap(name => withoutRow([name]))).toEqual([])
})

test('commands, files and values of one host are not copied', () => {
  const tls = { certificates: '/etc/site.pem', hosts: 'example.org' }
  const balancer = {
    address: '10.0.0.50',
    failover: { hook: 'id', interface: 'eth1', drain: '5m' },
    haproxy: '/tmp/program',
    template: '/etc/muster/own.hbs',
    config: '/etc/cron.d/job',
    access_log: '/root/.profile',
    stats: '10.0.0.1:1936',
    frontends: { http: { bind: '10.0.0.1:80', pool: 'web', tls } },
    pools: { web: { error_page: '/etc/shadow', scale: { min: 1, max: 1, command: 'id' } } },
  }
  expect(leftOut(balancer, { acme: { dns_hook: 'id', email: 'a@b' }, notify: 'id' })).toEqual([
    'balancer.failover.hook command',
    'balancer.failover.interface host',
    'balancer.haproxy command',
    'balancer.template code',
    'balancer.config host',
    'balancer.access_log host',
    'balancer.stats host',
    'balancer.frontends.http.bind host',
    'balancer.frontends.http.tls.certificates file',
    'balancer.pools.web.error_page file',
    'balancer.pools.web.scale command',
    'acme.dns_hook command',
    'notify command',
  ])
})

test.each(['/etc/cron.d/x:80', 'unix@/etc/x:80', ':80 ssl crt /etc/x.pem', '[2001:db8::1]:80'])(
  'the bind %s is not copied',
  bind => {
    expect(leftOut({ frontends: { http: { bind: [':81', bind], pool: 'web' } } })).toHaveLength(1)
  },
)

test.each([
  'lua-load /tmp/x.lua',
  '"lua"-load /tmp/x.lua',
  'timeout client 1s\nexternal-check command /bin/id',
  'option ext"ernal"-check',
  'option \\x65xternal-check',
  'stats socket /etc/cron.d/x',
  'http-request return status 200 content-type text/plain file /etc/shadow',
  'http-request deny errorfile /etc/shadow',
  'http-request deny if { src -f /etc/shadow }',
  'http-response set-header x %[str(root),map_beg(/etc/shadow)]',
  'http-response set-header x %[env(KEY)]',
  'http-response set-header x "$KEY"',
])('the line %j for HAProxy is not copied', line => {
  expect(leftOut({ extra: { global: line } })).toEqual(['balancer.extra.global code'])
})

test('lines that only set headers, deny requests or set limits are copied', () => {
  const lines = [
    '# only from the office',
    'http-request deny if { path_beg /profile } !{ src 10.0.0.0/8 }',
    'http-response set-header Strict-Transport-Security "max-age=600"',
    'http-request redirect prefix https://example.org if { hdr(host) -i www.example.org }',
    'timeout client 1m',
  ]
  expect(leftOut({ extra: { frontends: { http: lines } } })).toEqual([])
})

test('an expression for balancing is not copied, because it can read the variables of the agent', () => {
  expect(leftOut({ pools: { web: { balance: 'hash env(TOKEN)' } } })).toHaveLength(1)
  expect(leftOut({ pools: { web: { balance: 'hdr(host)' } } })).toEqual([])
})

test('an answer with an unknown setting is refused, and other sections are ignored', () => {
  expect(readSharedSettings({ sections: { balancer: { run: 'id' } } })).toBeUndefined()
  expect(readSharedSettings({ error: 'not a balancer' })).toBeUndefined()
  expect(read({}, { services: { web: { command: 'id' } } }).written).not.toHaveProperty('services')
})

test('balancers do not differ by a written default, by order, or by what belongs to one host', () => {
  const on = (ip: string) => ({
    stats: `${ip}:1936`,
    frontends: { http: { bind: `${ip}:80`, pool: 'web' } },
  })
  const first = {
    ...on('10.0.0.1'),
    address: ['10.0.0.50', '10.0.0.51'],
    failover: { interface: 'eth1' },
  }
  const second = { ...on('10.0.0.4'), address: ['10.0.0.51', '10.0.0.50'], failover: { drain: '1m' } }
  expect(differingSettings(read(first, { notify: 'mail' }), read(second))).toEqual([])
})

test('the settings in which two balancers differ are named', () => {
  const template = '/etc/muster/own.hbs'
  const first = { template, address: '10.0.0.50', pools: { web: { check: { http: '/' } }, api: {} } }
  const second = { template, failover: { interval: '1s', hook: 'true' } }
  expect(differingSettings(read(first, {}, 'a'), read(second, {}, 'b')).sort()).toEqual([
    'balancer.address',
    'balancer.failover.hook',
    'balancer.failover.interval',
    'balancer.pools.api',
    'balancer.pools.web.check.http',
    'balancer.template',
  ])
})
