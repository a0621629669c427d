/** test/package/gallery.ts deploys one application of each framework. These tests have the variants. */
import { expect, test } from 'vitest'
import { folderWith } from '../../../test/support/folder-with.ts'
import { systemRandom } from '../../base/tools/index.ts'
import { projectIn } from '../../deploy/drivers/source.ts'
import { readApplication, withSecrets } from '../index.ts'
import { propose } from './propose.ts'

const SITE = {
  name: 'shop',
  hosts: ['a', 'b'],
  domain: 'shop.example.org',
  hostname: 'shop.example.org',
  origin: 'https://shop.example.org',
  random: systemRandom,
}
const READS_PORT = 'app.listen(process.env.PORT)\n'

/** Also checks that a deploy takes the file, unless the user must do something first. */
function draftFor(files: Parameters<typeof folderWith>[0]) {
  const draft = propose(projectIn(folderWith(files)), SITE)
  if (draft === undefined) throw new Error('nothing was proposed')
  const { services, secrets } = draft
  const [text, problems, notes] = [
    draft.text(),
    [...draft.problems].join('\n'),
    [...draft.notes].join('\n'),
  ]
  if (problems === '')
    expect(
      withSecrets(readApplication([{ path: 'muster.yaml', text }], secrets), secrets, () => '').unset,
    ).toEqual([])
  for (const secret of Object.values(secrets)) expect(text).not.toContain(secret)
  return { text, problems, notes, secrets, services, web: services['web'] }
}

function manifest(libraries: string, scripts: object = { start: 'node server.js' }) {
  return { scripts, dependencies: Object.fromEntries(libraries.split(' ').map(name => [name, '*'])) }
}

