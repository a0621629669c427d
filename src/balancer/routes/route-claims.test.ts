/** Tests which routes a load balancer accepts from labels, and where requests are sent as a result. */
import { expect, test } from 'vitest'
import { silentLog } from '../../base/tools/index.ts'
import { balancer } from '../haproxy/config/schema.ts'
import { NO_SITE_POOL, type WantedServer } from '../pool/index.ts'
import { admitClaims, isAdmitted } from './admission.ts'
import { parseContainerLabels } from './labels/read-container.ts'
import { buildRouteGroups } from './labels/route-groups.ts'
import { RouteClaims, SavedRoutes } from './route-claims.ts'
import { routeSentence } from './sentences.ts'

type Containers = Record<string, Record<string, string>>

const host = (name: string, path?: string) => ({
  'muster.host': name,
  ...(path && { 'muster.path': path }),
})
const traefik = (service: string, rule: string, more = {}) => ({
  'traefik.enable': 'true',
  [`traefik.http.routers.${service}.rule`]: rule,
  [`traefik.http.services.${service}.loadbalancer.server.port`]: '80',
  ...more,
})

/**
 * Simulates the load balancer `lb` with the given settings. Its saved routes are kept in memory instead
 * of a file.
 */
function balancerWith(given: object) {
  const own = balancer.parse(given)
  let saved: unknown
  const file = {
    read: async () => SavedRoutes.optional().parse(saved),
    write: async (value: unknown) => void (saved = value),
  }
  let routes = new RouteClaims(file, silentLog)
  const admission = () => {
    const { claims, formerHosts, usedPools } = routes
    const facts = { self: 'lb', dashboardHost: 'ops.own.org', refusedByHaproxy: new Map() }
    const found = admitClaims(own, { ...facts, claims, formerHosts, usedPools })
    routes.rememberDomains(found.hosts)
    return found
  }
  return {
    tell: (member: string, told: unknown) => routes.setMemberRoutes(member, told),
    run(member: string, containers: Containers) {
      const readings = Object.entries(containers).map(([name, labels]) => {
        return { name, reading: parseContainerLabels({ name, labels, env: {}, ports: [80] }) }
      })
      routes.setMemberRoutes(member, buildRouteGroups(readings))
      admission()
    },
    async restart() {
      routes = new RouteClaims(file, silentLog)
      await routes.load()
    },
    /**
     * Returns the container that gets a request. If there is none, returns the pool, or `nobody` if no
     * site gets the request.
     */
    targetOf(name: string, path = '/') {
      const { settings, admitted } = admission()
      const [frontend] = Object.values(settings.frontends)
      const route = frontend?.routes.find(
        candidate =>
          candidate.host.some(
            pattern => pattern === name || (pattern[0] === '*' && name.endsWith(pattern.slice(1))),
          ) && `${path}/`.startsWith(`${candidate.path ?? ''}/`),
      )
      const pool = route?.pool ?? frontend?.pool
      const containers = admitted.filter(claim => claim.pool === pool).map(({ container }) => container)
      return containers.join() || (pool === NO_SITE_POOL ? 'nobody' : `pool ${pool}`)
    },
    refusals: () => admission().refusals.map(routeSentence),
    takes: (server: Partial<WantedServer>) => isAdmitted(server as WantedServer, own, admission()),
    settings: () => admission().settings,
  }
}

const OWN = {
  frontends: {
    www: {
      tls: { hosts: ['own.org', 'www.own.org'] },
      pool: 'web',
      routes: [{ host: 'api.org', path: '/v1', pool: 'api' }],
    },
    db: { bind: ':5432', pool: 'pg', mode: 'tcp' },
  },
}

test("by default, only containers on the load balancer's own host can claim domains", () => {
  const lb = balancerWith(OWN)
  lb.run('lb', { here: host('here.org') })
  lb.run('web-1', { there: host('there.org') })
  expect([lb.targetOf('here.org'), lb.targetOf('there.org')]).toEqual(['here', 'pool web'])
  expect(lb.refusals()).toEqual([
    expect.stringMatching(/^container there on web-1 .* add "there.org" to balancer.labels.hosts/),
  ])
  expect(lb.settings().frontends['db']?.routes).toEqual([])
})

