import { expect, test } from 'vitest'
import { fakeWorld } from '../../test/support/fake-world.ts'
import { type ConfigInput, loadConfig } from './load.ts'
import { ConfigError } from './problems.ts'

const worldWith = (files: Readonly<Record<string, string>>) => fakeWorld(files, '/home/me')

/**
 * Loads a configuration from a single `muster.yaml` in the working directory, whose content is `yaml`.
 */
function load(yaml: string, more: Omit<ConfigInput, 'files'> = {}) {
  return loadConfig(
    { ...more, files: [{ kind: 'file', path: 'muster.yaml' }] },
    worldWith({ 'muster.yaml': yaml }),
  )
}

function messageFor(act: () => unknown): string {
  try {
    act()
  } catch (error) {
    if (error instanceof ConfigError) return error.message
    throw error
  }
  return 'no error'
}

test('an empty configuration is valid and has the documented defaults', () => {
  const config = loadConfig({}, worldWith({}))
  expect(config.node).toEqual({ name: 'host-1', isNamed: false, tags: {} })
  expect(config.cluster).toMatchObject({
    bind: { ip: '0.0.0.0', port: 7946 },
    rpc: false,
    profile: 'lan',
  })
  expect(config.api.socket).toBe('/run/muster/agent.sock')
  expect(config.balancer).toBeUndefined()
})

test("an unclosed quote in a container's command is reported with its line and column", () => {
  const service = (line: string) => () => load(`services:\n  web:\n    image: shop\n    ${line}\n`)
  expect(messageFor(service('command: sh -c "echo a b'))).toContain(
    'muster.yaml:4:14: services.web.command: has an unclosed quote',
  )
  expect(messageFor(service("entrypoint: sh -c 'a"))).toContain(
    'services.web.entrypoint: has an unclosed quote',
  )
})

test("the agent's configuration cannot contain pre_deploy, and the key `release` gets `pre_deploy` as a suggestion", () => {
  const service = (line: string) => () =>
    load(`services:\n  web:\n    command: node app.js\n    ${line}\n`)
  expect(messageFor(service('pre_deploy: npm run migrate'))).toMatch(
    /muster.yaml:4:\d+: services.web.pre_deploy: this setting only works with "muster deploy"/,
  )
  expect(messageFor(service('release: npm run migrate'))).toContain('did you mean "pre_deploy"?')
})

test('the error for an unknown key shows its location and suggests the most similar key', () => {
  const message = messageFor(() =>
    load(
      'node: { name: web-1 }\nservices:\n  web:\n    command: node app.js\n    pool: web\n    prot: 8080\n',
    ),
  )
  expect(message).toContain('muster.yaml:6:5: unknown key "prot" in services.web; did you mean "port"?')
  expect(message).toContain('     6 |     prot: 8080\n       |     ^^^^')
})

test.each([
  ['prot', /; did you mean "port"\?\n/],
  ['check_health', /; did you mean .*"healthcheck"/],
  ['memory_limit', /; did you mean "mem_limit"( or "\w+")?\?\n/],
  ['xyzzy', /in services\.web\n[^]*docs\/reference\/configuration\.md/],
])(
  'O43: the unknown key %s gets suggestions of similar keys instead of a list of all keys',
  (key, hint) => {
    const message = messageFor(() => load(`services:\n  web:\n    command: x\n    ${key}: 1\n`))
    expect(message).not.toContain('command, before,')
    expect(message).toMatch(hint)
  },
)

test('the error for an unknown key in a small section lists the allowed keys', () => {
  expect(messageFor(() => load('node: { xyzzy: 1 }'))).toContain('allowed: name,')
})

test('one error message lists all problems with their locations', () => {
  const message = messageFor(() =>
    load('nod: {}\ncluster:\n  bind: nowhere\n  retry_interval: 30\nservices:\n  web: { pool: web }\n'),
  )
  expect(message).toContain('muster.yaml:1:1: unknown key "nod"; did you mean "node"?')
  expect(message).toContain('muster.yaml:3:9: cluster.bind: "nowhere" is not an address')
  expect(message).toContain(
    'muster.yaml:4:19: cluster.retry_interval: must be a duration such as 30s, 300ms or 1h10m, not 30',
  )
  expect(message).toContain('muster.yaml:6:3: services.web: "command" is missing')
})