test('socket.io gets one replica, and the file says why', () => {
  const { text } = draftFor({ 'package.json': manifest('express socket.io'), 'server.js': READS_PORT })
  expect(text).toMatch(/# With socket\.io, .*\n {4}scale: 1\n/)
})

test.each([
  ["new Database('shop.db')", { data: ['shop.db'] }],
  ["new Database(path.join(__dirname, '..', 'data', 'shop.sqlite'))", { data: ['data/shop.sqlite'] }],
  [
    "new Database(process.env.DB_FILE || './shop.db')",
    { data: true, env: { DB_FILE: '${DATA_DIR}/shop.db' } },
  ],
])('the file of SQLite in %s outlasts a deploy', (line, web) => {
  const files = {
    'package.json': manifest('express better-sqlite3'),
    'server.js': READS_PORT,
    'src/db.js': line,
  }
  expect(draftFor(files)).toMatchObject({ problems: '', web })
})

test('no deploy follows if the file of SQLite is not found', () => {
  const { problems } = draftFor({
    'package.json': manifest('express sqlite3'),
    'server.js': 'open(config.file)',
  })
  expect(problems).toContain('has not found the file of SQLite')
})

test('a port in the code is the port of the service', () => {
  expect(
    draftFor({ 'package.json': manifest('express'), 'server.js': 'app.listen(4000)' }).web,
  ).toMatchObject({ port: 4000 })
})

test('a lock file that does not fit package.json is not enforced', () => {
  const lock = (dependencies: object) => ({
    'package.json': manifest('express'),
    'package-lock.json': { packages: { '': { dependencies } } },
  })
  expect(draftFor(lock({ express: '*' })).web?.['build']).toBe('npm ci --include=dev')
  expect(draftFor(lock({})).web?.['build']).toBe('npm install --include=dev')
})

test('Prisma gets PostgreSQL, a migration, and a new secret for its sessions', () => {
  const { services, secrets } = draftFor({
    'package.json': manifest('next prisma', { build: 'next build' }),
    'prisma/schema.prisma': 'provider = "postgresql"\nurl = env("DATABASE_URL")',
    'prisma/migrations/1/migration.sql': '',
    '.env.example': 'NEXTAUTH_SECRET=\nSTRIPE_KEY=',
  })
  expect(services).toMatchObject({
    web: {
      pre_deploy: 'prisma migrate deploy',
      env: { DATABASE_URL: expect.stringContaining('${DB_SERVICE_HOST}') },
    },
    db: { image: 'postgres:17' },
  })
  expect(Object.keys(secrets)).toEqual(['SHOP_NEXTAUTH_SECRET', 'SHOP_DB_PASSWORD'])
})

test("Django's settings for development are named, with the lines to write", () => {
  const settings =
    'DEBUG = True\nALLOWED_HOSTS = []\nWSGI_APPLICATION = "site.wsgi.application"\nNAME = BASE_DIR / \'db.sqlite3\''
  const { problems, web } = draftFor({
    'requirements.txt': 'Django==5.2',
    'manage.py': '',
    'site/settings.py': settings,
  })
  expect(problems).toMatch(/ALLOWED_HOSTS = \['shop.example.org'\][^]*DEBUG = False/)
  expect(web).toMatchObject({ data: ['db.sqlite3'] })
})

test.each([
  ['uv.lock', 'uv sync'],
  ['poetry.lock', 'poetry install'],
  ['Pipfile', 'pipenv'],
])('Celery with %s gets a worker and Redis', (lock, command) => {
  const { services } = draftFor({
    'pyproject.toml': 'dependencies = ["flask", "celery", "redis"]',
    [lock]: '',
    'app.py': "app = Flask(__name__)\nqueue = Celery(broker=os.environ['REDIS_URL'])",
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
])('Laravel with %s keeps its storage', (driver, names) => {
  const { services, web } = draftFor({
    'composer.json': { require: { 'laravel/framework': '^12' } },
    '.env.example': `DB_CONNECTION=${driver}\nDB_HOST=\nDB_PORT=\nDB_PASSWORD=`,
  })
  expect(Object.keys(services)).toEqual(names)
  expect(web).toMatchObject({ php: 'public', data: expect.arrayContaining(['storage/app']) })
  expect(web?.['public_data']).toEqual(['storage/app/public'])
})

test('the uploads of plain PHP are public, and its other data is not', () => {
  const { web } = draftFor({
    'index.php': "$dir = 'uploads/';\n$path = 'data';\nmove_uploaded_file($a, $dir);",
  })
  expect(web).toMatchObject({ data: ['uploads', 'data'], public_data: ['uploads'] })
})

test('WordPress serves its uploads, and runs the plugins that it installs', () => {
  const { web } = draftFor({
    'index.php': '',
    'wp-load.php': '',
    'wp-content/themes/own/style.css': '',
  })
  expect(web).toMatchObject({
    public_data: ['wp-content/uploads'],
    executable_data: ['wp-content/plugins'],
  })
})

test('a Compose file for development, or with only a database, does not hide the framework', () => {
  for (const service of ['{ build: ., volumes: [".:/app"] }', '{ image: "postgres:17" }']) {
    const { web, notes } = draftFor({
      'package.json': manifest('express'),
      'compose.yaml': `services: { a: ${service} }`,
    })
    expect(web).toMatchObject({ command: 'npm start' })
    expect(notes).toContain('compose.yaml is not used')
  }
})

test('of a Compose file, only the site is public, and no value of .env gets into the file', () => {
  const { services, secrets, notes, problems } = draftFor({
    '.env': 'TAG=1.22\nAPI_TOKEN=very-secret',
    'conf/app.ini': '',
    'docker-compose.yml': `services:
      forge:
        image: forge:\${TAG}
        ports: ["222:22", "3000:3000"]
        environment: [TOKEN=$API_TOKEN]
        volumes: [./forge:/data, /etc/timezone:/etc/timezone]
      proxy: { image: cache, volumes: [./conf/app.ini:/etc/app.ini] }
      db: { image: "mysql:8", ports: ["3306:3306"] }`,
  })
  expect(problems).toBe('')
  expect(services['forge']).toMatchObject({
    image: 'forge:1.22',
    port: 3000,
    volumes: ['forge:/data', '/etc/timezone:/etc/timezone:ro'],
  })
  expect(services['proxy']).toMatchObject({ volumes: ['./conf/app.ini:/etc/app.ini:ro'] })
  expect(services['db']).toEqual({ image: 'mysql:8', port: 3306, hosts: ['a'] })
  expect(secrets).toEqual({ SHOP_API_TOKEN: 'very-secret' })
  expect(notes).toContain('Port 22 of forge is closed')
})

test.each(['shm_size', 'privileged', 'secrets', 'constructor', 'a_future_key'])(
  'the key %s of a Compose file is named',
  key => {
    const { text } = draftFor({
      'compose.yaml': `services: { web: { image: x, ports: [80], ${key}: 1 } }`,
    })
    expect(text).toContain(`${key} of web is left out`)
  },
)

test('a folder that tells nothing gets no file', () => {
  expect(propose(projectIn(folderWith({ 'README.md': '', 'package.json': {} })), SITE)).toBeUndefined()
})

test.each([
  ['volumes: ["/:/host"]', 'the folder / of the host'],
  ['env_file: ../other/.env', 'outside of this folder'],
])('no deploy follows a Compose file with %s', (key, problem) => {
  expect(
    draftFor({ 'compose.yaml': `services: { web: { image: x, ports: [80], ${key} } }` }).problems,
  ).toContain(problem)
})

test("a Compose file gets no variable of the laptop, and keeps a database's volume that has no name", () => {
  const { services } = draftFor({
    'compose.yaml': `services:
      admin: { image: a, ports: ["127.0.0.1:80:80"], environment: [AWS_KEY] }
      app: { image: b, ports: ["8000:8000"] }
      db: { image: postgres, volumes: [/var/lib/db] }`,
  })
  expect(services).toMatchObject({
    admin: { env: { AWS_KEY: '${SHOP_AWS_KEY:-}' } },
    app: { domains: ['shop.example.org'] },
    db: { volumes: ['db-var-lib-db:/var/lib/db'] },
  })
})

test('a volume of a Dockerfile does not hide a database outside of it', () => {
  const files = {
    Dockerfile: 'WORKDIR /app\nVOLUME /app/logs',
    'package.json': manifest('express sqlite3'),
    'server.js': "open('shop.db')",
  }
  expect(draftFor(files).problems).toContain('a file beside the code')
})

test.each([
  [{ 'server.js': "const DIR = path.join(__dirname, 'data')\nfs.writeFile(name, text)" }, ['data']],
  [
    { 'server.js': "const folder = 'notes'\nfs.writeFile(name, text)", 'notes/.gitkeep': '' },
    ['notes'],
  ],
  [{ 'server.js': "multer({ dest: 'public/uploads/' })" }, ['public/uploads']],
  [{ 'server.js': "const DIR = path.join(__dirname, 'data')", 'data/posts.json': '' }, undefined],
])('of the files %j, %j outlasts a deploy', (files, data) => {
  expect(draftFor({ 'package.json': manifest('express'), ...files }).web?.['data']).toEqual(data)
})

test('a site finds its backend with socket.io at the domain, and not at localhost', () => {
  const { services, problems } = draftFor({
    'client/package.json': manifest('vite', { build: 'vite build' }),
    'client/index.html': '',
    'client/main.js': "io(import.meta.env.VITE_SERVER ?? 'http://localhost:4000')",
    'server/package.json': manifest('socket.io'),
    'server/server.js': "require('socket.io')(process.env.PORT)",
  })
  expect(problems).toBe('')
  expect(services).toMatchObject({
    web: { env: { VITE_SERVER: SITE.origin } },
    api: { domains: ['shop.example.org/socket.io'] },
  })
})

test("a Compose file that runs a published image does not hide the repository's code", () => {
  const compose = 'services: { web: { image: theirs, ports: [80] } }'
  expect(draftFor({ 'package.json': manifest('express'), 'compose.yaml': compose }).web).toMatchObject({
    command: 'npm start',
  })
})

test('an application that can choose its database keeps its default', () => {
  const { services } = draftFor({
    'package.json': manifest('express pg sqlite3'),
    '.env.example': 'DB_CLIENT=\nDB_FILENAME=',
  })
  expect(services).toEqual({
    web: expect.objectContaining({
      data: true,
      env: expect.objectContaining({ DB_FILENAME: '${DATA_DIR}/app.db' }),
    }),
  })
})

test('a secret that the application can do without is not invented', () => {
  const code =
    "const { JWT_SECRET } = use(process.env.JWT_SECRET)\nconst login = process.env.AUTH_SECRET || ''"
  expect(
    Object.keys(draftFor({ 'package.json': manifest('express'), 'server.js': code }).secrets),
  ).toEqual(['SHOP_JWT_SECRET'])
})

test('a key that is written in a Compose file is replaced', () => {
  const { text } = draftFor({
    'compose.yaml': 'services: { web: { image: x, ports: [80], environment: [JWT_SECRET=change-me] } }',
  })
  expect(text).toContain('JWT_SECRET: ${SHOP_JWT_SECRET}')
})

test("Muster does not guess the folder of SQLite's file, if a variable of the code has it", () => {
  const files = {
    'package.json': manifest('express sqlite3'),
    'server.js': "open(path.join(folder, 'shop.db'))",
  }
  expect(draftFor(files).problems).toContain('has not found the file of SQLite')
})

test("a Procfile's gunicorn learns that requests come by HTTPS", () => {
  const { web } = draftFor({
    'requirements.txt': 'flask',
    'app.py': 'app = Flask(__name__)',
    Procfile: 'web: gunicorn app:app',
  })
  expect(web).toMatchObject({ command: 'gunicorn app:app', env: { FORWARDED_ALLOW_IPS: '*' } })
})

test.each([
  ['ENTRYPOINT ["./boot.sh"]', 'entrypoint'],
  ['ENTRYPOINT ["tini", "--"]\nCMD ["serve"]', 'command'],
])('with %j, the worker of a Procfile is the %s', (lines, key) => {
  const { services } = draftFor({ Dockerfile: `FROM x\n${lines}`, Procfile: 'worker: rq worker' })
  expect(services['worker']).toMatchObject({ [key]: 'rq worker' })
})
