import { expect, test } from 'vitest'
import { BUILT_IN_TEMPLATES } from './built-in-templates.ts'
import type { BalancerConfig } from '../config/config.ts'
import type { TemplateServer } from '../../pool/index.ts'
import { buildTemplateData } from './data.ts'
import { compileTemplate, requireBindLine } from './template.ts'
import { frontendsOf, poolsOf, settingsOf } from '../../../../test/support/balancer-settings.ts'

const config: BalancerConfig = {
  configPath: '/etc/haproxy.cfg',
  runDir: '/run/muster',
  ...settingsOf({ frontends: { www: { bind: ':80', pool: 'web' } }, pools: { web: {} } }),
  node: { name: 'lb-1', ip: '10.0.0.9' },
}

function server(name: string, ip: string, port = 3000): TemplateServer {
  return { pool: 'web', name, host: name, ip, port, weight: 1, targetState: 'ready', state: 'plain' }
}

const web1 = server('web-1', '10.0.0.1')
const web2 = server('web-2', '10.0.0.2')

test('a simple template that predates Muster still works', async () => {
  const render = await compileTemplate(
    '{{#each addresses}}server {{ host }} {{ ip }}:3000 check\n{{/each}}',
    'classic.hbs',
    config,
  )
  expect(render(buildTemplateData(config, [web2, web1], new Map(), 1000))).toBe(
    'server web-1 10.0.0.1:3000 check\nserver web-2 10.0.0.2:3000 check\n',
  )
})