test("labels cannot claim the domains in the load balancer's own settings, not even with a wildcard", () => {
  const lb = balancerWith({ ...OWN, labels: { hosts: '*' } })
  const closed = ['own.org', 'www.own.org', 'api.org', 'ops.own.org']
  lb.run('web-1', {
    all: host('*.own.org'),
    thief: host(closed.join()),
    part: host('own.org', '/login'),
  })
  expect(closed.map(name => lb.targetOf(name, '/login'))).toEqual(closed.map(() => 'pool web'))
  expect(lb.targetOf('other.own.org')).toBe('all')
  expect(lb.refusals()).toHaveLength(5)
})

test('labels can claim a configured domain that labels.hosts lists exactly, and that domain then never reaches the default pool', () => {
  const lb = balancerWith({ ...OWN, labels: { hosts: ['own.org', '*.own.org'] } })
  expect(['own.org', 'a.own.org', 'www.own.org'].map(name => lb.targetOf(name))).toEqual([
    'nobody',
    'nobody',
    'pool web',
  ])
  lb.run('web-1', { shop: host('own.org'), www: host('www.own.org') })
  lb.run('lb', { unlisted: host('here.org') })
  expect(['own.org', 'www.own.org', 'here.org'].map(name => lb.targetOf(name))).toEqual([
    'shop',
    'pool web',
    'pool web',
  ])
})

test('the first claim keeps a domain, even after a restart and when only a replica of the container is left', async () => {
  const lb = balancerWith({ labels: { hosts: '*.org' } })
  const shop = traefik('shop', 'Host(`a.org`)')
  lb.run('web-2', { first: shop })
  lb.run('web-1', {
    second: traefik('other', 'Host(`a.org`)', { 'traefik.http.routers.other.priority': '9999' }),
    part: host('a.org', '/login'),
    all: traefik('all', 'HostRegexp(`{any:.+}.org`)', { 'traefik.http.routers.all.priority': '9999' }),
  })
  await lb.restart()
  expect([lb.targetOf('a.org'), lb.targetOf('a.org', '/login')]).toEqual(['first', 'first'])
  expect(lb.refusals()[0]).toMatch(/^container second on web-1 .* container first on web-2 claimed/)
  lb.run('web-3', { replica: shop })
  lb.run('web-2', {})
  expect(lb.targetOf('a.org')).toBe('replica')
  lb.run('web-3', {})
  expect(lb.targetOf('a.org')).toBe('second')
})

test('a later container on another host cannot claim a subdomain of a wildcard, and one host cannot use up all routes', () => {
  const lb = balancerWith({ labels: { hosts: '*.org' } })
  lb.run('web-1', { saas: host('*.saas.org') })
  lb.run('web-2', { thief: host('acme.saas.org', '/login') })
  expect([lb.targetOf('acme.saas.org'), lb.targetOf('acme.saas.org', '/login')]).toEqual([
    'saas',
    'saas',
  ])
  lb.run(
    'web-2',
    Object.fromEntries(Array.from({ length: 500 }, (_, at) => [`c${at}`, host(`n${at}.org`)])),
  )
  lb.run('web-3', { late: host('late.org') })
  expect(lb.targetOf('late.org')).toBe('late')
})

test('containers share a pool only if their rules are the same', () => {
  const lb = balancerWith({})
  lb.run('lb', {
    red: traefik('app', 'Host(`red.org`)'),
    blue: traefik('app', 'Host(`blue.org`)'),
    first: { ...host('one.org'), 'muster.pool': 'app' },
    second: { ...host('two.org'), 'muster.pool': 'app' },
    ab: host('a.org, b.org'),
    ac: host('a.org, c.org'),
    api: host('a.org', '/api'),
  })
  const targets = ['red', 'blue', 'one', 'two', 'a', 'b', 'c'].map(name => lb.targetOf(`${name}.org`))
  expect(targets).toEqual(['red', 'blue', 'first', 'second', 'ab', 'ab', 'ac'])
  expect(lb.targetOf('a.org', '/api/x')).toBe('api')
})

test('requests for a site that was removed or refused never reach another site', async () => {
  const lb = balancerWith({})
  const locked = traefik('admin', 'Host(`admin.a.org`)', {
    'traefik.http.routers.admin.middlewares': 'password@file',
  })
  lb.run('lb', { gone: host('gone.org') })
  lb.run('lb', { locked, all: host('*.a.org'), api: host('b.org', '/api') })
  await lb.restart()
  expect(['gone.org', 'admin.a.org', 'b.org'].map(name => lb.targetOf(name))).toEqual([
    'nobody',
    'nobody',
    'nobody',
  ])
})