test('the error for an unknown key names the key, even if the setting can have two types', () => {
  const message = messageFor(() => load('balancer: { pools: { web: { sticky: { cokie: A } } } }'))
  expect(message).toContain('unknown key "cokie" in balancer.pools.web.sticky; did you mean "cookie"?')
})

test('invalid YAML and duplicate keys are reported with their locations', () => {
  expect(messageFor(() => load('node: {name: a\ncluster: 1'))).toMatch(/^muster\.yaml:\d+:\d+: /)
  expect(messageFor(() => load('log: {}\nlog: {}'))).toContain(
    'muster.yaml:2:1: Map keys must be unique',
  )
  expect(
    messageFor(() =>
      load(
        'a: &a [x,x,x,x,x,x,x,x,x,x]\nb: &b [*a,*a,*a,*a,*a,*a,*a,*a]\nc: [*b,*b,*b,*b,*b,*b,*b,*b,*b,*b,*b,*b,*b,*b,*b]\n',
      ),
    ),
  ).toMatch(/muster\.yaml/)
})

test('a list instead of a map causes an error that says what to write', () => {
  expect(messageFor(() => load('services: [{ command: a }]'))).toContain(
    'muster.yaml:1:1: services: must be a map of names to settings, not [{"command":"a"}]',
  )
})

test('a file without settings is valid, but a completely empty file is an error, because a full disk can cause that', () => {
  expect(load('{}').node.name).toBe('host-1')
  expect(load('# nothing\n').node.name).toBe('host-1')
  expect(() => load('\n')).toThrow('muster.yaml: is empty')
})

test('flags override environment variables, which override files, which override the defaults', () => {
  const yaml = 'node: { name: from-file }\nlog: { level: debug }\ncluster: { profile: wan }\n'
  const env = { MUSTER_NODE_NAME: 'from-env', MUSTER_LOG_LEVEL: 'warn' }
  const config = load(yaml, { env, flags: { node: ['from-flag'] } })
  expect([config.node.name, config.log.level, config.cluster.profile]).toEqual([
    'from-flag',
    'warn',
    'wan',
  ])
})

test('join lists and event handlers from all sources are concatenated, and tags are merged by key, as in Serf', () => {
  const config = load(
    'cluster: { join: [10.0.0.1] }\nnode: { tags: { dc: a, rack: "1" } }\nevent_handlers: one.sh\n',
    {
      flags: {
        join: ['10.0.0.2'],
        tag: ['dc=b', 'formula=x=y'],
        'event-handler': ['user:deploy=two.sh'],
      },
    },
  )
  expect(config.cluster.join).toEqual(['10.0.0.1', '10.0.0.2'])
  expect(config.node.tags).toEqual({ dc: 'b', rack: '1', formula: 'x=y' })
  expect(config.event_handlers).toEqual(['one.sh', 'user:deploy=two.sh'])
})

test('routes from two files are combined, an error names the file that caused it, and a replaced list causes a warning', () => {
  const site = (name: string, pool: string, port: number) => `balancer:
  pools: { ${name}: {} }
  frontends:
    http:
      bind: [":${port}"]
      routes: [{ host: ${name}.example.org, pool: ${pool} }]
`
  const files = ['a.yaml', 'b.yaml'].map(path => ({ kind: 'file', path }) as const)
  const loadWith = (second: string) =>
    loadConfig({ files }, worldWith({ 'a.yaml': site('shop', 'shop', 80), 'b.yaml': second }))
  const { balancer, warnings } = loadWith(site('blog', 'blog', 80))
  expect(balancer?.frontends['http']?.routes.map(({ pool }) => pool)).toEqual(['shop', 'blog'])
  expect(warnings).toEqual([])
  expect(messageFor(() => loadWith(site('blog', 'blgo', 80)))).toMatch(/^b.yaml:6:48: .*blgo/)
  expect(loadWith(site('blog', 'blog', 81)).warnings.join()).toMatch(
    /^b.yaml:5:7: balancer.frontends.http.bind replaces the list in a.yaml:5:7/,
  )
})

