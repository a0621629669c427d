import { expect, test } from 'vitest'
import { balancer } from '../config/balancer.ts'
import { readApplication, buildHostRelease, withSecrets } from './index.ts'

const HEAD = 'name: shop\nhosts: [root@a, root@b]\n'
const HOSTS = ['a', 'b'].map((name, index) => {
  return {
    destination: `root@${name}`,
    ip: `10.0.0.${index + 1}`,
    stateDir: '/s',
    isBalancer: index === 0,
  }
})

function specOf(text: string, variables: Record<string, string> = {}) {
  return withSecrets(
    readApplication([{ path: 'muster.yaml', text }], variables),
    variables,
    () => 'A=1\nB=2',
  )
}

function releasesOf(services: string, variables: Record<string, string> = {}) {
  const { application } = specOf(`${HEAD}services:\n${services}`, variables)
  return HOSTS.map(host => buildHostRelease(application, host, HOSTS, part => `${part}.b1`))
}

test('a service with domains gets a pool that only its hosts may serve', () => {
  const [lb, other] = releasesOf('  web: { command: x, domains: shop.example.org, hosts: b }')
  expect(lb?.settings).toEqual({
    services: {},
    balancer: {
      pools: { shop_web: { domains: ['shop.example.org'], slots: 8, allow_servers: ['10.0.0.2'] } },
    },
  })
  expect(other?.settings.services['shop_web']).toMatchObject({
    cwd: '/s/apps/shop/current/app',
    user: 'muster-shop',
    port: 'auto',
    pool: 'shop_web',
    ready: { http: '/', host: 'shop.example.org' },
  })
})

test("secrets are substituted in `notify`, but the notification's own environment variables are left alone", () => {
  const text = `${HEAD}services: { web: { command: x } }\nnotify: post "\${CHAT}" $NOTIFY_NODE \${NOTIFY_STATUS}`
  expect(specOf(text, { CHAT: 'https://chat/1' })).toMatchObject({
    application: {
      sections: { notify: 'post "https://chat/1" $NOTIFY_NODE ${NOTIFY_STATUS}' },
      secrets: ['https://chat/1'],
    },
  })
  expect(specOf(text).unset).toEqual([{ variable: 'CHAT', setting: ['notify'] }])
})

test("a database's settings do not depend on the build", () => {
  const [release] = releasesOf(
    '  db: { image: pg, hosts: a, ports: ["5432:5432"], volumes: ["data:/d"] }',
  )
  expect(release?.databases).toEqual(['shop_db'])
  expect(JSON.stringify(release?.settings)).not.toContain('b1')
  expect(release?.settings.services['shop_db']).toMatchObject({
    volumes: ['shop_data:/d'],
  })
})

test('a container accepts any environment variable name that Docker accepts', () => {
  const [release] = releasesOf('  search: { image: s, environment: { a.b: c }, env: { a-b: d } }')
  expect(release?.settings.services['shop_search']?.env).toEqual({ 'a.b': 'c', 'a-b': 'd' })
})

test('staging does not inherit the secrets of a container', () => {
  const texts = [`${HEAD}services: { db: { image: pg, secrets: { key: $KEY } } }`, 'name: staging']
  const application = readApplication(
    texts.map(text => ({ path: 'a.yaml', text })),
    {},
  )
  expect(() => withSecrets(application, { KEY: 'k' }, String)).toThrow(
    'secrets.key: staging does not inherit',
  )
})

test('a secret is substituted only in `env`, and its value is not expanded again', () => {
  const env = '{ B: "${S}", C: "$$S", D: "${NONE:-d}", E: "${EMPTY-e}" }'
  const [release] = releasesOf(`  w: { command: "x $S", env_file: .env, env: ${env} }`, {
    S: '$B\n',
    EMPTY: '',
  })
  expect(release?.settings.services['shop_w']).toMatchObject({
    command: 'x $S',
    env: { A: '1', B: '$B\n', C: '$S', D: 'd', E: '' },
  })
})

