import { expect, test } from 'vitest'
import { offerFor } from '../../../test/support/offer-for.ts'

const CODE = {
  'package.json': { scripts: { start: 'node server.js' } },
  'server.js': 'process.env.PORT',
}
const WEB = 'image: shop, ports: [80], volumes: ["files:/files"]'

function compose(services: string, more = '') {
  return { 'compose.yaml': `services: { ${services} }\nvolumes: { files: {} }\n${more}` }
}

test('the override file, variables in .env, secrets and mounted configuration files are all taken into account', async () => {
  const { text, open, secrets } = await offerFor(
    {
      '.env': 'TAG=1.22\nDB_PASSWORD=my-own\nURL=postgres://shop:${DB_PASSWORD}@shop-db/shop',
      'db.conf': '',
      'key.txt': 'my-key',
      'compose.override.yaml':
        'services: { web: { environment: { a.b: c }, mem_limit: 1g, stop_grace_period: 90s } }',
      'compose.yaml': `services:
  web:
    image: shop:\${TAG}
    ports: ["3000:3000"]
    environment: [DATABASE_URL=$URL, "COLOR=\${COLOR:-}"]
    secrets: [key]
    volumes: [./files:/data]
  db:
    image: postgres:17
    container_name: shop-db
    ports: ["5432:5432"]
    environment: [POSTGRES_PASSWORD=$DB_PASSWORD]
    volumes: [./db.conf:/etc/db.conf, /var/lib/postgresql/data]
secrets: { key: { file: key.txt } }`,
    },
    undefined,
    { isTracked: path => path === './db.conf' },
  )
  expect(open).toBe('')
  expect(secrets).toEqual({ SHOP_DB_PASSWORD: 'my-own', SHOP_KEY: 'my-key' })
  expect(text).toMatchSnapshot()
})

test('each secret that is committed to the repository gets a new value, or the user is asked about it', async () => {
  const { text, secrets } = await offerFor(
    compose(`web: { ${WEB}, environment: { ADMIN_PASSWORD: "\${PW:-published}", JWT_SECRET: published, URL: "mysql://a:published@db/a" } },
      db: { image: mariadb, environment: { MARIADB_PASSWORD: published } },
      cache: { image: redis, command: "redis-server --requirepass \${REDIS_PASSWORD}" }`),
  )
  expect(Object.values(secrets)).not.toContain('published')
  expect(text).toMatchSnapshot()
})

test('a password that only the database is given is not changed without asking, because the code must contain it', async () => {
  const { open } = await offerFor(
    compose(`web: { ${WEB} }, db: { image: mysql, environment: [MYSQL_ROOT_PASSWORD=in-the-code] }`),
  )
  expect(open).toMatch(/MYSQL_ROOT_PASSWORD of db is in the repository.*Assumed: No/)
})

test('if the framework is unknown, the Compose file is deployed by default, but the user can choose the code', async () => {
  const files = { ...CODE, ...compose(`web: { ${WEB} }`) }
  expect(await offerFor(files)).toMatchObject({
    open: expect.stringContaining('should Muster deploy?'),
    web: { image: 'shop' },
  })
  expect(
    (await offerFor(files, { 'Muster deploy': 'The code, without Docker: Node' })).web,
  ).toMatchObject({ command: 'npm start' })
})

test.each([
  'a: { build: ., volumes: [".:/app"] }',
  'a: { build: . }, b: { image: dpage/pgadmin4 }',
  'a: { image: "postgres:17" }',
])('a Compose file with %s is ignored, and the code is deployed instead', async services => {
  const { web, text } = await offerFor({ ...CODE, ...compose(services) })
  expect(web).toMatchObject({ command: 'npm start' })
  expect(text).toMatch(/Not used: compose.yaml|compose.yaml is not used/)
})

test.for([
  ['compose.yaml', { command: 'npm start' }],
  ['compose.prod.yaml', { image: 'shop' }],
] as const)('with a known framework and %s, the default service is %j (P33)', async ([name, web]) => {
  const manifest = { ...CODE['package.json'], dependencies: { express: '*' } }
  const files = {
    ...CODE,
    'package.json': manifest,
    [name]: compose(`web: { ${WEB} }`)['compose.yaml'],
  }
  expect(await offerFor(files)).toMatchObject({ web })
})

test('a bundled Traefik is left out, and the service behind it gets the domain', async () => {
  const { services } = await offerFor(
    compose(
      'proxy: { image: "traefik:3", ports: ["80:80"] }, web: { image: shop, labels: [traefik.http.services.a.loadbalancer.server.port=81] }',
    ),
  )
  expect(services).toEqual({
    web: { image: 'shop', port: 81, domains: ['shop.example.org'], ready: { tcp: true } },
  })
})

test('a migration service that must complete first becomes a `pre_deploy` command', async () => {
  const { services } = await offerFor(
    compose(
      `web: { ${WEB}, depends_on: { up: { condition: service_completed_successfully } } }, up: { image: shop, command: migrate }`,
    ),
  )
  expect(services).toEqual({ web: expect.objectContaining({ pre_deploy: ['migrate'] }) })
})

test('if an `env_file` is missing, its environment variables are taken from its example file', async () => {
  const { web } = await offerFor({
    ...compose(`web: { ${WEB}, env_file: .env }`),
    '.env.example': 'SECRET_KEY=x\nTITLE=Shop',
  })
  expect(web?.['env']).toEqual({ SECRET_KEY: '${SHOP_SECRET_KEY}', TITLE: 'Shop' })
})