test('an error in a flag or environment variable names that flag or variable', () => {
  expect(messageFor(() => loadConfig({ flags: { bind: ['x y'] } }, worldWith({})))).toMatch(
    /^-bind: cluster.bind: "x y" is not an address/,
  )
  expect(
    messageFor(() => loadConfig({ env: { MUSTER_CLUSTER_PROTOCOL: 'nine' } }, worldWith({}))),
  ).toMatch(/^MUSTER_CLUSTER_PROTOCOL: /)
  expect(messageFor(() => loadConfig({ flags: { tag: ['=x'] } }, worldWith({})))).toContain(
    '-tag: node.tags',
  )
})

test('a misspelled MUSTER_ environment variable causes a warning, not an error', () => {
  const config = loadConfig({ env: { MUSTER_NODE_NAM: 'x', PATH: '/bin' } }, worldWith({}))
  expect(config.warnings).toEqual([
    'the environment variable MUSTER_NODE_NAM is not a setting; did you mean MUSTER_NODE_NAME?',
  ])
})

test("the agent reads Serf's files with the same rules as Serf", () => {
  const json =
    '{\n\t"Node_Name": "n1", "tags": {"role": "web"}, "start_join": ["10.0.0.1"], "retry_interval": "15s",\n"leave_on_terminate": true, "protocol": 0} junk'
  const read = (text: string) =>
    loadConfig({ files: [{ kind: 'file', path: 's.json' }] }, worldWith({ 's.json': text }))
  const config = read(json)
  expect([config.node.name, config.node.tags, config.cluster.join]).toEqual([
    'n1',
    { role: 'web' },
    ['10.0.0.1'],
  ])
  expect([config.cluster.retry_interval, config.cluster.protocol]).toEqual([15_000, 5])
  expect(messageFor(() => read('{\n "bindd": "x"}'))).toContain(
    's.json:2:2: unknown key "bindd"; did you mean "bind"?',
  )
  expect(messageFor(() => read('{"protocol": "4"}'))).toContain(
    's.json:1:14: protocol must be a number',
  )
  expect(messageFor(() => read('{"profile": "moon"}'))).toContain(
    's.json:1:13: cluster.profile: must be lan, wan or local, not "moon"',
  )
  expect(messageFor(() => read('[]'))).toContain('s.json: is not a JSON object')
})

test('the agent reads the files of a configuration directory in alphabetical order', () => {
  const world = worldWith({
    'd/b.json': '{"node_name":"b"}',
    'd/a.json': '{"node_name":"a","start_join":["h"]}',
    'd/c.txt': '!',
  })
  const config = loadConfig({ files: [{ kind: 'dir', path: 'd' }] }, world)
  expect([config.node.name, config.cluster.join, config.files]).toEqual([
    'b',
    ['h'],
    ['d/a.json', 'd/b.json'],
  ])
})

test('by default, the agent checks a service over TCP at its own gossip address', () => {
  const config = load(
    'cluster: { bind: 127.0.0.3 }\nservices:\n  web: { command: node app.js, env: { PORT: 3000 }, pool: web, port: 3000 }\n  api: { command: [node, api.js], pool: api, port: 4000, ip: 127.0.0.9, ready: { http: /up, timeout: 5s } }\n',
  )
  expect(config.services[0]).toMatchObject({
    name: 'web',
    env: { PORT: '3000' },
    pool: 'web',
    ip: '127.0.0.3',
    ready: {},
  })
  expect(config.services[1]).toMatchObject({ ip: '127.0.0.9', ready: { http: '/up', timeout: 5000 } })
})

test('a load balancer has the tag role=balancer unless another role is configured', () => {
  expect(load('balancer: {}').node.tags).toEqual({ role: 'balancer' })
  expect(load('balancer: {}\nnode: { tags: { role: edge } }').node.tags).toEqual({ role: 'edge' })
})

test('a short `balancer` section has working defaults', () => {
  const config = load(
    'balancer:\n  frontends: { http: { bind: ":80", pool: web } }\n  pools: { web: { balance: leastconn, check: { http: / }, sticky: cookie } }\n',
  )
  expect(config.balancer).toMatchObject({
    template: 'slots',
    plain_pool: 'web',
    frontends: { http: { bind: [':80'], pool: 'web' } },
  })
  expect(config.balancer?.pools).toMatchObject({
    web: { check: { http: '/' }, sticky: { cookie: 'SRV', key: 'web' } },
  })
})

