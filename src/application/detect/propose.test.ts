/**
 * These tests cover the variants of each framework. test/package/gallery.ts deploys one real
 * application per framework.
 */
import { spawnSync } from 'node:child_process'
import { chmodSync } from 'node:fs'
import { expect, test } from 'vitest'
import { folderWith } from '../../../test/support/folder-with.ts'
import { offerFor, SITE } from '../../../test/support/offer-for.ts'

const SERVER = { 'server.js': 'app.listen(process.env.PORT)' }
const FLASK = { 'requirements.txt': 'flask', 'app.py': 'app = Flask(__name__)' }
const DJANGO = {
  'requirements.txt': 'Django==5.2',
  'manage.py': "os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'mysite.settings')",
  'mysite/wsgi.py': '',
  'mysite/settings.py': 'DEBUG = "PROD" not in os.environ',
}
const GO = { 'go.mod': 'module shop\ngo 1.22', 'main.go': 'func main() { os.Getenv("PORT") }' }
const SPRING = '<artifactId>spring-boot-starter-parent</artifactId>'

function manifest(libraries: string, scripts: object = { start: 'node server.js' }) {
  return { scripts, dependencies: Object.fromEntries(libraries.split(' ').map(name => [name, '*'])) }
}

function express(libraries = 'express', more: object = {}) {
  return { 'package.json': manifest(libraries), ...SERVER, ...more }
}

function vite(folder: string, libraries = 'vite') {
  return {
    [`${folder}/package.json`]: manifest(libraries, { build: 'vite build' }),
    [`${folder}/index.html`]: '',
  }
}

test.each(
  Object.entries({
    Express: express(),
    Flask: FLASK,
    Django: DJANGO,
    Go: GO,
    Vite: vite('.'),
    Bun: { ...express('hono'), 'bun.lock': '' },
    'Spring Boot': { 'pom.xml': SPRING },
    Angular: {
      'package.json': manifest('@angular/core', { build: 'ng build' }),
      'angular.json': {
        projects: { shop: { architect: { build: { builder: '@angular/build:application' } } } },
      },
    },
  }),
)('a plain %s application raises no questions', async (_, files) => {
  const { open, text } = await offerFor(files)
  expect(open).toBe('')
  expect(text).toMatchSnapshot()
})

test('a domain with subdomains gets a wildcard route too, and the user is asked for a DNS hook', async () => {
  const { web, open, text } = await offerFor(DJANGO, undefined, {}, { ...SITE, hasSubdomains: true })
  expect(web).toMatchObject({
    domains: ['shop.example.org', '*.shop.example.org'],
    env: { ALLOWED_HOSTS: '${MUSTER_DOMAINS}' },
  })
  expect(open).toMatch(/^A certificate .* Assumed: dns-hook.sh$/)
  expect(text).toContain('dns_hook: ./dns-hook.sh')
})

test('data paths are not guessed from strings in the source code', async () => {
  const { web } = await offerFor({
    'index.php': 'file_put_contents($f, 1);\n$dir = $x["search_media"];\n"sqlite:";\n"Thumbs.db"',
  })
  expect(web?.['data']).toBeUndefined()
})

test('with drivers for several databases, the user is asked which one to use, and the default is none', async () => {
  const { open, services } = await offerFor(express('express pg mongodb'))
  expect(open).toMatch(/^Which database.* Assumed: None$/)
  expect(Object.keys(services)).toEqual(['web'])
})

test('when the user lists the environment variables that a library reads, Muster fills in their values', async () => {
  const { open, web } = await offerFor(express('express pg'), {
    'environment variables': 'SHOP_DB_HOST SHOP_DB_PORT JWT_KEY TITLE="My $ shop"',
  })
  expect(open).toBe('')
  expect(web?.['env']).toEqual({
    NODE_ENV: 'production',
    SHOP_DB_HOST: '${DB_SERVICE_HOST}',
    SHOP_DB_PORT: '${DB_SERVICE_PORT}',
    JWT_KEY: '${SHOP_JWT_KEY}',
    TITLE: 'My $$ shop',
  })
})