test('only the port that serves the domain is published', async () => {
  const files = compose('web: { image: forge, ports: ["222:22", "3000:3000", "53:53/udp"] }')
  const { web, text } = await offerFor(files)
  expect([web?.['port'], web?.['ports'], web?.['public_ports']]).toEqual([3000, undefined, undefined])
  expect(text).toContain('ports of web are not published: 222:22, 53:53/udp')
})

test.each([
  ['privileged: true', 'OPEN: The privileged setting of web is left out'],
  ['volumes: [{ type: npipe, source: /, target: /host }]', 'OPEN: web mounts / from'],
  ['volumes: ["files:/a", "./files:/b"]', 'volumes: [files:/a, files-2:/b]'],
  ['command: serve --admin-password admin', 'OPEN: The command of web seems to contain a secret'],
  ['environment: ["A=${OPTIONAL}"]', '# OPTIONAL has no value'],
  ['shm_size: 1g', '# The shm_size setting of web is left out'],
  ['volumes: ["/:/host"]', 'OPEN: web mounts / from'],
  ['volumes: ["/run/docker.sock:/run/docker.sock"]', 'OPEN: web does not get /run/docker.sock'],
  ['env_file: /etc/os-release', 'OPEN: web gets no environment variables from /etc/os-release'],
  ['environment: [TOKEN]', 'TOKEN is not set for web'],
])('with %s, the generated muster.yaml says: %s', async (key, words) => {
  expect((await offerFor(compose(`web: { image: x, ports: [80], ${key} }`))).text).toContain(words)
})

test("the user's password does not appear in a command or anywhere else in the generated muster.yaml", async () => {
  const files = {
    '.env': 'DB_PASSWORD=my-own',
    ...compose(
      `web: { ${WEB}, command: "serve \${DB_PASSWORD}", environment: ["A=x \${DB_PASSWORD}"] }`,
    ),
  }
  expect((await offerFor(files, undefined, { isTracked: () => false })).text).not.toContain('my-own')
})

test('two services that share a key from the repository get the same new key', async () => {
  const files = compose(
    `web: { ${WEB}, environment: [JWT_SECRET=same-key] }, auth: { image: a, environment: [AUTH_JWT_SECRET=same-key] }`,
  )
  expect(Object.keys((await offerFor(files)).secrets)).toHaveLength(1)
})

test.each([
  ['include', 'include: [sub/compose.yaml]'],
  ['include', '"inc\\x6cude": [sub/compose.yaml]'],
  ['include', 'x-a: &key include\n*key : [sub/compose.yaml]'],
  ['include', '<<: { include: [sub/compose.yaml] }'],
  ['include', '---\ninclude: [sub/compose.yaml]'],
  ['label_file', '  b: { image: x, label_file: sub/labels }'],
  ['extends.file', '  b: { extends: { service: a, file: sub/compose.yaml } }'],
  ['extends.file', '  b: { extends: { service: a, <<: { file: sub/compose.yaml } } }'],
  ['the YAML tag', '!!%62inary aW5jbHVkZQ== : [sub/compose.yaml]'],
])('S59: Compose is not run on a file that uses %s: %j', async (key, lines) => {
  const inputs: unknown[] = []
  const docker = { image: async () => undefined, compose: async (files: unknown) => inputs.push(files) }
  const { text } = await offerFor(
    {
      ...CODE,
      'compose.yaml': `services:\n  web: { image: shop }\n${lines}`,
      'sub/compose.yaml': 'services: { a: { image: x, env_file: ../../outside.env } }',
      'sub/labels': 'a=b',
    },
    undefined,
    { docker },
  )
  expect(inputs).toEqual([])
  expect(text).toContain(`compose.yaml uses ${key}`)
})

test('S59: a key after a lone carriage return is seen, as in Compose', async () => {
  await expect(offerFor(compose(`web: { ${WEB} }`, '# comment\rinclude: [a.yaml]'))).rejects.toThrow(
    'compose.yaml uses include',
  )
})

test('a deeply nested Compose file is refused with the cause (N14)', async () => {
  await expect(offerFor(compose(`web: { ${WEB} }`, `x-a: ${'['.repeat(20_000)}`))).rejects.toThrow(
    'compose.yaml is nested deeper than 64 levels',
  )
})

test.each(['\u0085', '\u2028'])(
  'S59: a key after %j, which only Compose treats as the end of a comment, has no effect',
  async lineBreak => {
    const { services } = await offerFor({
      ...compose(`web: { ${WEB} }`, `# comment${lineBreak}include: [sub/compose.yaml]`),
      'sub/compose.yaml': 'services: { hidden: { image: x } }',
    })
    expect(Object.keys(services)).toEqual(['web'])
  },
)

test('anchors, extends within a file, !reset and !override work as in Compose', async () => {
  const { web } = await offerFor({
    'compose.yaml': `x-env: &env { A: 1.10, B: "é😀", C: no }
services:
  base: { image: shop, profiles: [never], user: "1000", working_dir: /app }
  web:
    extends: { service: base }
    profiles: !reset []
    ports: [80]
    environment:
      <<: *env
      D: |
        two
        lines`,
    'compose.override.yaml': 'services:\n  web:\n    ports: !override [3000]\n    user: !reset',
  })
  expect(web).toMatchObject({
    image: 'shop',
    cwd: '/app',
    port: 3000,
    user: undefined,
    env: { A: '1.1', B: 'é😀', C: 'no', D: 'two\nlines\n' },
  })
})

test("a Compose file can't read credentials from the .git directory", async () => {
  const files = { ...compose(`web: { ${WEB}, env_file: .git/config }`), '.git/config': 'TOKEN=my-own' }
  expect((await offerFor(files, undefined, { isTracked: () => false })).secrets).toEqual({})
})
