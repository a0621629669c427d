/**
 * Tests labels and environment variables as users of Muster, Traefik, nginx-proxy and Caddy write them.
 */
import { expect, test } from 'vitest'
import { parseContainerLabels } from './read-container.ts'
import type { ContainerFacts } from './parsed-labels.ts'

interface Case {
  readonly labels?: Record<string, string>
  readonly env?: Record<string, string>
  readonly image?: ContainerFacts['image']
  readonly isOnHostNetwork?: boolean
  /** Defaults to true. */
  readonly isExposedByDefault?: boolean
  /** Defaults to port 80 only. */
  readonly ports?: readonly number[]
  /**
   * The expected routes as `host/path > pool:port*weight`, in any order. `> nobody` means that the
   * route has no server, and that no other site may get its requests.
   */
  readonly routes: readonly string[]
  /** The labels for which a warning is expected. */
  readonly named?: readonly string[]
  /** The expected settings of the first pool. */
  readonly settings?: object
}

const router = 'traefik.http.routers.shop'
const service = 'traefik.http.services.shop.loadbalancer'
const rule = { [`${router}.rule`]: 'Host(`shop.example.org`)' }
const FROM_IMAGE = { labels: { 'muster.pool': 'web', ...rule }, env: { VIRTUAL_HOST: 'a.org' } }