test('a frontend with an unknown pool and two frontends with one address cause errors', () => {
  const message = messageFor(() =>
    load(
      'balancer:\n  frontends:\n    a: { bind: ":80", pool: wbe }\n    b: { bind: [":80"], pool: web }\n  pools: { web: {} }\n',
    ),
  )
  expect(message).toContain(
    'muster.yaml:3:29: balancer.frontends.a.pool: there is no pool "wbe"; did you mean "web"?',
  )
  expect(message).toContain('balancer.frontends.b.bind: :80 is already used by frontends.a')
})

test("the agent refuses values that could break a line of HAProxy's configuration", () => {
  for (const bad of [
    'balance: "roundrobin\\n server evil 1.2.3.4:80"',
    'check: { http: "/a b" }',
    'sticky: { cookie: "a b" }',
  ]) {
    expect(messageFor(() => load(`balancer: { pools: { web: { ${bad} } } }`))).toContain(
      'balancer.pools.web',
    )
  }
  expect(messageFor(() => load('balancer: { pools: { "a b": {} } }'))).toContain(
    '"a b" is not allowed as a name',
  )
})

test('paths in muster.yaml are relative to its directory, and paths in flags are relative to the working directory', () => {
  const world = worldWith({ 'etc/m.yaml': 'balancer: { template: ./lb.hbs }\nstate_dir: state\n' })
  const config = loadConfig(
    { files: [{ kind: 'file', path: 'etc/m.yaml' }], flags: { 'run-dir': ['run'] } },
    world,
  )
  expect([config.balancer?.template, config.state_dir, config.run_dir]).toEqual([
    '/home/me/etc/lb.hbs',
    '/home/me/etc/state',
    '/home/me/run',
  ])
})

test('the error for a socket path that is too long states the maximum length', () => {
  const long = `/tmp/${'x'.repeat(92)}`
  expect(messageFor(() => loadConfig({ flags: { socket: [long] } }, worldWith({})))).toMatch(
    /^-socket: api.socket: .* at most 96 bytes/,
  )
  expect(messageFor(() => loadConfig({ flags: { 'run-dir': [long] } }, worldWith({})))).toContain(
    'at most 66 bytes',
  )
})

test('the agent takes gossip keys from -encrypt or a keyring, and never shows an invalid key', () => {
  const key = Buffer.alloc(16, 7).toString('base64')
  const world = worldWith({ '/k.json': JSON.stringify([key]), '/bad.json': '["AAAA"]' })
  expect(loadConfig({ flags: { encrypt: [key] } }, world).cluster.keys).toEqual([
    new Uint8Array(16).fill(7),
  ])
  expect(loadConfig({ flags: { 'keyring-file': ['/k.json'] } }, world).cluster.keyring).toBe('/k.json')
  expect(messageFor(() => loadConfig({ flags: { 'keyring-file': ['/bad.json'] } }, world))).toContain(
    'entry 1 is not a key',
  )
  expect(messageFor(() => loadConfig({ flags: { encrypt: ['secret!'] } }, world))).not.toContain(
    'secret!',
  )
  const bare = messageFor(() =>
    loadConfig({ flags: { 'keyring-file': ['/bare'] } }, worldWith({ '/bare': key })),
  )
  expect(bare).toContain('it is not JSON')
  expect(bare).not.toContain(key.slice(0, 8))
  expect(
    messageFor(() => loadConfig({ flags: { encrypt: [key], 'keyring-file': ['/k.json'] } }, world)),
  ).toContain('cannot be used together with a keyring')
})

test('an error message never quotes a line that contains a secret', () => {
  const key = Buffer.alloc(16, 7).toString('base64')
  for (const line of [
    `encrypt: ${key.slice(1)}`,
    `{ encrypt: ${key}, oops: 1 }`,
    `{ rpc_auth: "sekret", oops: 1 }`,
    `- encrypt: ${key}`,
  ]) {
    const said = messageFor(() => load(`cluster:\n  ${line}\n`))
    expect(said).toMatch(/muster\.yaml:[12]:\d+: /)
    expect(said).not.toMatch(/sekret|BwcHBw/)
  }
})