test('Django gets production settings on top of its own settings, and the build checks them', async () => {
  const { web, files, services } = await offerFor(
    { ...DJANGO, 'requirements.txt': 'django\npillow\npsycopg' },
    { upload: 'public' },
  )
  expect(web).toMatchObject({ build: expect.stringContaining('check --deploy'), data: ['media'] })
  expect(services['media']).toMatchObject({ public_data: ['media'] })
  expect(files['mysite/muster_settings.py']).toMatchSnapshot()
})

test('each environment variable in .env.example gets a production value, or the user is asked for one', async () => {
  const lines = [
    'DATABASE_URL=postgres://me:me@localhost/shop',
    'REDIS_HOST=localhost\nREDIS_PORT=6379\nREDIS_PASSWORD=',
    'AUTH_JWT_SECRET=secret\nJWT_KEY=\nJWT_EXPIRES=15m',
    'ADMIN_PASSWORD=admin\nSTRIPE_KEY=sk_test_1\nSMTP_HOST=localhost',
    'DEBUG=true\nAPP_URL=http://localhost:3000/shop\nTITLE=Shop\nMAIL_NAME="${TITLE}"\nUPLOAD_DIR=./uploads',
  ]
  const { text } = await offerFor(express('express pg ioredis', { '.env.example': lines.join('\n') }))
  expect(text).toMatchSnapshot()
})

test('a secret in a committed .env file is replaced, but a secret in an untracked .env file is kept', async () => {
  const files = { ...FLASK, '.env': 'SECRET_KEY=changethis' }
  expect((await offerFor(files)).secrets['SHOP_SECRET_KEY']).toMatch(/^[0-9a-f]{64}$/)
  const own = { isTracked: (path: string) => path !== '.env' }
  expect((await offerFor(files, undefined, own)).secrets).toEqual({ SHOP_SECRET_KEY: 'changethis' })
  const copied = await offerFor({ ...files, '.env.example': files['.env'] }, undefined, own)
  expect(copied.secrets['SHOP_SECRET_KEY']).not.toBe('changethis')
})

test('a new secret never gets the name of an environment variable that is already set in the shell', async () => {
  const { text } = await offerFor(FLASK, undefined, { exported: ['SHOP_SECRET_KEY'] })
  expect(text).toContain('SECRET_KEY: ${SHOP_SECRET_KEY_2}')
})

test('environment variables, a database and scheduled jobs are taken from app.json, and everything else is reported', async () => {
  const app = {
    env: { SIGNATURE: { generator: 'secret' }, OWNER: {}, COLOR: 'blue' },
    addons: ['heroku-postgresql', { plan: 'sendgrid' }],
    cron: [{ command: 'node clean.js', schedule: '@daily' }],
    scripts: { postdeploy: 'node seed.js' },
  }
  expect((await offerFor(express('express', { 'app.json': app }))).text).toMatchSnapshot()
})

test.for([
  { '.gitignore': '/shop.db\npublic/uploads/*' },
  { 'data/.gitkeep': '', 'README.md': 'Notes are stored in SQLite.' },
])('with SQLite and %j, no volume is guessed, and the service runs on one host (P27)', async files => {
  const { open, web, text } = await offerFor(express('express better-sqlite3', files))
  expect([open, web?.['data'], web?.['hosts']]).toEqual(['', undefined, ['a']])
  expect(text).not.toContain('backed up')
})

test("a database server's directory in .gitignore doesn't tie the application to one host (P32)", async () => {
  const files = {
    '.gitignore': 'postgres_data/',
    '.env.example': 'DATABASE_URL=postgres://localhost/shop',
  }
  const { web } = await offerFor(express('express pg', files), {})
  expect([web?.['data'], web?.['hosts']]).toEqual([undefined, undefined])
})

test('a worker runs on the same host as an application that may store local files', async () => {
  const Procfile = 'web: node server.js\nworker: node worker.js'
  expect((await offerFor(express('express', { Procfile }))).services['worker']).toMatchObject({
    hosts: ['a'],
  })
})