test("a consul-template template is refused with an error that shows Muster's loop syntax", async () => {
  for (const source of ['{{range service "web"}} {{.Node}} {{end}}', '{{ .Address }}', '{{- end }}'])
    await expect(compileTemplate(`global\n${source}`, 'my.ctmpl', config)).rejects.toThrow(
      /^my\.ctmpl:2: this is a Go template.*\{\{#each addresses\}\}/,
    )
})

test('an unknown name in a template, even inside a block, causes an error with the file and line', async () => {
  const refusal = (source: string) =>
    compileTemplate(source, 'my.hbs', config).then(
      () => 'compiled',
      (e: Error) => e.message,
    )
  expect(await refusal('a\n{{#each adresses}}{{/each}}')).toMatch(
    /^my\.hbs:2: the data has no adresses here; available names: node/,
  )
  expect(await refusal('\n\n{{#each addresses}}{{ hots }}{{/each}}')).toMatch(
    /^my\.hbs:3: .* available names: host, ip, port/,
  )
  expect(await refusal('{{#if nodes.name}}{{/if}}')).toMatch(/^my\.hbs:1:/)
  expect(await refusal('{{#each pools}}{{#each servers}}{{../nam}}{{/each}}{{/each}}')).toMatch(
    /^my\.hbs:1:/,
  )
  expect(
    await refusal(
      '{{#each pools}}{{#each servers}}{{../name}}{{@index}}{{@root.node.ip}}{{/each}}{{/each}}',
    ),
  ).toBe('compiled')
  const inElse = (name: string) =>
    refusal(
      `{{#each pools}}{{name}}{{else}}{{${name}}}{{/each}}{{#pools}}{{else}}{{${name}}}{{/pools}}`,
    )
  expect([await inElse('node.ip'), await inElse('servers')]).toEqual([
    'compiled',
    expect.stringMatching(/no servers here/),
  ])
  expect(await refusal('{{#each addresses}}')).toMatch(/^my\.hbs: .*line 1/i)
  expect(await refusal('{{shout node.name}}')).toBe('my.hbs:1: there is no helper shout')
  expect(await refusal('{{constructor}}')).toMatch(/no constructor/)
})

test('the order of the servers does not change the file, and nothing is escaped', async () => {
  const render = await compileTemplate(
    '{{#each pools}}{{#each servers}}{{server}} {{id}};{{/each}}{{/each}}{{node.name}}',
    'x',
    config,
  )
  const odd = { ...config, node: { name: '<&"\'>', ip: '::1' } }
  const text = render(buildTemplateData(odd, [web1, web2], new Map(), 1))
  expect(render(buildTemplateData(odd, [web2, web1], new Map(), 1))).toBe(text)
  expect(text.endsWith('<&"\'>\n')).toBe(true)
})

test('two endpoints of the same member get different server names', () => {
  const data = buildTemplateData(config, [web1, server('web-1', '10.0.0.1', 3001)], new Map(), 1)
  expect(data.pools[0]?.servers.map(({ server: name }) => name)).toEqual(['web-1', 'web-1:3001'])
})

test('each address of a frontend has its own bind line and parameters', async () => {
  const two = {
    ...config,
    frontends: frontendsOf({ www: { bind: [':80', ':443 ssl crt /x.pem'], pool: 'web' } }),
  }
  const render = async (source: string) =>
    (await compileTemplate(source, 'slots', two))(buildTemplateData(two, [], new Map(), 1))
      .split('\n')
      .map(line => line.trim())
      .filter(line => line.startsWith('bind :'))
  expect(await render(BUILT_IN_TEMPLATES.slots)).toEqual(['bind :80', 'bind :443 ssl crt /x.pem'])
  expect(
    await render('{{#each frontends}}{{#each binds}}bind {{this}}\n{{/each}}{{/each}}'),
  ).toHaveLength(2)
})

test('`addresses` lists each address in the configured pools once, with a unique name', () => {
  const api = { ...server('web-1', '10.0.0.1', 14_000), pool: 'api' }
  const servers = [api, server('web-1', '10.0.0.1', 13_000), server('web-1', '10.0.0.1', 13_001), web2]
  expect(buildTemplateData(config, servers, new Map(), 1)).toMatchObject({
    addresses: [
      { host: 'web-1', port: 13_000 },
      { host: 'web-1:13001', port: 13_001 },
      { host: 'web-2', port: 3000 },
    ],
    members: [{ name: 'web-1' }, { name: 'web-2' }],
  })
})

test("`data` contains the user's own values, and an unknown name in it causes an error with the line number", async () => {
  const data = {
    region: 'north',
    sites: [{ host: 'a' }, { host: 'b', port: 1 }],
    limits: { x: { rate: 5 } },
  }
  const source =
    '{{data.region}}{{#each data.sites}} {{host}}{{port}}{{/each}}{{#each data.limits}} {{@key}}={{rate}}{{/each}}'
  const render = await compileTemplate(source, 'my.hbs', { ...config, data })
  expect(render(buildTemplateData({ ...config, data }, [], new Map(), 1))).toBe('north a b1 x=5\n')
  const empty = { ...data, sites: [], limits: {} }
  const bare = await compileTemplate(source, 'my.hbs', { ...config, data: empty })
  expect(bare(buildTemplateData({ ...config, data: empty }, [], new Map(), 1))).toBe('north\n')
  await expect(compileTemplate('\n{{data.regoin}}', 'my.hbs', { ...config, data })).rejects.toThrow(
    'my.hbs:2: the data has no data.regoin',
  )
})

test('a template can read every pool setting under the name that it has in the configuration', async () => {
  const pools = poolsOf({
    web: { slow_start: '5s', timeouts: { queue: '7s' }, sticky: { header: 'X-User' } },
    api: {},
  })
  const sites = { ...config, pools }
  const source = `{{#each pools}}{{name}} {{settings.slow_start}} {{settings.timeouts.queue}} {{settings.sticky.header}};{{/each}}`
  const render = await compileTemplate(source, 'my.hbs', sites)
  expect(render(buildTemplateData(sites, [], new Map(), 1))).toBe(
    'web 5000 7000 X-User;api 0 30000 ;\n',
  )
  for (const name of Object.keys(pools['web'] ?? {}))
    await compileTemplate(`{{#each pools}}{{#if settings.${name}}}x{{/if}}{{/each}}`, 'my.hbs', sites)
  await expect(
    compileTemplate('{{#each pools}}{{settings.slow_strat}}{{/each}}', 'my.hbs', sites),
  ).rejects.toThrow('my.hbs:1: the data has no settings.slow_strat here')
})

test('a template that renders no bind line is refused, because HAProxy would stop serving every site', async () => {
  const outcome = async (source: string) => {
    const render = requireBindLine(await compileTemplate(source, 'my.hbs', config), 'my.hbs')
    try {
      return render(buildTemplateData(config, [], new Map(), 1000))
    } catch (failure) {
      return (failure as Error).message
    }
  }
  expect(await outcome('')).toBe('my.hbs: it renders nothing, so no client could connect')
  expect(await outcome('{{#each addresses}}frontend x\n bind :80\n{{/each}}')).toContain(
    'it renders nothing',
  )
  const deaf = [
    '',
    'frontend x\n# bind :80\n',
    'peers p\n bind :10000\n',
    'frontend muster-stats\n bind :1936\nfrontend muster-tarpit\n bind unix@/x\n',
    'frontend x\n disabled\n bind :80\n',
  ]
  for (const rest of deaf)
    for (const head of ['global\n stats socket /x\n', 'defaults\n mode http\n', 'no-such-word\n'])
      expect(await outcome(`${head}${rest}`)).toBe(
        'my.hbs: it renders no frontend with a bind line, so no client could connect',
      )
  expect(await outcome('listen x\n\tbind :80\n')).toContain('listen x')
})

test('a template is refused if its bind lines depend on conditions, and some branch has no bind line', async () => {
  const outcome = async (lines: string) => {
    const source = lines.replaceAll(';', '\n')
    const render = requireBindLine(await compileTemplate(source, 'my.hbs', config), 'my.hbs')
    try {
      return render(buildTemplateData(config, [], new Map(), 1000)).replaceAll('\n', ';')
    } catch (failure) {
      return (failure as Error).message
    }
  }
  const refusal = 'depend on conditions (.if) that may be false'
  expect(await outcome('.if version_atleast(9.4);frontend x; bind :80;.endif')).toContain(refusal)
  expect(
    await outcome('frontend x;.if feature(QUIC); bind :80;.elif streq(a,b); bind :81;.endif'),
  ).toContain(refusal)
  expect(await outcome('frontend x;.if a;.if b; bind :80;.else; bind :81;.endif;.endif')).toContain(
    refusal,
  )
  for (const fine of [
    'frontend x;.if feature(OPENSSL); bind :443;.endif; bind :80',
    'frontend x;.if a; bind :80;.elif b; bind :81;.else;.if c; bind :82;.else; bind :83;.endif;.endif',
  ])
    expect(await outcome(fine)).toBe(`${fine};`)
})

test('a reloaded template renders the same file, and is checked against the new configuration', async () => {
  const source = '{{#if data.color}}\n  {{data.color}}{{"literal"}}\n{{/if}}\n'
  const colored = { ...config, data: { color: 'red' } }
  const other = { ...config, data: { size: 1 } }
  for (let time = 0; time < 2; time++) {
    const render = await compileTemplate(source, 'own.hbs', colored)
    expect(render(buildTemplateData(colored, [], new Map(), 1000))).toBe('  red\n')
  }
  await expect(compileTemplate(source, 'own.hbs', other)).rejects.toThrow('the data has no data.color')
})

test('with leastconn, servers get a maxconn, so that HAProxy 3.2 does not leave requests stuck in its queue', async () => {
  const render = await compileTemplate(BUILT_IN_TEMPLATES.named, 'named', config)
  const text = render(buildTemplateData(config, [web1], new Map(), 1000))
  expect(text.match(/version_atleast\(3\.2\)\n +default-server maxconn \d+/g)).toHaveLength(2)
})

test("with slow_start, which would lower the servers' maxconn, HAProxy 3.2 uses random(2) instead of leastconn", async () => {
  const slow = { ...config, ...settingsOf({ pools: { web: { slow_start: '5s' } } }) }
  const render = await compileTemplate(BUILT_IN_TEMPLATES.named, 'named', slow)
  const text = render(buildTemplateData(slow, [web1], new Map(), 1000))
  expect(text.match(/version_atleast\(3\.2\)\n +balance random\(2\)/g)).toHaveLength(2)
})