test('the agent uses the last good copy of a damaged keyring, but not of a missing one', () => {
  const keys = JSON.stringify([Buffer.alloc(16, 7).toString('base64')])
  const flags = { 'keyring-file': ['/k.json'] }
  const torn = loadConfig(
    { flags },
    worldWith({ '/k.json': keys.slice(0, 9), '/k.json.last-good': keys }),
  )
  expect(torn.cluster.keys).toEqual([new Uint8Array(16).fill(7)])
  expect(torn.warnings.join()).toContain('using the keys in /k.json.last-good')
  expect(messageFor(() => loadConfig({ flags }, worldWith({ '/k.json.last-good': keys })))).toContain(
    'no such file',
  )
  // The keyring exists but can't be read, so it may contain newer keys than the copy.
  const closed = { ...worldWith({ '/k.json.last-good': keys }), exists: () => true }
  expect(messageFor(() => loadConfig({ flags }, closed))).toContain('no such file')
})

test('the gossip and RPC addresses can be hostnames, as in Serf', () => {
  const flags = { bind: ['web7.internal'], 'rpc-addr': ['web7.internal:7000'] }
  const { cluster } = loadConfig({ flags }, worldWith({}))
  expect(cluster.bind).toEqual({ ip: '10.0.0.7', port: 7946 })
  expect(cluster.rpc).toEqual({ ip: '10.0.0.7', port: 7000 })
})

test('the agent binds to the first address of an interface that is not link-local, as Serf does', () => {
  expect(loadConfig({ flags: { iface: ['eth0'] } }, worldWith({})).cluster.bind).toEqual({
    ip: '10.0.0.9',
    port: 7946,
  })
  expect(messageFor(() => loadConfig({ flags: { iface: ['eth7'] } }, worldWith({})))).toContain(
    '-iface: cluster.interface: there is no network interface "eth7"',
  )
})

test('an event handler with an unknown filter is refused', () => {
  expect(
    messageFor(() => loadConfig({ flags: { 'event-handler': ['nope=x.sh'] } }, worldWith({}))),
  ).toContain('"nope" is not an event, so "x.sh" would never run')
})

test('the agent raises intervals below one second to one second and warns, as Serf does', () => {
  const config = loadConfig({ flags: { 'retry-interval': ['10ms'] } }, worldWith({}))
  expect([config.cluster.retry_interval, config.warnings]).toEqual([
    1000,
    ['cluster.retry_interval is too low; using 1s instead'],
  ])
})

test('the error for a missing file names the file', () => {
  expect(
    messageFor(() => loadConfig({ files: [{ kind: 'file', path: 'no.yaml' }] }, worldWith({}))),
  ).toContain('no.yaml: cannot be read: ENOENT')
})

test('no part of the configuration can be changed after loading', () => {
  const config = load('services: { web: { command: x } }')
  expect(Object.isFrozen(config.services[0]?.restart)).toBe(true)
})

test('a service cannot be called haproxy, and two services of a host cannot have the same port', () => {
  const service = 'command: a, pool: web, port: 3000'
  const message = messageFor(() =>
    load(`services:\n  haproxy: { command: a }\n  a: { ${service} }\n  b: { ${service} }\n`),
  )
  expect(message).toContain(
    'muster.yaml:2:3: services.haproxy: this name is reserved for the HAProxy process that "balancer" runs',
  )
  expect(message).toMatch(/muster.yaml:4:\d+: services.b.port: port 3000 is already used by services.a/)
})

test('two containers of a host cannot publish the same port', () => {
  const both = (other: string) =>
    `services:\n  a: { image: a, ports: ["5432:5432"] }\n  b: { image: b, ports: ["${other}"] }\n`
  expect(messageFor(() => load(both('5432:80')))).toContain('services.b.ports')
  for (const other of ['5433:5432', '5432:5432/udp', '5432']) load(both(other))
})

test('a node name that is too long and an empty section cause errors', () => {
  const message = messageFor(() => load(`node: { name: ${'x'.repeat(129)} }\nservices:\n`))
  expect(message).toContain('node.name: must have at most 128 characters, not "xxx')
  expect(message).toContain('services: is empty; add settings, or delete the key')
})