test.each([
  ['DB_FILE=./data/shop.db', { data: ['data'], env: { DB_FILE: './data/shop.db' } }],
  [
    'DATABASE_URL=sqlite:///./shop.db',
    { data: true, env: { DATABASE_URL: 'sqlite:///${DATA_DIR}/shop.db' } },
  ],
])('the data location in %s is detected without asking', async (line, web) => {
  expect(await offerFor(express('express sqlite3', { '.env.example': line }))).toMatchObject({
    open: '',
    web,
  })
})

test('a server that only has a `prod` script is still detected next to a static site', async () => {
  const { services, open } = await offerFor({
    ...vite('admin'),
    'admin/.env.example': 'VITE_API_URL=http://localhost:4000/api',
    'server/package.json': { scripts: { prod: 'node dist/main.js' } },
  })
  expect(open).toContain('server/ (Node) serves some paths')
  expect(services).toMatchObject({
    web: { env: { VITE_API_URL: `${SITE.origin}/api` } },
    api: { command: 'npm run prod' },
  })
})

test('a frontend that the server embeds is built before the server', async () => {
  const { web, text } = await offerFor({ ...GO, ...vite('ui') })
  expect(web?.['build']).toBe(
    '(cd ui && npm install --include=dev && npm run build) && go build -o bin/server .',
  )
  expect(text).toContain('node: "20"')
})

test.each([
  [{}, '(cd ../../packages/lib && npm run build) && npm run build'],
  [{ build: 'turbo build' }, 'npm run build'],
])(
  'a workspace with the scripts %j is installed once, and builds its library first',
  async (scripts, build) => {
    const { services, text } = await offerFor({
      'package.json': { workspaces: ['apps/*', 'packages/*'], scripts },
      'packages/lib/package.json': { name: 'lib', scripts: { build: 'tsc' } },
      'apps/api/package.json': manifest('express lib', { start: 'node dist', build: 'tsc' }),
      ...vite('apps/web', 'vite lib'),
    })
    expect(text.match(/npm install/g)).toHaveLength(1)
    expect(services['api']?.['build']).toContain(build)
    expect(services['web']?.['build']).toBe('build' in scripts ? undefined : 'npm run build')
  },
)

test.each([
  [{ 'pom.xml': '', Procfile: 'web: java -jar target/a.jar' }, /java: [^]*build: mvn /],
  [{ ...GO, Procfile: 'web: shop' }, /-o bin\/ \.\/\.\.\.\n[^]*PATH="\$PWD\/bin:\$PATH" shop/],
  [{ Gemfile: '', Procfile: 'web: rake up && puma' }, /bundle exec rake up && bundle exec puma/],
  [{ ...FLASK, Procfile: 'web: gunicorn app:app' }, /FORWARDED_ALLOW_IPS/],
  [
    { 'requirements.txt': '', Procfile: 'bot: python bot.py' },
    /services:\n {2}bot:\n {4}build: python3/,
  ],
])(
  'the Procfile in %j gets the build and the environment that its commands need',
  async (files, pattern) => {
    expect((await offerFor(files)).text).toMatch(pattern)
  },
)