test.each([
  ['{ command: x, domains: "${MISSING}" }', /muster.yaml:4:.*MISSING is not set/],
  ['{ command: x, env: { A: "${EMPTY}" } }', /EMPTY is empty. Give it a value/],
  ['{ command: x, domain: a.org }', /muster.yaml:4:.*did you mean "domains"/],
  [
    '{ command: x, domains: "ftp://a.org" }',
    /muster.yaml:4:.*must be a domain such as shop.example.org/,
  ],
  ['{ command: x, hosts: c }', /c is not one of the application's hosts/],
  ['{ command: x, scale: { min: 1, max: 2 } }', /muster.yaml:4:.*cannot be autoscaled/],
  ['{ image: pg, hosts: [a, b], volumes: ["data:/d"] }', /runs on one host/],
  ['{ build: { dockerfile: Dockerfile }, domains: a.org }', /"port" is missing/],
  ['{ build: {}, volumes: [".:/app"] }', /muster.yaml:4:.*write .:\/app:ro.*named volume/],
  ['{ build: {}, volumes: ["./a/../..:/app:ro"] }', /is outside the application's directory/],
  ['{ command: x, secrets: { a: b } }', /secrets: only applies to containers/],
  ['{ image: pg, secrets: { "/a:/b": c } }', /must be a name, or an absolute path/],
  ['{ command: x, env: { a.b: c } }', /muster.yaml:4:.*is not a valid environment variable name/],
  ['{ command: x, data: true, scale: 2 }', /scale: a service with "data" can only have one replica/],
  ['{ command: x, data: [.] }', /data: must list files or directories inside the code/],
  ['{ build: {}, data: [uploads] }', /a container keeps its data in "volumes"/],
  ['{ static: dist, command: x, domains: "*" }', /static: makes Muster start a web server/],
  ['{ command: x, data: [a], public_data: [a] }', /public_data: needs "static" or "php"/],
  ['{ static: ., data: [a], executable_data: [a] }', /executable_data: needs "php"/],
  [
    '{ php: ., data: [a], public_data: [ab] }',
    /public_data: ab is not listed in this service.s "data"/,
  ],
  ['{ command: x, cwd: ../../../../blog }', /muster.yaml:4:.*cwd: .* is outside/],
  ['{ command: x, cwd: web, assets: ../../assets }', /assets: .* is outside/],
  ['{ command: x }\nbalancer: { pools: { web: { error_page: ../a } } }', /error_page: .* is outside/],
  ['{ command: x }\nproviders: { consul: { token_file: . } }', /a separate file or directory/],
  [
    '{ build: {}, volumes: ["./token:/token:ro"] }\nproviders: { consul: { token_file: token } }',
    /providers.consul.token_file makes it a secret/,
  ],
])('the service %s is refused before Muster connects to any host', (service, message) => {
  expect(() => specOf(`${HEAD}services:\n  web: ${service}`, { EMPTY: '' })).toThrow(message)
})

test('a one-character backup.password is refused (S61)', () => {
  const text = `${HEAD}services:\n  web: { command: x }\nbackup: { repository: "s3:a/b", password: "\${KEY}" }`
  expect(() => specOf(text, { KEY: 'a' })).toThrow('needs at least 12 characters')
  expect(() => specOf(text, { KEY: 'a'.repeat(12) })).not.toThrow()
})

test('each host gets only the secret files that its settings refer to', () => {
  const { application } = specOf(`${HEAD}services:
  web: { command: x, cwd: web, assets: ../assets }
  proxy: { image: x, volumes: ["./conf:/conf:ro"] }
balancer: { frontends: { http: { tls: { certificates: [./tls/, /etc/own.pem] } } } }
providers: { etcd: { user: a, password_file: password, ca_file: ca.pem } }`)
  const [lb, other] = HOSTS.map(host => buildHostRelease(application, host, HOSTS, part => part))
  expect(lb?.trees).toEqual(['app', 'code', 'secrets', 'balancer-secrets'])
  expect(other?.trees).toEqual(['app', 'code', 'secrets'])
  const trees = '/s/apps/shop/trees'
  const certificates = [`${trees}/balancer-secrets/files/tls/`, '/etc/own.pem']
  expect(lb?.settings).toMatchObject({
    balancer: { frontends: { http: { tls: { certificates } } } },
    providers: {
      etcd: { password_file: `${trees}/secrets/files/password`, ca_file: `${trees}/code/files/ca.pem` },
    },
  })
})

test('an application cannot be named "site", which is the prefix of pools created from labels', () => {
  const text = 'name: site\nhosts: [a]\nservices: {}'
  expect(() => readApplication([{ path: 'muster.yaml', text }], {})).toThrow('must not be "site"')
})

test('a staging file must set its own name, and its hosts replace the production hosts', () => {
  const production = { path: 'muster.yaml', text: 'name: shop\nhosts: { a: }\nservices: {}' }
  const read = (text: string) => readApplication([production, { path: 'staging.yaml', text }], {})
  expect(() => read('hosts: [b]')).toThrow('must set its own "name"')
  expect(read('name: test\nhosts: { b: }').hosts).toEqual([{ destination: 'b' }])
})

test.each([
  ['env: { DB: $LIVE, MODE: x }', 'env: { MODE: y }', 'env: { DB: $TEST }'],
  ['environment: [DB=$LIVE]', 'scale: 1', 'environment: [DB=$LIVE]'],
  ['env_file: live.env', 'env: { DB: $TEST }', 'env_file: test.env'],
])('staging does not inherit the secret in %s', (live, forgetful, complete) => {
  const deploy = (own: string) => {
    const files = [
      { path: 'muster.yaml', text: `${HEAD}services: { job: { command: x, ${live} } }` },
      { path: 'staging.yaml', text: `name: test\nservices: { job: { ${own} } }` },
    ]
    return withSecrets(readApplication(files, {}), { LIVE: 'a', TEST: 'b' }, () => 'DB=c')
  }
  expect(() => deploy(forgetful)).toThrow('test does not inherit secrets')
  expect(deploy(complete).application.secrets).toHaveLength(1)
})

test('domains become routes and certificates, and a domain that is used by two pools is refused', () => {
  const pools = { a: { domains: ['*.x.org', '*'] }, b: { domains: ['b.x.org', 'http://plain'] } }
  expect(balancer.parse({ pools }).frontends['http']).toMatchObject({
    pool: 'a',
    routes: [{ host: ['b.x.org'] }, { host: ['plain'] }, { host: ['*.x.org'] }],
    tls: { hosts: ['*.x.org', 'b.x.org'] },
  })
  const twice = { ...pools, c: { domains: 'http://b.x.org' } }
  expect(balancer.safeParse({ pools: twice }).error?.issues).toMatchObject([
    { path: ['pools', 'c', 'domains'] },
  ])
})

test("an unclosed quote in a container's `pre_deploy` command is an error", () => {
  expect(() => releasesOf(`  w: { image: shop, pre_deploy: "echo it's" }`)).toThrow(
    'pre_deploy: has an unclosed quote',
  )
})

test("a service's protections become settings of its pool, and only load balancers get the password", () => {
  const web =
    '{ command: x, domains: a.org, basic_auth: { pool: "${WORD}" }, redirect_from: www.$NAME }'
  const variables = { WORD: 'PLANTED', NAME: 'a.org' }
  const [lb, other] = releasesOf(`  web: ${web}`, variables)
  expect(lb?.settings.balancer?.pools['shop_web']).toMatchObject({
    basic_auth: { pool: 'PLANTED' },
    redirect_from: 'www.a.org',
  })
  expect(JSON.stringify(other)).not.toContain('PLANTED')
  const text = `${HEAD}services:\n  web: ${web}`
  expect(specOf(text, variables).application.secrets).toEqual(['PLANTED'])
  const files = [text, 'name: staging'].map((text, index) => ({ path: `${index}.yaml`, text }))
  expect(() => withSecrets(readApplication(files, {}), variables, () => '')).toThrow(
    'basic_auth.pool: staging does not inherit secrets',
  )
  expect(() => releasesOf('  job: { command: x, compress: true }')).toThrow('needs "domains"')
})

test('changing `packages` restarts the processes, so that they load the new package', () => {
  const layerWith = (name: string) =>
    releasesOf(`  web: { command: x }\npackages: [${name}]`)[0]?.writableLayer
  expect(layerWith('php-gd')).not.toBe(layerWith('php-xml'))
})
