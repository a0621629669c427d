/**
 * Tests that every label either has an effect or is reported, regardless of the container's other
 * labels.
 */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { TEXT_CHARS_MAX } from '../labeled-container.ts'
import { parseContainerLabels } from './read-container.ts'
import { formatLabelProblems } from './parsed-labels.ts'

type Labels = Record<string, string>

const router = 'traefik.http.routers.shop'
const service = 'traefik.http.services.shop.loadbalancer'
const GARBAGE = '? ?'

/**
 * The labels of each supported tool. `site` returns the labels that request a domain, and `more`
 * contains additional labels with valid values.
 */
const TOOLS: Record<string, { site: (host: string) => Labels; more: Labels }> = {
  Muster: {
    site: host => ({ 'muster.host': host }),
    more: {
      'muster.port': '81',
      'muster.path': '/a',
      'muster.weight': '2',
      'muster.pool': 'api',
      'muster.agents': '2',
    },
  },
  Traefik: {
    site: host => ({ 'traefik.enable': 'true', [`${router}.rule`]: `Host(\`${host}\`)` }),
    more: {
      'traefik.enable': 'true',
      'traefik.port': '81',
      'traefik.tcp.routers.db.rule': 'HostSNI(`*`)',
      'traefik.http.middlewares.zip.compress': 'true',
      [`${router}.middlewares`]: 'zip',
      [`${router}.entrypoints`]: 'web,intranet',
      [`${router}.priority`]: '5',
      [`${router}.service`]: 'shop',
      [`${router}.tls`]: 'true',
      [`${router}.tls.options`]: 'default',
      [`${service}.server.port`]: '81',
      [`${service}.server.scheme`]: 'https',
      [`${service}.server.weight`]: '2',
      [`${service}.passhostheader`]: 'true',
      [`${service}.sticky.cookie`]: 'true',
      [`${service}.sticky.cookie.name`]: 'lb',
      [`${service}.sticky.cookie.httponly`]: 'false',
      [`${service}.sticky.cookie.secure`]: 'true',
      [`${service}.healthcheck.path`]: '/up',
      [`${service}.healthcheck.interval`]: '3s',
      [`${service}.healthcheck.port`]: '82',
    },
  },
  'nginx-proxy': {
    site: host => ({ VIRTUAL_HOST: host }),
    more: {
      VIRTUAL_PORT: '81',
      VIRTUAL_PATH: '/a',
      VIRTUAL_PROTO: 'https',
      VIRTUAL_DEST: '/',
      VIRTUAL_ROOT: '/srv',
      'com.github.nginx-proxy.nginx-proxy.keepalive': '5',
      'com.github.nginx-proxy.nginx-proxy.ssl_verify_client': 'on',
    },
  },
  Caddy: {
    site: host => ({ caddy: host, 'caddy.reverse_proxy': '{{upstreams 81}}' }),
    more: {
      'caddy.tls': 'internal',
      'caddy.encode': 'gzip',
      'caddy.basic_auth.ann': 'hash',
      caddy_1: 'b.org',
      'caddy_1.reverse_proxy': '{{upstreams 82}}',
    },
  },
}

function read(all: Labels) {
  const part = (isVariable: boolean) =>
    Object.fromEntries(
      Object.entries(all).filter(([name]) => name.startsWith('VIRTUAL_') === isVariable),
    )
  return parseContainerLabels({ name: 'shop', labels: part(false), env: part(true), ports: [80] })
}

/**
 * Generates a random subset of `labels`, in which a few labels have a misspelled name or a nonsensical
 * value.
 */
function someOf(labels: Labels): fc.Arbitrary<Labels> {
  const spoil = ([name, value]: [string, string]) =>
    fc.oneof(
      { weight: 6, arbitrary: fc.constant([name, value] as const) },
      { weight: 1, arbitrary: fc.constant([name, GARBAGE] as const) },
      { weight: 1, arbitrary: fc.constant([`${name}.x`, value] as const) },
    )
  return fc
    .subarray(Object.entries(labels), { maxLength: 5 })
    .chain(entries => fc.tuple(...entries.map(spoil)))
    .map(entries => Object.fromEntries(entries))
}

test.each(Object.entries(TOOLS))(
  '%s: every label either has an effect or is reported',
  async (_, { site, more }) => {
    await fc.assert(
      fc.property(someOf(more), some => {
        const labels = { ...site('a.org'), ...some }
        const reading = read(labels)
        if (reading.servers.length === 0) {
          expect(reading.problems.map(({ isRefusal }) => isRefusal)).toContain(true)
          return
        }
        const matters = (name: string) => {
          const { [name]: _value, ...without } = labels
          return [without, { ...labels, [name]: GARBAGE }].some(
            other => JSON.stringify(read(other)) !== JSON.stringify(reading),
          )
        }
        const named = reading.problems.map(({ label }) => label)
        expect(Object.keys(labels).filter(name => !named.includes(name) && !matters(name))).toEqual([])
      }),
    )
  },
)

test("a container's domain never falls through to another site, however it is written and whatever other labels are invalid", async () => {
  const ofTool = fc
    .constantFrom(...Object.values(TOOLS))
    .chain(({ site, more }) => fc.tuple(fc.constant(site), someOf(more)))
  const address = fc.constantFrom('a.org', 'A.org', 'a.org:9000', 'https://a.org', 'a.org/x')
  await fc.assert(
    fc.property(ofTool, ofTool, address, ([site, some], [otherSite, others], host) => {
      const { routes } = read({ ...otherSite('c.org'), ...others, ...site(host), ...some })
      expect(routes.map(route => route.host)).toContain('a.org')
    }),
  )
})

test('a warning about many labels is shortened to fit the length limit', () => {
  const names = Array.from({ length: 50 }, (_, at) => `traefik.http.middlewares.m.headers.h${at}`)
  const { problems } = read(
    Object.fromEntries(['traefik.enable', ...names].map(name => [name, 'true'])),
  )
  const [text = ''] = formatLabelProblems(problems)
  expect(text).toMatch(/h0, .* and \d+ more: has no effect$/)
  expect(text.length).toBeLessThan(TEXT_CHARS_MAX)
})

test.each([
  [{ VIRTUAL_HOST: 'a.org:9000' }, /^VIRTUAL_HOST: must contain domains .* not a.org:9000$/],
  [{ 'caddy.email': 'ann@a.org' }, /^caddy.email: has no effect without a site/],
  [{ 'caddy.reverse_proxy': '{{upstreams 81}}' }, /^caddy: must be set/],
  [
    { 'traefik.enable': 'true', [`${router}.middlewares`]: 'zip@docker' },
    /zip@docker is not supported: this container's labels do not define it/,
  ],
  [{ [`${router}.rule`]: 'Host(`a.org`)' }, /^traefik.enable: is missing.* Add traefik.enable=true/],
  [
    {
      'traefik.enable': 'true',
      [`${router}.middlewares`]: 'cut',
      'traefik.http.middlewares.cut.stripprefix.prefixes': '/a',
    },
    /cut is not supported: it changes the path/,
  ],
])('the labels %j get a warning that explains the problem', (labels, words) => {
  expect(formatLabelProblems(read(labels).problems)[0]).toMatch(words)
})