test("a pool accepts a container only if labels.pools lists the pool or the member's claim was accepted", () => {
  const lb = balancerWith({ ...OWN, labels: { pools: 'api' } })
  lb.run('lb', { here: host('a.org') })
  lb.run('web-1', { there: host('a.org') })
  const takes = (pool: string, member: string, isLabeled = true) =>
    lb.takes({ pool, host: member, isLabeled })
  expect([takes('api', 'web-1'), takes('web', 'web-1', false), takes('site_a_org', 'lb')]).toEqual([
    true,
    true,
    true,
  ])
  expect([
    takes('web', 'lb'),
    takes('site_a_org', 'web-1', false),
    takes(NO_SITE_POOL, 'web-1', false),
  ]).toEqual([false, false, false])
})

test.each([
  { pool: 'muster-dashboard' },
  { pool: 'web' },
  { settings: { balance: 'hash nosuchfetch' } },
  { settings: { slots: 10_000 } },
  { settings: { server_tls: { verify: 'required', ca: '/etc/shadow' } } },
  { routes: [{ host: 'z.org', path: '/#' }] },
])('a site with %j is skipped and reported, and the other sites still work', wrong => {
  const lb = balancerWith({ labels: { hosts: '*' } })
  const site = { container: 'bad', pool: 'site_z', routes: [{ host: 'z.org' }], settings: {} }
  lb.tell('web-1', [
    { ...site, ...wrong },
    { ...site, container: 'good', pool: 'site_a', routes: [{ host: 'a.org' }] },
  ])
  expect(Object.keys(lb.settings().pools)).toEqual(['web', 'site_a', NO_SITE_POOL])
  expect(lb.refusals()).toEqual([expect.stringMatching(/^container bad on web-1 gets no requests/)])
})

test('invalid routes from another agent are ignored', () => {
  const lb = balancerWith({ labels: { hosts: '*' } })
  lb.run('web-1', { shop: host('a.org') })
  for (const wrong of [null, {}, [null], [{ container: 'x', routes: [{ host: 'a\n' }], settings: {} }]])
    lb.tell('web-1', wrong)
  expect(lb.targetOf('a.org')).toBe('shop')
})

test("a refused path stays blocked even among many other refused routes, but does not block another host's site", () => {
  const own = balancer.parse({ labels: { hosts: ['*.ex.org'] } })
  const claim = (member: string, routes: { host: string; path?: string }[], pool?: string) => ({
    member,
    container: 'c',
    routes,
    settings: {},
    ...(pool && { pool }),
  })
  const pathsOf = (...claims: ReturnType<typeof claim>[]) => {
    const facts = {
      self: 'lb',
      dashboardHost: undefined,
      formerHosts: [],
      usedPools: [],
      refusedByHaproxy: new Map(),
    }
    const routes = Object.values(admitClaims(own, { ...facts, claims }).settings.frontends).flatMap(
      frontend => frontend.routes,
    )
    return routes.flatMap(({ path }) => path ?? [])
  }
  const shop = claim('a', [{ host: 'shop.ex.org' }], 'site_shop')
  const admin = [{ host: 'shop.ex.org', path: '/admin*' }]
  const many = Array.from({ length: 500 }, (_, index) => ({ host: `n${index}.ex.org` }))
  expect(pathsOf(claim('b', many), shop, claim('a', admin))).toEqual(['/admin*'])
  expect(pathsOf(claim('b', admin), shop)).toEqual([])
})

test('labels cannot divert requests from a pool with allow_servers', () => {
  const routes = [{ host: 'api.org', pool: 'shop' }]
  const lb = balancerWith({
    frontends: { http: { bind: ':80', pool: 'shop', routes } },
    pools: { shop: { allow_servers: '10.0.1.0/24' } },
    labels: { hosts: ['*', 'blog.org', 'api.org'] },
  })
  lb.run('blog', {
    blog: host('blog.org'),
    login: host('shop.org', '/login'),
    wildcard: host('*.org'),
    api: host('api.org', '/login'),
  })
  lb.run('lb', { local: host('www.shop.org') })

  expect(lb.targetOf('blog.org')).toBe('blog')
  for (const name of ['shop.org', 'www.shop.org', 'api.org'])
    expect(lb.targetOf(name, '/login')).toBe('pool shop')
})