const cases: Readonly<Record<string, Case>> = {
  // Muster
  'a pool that is defined in muster.yaml': { labels: { 'muster.pool': 'web' }, routes: ['> web:80*1'] },
  'a host, port and weight': {
    labels: { 'muster.host': 'Shop.example.org', 'muster.port': '3000', 'muster.weight': '5' },
    routes: ['shop.example.org > site_shop_example_org:3000*5'],
  },
  'several domains and a path get their own pool': {
    labels: { 'muster.pool': 'api', 'muster.host': 'a.org, *.a.org', 'muster.path': '/api' },
    routes: ['a.org/api > site_a__*:80*1', '*.a.org/api > site_a__*:80*1'],
    named: ['muster.pool'],
  },
  'a misspelled label': {
    labels: { 'muster.pool': 'web', 'muster.prot': '3000' },
    routes: ['> web:80*1'],
    named: ['muster.prot'],
  },
  'an invalid port': { labels: { 'muster.port': '80a' }, routes: [], named: ['muster.port'] },
  'a domain that contains a newline': {
    labels: { 'muster.host': 'a.org\n  server evil 1.2.3.4:80' },
    routes: [
      'a.org > site_1__*:80*1',
      'server > site_1__*:80*1',
      'evil > site_1__*:80*1',
      '1.2.3.4 > nobody',
    ],
    named: ['muster.host'],
  },
  'an agent in a container, which announces itself': { labels: { 'muster.agent': '/x' }, routes: [] },
  'an application without labels': { routes: [] },
  'a path without a domain': {
    labels: { 'muster.path': '/login' },
    routes: [],
    named: ['muster.path'],
  },
  "the pool of another container's site": {
    labels: { 'muster.pool': 'site_a_org' },
    routes: [],
    named: ['muster.pool'],
  },
  'a pool name that Muster reserves': {
    labels: { 'muster.pool': 'muster-dashboard' },
    routes: [],
    named: ['muster.pool'],
  },
  'a job of docker compose run, which has the labels of its service': {
    labels: { 'muster.host': 'a.org', 'com.docker.compose.oneoff': 'True' },
    routes: [],
    named: ['com.docker.compose.oneoff'],
  },

  // Labels and environment variables inherited from the image
  'labels and environment variables that are only set in the image': {
    ...FROM_IMAGE,
    image: FROM_IMAGE,
    routes: [],
    named: ['muster.pool', `${router}.rule`, 'VIRTUAL_HOST'],
  },
  'an image label that the container overrides': {
    labels: { 'muster.host': 'a.org' },
    image: { labels: { 'muster.host': 'b.org' }, env: {} },
    routes: ['a.org > site_a_org:80*1'],
  },
  "a middleware in the image's labels that protects the container's router": {
    labels: { ...rule, [`${router}.middlewares`]: 'password@file' },
    image: { labels: { [`${router}.middlewares`]: 'password@file' }, env: {} },
    routes: ['shop.example.org > nobody'],
    named: [`${router}.middlewares`],
  },
  "a rule in the image's labels that only looks like a middleware": {
    labels: { ...rule, 'traefik.http.routers.e.rule': 'Host(`b.org`) || Host(`x.middlewares=`)' },
    image: {
      labels: { 'traefik.http.routers.e.rule': 'Host(`b.org`) || Host(`x.middlewares=`)' },
      env: {},
    },
    routes: ['shop.example.org > site_shop__*:80*1'],
    named: ['traefik.http.routers.e.rule'],
  },

  // Containers on the host network
  "no port is guessed on the host's network": {
    labels: { 'muster.host': 'a.org' },
    isOnHostNetwork: true,
    routes: ['a.org > nobody'],
    named: ['muster.port'],
  },
  "Traefik: no port is guessed on the host's network": {
    labels: rule,
    isOnHostNetwork: true,
    routes: ['shop.example.org > nobody'],
    named: [`${service}.server.port`],
  },
  "nginx-proxy: no port is guessed on the host's network": {
    env: { VIRTUAL_HOST: 'a.org' },
    isOnHostNetwork: true,
    routes: ['a.org > nobody'],
    named: ['VIRTUAL_PORT'],
  },

  // Traefik
  'Traefik: only a rule': { labels: rule, routes: ['shop.example.org > site_shop__*:80*1'] },
  'Traefik: the lowest of several ports': {
    labels: rule,
    ports: [3000, 9090],
    routes: ['shop.example.org > site_shop__*:3000*1'],
  },
  'Traefik: another port': {
    labels: { ...rule, [`${service}.server.port`]: '8080' },
    routes: ['shop.example.org > site_shop__*:8080*1'],
  },
  'Traefik: uppercase names, and a service referenced by name': {
    labels: {
      'traefik.HTTP.Routers.R1.Rule': 'Host(`Shop.example.org`)',
      'traefik.http.routers.r1.service': 'Main',
      'traefik.http.services.main.loadBalancer.server.port': '81',
      'traefik.http.services.admin.loadbalancer.server.port': '82',
    },
    routes: ['shop.example.org > site_main__*:81*1'],
  },
  'Traefik: two services and two routers': {
    labels: {
      'traefik.http.routers.app.rule': 'Host(`app.example.org`)',
      'traefik.http.routers.app.service': 'app',
      'traefik.http.services.app.loadbalancer.server.port': '8000',
      'traefik.http.routers.admin.rule': 'Host(`admin.example.org`)',
      'traefik.http.routers.admin.service': 'admin',
      'traefik.http.services.admin.loadbalancer.server.port': '9000',
    },
    routes: ['admin.example.org > site_admin__*:9000*1', 'app.example.org > site_app__*:8000*1'],
  },
  'Traefik: a path': {
    labels: { [`${router}.rule`]: 'Host(`example.org`) && PathPrefix(`/api`)' },
    routes: ['example.org/api* > site_shop__*:80*1'],
  },
  'Traefik: several domains in version 2': {
    labels: { [`${router}.rule`]: 'Host(`a.org`, `b.org`)' },
    routes: ['a.org > site_shop__*:80*1', 'b.org > site_shop__*:80*1'],
  },
  'Traefik: "or" and parentheses in version 3': {
    labels: { [`${router}.rule`]: '(Host(`a.org`) || Host("b.org")) && PathPrefix(`/x`)' },
    routes: ['a.org/x* > site_shop__*:80*1', 'b.org/x* > site_shop__*:80*1'],
  },
  'Traefik: only a path': {
    labels: { [`${router}.rule`]: 'PathPrefix(`/whoami`)' },
    routes: [],
    named: [`${router}.rule`],
  },
  'Traefik: all subdomains in version 2': {
    labels: { [`${router}.rule`]: 'HostRegexp(`{any:.+}.example.org`)' },
    routes: ['*.example.org > site_shop__*:80*1'],
  },
  'Traefik: all subdomains in version 3': {
    labels: { [`${router}.rule`]: String.raw`HostRegexp(${'`'}^.+\.example\.org$${'`'})` },
    routes: ['*.example.org > site_shop__*:80*1'],
  },
  'Traefik: a priority': {
    labels: {
      'traefik.http.routers.all.rule': 'HostRegexp(`{any:.+}.example.org`)',
      'traefik.http.routers.all.priority': '1',
      ...rule,
    },
    routes: ['*.example.org > site_shop__*:80*1', 'shop.example.org > site_shop__*:80*1'],
  },
  'Traefik: if two services match the same requests, the higher priority wins': {
    labels: {
      ...rule,
      [`${router}.service`]: 'shop',
      [`${service}.server.port`]: '81',
      'traefik.http.routers.wait.rule': 'Host(`shop.example.org`)',
      'traefik.http.routers.wait.priority': '99',
      'traefik.http.routers.wait.service': 'wait',
      'traefik.http.services.wait.loadbalancer.server.port': '82',
    },
    routes: ['shop.example.org > site_wait__*:82*1'],
  },
  'Traefik: a container without traefik.enable stays private': {
    labels: rule,
    isExposedByDefault: false,
    routes: ['shop.example.org > nobody'],
    named: ['traefik.enable'],
  },
  "Traefik: traefik.enable applies to the container's own rule, even if it is set in the image": {
    labels: { ...rule, 'traefik.enable': 'true' },
    image: { labels: { 'traefik.enable': 'true' }, env: {} },
    isExposedByDefault: false,
    routes: ['shop.example.org > site_shop__*:80*1'],
  },
  'Traefik: enabled without a rule, from a Compose file': {
    labels: {
      'traefik.enable': 'true',
      'com.docker.compose.service': 'web',
      'com.docker.compose.project': 'my_shop',
    },
    routes: ['web-my-shop > site_web-my-shop__*:80*1'],
  },
  'Traefik: disabled': { labels: { ...rule, 'traefik.enable': 'false' }, routes: [] },
  'Traefik: a sticky cookie and a weight': {
    labels: {
      ...rule,
      [`${service}.sticky.cookie`]: 'true',
      [`${service}.sticky.cookie.name`]: 'lb',
      [`${service}.server.weight`]: '3',
    },
    routes: ['shop.example.org > site_shop__*:80*3'],
    settings: { sticky: { cookie: 'lb' } },
  },
  'Traefik: a health check': {
    labels: {
      ...rule,
      [`${service}.healthcheck.path`]: '/up',
      [`${service}.healthcheck.interval`]: '10',
      [`${service}.healthcheck.timeout`]: '3s',
    },
    routes: ['shop.example.org > site_shop__*:80*1'],
    settings: { check: { http: '/up', interval: '10s', timeout: '3s' } },
  },
  'Traefik: an application with TLS': {
    labels: { ...rule, [`${service}.server.scheme`]: 'https', [`${service}.server.port`]: '443' },
    routes: ['shop.example.org > site_shop__*:443*1'],
    settings: { server_tls: { verify: 'required' } },
  },
  "Traefik: a certificate from Let's Encrypt": {
    labels: { ...rule, [`${router}.entrypoints`]: 'websecure', [`${router}.tls.certresolver`]: 'le' },
    routes: ['shop.example.org > site_shop__*:80*1'],
    named: [`${router}.entrypoints`, `${router}.tls.certresolver`],
  },
  "Traefik: one router only redirects to HTTPS, using another container's middleware": {
    labels: {
      ...rule,
      'traefik.http.routers.plain.rule': 'Host(`shop.example.org`)',
      'traefik.http.routers.plain.middlewares': 'to-https@file',
    },
    routes: ['shop.example.org > site_shop__*:80*1'],
    named: ['traefik.http.routers.plain.middlewares'],
  },
  'Traefik: a password for part of the site': {
    labels: {
      ...rule,
      'traefik.http.routers.admin.rule': 'Host(`shop.example.org`) && PathPrefix(`/admin`)',
      'traefik.http.routers.admin.middlewares': 'password',
      'traefik.http.middlewares.password.basicauth.users': 'a:b',
    },
    routes: ['shop.example.org/admin* > nobody', 'shop.example.org > nobody'],
    named: [
      'traefik.http.routers.admin.middlewares',
      'traefik.http.middlewares.password.basicauth.users',
    ],
  },
  'Traefik: a password for a part of the site that another service handles': {
    labels: {
      ...rule,
      'traefik.http.routers.admin.rule': 'Host(`shop.example.org`) && PathPrefix(`/admin`)',
      'traefik.http.routers.admin.middlewares': 'password@file',
      'traefik.http.routers.admin.service': 'admin@file',
    },
    routes: ['shop.example.org/admin* > nobody', 'shop.example.org > nobody'],
    named: ['traefik.http.routers.admin.service', 'traefik.http.routers.admin.middlewares'],
  },
  'Traefik: HTTP redirects to HTTPS, which needs a password': {
    labels: {
      ...rule,
      [`${router}.entrypoints`]: 'websecure',
      [`${router}.middlewares`]: 'password@file',
      'traefik.http.routers.plain.rule': 'Host(`shop.example.org`)',
      'traefik.http.routers.plain.entrypoints': 'web',
      'traefik.http.routers.plain.middlewares': 'to-https',
      'traefik.http.middlewares.to-https.redirectscheme.scheme': 'https',
    },
    routes: ['shop.example.org > nobody'],
    named: [
      'traefik.http.routers.plain.middlewares',
      `${router}.entrypoints`,
      `${router}.middlewares`,
      'traefik.http.middlewares.to-https.redirectscheme.scheme',
    ],
  },
  'Traefik: HTTPS needs a password, and the entry point for HTTP could redirect': {
    labels: {
      ...rule,
      [`${router}.entrypoints`]: 'websecure',
      [`${router}.middlewares`]: 'password@file',
      'traefik.http.routers.plain.rule': 'Host(`shop.example.org`)',
      'traefik.http.routers.plain.entrypoints': 'web',
    },
    routes: ['shop.example.org > nobody'],
    named: [`${router}.entrypoints`, `${router}.middlewares`],
  },
  'Traefik: HTTP only redirects, and nothing is known about HTTPS': {
    labels: {
      ...rule,
      [`${router}.entrypoints`]: 'web',
      [`${router}.middlewares`]: 'to-https',
      'traefik.http.middlewares.to-https.redirectscheme.scheme': 'https',
    },
    routes: ['shop.example.org > nobody'],
    named: [`${router}.middlewares`, 'traefik.http.middlewares.to-https.redirectscheme.scheme'],
  },
  'Traefik: HTTP redirects to HTTPS, which is unprotected': {
    labels: {
      ...rule,
      [`${router}.entrypoints`]: 'websecure',
      'traefik.http.routers.plain.rule': 'Host(`shop.example.org`)',
      'traefik.http.routers.plain.entrypoints': 'web',
      'traefik.http.routers.plain.middlewares': 'to-https',
      'traefik.http.middlewares.to-https.redirectscheme.scheme': 'https',
    },
    routes: ['shop.example.org > site_shop__*:80*1'],
    named: [
      'traefik.http.routers.plain.middlewares',
      `${router}.entrypoints`,
      'traefik.http.middlewares.to-https.redirectscheme.scheme',
    ],
  },
  'Traefik: only clients with a certificate': {
    labels: { ...rule, [`${router}.tls.options`]: 'mutual@file' },
    routes: ['shop.example.org > nobody'],
    named: [`${router}.tls.options`],
  },
  'Traefik: an internal entry point': {
    labels: { ...rule, [`${router}.entrypoints`]: 'intranet' },
    routes: ['shop.example.org > nobody'],
    named: [`${router}.entrypoints`],
  },
  'Traefik: a rule that matches the HTTP method': {
    labels: { [`${router}.rule`]: 'Host(`a.org`) && Method(`GET`)' },
    routes: ['a.org > nobody'],
    named: [`${router}.rule`],
  },
  'Traefik: a TCP router': {
    labels: { 'traefik.tcp.routers.db.rule': 'HostSNI(`*`)' },
    routes: [],
    named: ['traefik.tcp.routers.db.rule'],
  },
  'Traefik: other common entry point names': {
    labels: { ...rule, [`${router}.entrypoints`]: 'web-insecure,websecured' },
    routes: ['shop.example.org > site_shop__*:80*1'],
  },
  'Traefik: a public and an internal entry point': {
    labels: { ...rule, [`${router}.entrypoints`]: 'web,intranet' },
    routes: ['shop.example.org > site_shop__*:80*1'],
    named: [`${router}.entrypoints`],
  },
  'Traefik: any cookie setting enables sticky sessions': {
    labels: { ...rule, [`${service}.sticky.cookie.httponly`]: 'false' },
    routes: ['shop.example.org > site_shop__*:80*1'],
    settings: { sticky: 'cookie' },
    named: [`${service}.sticky.cookie.httponly`],
  },
  'Traefik: an exact path': {
    labels: { [`${router}.rule`]: 'Host(`a.org`) && (Path(`/`) || Path(`/up`))' },
    routes: ['a.org/$ > site_shop__*:80*1', 'a.org/up$ > site_shop__*:80*1'],
  },
  'Traefik: a path with a variable': {
    labels: { [`${router}.rule`]: 'Host(`a.org`) && Path(`/item/{id}`)' },
    routes: ['a.org > nobody'],
    named: [`${router}.rule`],
  },
  'Traefik: a misspelled label that might have protected the site': {
    labels: { ...rule, [`${router}.middleware`]: 'password@file' },
    routes: ['shop.example.org > nobody'],
    named: [`${router}.middleware`],
  },
  "Traefik: a label for Traefik's own filter": {
    labels: { ...rule, 'traefik.group': 'public' },
    routes: ['shop.example.org > site_shop__*:80*1'],
    named: ['traefik.group'],
  },
  'Traefik 1': {
    labels: { 'traefik.frontend.rule': 'Host:a.org,b.org;PathPrefix:/x', 'traefik.port': '81' },
    routes: ['a.org > nobody', 'b.org > nobody'],
    named: ['traefik.frontend.rule', 'traefik.port'],
  },
  'Traefik 1 labels alongside Traefik 2 labels': {
    labels: { ...rule, 'traefik.port': '81' },
    routes: ['shop.example.org > site_shop__*:80*1'],
    named: ['traefik.port'],
  },

  // Caddy
  'Caddy: two sites': {
    labels: {
      caddy: 'http://a.org',
      'caddy.reverse_proxy': '{{upstreams 81}}',
      caddy_1: 'b.org',
      'caddy_1.reverse_proxy': '{{upstreams}}',
    },
    routes: ['a.org > site_a_org:81*1', 'b.org > site_b_org:80*1'],
    named: ['caddy_1'],
  },
  'Caddy: a password': {
    labels: { caddy: 'a.org:80', 'caddy.reverse_proxy': '{{upstreams}}', 'caddy.basic_auth.ann': 'x' },
    routes: ['a.org > nobody'],
    named: ['caddy.basic_auth.ann'],
  },
  'Caddy: version 1 labels': {
    labels: { 'caddy.address': 'a.org', 'caddy.targetport': '81' },
    routes: ['a.org > nobody'],
    named: ['caddy', 'caddy.reverse_proxy', 'caddy.address', 'caddy.targetport'],
  },

  // nginx-proxy
  'nginx-proxy: a domain with and without a port': {
    env: { VIRTUAL_HOST: 'a.org,a.org:9000,b.org:9001' },
    routes: ['a.org > site_a_org:80*1', 'b.org > nobody'],
    named: ['VIRTUAL_HOST', 'VIRTUAL_HOST'],
  },
  'nginx-proxy: an unknown environment variable': {
    env: { VIRTUAL_HOST: 'a.org', VIRTUAL_PASSWORD: 'x', VIRTUAL_ENV: '/venv' },
    routes: ['a.org > nobody'],
    named: ['VIRTUAL_PASSWORD'],
  },
  'nginx-proxy: one domain': {
    env: { VIRTUAL_HOST: 'shop.example.org' },
    ports: [3000],
    routes: ['shop.example.org > site_shop_example_org:3000*1'],
  },
  'nginx-proxy: port 80 is chosen if there are several ports': {
    env: { VIRTUAL_HOST: 'a.org' },
    ports: [22, 80, 443],
    routes: ['a.org > site_a_org:80*1'],
  },
  'nginx-proxy: several domains and a port': {
    env: { VIRTUAL_HOST: 'a.org,*.b.org', VIRTUAL_PORT: '8080' },
    routes: ['a.org > site_a_org:8080*1', '*.b.org > site_b__*:8080*1'],
  },
  'nginx-proxy: a path': {
    env: { VIRTUAL_HOST: 'a.org', VIRTUAL_PATH: '/api/' },
    routes: ['a.org/api/* > site_a__*:80*1'],
  },
  'nginx-proxy: an application with TLS, and a certificate': {
    env: {
      VIRTUAL_HOST: 'a.org',
      VIRTUAL_PROTO: 'https',
      VIRTUAL_PORT: '443',
      LETSENCRYPT_HOST: 'a.org',
    },
    routes: ['a.org > site_a_org:443*1'],
    settings: { server_tls: { verify: 'none' } },
    named: ['LETSENCRYPT_HOST'],
  },
  'nginx-proxy: a regular expression': {
    env: { VIRTUAL_HOST: String.raw`~^a\..*\.nip\.io,a.org` },
    routes: ['a.org > site_a_org:80*1'],
    named: ['VIRTUAL_HOST'],
  },
  'nginx-proxy: a path that is rewritten for the application': {
    env: { VIRTUAL_HOST: 'a.org', VIRTUAL_PATH: '/app', VIRTUAL_DEST: '/' },
    routes: ['a.org/app* > nobody'],
    named: ['VIRTUAL_DEST'],
  },
  'nginx-proxy: access from the internal network only': {
    env: { VIRTUAL_HOST: 'a.org', NETWORK_ACCESS: 'internal' },
    routes: ['a.org > nobody'],
    named: ['NETWORK_ACCESS'],
  },
}

test.each(Object.entries(cases))('%s', (_, { labels = {}, env = {}, ports = [80], ...wanted }) => {
  const { servers, routes, problems } = parseContainerLabels({
    name: 'shop',
    labels,
    env,
    ports,
    isExposedByDefault: true,
    ...wanted,
  })
  const serverText = (pool: string | undefined) => {
    const server = servers.find(candidate => candidate.pool === pool)
    if (server === undefined) return '> nobody'
    return `> ${server.pool.replace(/__[0-9a-f]{8}$/, '__*')}:${server.port}*${server.weight ?? 1}`
  }
  const texts = routes.map(({ host, path = '', pool }) => `${host}${path} ${serverText(pool)}`)
  expect(new Set(texts.length === 0 ? servers.map(({ pool }) => serverText(pool)) : texts)).toEqual(
    new Set(wanted.routes),
  )
  expect(problems.map(({ label }) => label)).toEqual(wanted.named ?? [])
  expect(servers[0]?.settings ?? {}).toEqual(wanted.settings ?? {})
})
