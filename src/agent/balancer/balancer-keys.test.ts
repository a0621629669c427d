import { writeFileSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { preview } from '../../../test/support/preview.ts'
import { BUILT_IN_TEMPLATES, buildHaproxySpec } from '../../balancer/haproxy/index.ts'
import { loadTemplate } from '../../balancer/haproxy/load-template.ts'
import { silentLog } from '../../base/tools/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import { loadConfig } from '../../config/index.ts'
import { jsonSchema, type JsonSchema } from '../../../schema/document.ts'
import { ServerView } from '../../balancer/providers/gossip/servers.ts'
import { toBalancerConfig } from './balancer-config.ts'

const directory = mkdtempSync(join(tmpdir(), 'mbk-'))
afterAll(() => rmSync(directory, { recursive: true }))
const template = join(directory, 'own.hbs')
writeFileSync(
  template,
  'frontend x\n bind :80\n# {{data.region}}\n{{#each data.sites}}# {{host}}\n{{/each}}',
)

const TLS = { bind: ':444', certificates: '/a.pem' }

/** Settings that only the agent uses, so they don't affect HAProxy's configuration. */
const OWN = [
  'address',
  'failover.interface',
  'failover.router_id',
  'failover.interval',
  'failover.drain',
  'failover.hook',
  'failover.env.<name>',
  'failover.public_ips',
  'watch',
  'drift',
  'labels.hosts',
  'labels.pools',
  'old_workers.max',
  'pools.<name>.allow_servers',
  'pools.<name>.hold.requests',
  'pools.<name>.min_servers',
  'pools.<name>.outliers',
  'pools.<name>.scale.min',
  'pools.<name>.scale.max',
  'pools.<name>.scale.down_after',
  'pools.<name>.scale.concurrency',
  'pools.<name>.scale.command',
  'pools.<name>.scale.timeout',
]

/**
 * For each `balancer` setting, a non-default value (`set`) and any other settings that this value
 * requires (`beside`).
 */
const SAMPLES: Readonly<Record<string, { readonly set: unknown; readonly beside?: object }>> = {
  template: { set: 'named' },
  haproxy: { set: '/opt/haproxy' },
  config: { set: '/tmp/h.cfg' },
  stats: { set: '127.0.0.1:1999' },
  access_log: { set: false },
  max_connections: { set: 123 },
  'frontends.<name>.bind': { set: [':81', ':82 ssl crt /x.pem'] },
  'frontends.<name>.pool': { set: 'api' },
  'frontends.<name>.mode': {
    set: 'tcp',
    beside: { frontends: { http: { pool: 'raw' } }, pools: { raw: {} } },
  },
  'frontends.<name>.routes': { set: [{ host: 'example.org', path: '/api', pool: 'api' }] },
  'frontends.<name>.tls.bind': { set: ':443', beside: { frontends: { http: { tls: TLS } } } },
  'frontends.<name>.tls.certificates': {
    set: ['/a.pem', '/b'],
    beside: { frontends: { http: { tls: TLS } } },
  },
  'frontends.<name>.tls.hosts': { set: 'example.org', beside: { frontends: { http: { tls: TLS } } } },
  'frontends.<name>.tls.min_version': { set: 1.3, beside: { frontends: { http: { tls: TLS } } } },
  'frontends.<name>.redirect_to_https': { set: true, beside: { frontends: { http: { tls: TLS } } } },
  'frontends.<name>.accept_proxy': { set: true, beside: { trusted_proxies: '10.0.0.1' } },
  'pools.<name>.mode': { set: 'tcp' },
  'pools.<name>.port': { set: 4321 },
  'pools.<name>.balance': { set: 'roundrobin' },
  'pools.<name>.check.tcp': { set: true, beside: { pools: { web: { check: { http: '/' } } } } },
  'pools.<name>.check.http': { set: '/health' },
  'pools.<name>.check.host': {
    set: 'example.org',
    beside: { pools: { web: { check: { http: '/' } } } },
  },
  'pools.<name>.check.interval': { set: '7s' },
  'pools.<name>.check.expect': { set: '200-204', beside: { pools: { web: { check: { http: '/' } } } } },
  'pools.<name>.check.port': { set: 4322 },
  'pools.<name>.check.timeout': { set: '40s' },
  'pools.<name>.check.fall': { set: 7 },
  'pools.<name>.check.rise': { set: 7 },
  'pools.<name>.sticky': { set: 'cookie' },
  'pools.<name>.sticky.header': { set: 'X-User', beside: { pools: { web: { sticky: {} } } } },
  'pools.<name>.sticky.cookie': { set: 'MINE', beside: { pools: { web: { sticky: {} } } } },
  'pools.<name>.sticky.key': { set: 'secret', beside: { pools: { web: { sticky: {} } } } },
  'pools.<name>.timeouts.connect': { set: '777ms' },
  'pools.<name>.timeouts.server': { set: '77s' },
  'pools.<name>.timeouts.queue': { set: '7s' },
  'pools.<name>.max_connections': { set: 77 },
  'pools.<name>.reuse_unsafe': { set: true },
  'pools.<name>.slots': { set: 7 },
  'pools.<name>.send_proxy': { set: 'v2' },
  'pools.<name>.server_tls.verify': {
    set: 'none',
    beside: { pools: { web: { server_tls: { verify: 'required' } } } },
  },
  'pools.<name>.server_tls.ca': {
    set: '/ca.pem',
    beside: { pools: { web: { server_tls: { verify: 'required' } } } },
  },
  'pools.<name>.retries.attempts': { set: 2 },
  'pools.<name>.protocol': { set: 'h2' },
  'pools.<name>.domains': { set: ['http://shop.test'] },
  'pools.<name>.basic_auth.<name>': { set: 'horse' },
  'pools.<name>.ip_allow_list': { set: '10.0.0.0/8' },
  'pools.<name>.rate_limit.average': { set: 7 },
  'pools.<name>.rate_limit.period': {
    set: '7s',
    beside: { pools: { web: { rate_limit: { average: 7 } } } },
  },
  'pools.<name>.max_request_body': { set: '7MB' },
  'pools.<name>.client_limits': { set: false },
  'pools.<name>.hsts': { set: '7d' },
  'pools.<name>.compress': { set: true },
  'pools.<name>.redirect_from': {
    set: 'http://www.shop.test',
    beside: { pools: { web: { domains: 'http://shop.test' } } },
  },
  'pools.<name>.error_page': { set: '/sorry.html' },
  trusted_hops: { set: 2, beside: { trusted_proxies: '10.0.0.1' } },
  trusted_proxies: { set: ['10.0.0.0/8'] },
  'pools.<name>.retries.unsafe': { set: true },
  'pools.<name>.hold.time': { set: '0s' },
  'pools.<name>.slow_start': { set: '7s' },
  'old_workers.max_age': { set: '7m' },
  'extra.global': { set: 'log 127.0.0.1 local0' },
  'extra.defaults': { set: 'option httplog' },
  'extra.stats': { set: 'stats auth admin:password', beside: { stats: '127.0.0.1:1999' } },
  'extra.frontends.<name>': { set: 'http-request deny if { path /admin }' },
  'extra.pools.<name>': { set: 'server sorry 10.0.0.99:80 backup' },
  plain_pool: { set: 'api' },
  data: { set: { region: 'south', sites: [{ host: 'a.org' }] }, beside: { template } },
}

const BASE = {
  frontends: { http: { bind: ':80', pool: 'web' } },
  pools: { web: {}, api: {} },
  data: { region: 'north', sites: [] },
}

test("each setting of `balancer` changes HAProxy's configuration or command, or is refused", async () => {
  const schema = jsonSchema().properties?.['balancer'] as JsonSchema
  // Only providers use these settings.
  const keys = leaves('', schema).filter(key => !key.startsWith('pools.<name>.from.'))
  expect([...OWN, ...Object.keys(SAMPLES)].sort()).toEqual(keys.sort())
  const ineffective: string[] = []
  for (const [key, { set, beside = {} }] of Object.entries(SAMPLES)) {
    const without = merged(BASE, beside)
    const path = pathOf(key)
    const before = await outcome(without)
    expect(before).not.toMatch(/^refused/)
    if (before === (await outcome(withSet(without, path, set)))) ineffective.push(key)
  }
  expect(ineffective).toEqual([])
})

/** The settings of `SAMPLES` that have an effect with any template. */
const WITH_ANY_TEMPLATE = [
  'template',
  'haproxy',
  'config',
  'frontends.<name>.tls.hosts',
  'pools.<name>.mode',
  'pools.<name>.port',
  'pools.<name>.check.timeout',
  'plain_pool',
  'data',
]

test('every setting that a custom template ignores is reported or refused, and a copy of the built-in template ignores none', {
  tags: 'system',
}, async () => {
  const silent: string[] = []
  for (const own of [BUILT_IN_TEMPLATES.slots, FIXED]) {
    for (const [key, { set, beside = {} }] of Object.entries(SAMPLES)) {
      const path = pathOf(key)
      const unused = await unusedIn(withSet(merged(BASE, beside), path, set), own).catch(
        (refusal: Error) => {
          expect(refusal.message).toMatch(/would have no effect|cannot be used together/)
          return undefined
        },
      )
      if (unused === undefined) continue
      if (own !== FIXED) expect(unused).toEqual([])
      else if (!unused.includes(`balancer.${path.join('.')}`)) silent.push(key)
    }
  }
  expect(silent.sort()).toEqual(WITH_ANY_TEMPLATE.sort())
})

/**
 * Returns a template that doesn't read any settings.
 * @param lines additional lines for the template's backend
 */
function fixedWith(lines: string): string {
  return `frontend site\n bind :80\nbackend web\n ${lines}\n{{#each addresses}}\n server {{host}} {{ip}} check\n{{/each}}\n`
}
const FIXED = fixedWith('balance roundrobin')

const AGENTS_OWN = {
  allow_servers: '10.0.0.0/8',
  hold: { requests: 5 },
  min_servers: 2,
  outliers: false,
  scale: { min: 1, max: 3, concurrency: 2, command: 'true' },
  from: { cluster: true },
}

test.each<[string, object | null, string, string[]]>([
  ['a pool without settings', null, '', []],
  ['settings that the agent implements', AGENTS_OWN, '', []],
  ['an ignored setting', { sticky: 'cookie' }, '', ['sticky']],
  ['a setting used as a condition', { sticky: 'cookie' }, '{{#if pool.web.sticky}}cookie S{{/if}}', []],
  ['a setting used without a condition', { sticky: 'cookie' }, 'cookie {{pool.web.cookieName}}', []],
  [
    'a setting that is only used in part',
    { sticky: { cookie: 'A', key: 'b' } },
    'cookie {{pool.web.cookieName}}',
    ['sticky.key'],
  ],
  [
    "a use of another pool's setting",
    { sticky: 'cookie' },
    'cookie {{pool.api.cookieName}}',
    ['sticky'],
  ],
  ['an ignored default value', { balance: 'leastconn' }, 'balance roundrobin', ['balance']],
  ['a used default value', { balance: 'leastconn' }, 'balance {{pool.web.balance}}', []],
  [
    'a use on server lines only',
    { send_proxy: 'v1' },
    '{{#each pool.web.servers}}server a{{../pool.web.serverOptions}}{{/each}}',
    [],
  ],
  [
    "a use in another pool's loop",
    { slow_start: '5s' },
    '{{#each pool.api.servers}}# {{@root.pool.web.slowStartMs}}{{/each}}',
    [],
  ],
  [
    'domains that are used in routes',
    { domains: 'http://a.test' },
    '{{#each frontends}}{{#each routes}}# {{condition}}{{/each}}{{/each}}',
    [],
  ],
  [
    'a health check that HAProxy does not perform',
    { check: { http: '/up' } },
    'option httpchk GET /',
    ['check.http'],
  ],
  [
    'a health check that is hard-coded in the template',
    { check: { http: '/up' } },
    'option httpchk GET /up',
    [],
  ],
  [
    'a connection limit that the agent sets at run time',
    { max_connections: 5 },
    'timeout queue 5s',
    [],
  ],
])('unused settings are reported correctly for %s', async (_, web, lines, expected) => {
  const unused = await unusedIn({ watch: true, pools: { web, api: {} } }, fixedWith(lines))
  expect(unused).toEqual(expected.map(key => `balancer.pools.web.${key}`))
})

test("HAProxy's configuration contains the health check's host, the cookie and the timeouts that were configured", async () => {
  const web = {
    check: { http: '/up', host: 'a.org', interval: '100ms' },
    sticky: { cookie: 'MINE' },
    timeouts: { connect: '1s', server: '2s', queue: '3s' },
  }
  const text = await outcome({ ...BASE, max_connections: 99, pools: { web } })
  for (const line of [
    'http-check send meth GET uri /up ver HTTP/1.1 hdr Host a.org',
    'default-server inter 100ms fastinter 100ms downinter 100ms',
    'cookie MINE insert',
    'timeout connect 1000ms',
    'timeout server 2000ms',
    'timeout queue 3000ms',
    'maxconn 99\n',
  ])
    expect(text).toContain(line)
})

const MEMBER = {
  name: 'web-1',
  ip: '10.0.0.1',
  status: 'alive',
  tags: { role: 'backend' },
} as unknown as SerfMember

/**
 * Returns HAProxy's command line and the configuration that is rendered for a cluster with one backend
 * member. If the settings are refused, returns the reason instead.
 */
async function outcome(balancer: object): Promise<string> {
  try {
    const config = configWith(balancer)
    const settings = config.balancer
    if (settings === undefined) return 'no balancer'
    const own = toBalancerConfig(config, { settings: settings }, '10.0.0.9')
    const view = new ServerView(settings, '10.0.0.9', silentLog)
    const command = buildHaproxySpec(own, own.haproxy ?? 'haproxy').command.join(' ')
    return `${command}\n${await preview(
      own,
      view.listServers([MEMBER], () => 0),
    )}`
  } catch (refusal) {
    return `refused: ${(refusal as Error).message}`
  }
}

/**
 * Returns the settings that are reported as unused with the template `source`.
 * @throws TemplateError
 */
async function unusedIn(balancer: object, source: string): Promise<readonly string[]> {
  const config = configWith({ ...balancer, template })
  const settings = config.balancer as NonNullable<typeof config.balancer>
  const render = await loadTemplate(
    toBalancerConfig(config, { settings, template: source }, '10.0.0.9'),
  )
  return render.unusedSettings ?? []
}

function configWith(balancer: object) {
  const file = join(directory, 'muster.yaml') // Valid JSON is also valid YAML.
  writeFileSync(file, JSON.stringify({ cluster: { bind: '10.0.0.9:7946' }, balancer }))
  return loadConfig({ files: [{ kind: 'file', path: file }] })
}

function leaves(path: string, schema: JsonSchema): string[] {
  const found: string[] = []
  for (const form of [schema, ...(schema.anyOf ?? [])]) {
    for (const [key, inner] of Object.entries(form.properties ?? {}))
      found.push(...leaves(path === '' ? key : `${path}.${key}`, inner))
    if (typeof form.additionalProperties === 'object' && path !== 'data')
      found.push(...leaves(`${path}.<name>`, form.additionalProperties))
    else if (form.properties === undefined && form.anyOf === undefined && form.type !== 'null')
      found.push(path)
  }
  return [...new Set(found)]
}

function pathOf(key: string): string[] {
  return key.split('.').map((part, at, all) => (part === '<name>' ? nameIn(all[at - 1]) : part))
}

function nameIn(map: string | undefined): string {
  return map === 'frontends' ? 'http' : 'web'
}

function withSet(base: object, path: readonly string[], value: unknown): object {
  const [key = '', ...rest] = path
  const inner = (base as Record<string, unknown>)[key]
  const below = typeof inner === 'object' && inner !== null ? inner : {}
  return { ...base, [key]: rest.length === 0 ? value : withSet(below, rest, value) }
}

function merged(a: object, b: object): object {
  return Object.entries(b).reduce(
    (all, [key, value]) =>
      typeof value === 'object' && value !== null
        ? withSet(
            all,
            [key],
            merged(((all as Record<string, unknown>)[key] ?? {}) as object, value as object),
          )
        : withSet(all, [key], value),
    a,
  )
}