test("for an unknown framework, muster.yaml is generated from the user's answers, or contains OPEN comments", async () => {
  const files = { 'hugo.toml': '' }
  const { web, text } = await offerFor(files, { builds: 'hugo', packages: 'hugo' })
  expect(web).toMatchObject({ build: 'hugo', static: 'public' })
  expect(text).toContain('packages: [hugo]')
  expect((await offerFor(files)).text).toMatch(/# OPEN: .*Which command builds web/)
})

test.each([
  ['4000', { port: 4000 }],
  ['LISTEN', { command: 'env LISTEN=$PORT npm start' }],
  ['none', { scale: 1 }],
])(
  'if a server does not read PORT, the user can answer the question about its port with %s',
  async (answer, web) => {
    expect(
      await offerFor(express('express', { 'server.js': '' }), { 'which port': answer }),
    ).toMatchObject({ web })
  },
)

test('a socket.io application gets one replica, and a comment in muster.yaml says why', async () => {
  expect((await offerFor(express('express socket.io pg'))).text).toMatch(
    /# .*socket\.io.*\n {4}scale: 1\n/,
  )
})

test('a lock file that does not match package.json is not enforced', async () => {
  const buildFor = async (dependencies: object) =>
    (
      await offerFor(
        express('express', { 'package-lock.json': { packages: { '': { dependencies } } } }),
      )
    ).web?.['build']
  expect(await buildFor({ express: '*' })).toBe('npm ci --include=dev')
  expect(await buildFor({})).toBe('npm install --include=dev')
})

test("if a library in the lock file needs a newer Node than the user's machine has, the newer version is used", async () => {
  const lock = { packages: { 'node_modules/express': { engines: { node: '>=22.12.0' } } } }
  expect((await offerFor(express('express', { 'package-lock.json': lock }))).text).toContain(
    'node: "22"',
  )
})

test('no question is asked if the Prisma schema declares PostgreSQL', async () => {
  const offer = await offerFor({
    'package.json': manifest('next prisma', { build: 'next build' }),
    'prisma/schema.prisma': 'datasource db {\nprovider = "postgresql"\nurl = env("DATABASE_URL")\n}',
    'prisma/migrations/1/migration.sql': '',
  })
  expect(offer).toMatchObject({
    open: '',
    web: {
      pre_deploy: 'prisma migrate deploy',
      env: { DATABASE_URL: expect.stringContaining('${DB_SERVICE_HOST}') },
    },
  })
})

test.each([
  ['uv.lock', 'uv sync'],
  ['poetry.lock', 'poetry install'],
  ['Pipfile', 'pipenv'],
])('Celery with %s gets a worker and Redis', async (lock, command) => {
  const { services } = await offerFor({
    'pyproject.toml': 'dependencies = ["flask", "celery"]',
    [lock]: '',
    'app.py': 'app = Flask(__name__)\nqueue = Celery()',
  })
  expect(services).toMatchObject({
    web: { build: expect.stringContaining(command) },
    worker: { scale: 1 },
    redis: { port: 6379 },
  })
})

test.each([
  ['sqlite', ['web']],
  ['mysql', ['web', 'db']],
])('Laravel with %s keeps its storage directory in a volume', async (driver, names) => {
  const { services, web, secrets } = await offerFor({
    'composer.json': { require: { 'laravel/framework': '^12' } },
    '.env.example': `APP_KEY=\nDB_CONNECTION=${driver}`,
  })
  expect(Object.keys(services)).toEqual(names)
  expect(web).toMatchObject({
    data: expect.arrayContaining(['storage/app']),
    public_data: ['storage/app/public'],
  })
  expect(secrets['SHOP_APP_KEY']).toMatch(/^base64:.{43}=$/)
})

test('a directory is not published only because it is called "uploads" (P33)', async () => {
  const { web, open } = await offerFor({
    'index.php': '',
    '.env.example': 'UPLOAD_DIR=uploads\nDATA_DIR=data',
  })
  expect(web).toMatchObject({ data: ['uploads', 'data'], public_data: undefined })
  expect(open).toBe('')
})

test('WordPress serves its uploads, and runs the plugins that it installs', async () => {
  const { web } = await offerFor({
    'index.php': '',
    'wp-load.php': '',
    'wp-content/themes/own/style.css': '',
  })
  expect(web).toMatchObject({
    public_data: ['wp-content/uploads'],
    executable_data: ['wp-content/plugins'],
  })
})

const springWith = (libraries: string, url: string) => ({
  'pom.xml': SPRING + libraries.replace(/\w+/g, '<artifactId>$&</artifactId>'),
  'src/main/resources/application.yml': `spring: { datasource.url: "${url}", jpa.hibernate.ddl-auto: create-drop }\njwt: { secret: abc }`,
})

test('Spring Boot does not drop a file-based database on every start', async () => {
  const { web } = await offerFor(springWith('h2', 'jdbc:h2:file:./shop'))
  expect(web).toMatchObject({
    data: true,
    env: {
      SPRING_DATASOURCE_URL: 'jdbc:h2:file:${DATA_DIR}/app',
      SPRING_JPA_HIBERNATE_DDLAUTO: 'update',
      JWT_SECRET: '${SHOP_JWT_SECRET}',
    },
  })
})

test.for([
  ['H2', springWith('h2', 'jdbc:h2:mem:a')],
  ["Spring's default", springWith('h2', '')],
] as const)(
  'an in-memory database stays in memory, and muster.yaml warns about it: %s (P28)',
  async ([, files]) => {
    const { web, text } = await offerFor(files)
    expect(text).toContain("won't survive a restart")
    expect(text).not.toMatch(/DATA_DIR|DDLAUTO/)
    expect([web?.['data'], web?.['scale']]).toEqual([undefined, 1])
  },
)

test('PostgreSQL is offered instead of an in-memory database if the application has its driver (P28)', async () => {
  const { web } = await offerFor(springWith('h2 postgresql', 'jdbc:h2:mem:a'), {
    'in memory': 'postgres',
  })
  expect(web?.['env']).toMatchObject({
    SPRING_DATASOURCE_URL: expect.stringMatching(/^jdbc:postgresql:/),
    SPRING_JPA_HIBERNATE_DDLAUTO: 'update',
  })
})

test('a Rails application with a Dockerfile also gets its worker', async () => {
  const { services } = await offerFor({
    Gemfile: 'gem "rails"',
    'bin/jobs': '',
    Dockerfile: 'FROM x\nCMD ["serve"]',
  })
  expect(services['jobs']).toMatchObject({
    build: { dockerfile: 'Dockerfile' },
    command: 'bundle exec bin/jobs',
  })
})

test("the user is asked about a database file that is outside the Dockerfile's VOLUME", async () => {
  const files = { ...DJANGO, Dockerfile: 'WORKDIR /app\nVOLUME /app/logs' }
  expect((await offerFor(files)).open).toContain('db.sqlite3 is in the same directory as the code')
})

test.each([
  ['ENTRYPOINT ["./boot.sh"]', 'entrypoint'],
  ['ENTRYPOINT ["tini", "--"]\nCMD ["serve"]', 'command'],
])(
  "with %j in the Dockerfile, a Procfile's worker command is set as the container's %s",
  async (lines, key) => {
    const { services } = await offerFor({
      Dockerfile: `FROM x\n${lines}`,
      Procfile: 'worker: rq worker',
    })
    expect(services['worker']).toMatchObject({ [key]: 'rq worker' })
  },
)

test.each([
  'JWT_SECRET_ACCESS=published',
  'PUBLISH_TOKEN=published',
  'SHOP_PIN=published',
  'STORE=Host=a;Password=published',
])('the committed secret %s is not used in production', async line => {
  for (const file of ['.env.example', '.env.local']) {
    const { text, secrets } = await offerFor(express('express', { [file]: line }))
    expect(Object.keys(secrets)).toHaveLength(1)
    expect(text + Object.values(secrets).join()).not.toContain('published')
  }
})

test("external database servers in the user's .env file are not replaced by new, empty databases", async () => {
  const files = express('express pg redis', {
    '.env': 'DB_TYPE=postgres\nDB_HOST=db.provider.org\nREDIS_URL=rediss://a:b@cache.provider.org',
  })
  const { services, open } = await offerFor(files, undefined, { isTracked: () => false })
  expect(Object.keys(services)).toEqual(['web'])
  expect(open).toMatch(/Which database[^]*Redis/)
})

test('DB_PATH=:memory: in .env.example becomes a file in the volume', async () => {
  const { text } = await offerFor(express('express sqlite3', { '.env.example': 'DB_PATH=:memory:' }))
  expect(text).toContain('DB_PATH: ${DATA_DIR}')
})

test('the user is warned if a directory name would expand an environment variable from their shell', async () => {
  const { open } = await offerFor({ 'requirements.txt': 'flask', '${TOKEN:-}/app.py': FLASK['app.py'] })
  expect(open).toContain('would read TOKEN from your shell')
})

test('environment variables are read from a Dockerfile even if it is not used for the build', async () => {
  const Dockerfile = 'FROM php\nENV NOTES_PATH=/data LANG=C\nRUN docker-php-ext-install \\\n gd'
  const { web } = await offerFor({ 'index.php': '', 'docker/Dockerfile': Dockerfile })
  expect([web?.['data'], web?.['env']]).toEqual([true, { NOTES_PATH: '${DATA_DIR}' }])
})

test('a Flask application with a manage.py is not mistaken for Django', async () => {
  expect((await offerFor({ ...FLASK, 'manage.py': 'import flask' })).web?.['command']).toContain(
    'app:app',
  )
})

test('text in the README does not raise questions (P36)', async () => {
  const readme = 'Set `LC_ALL` as an environment variable. Needs Node 24. Uploads are stored on disk.'
  expect((await offerFor(express('express', { 'README.md': readme }))).open).toBe('')
})

test("the entry point that Express's generator writes is known to read PORT", async () => {
  const manifest = { scripts: { start: 'node ./bin/www' }, dependencies: { express: '4' } }
  const { open } = await offerFor({ 'package.json': manifest, 'bin/www': 'listen(process.env.PORT)' })
  expect(open).toBe('')
})

test('requirements with hashes are installed by a separate pip command', async () => {
  const { web } = await offerFor({ ...FLASK, 'requirements.txt': 'flask==3 --hash=sha256:0' })
  expect(web?.['build']).toMatch(/&& pip install -r requirements.txt$/)
})

test('a crontab is mentioned in muster.yaml instead of being silently ignored', async () => {
  const { text, open } = await offerFor({ ...FLASK, crontab: '* * * * * a', 'api/cronjobs/a.py': '' })
  expect([open, text.match(/The cron jobs in \S+/g)]).toEqual(['', ['The cron jobs in crontab']])
})

test('the user is asked which database to use if .env.example contradicts the installed driver', async () => {
  const { open } = await offerFor(express('express pg', { '.env.example': 'DB_DIALECT=mysql' }))
  expect(open).toMatch(/Which database.* Assumed: A new PostgreSQL/)
})

test('ENV values in a Dockerfile are unquoted the same way as in Docker (P30)', async () => {
  const Dockerfile = "FROM node\nENV STAGE='live' \\\n  TITLE=My\\ shop\nENV MOTTO two words"
  const { web } = await offerFor(express('express', { Dockerfile }), undefined, { docker: undefined })
  expect(web?.['env']).toMatchObject({ STAGE: 'live', TITLE: 'My shop', MOTTO: 'two words' })
})

test.for([
  ['scripts/requirements.txt', 'requests'],
  ['_test/composer.json', '{}'],
] as const)(
  'a directory is not deployed as a service just because it contains %s (P33)',
  async ([path, content]) => {
    const { services } = await offerFor({ ...express(), [path]: content })
    expect(Object.keys(services)).toEqual(['web'])
  },
)

test('the user is asked before building a Go program that is not in the root or cmd directory (P33)', async () => {
  const { open } = await offerFor({
    'go.mod': GO['go.mod'],
    'examples/server/main.go': GO['main.go'],
    'tools/internal/gen/main.go': GO['main.go'],
  })
  expect(open).toMatch(/tools\/internal\/gen, examples\/server.* Assumed: .*examples\/server/)
})

test.for(['scripts', '_test'])(
  'a server in the %s directory is not deployed alongside the application (P33)',
  async name => {
    const other = { [`${name}/package.json`]: manifest('express'), [`${name}/server.js`]: '' }
    expect(Object.keys((await offerFor({ ...express(), ...other })).services)).toEqual(['web'])
  },
)

test('a JWT library does not get a secret automatically, but the user is asked about environment variables (P33)', async () => {
  const { secrets, open } = await offerFor(express('express jsonwebtoken'))
  expect(secrets).toEqual({})
  expect(open).toContain('no .env.example')
})

test.for([
  ['COPY bin/shop /shop', false],
  ['COPY ["dist/*.js", "/app/"]', false],
  ['COPY go.* ./\nCOPY --chown=1 . .\nCOPY --from=build /shop /shop', true],
] as const)('whether a Dockerfile with %j is used by default: %s (P33)', async ([line, isDefault]) => {
  const { web } = await offerFor({ ...GO, Dockerfile: `FROM x\nEXPOSE 80\n${line}` })
  expect(typeof web?.['build']).toBe(isDefault ? 'object' : 'string')
})

test('a typical application with a database raises only one question before the confirmation (P36)', async () => {
  const { open } = await offerFor(
    express('express pg jsonwebtoken multer', {
      '.env.example':
        'DATABASE_URL=postgres://localhost/a\nADMIN_PASSWORD=a\nSMTP_HOST=localhost\nREDIS_HOST=localhost',
      'README.md': 'Set LC_ALL and TZ_NAME.',
      '.gitignore': 'uploads/',
      '_test/mysql.conf.php.dist': '',
      '_test/composer.json': '{}',
      'docker/Dockerfile': 'FROM node\nRUN apt-get install curl',
    }),
  )
  expect(open.split('\n')).toEqual([expect.stringContaining('database tables')])
})

test("when Django's check fails in a container, the output says that no migration has run (P34)", async () => {
  const { web } = await offerFor({
    ...DJANGO,
    'requirements.txt': 'django\npsycopg',
    Dockerfile: 'FROM x\nEXPOSE 80',
  })
  const [shell = '', ...args] = (web?.['pre_deploy'] ?? []) as string[]
  const cwd = folderWith({
    python: '#!/bin/sh\n[ "$2" = check ] && echo "(security.W018) DEBUG" || echo MIGRATED',
  })
  chmodSync(`${cwd}/python`, 0o755)
  const { status, stdout } = spawnSync(shell, args, {
    env: { PATH: `${cwd}:/usr/bin:/bin` },
    encoding: 'utf8',
  })
  expect([status, stdout]).toEqual([
    1,
    expect.stringMatching(/W018.*\nStopped before any migration.*\n$/),
  ])
})

test.for([
  [
    'a PHP application gets the extensions that shared hosting usually provides',
    { 'index.php': '' },
    /php-gd.*php-zip/s,
  ],
  [
    'a Python directory that is itself a package is imported as a package',
    { 'backend/requirements.txt': 'flask', 'backend/__init__.py': 'def create_app():' },
    /'backend:create_app\(\)'.*PYTHONPATH: \.:\.\./s,
  ],
  [
    "the Dockerfile's Python version also applies without Docker",
    { ...FLASK, Dockerfile: 'FROM python:3.12-slim' },
    /python: "3.12"/,
  ],
  [
    'the Go program that is named after the repository is the default',
    { 'go.mod': '', 'cmd/import/main.go': GO['main.go'], 'cmd/shop/main.go': GO['main.go'] },
    /build: go build .*cmd\/shop/,
  ],
  [
    'a declared DB_PASSWORD suggests the names of the other database variables',
    express('express pg', { '.env.example': 'DB_PASSWORD=' }),
    /DB_HOST: \$/,
  ],
  ['Prisma without a schema does not add a command', express('express prisma'), /^(?!.*prisma)/s],
  [
    'Redis is not started if the application has it disabled',
    express('express ioredis bull', { '.env.example': 'REDIS_ENABLED=false\nREDIS_HOST=localhost' }),
    /^(?!.*redis:7)/s,
  ],
] as const)('%s', async ([, files, pattern]) => {
  expect((await offerFor(files, undefined, { docker: undefined })).text).toMatch(pattern)
})