test('without settings, a crashed service is always restarted, after at most 5 s', () => {
  const { services } = load('services: { a: { command: a } }')
  expect(services[0]?.restart).toMatchObject({ max: 5_000, quarantine_after: 0 })
})

test('a command on the command line becomes the service web, with its settings taken from environment variables', () => {
  const command = ['node', '/app']
  const env = { MUSTER_PORT: '8000', MUSTER_POOL: 'shop', MUSTER_READY: '/up', MUSTER_EXIT_AFTER: '3' }
  const config = loadConfig({ command, env }, worldWith({}))
  expect(config.services).toMatchObject([
    {
      name: 'web',
      command,
      port: 8000,
      pool: 'shop',
      ready: { http: '/up' },
      restart: { quarantine_after: 3 },
    },
  ])
  expect(config).toMatchObject({ mainService: 'web', warnings: [] })
  const byDefault = loadConfig({ command, env: { PORT: '8080' } }, worldWith({}))
  expect(byDefault.services).toMatchObject([{ port: 8080, pool: 'web' }])
  const wrong = { MUSTER_PORT: 'http' }
  expect(messageFor(() => loadConfig({ command, env: wrong }, worldWith({})))).toContain('MUSTER_PORT')
})

test("a container's muster.yaml and its command are merged into one service", () => {
  const yaml = 'services: { web: { pool: shop, port: 8000, stop: { timeout: 3s } } }'
  const { services } = load(yaml, { command: ['./run'] })
  expect(services).toMatchObject([
    { command: ['./run'], pool: 'shop', port: 8000, stop: { timeout: 3_000 } },
  ])
})

test('the cluster key can come from a file, such as a Docker secret', () => {
  const key = Buffer.alloc(32, 7).toString('base64')
  const world = worldWith({ '/run/secrets/key': `${key}\n` })
  const env = { MUSTER_CLUSTER_ENCRYPT_FILE: '/run/secrets/key' }
  expect(loadConfig({ env }, world).cluster.keys).toEqual([new Uint8Array(32).fill(7)])
  const missing = () => loadConfig({ env: { MUSTER_CLUSTER_ENCRYPT_FILE: '/nowhere' } }, world)
  expect(messageFor(missing)).toContain('MUSTER_CLUSTER_ENCRYPT_FILE')
})

test('dashboard.host needs a certificate, and must be a domain that no route uses', () => {
  const messageWith = (frontend: string) =>
    messageFor(() =>
      load(
        `dashboard: { host: Ops.example.org }\nbalancer: { pools: { web: {} }, frontends: { http: { pool: web, ${frontend} } } }`,
      ),
    )
  const tls = 'tls: { hosts: [ops.example.org] }'
  expect(messageWith(tls)).toBe('no error')
  expect(messageWith('bind: ":80"')).toContain('add ops.example.org to tls.hosts')
  expect(messageWith(`${tls}, routes: [{ host: ops.example.org, pool: web }]`)).toContain('has a route')
})

test('an environment variable reaches its service exactly as written, both in muster.yaml and in an env_file', () => {
  const yaml =
    'services: { web: { command: app, env_file: /a.env, env: { A: 007123, B: 1.10, C: 123456789012345678, D: True, E: 5 } } }'
  const file = 'KEY=ab#cd)e$f # a comment\nexport COLOUR=#fff\nPLAIN=a # b\nQUOTED="a # b"\r\n'
  const world = worldWith({ 'muster.yaml': yaml, '/a.env': file })
  const [web] = loadConfig({ files: [{ kind: 'file', path: 'muster.yaml' }] }, world).services
  expect(
    messageFor(() => load('services: { web: { command: app, env: { PATH: /a:$PATH } } }')),
  ).toContain('does not expand $PATH')
  expect(web?.env).toEqual({ A: '007123', B: '1.10', C: '123456789012345678', D: 'True', E: '5' })
  expect(web?.envFiles?.[0]?.variables).toEqual({
    KEY: 'ab#cd)e$f',
    COLOUR: '#fff',
    PLAIN: 'a',
    QUOTED: 'a # b',
  })
})
