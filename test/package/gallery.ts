/**
 * Deploys one application of each kind with the `muster.yaml` that Muster generates, then deploys a
 * second version under load, and finally rolls back. Fails if a request fails, if a page's script is
 * missing, if a confirmed write is lost, or if the framework's page in docs/frameworks shows a
 * different `muster.yaml`.
 */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { request } from 'node:https'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { eventually } from '../harness/wait.ts'

interface Example {
  /**
   * A command that creates the project in an empty directory on the client machine. The example's files
   * in test/package/gallery are then copied over the result.
   */
  readonly generate?: string
  /** A command that runs after the example's files have been copied. */
  readonly finish?: string
  /** Extra options for the first deploy. */
  readonly options?: string
  /** A command that runs on each host before the project is created. */
  readonly prepare?: string
  readonly images?: readonly (keyof typeof IMAGES)[]
  /** The number of `# OPEN:` lines in the generated `muster.yaml`. The test accepts their defaults. */
  readonly questions?: number
  /** True if Debian lacks the required language version. Only the host that builds may download it. */
  readonly needsMise?: true
  /** True if `POST /notes?id=` stores a word, and `GET /notes` lists all stored words. */
  readonly hasNotes?: true
  /**
   * True if the application writes files that aren't declared, so the first deploy must detect them.
   */
  readonly writesFiles?: true
  /** Extra checks to run against the first version. */
  readonly check?: (site: Site) => Promise<void>
}

interface Site {
  readonly ask: (
    path: string,
    method?: string,
    headers?: Record<string, string>,
  ) => ReturnType<typeof ask>
  readonly type: (command: string) => Promise<string>
}

/** The directory that test/booted/site.sh creates. It is mounted at /mnt on the hosts. */
const FILES = process.env['SITE_FILES'] ?? ''
const HOSTS = ['lb-1', 'web-1']
const APT = 'apt-get install -qq -y --no-install-recommends'
const LOCK = 'npm install --package-lock-only --ignore-scripts'
const NPX = 'npx --yes -p'
const TOOLS = join(FILES, 'tools/bin')
const PYTHON = `--quiet --python ${TOOLS}/python3`
const POSTGRES = readFileSync('test/package/deploy/postgres.options', 'utf8').trim()
/**
 * No image registry is reachable, so the images are built from Debian packages. Each entry has the
 * package, the options for `docker import`, and the machine that gets the image.
 */
const IMAGES = {
  'node:18': ['nodejs', '', 'bastion'],
  'postgres:17': ['postgresql', POSTGRES, 'lb-1'],
  'postgres:18': [
    'postgresql',
    POSTGRES.replace('data PG_MAJOR=15', '18/docker PG_MAJOR=18').replace(
      'postgresql/data',
      'postgresql',
    ),
    'lb-1',
  ],
} as const

const EXAMPLES: Readonly<Record<string, Example>> = {
  express: {
    finish: LOCK,
    hasNotes: true,
    writesFiles: true,
    async check({ ask, type }) {
      assert.match((await ask('/')).body, /Node v24\./)
      await ask('/notes?id=first', 'POST')
      await type(`sed -i 's/^hosts: .*/hosts: [web-1, lb-1]/' muster.yaml && muster deploy`)
      assert.match(
        (await ask('/notes')).body,
        /first/,
        'another order of the hosts has MOVED the service',
      )
      assert.match(await type('muster run web -- hostname'), /^lb-1$/m)
      const moved = `sed -i 's/^    hosts: .*/    hosts: [web-1]/' muster.yaml`
      const [accept] = /--accept \w+/.exec(await type(`${moved}; ! muster deploy`)) ?? []
      assert.match(await type(`muster deploy ${accept}`), /copy the volume DATA_DIR from lb-1 to web-1/)
      assert.match((await ask('/notes')).body, /first/, 'the data has NOT followed its service')
    },
  },
  bun: {
    finish: `${NPX} bun@1 bun install --lockfile-only`,
    questions: 1,
    hasNotes: true,
    writesFiles: true,
  },
  vite: {
    questions: 2,
    generate: `${NPX} create-vite@9.4.1 create-vite client --template vanilla --no-interactive`,
    finish: `npm pkg set -w client 'dependencies.@shop/lib=*' && ${LOCK}`,
    async check({ ask, type }) {
      const commit = (await type('git rev-parse --short HEAD')).trim()
      assert.equal((await ask('/api/version')).body, `version-1 ${commit}`)
      const { body, headers } = await ask('/orders/7')
      assert.deepEqual([body.includes('version-1'), headers['cache-control']], [true, 'no-cache'])
      const script = await ask(filesOf(body)[0] ?? '', 'GET', { 'accept-encoding': 'gzip' })
      assert.match(script.headers['cache-control'] ?? '', /immutable/)
      assert.equal(script.headers['content-encoding'], 'gzip')
      assert.equal((await ask('/assets/missing-12345678.js')).status, 404)
    },
  },
  nextjs: {
    generate: `${NPX} create-next-app@16.4.3 create-next-app . --yes --js --use-npm --skip-install --disable-git`,
    finish: LOCK,
  },
  nuxt: {
    // Write package.json directly, because Nuxt's generator downloads a template from GitHub.
    generate: `echo '{ "type": "module", "scripts": { "build": "nuxt build" }, "dependencies": { "nuxt": "^4" } }' >package.json`,
    finish: `${NPX} pnpm@10 pnpm install --lockfile-only`,
    async check({ ask }) {
      const script = await ask(filesOf((await ask('/')).body)[0] ?? '')
      assert.match(script.headers['cache-control'] ?? '', /immutable/)
    },
  },
  sveltekit: {
    generate: `${NPX} sv@0.17.1 sv create . --template minimal --no-types --no-add-ons --no-install`,
    finish: `${NPX} npm@11 ${LOCK}`,
  },
  astro: {
    // Write package.json directly, because Astro's generator downloads a template from GitHub.
    generate: `echo '{ "type": "module", "scripts": { "build": "astro build" }, "dependencies": { "astro": "^5" } }' >package.json`,
    // Add .nvmrc, because a Yarn 1 lock file doesn't record which Node.js version its packages need,
    // and this one is created with a different version than the client machine has.
    finish: `echo 24 >.nvmrc && ${NPX} yarn@1 yarn install --ignore-scripts --silent && rm -r node_modules`,
    check: async () => assertOnlyPagesTravel('astro'),
  },
  angular: {
    generate: `${NPX} @angular/cli@22.3.2 ng new shop --directory . --defaults --minimal --inline-template=false --skip-git --skip-install`,
    finish: `sed -i 's/<title>/&version-1 /' src/index.html && ${LOCK}`,
    check: async () => assertOnlyPagesTravel('angular'),
  },
  django: {
    questions: 1,
    generate: `${TOOLS}/uv tool run ${PYTHON} --from 'django==6.*' django-admin startproject mysite .`,
    finish: `echo "INSTALLED_APPS += ['notes']" >>mysite/settings.py`,
    needsMise: true,
    images: ['postgres:18'],
    hasNotes: true,
    async check({ ask }) {
      assert.match((await ask('/static/admin/css/base.css')).headers['content-type'] ?? '', /text\/css/)
      const missing = await ask('/missing')
      assert.equal(missing.status, 404)
      assert.doesNotMatch(missing.body, /DEBUG/)
      const hasBoth = ({ body }: { body: string }) => body.includes('worker') && body.includes('job')
      await eventually(() => ask('/notes'), hasBoth)
    },
  },
  flask: { hasNotes: true, writesFiles: true },
  fastapi: { finish: `${TOOLS}/uv lock ${PYTHON}`, needsMise: true },
  rails: {
    prepare: `${APT} git rails puma ruby-sqlite3 ruby-sass-rails ruby-jbuilder`,
    generate: `ssh lb-1 'rails new shop --minimal --skip-bundle --skip-javascript --skip-test --quiet && cd shop &&
      sed -i "/^group/,/^end/d; /tzinfo-data/d" Gemfile && bundle lock --local >&2 && rm -rf .git && tar -c .' | tar -x`,
    hasNotes: true,
  },
  php: {
    writesFiles: true,
    hasNotes: true,
    async check({ ask }) {
      assert.match((await ask('/a/page')).body, /HTTPS=on from 10\.0\.0\.100/)
      assert.equal((await ask('/orders/7')).body, 'order 7')
      assert.equal((await ask('/.htaccess')).status, 403)
    },
  },
  go: { questions: 1, needsMise: true, images: ['postgres:18'], hasNotes: true },
  spring: { needsMise: true, images: ['postgres:18'], hasNotes: true },
  dockerfile: { images: ['node:18'] },
  compose: {
    options: '--from compose',
    finish: 'npm install',
    images: ['node:18', 'postgres:17'],
    hasNotes: true,
    async check({ ask, type }) {
      assert.match((await ask('/')).body, /hello/, 'the override file was NOT read')
      assert.doesNotMatch(await type('muster run web -- cat /run/secrets/db-password'), /published/)
    },
  },
}

const ca = readFileSync(join(FILES, 'root.crt'))
const names = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(EXAMPLES)
const failed: string[] = []
for (const name of names)
  await tryExample(name, EXAMPLES[name] as Example).catch((failure: unknown) => {
    console.error(failure)
    failed.push(name)
  })
console.log(
  failed.length > 0
    ? `muster: these have FAILED: ${failed.join(' ')}`
    : `muster: all is right: ${names.join(' ')}`,
)
process.exitCode = failed.length > 0 ? 1 : 0

async function tryExample(name: string, example: Example): Promise<void> {
  console.log(`\n=== ${name}`)
  const folder = join(FILES, 'home', name)
  const domain = `${name}.example.org`
  const type = (command: string) => onLaptop(`mkdir -p ${name} && cd ${name} && { ${command}\n}`)
  const site: Site = { type, ask: (path, method, headers) => ask(domain, path, method, headers) }
  for (const image of example.images ?? []) makeImage(image)
  for (const host of example.prepare ? HOSTS : []) on(host, example.prepare ?? '')
  await type(example.generate ?? ':')
  cpSync(join(import.meta.dirname, 'gallery', name), folder, { recursive: true })
  execFileSync('chown', ['-R', 'ada', folder])
  await type(example.finish ?? ':')
  await type(
    `git init -q && git add . && { [ ! -e .bundle ] || git add -f .bundle; } && git commit -qm 'The first version'`,
  )

  askRelay('clear table mise')
  const hosts = HOSTS.map(host => `--hosts ${host}`).join(' ')
  await type(
    `muster deploy ${hosts} --domain ${domain} ${example.options ?? ''} || grep '# OPEN:' muster.yaml`,
  )
  const file = join(folder, 'muster.yaml')
  const questions = readFileSync(file, 'utf8').match(/# OPEN:.*/g) ?? []
  if (questions.length > 0) await type(`sed -i '/# OPEN:/d' muster.yaml && muster deploy`)
  if (example.hasNotes) await checkFirstBackup(name, example, site)
  const offered = readFileSync(file, 'utf8').trimStart()
  const firstPage = (await site.ask('/')).body
  assert.match(firstPage, /version-1/)
  const downloaders = askRelay('show table mise').match(/key=\S+/g) ?? []
  assert.equal(downloaders.length, example.needsMise ? 1 : 0, `mise has run on: ${downloaders.join()}`)
  await example.check?.(site)

  const written: string[] = []
  await type(
    `git grep -l version-1 | xargs sed -i s/version-1/version-2/ && git add . && git commit -qm 'The second version'`,
  )
  for (const [command, version] of [
    ['muster deploy', /version-2/],
    ['muster rollback', /version-1/],
  ] as const) {
    await underLoad(site, example.hasNotes && written, () => type(command))
    assert.match((await site.ask('/')).body, version)
    for (const path of filesOf(firstPage))
      assert.equal((await site.ask(path)).status, 200, `an open page has LOST ${path}`)
  }
  const notes = example.hasNotes ? (await site.ask('/notes')).body : ''
  assert.deepEqual(
    written.filter(id => !notes.includes(id)),
    [],
    'confirmed writes are LOST',
  )
  assert.equal(questions.length, example.questions ?? 0, `OTHER questions: ${questions.join('\n')}`)
  assertPageShows(name, offered)
  console.log(`${name}: right, with ${written.length} confirmed writes`)
  await type('muster deploy --remove')
  for (const host of HOSTS)
    on(host, `rm -rf /var/lib/muster/apps/${name}/layers/build /var/lib/muster/apps/${name}/trees/*`)
}

/** A write made before the second deploy must end up in a snapshot, or else the backup must fail. */
async function checkFirstBackup(
  name: string,
  { writesFiles }: Example,
  { ask, type }: Site,
): Promise<void> {
  const id = crypto.randomUUID()
  assert.equal((await ask(`/notes?id=${id}`, 'POST')).status, 200)
  if (writesFiles) {
    assert.match(await type('muster backup'), /written:ALL/)
    const enter = `until grep -qs 'keep them?' ../${name}.typed; do sleep 0.2; done; printf '\\r'`
    await type(
      `timeout 120 sh -c "${enter}" | script -qefc 'stty cols 200; muster deploy' ../${name}.typed`,
    )
  }
  const { snapshots } = JSON.parse(await type('muster backup -o json 2>/dev/null'))
  for (const { volume, id: snapshot } of snapshots as { volume: string; id: string }[])
    await type(
      `mkdir -p ../${name}.export && muster volumes export ${volume} ../${name}.export/${snapshot} --snapshot ${snapshot}`,
    )
  await type(`grep -rq ${id} ../${name}.export`)
}

/**
 * While `work` runs, two clients keep loading the page and, a moment later, its scripts and styles. A
 * third client writes notes.
 * @param written collects the IDs of the confirmed writes
 */
async function underLoad(
  { ask }: Site,
  written: string[] | undefined,
  work: () => Promise<unknown>,
): Promise<void> {
  const faults: string[] = []
  let count = 0
  let isOver = false
  const counted = async (path: string, method = 'GET', cookie = '') => {
    const response = await ask(path, method, {
      cookie,
      accept: path === '/' ? 'text/html' : '*/*',
    }).catch((failure: Error) => ({
      status: failure.message,
      body: '',
      headers: { 'set-cookie': [] },
    }))
    count++
    if (response.status !== 200) faults.push(`${method} ${path}: ${response.status}`)
    return response
  }
  const repeat = async (step: () => Promise<void>) => {
    for (let isLast = false; !isLast; await sleep(100)) {
      isLast = isOver
      await step()
    }
  }
  const visit = async () => {
    const { body, headers } = await counted('/')
    // The load balancer uses this cookie to keep a browser on the release that served its page.
    const cookie = headers['set-cookie']?.map(line => line.split(';')[0]).join('; ')
    await sleep(100)
    for (const path of filesOf(body)) await counted(path, 'GET', cookie)
  }
  const write = async () => {
    const id = crypto.randomUUID()
    if (written && (await counted(`/notes?id=${id}`, 'POST')).status === 200) written.push(id)
  }
  await Promise.all([...[visit, visit, write].map(repeat), work().finally(() => (isOver = true))])
  console.log(`${count} requests, ${faults.length} failed`)
  assert.deepEqual(faults, [])
}

function filesOf(page: string): string[] {
  const paths = [...page.matchAll(/(?:src=|href=|import\()"\.?(\/[^"]+\.(?:js|css))"/g)].map(
    ([, path = '']) => path,
  )
  return [...new Set(paths)]
}

async function ask(host: string, path: string, method = 'GET', headers: Record<string, string> = {}) {
  const sent = request({
    host: '10.0.0.1',
    servername: host,
    ca,
    path,
    method,
    headers: { host, ...headers },
  }).end()
  const [response] = (await once(sent, 'response')) as [import('node:http').IncomingMessage]
  return { status: response.statusCode, headers: response.headers, body: await text(response) }
}

/**
 * Checks that the second host got only a static site's pages, and not its build tools (over 100 MiB).
 */
function assertOnlyPagesTravel(name: string): void {
  const sizeMiB = Number.parseInt(on('web-1', `du -sm /var/lib/muster/apps/${name}/trees`))
  assert.ok(sizeMiB < 5, `the second host has got ${sizeMiB} MiB`)
}

/**
 * Checks that the framework's page shows this `muster.yaml`. With UPDATE=1, updates the page instead.
 */
function assertPageShows(name: string, file: string): void {
  const path = join(import.meta.dirname, `../../docs/frameworks/${name}.md`)
  const shown = file
    .replace(/^hosts: .*/m, 'hosts: [root@203.0.113.10, root@203.0.113.11]')
    .replaceAll('[lb-1]', '[root@203.0.113.10]')
    .replace(`name: ${name}`, 'name: shop')
    .replaceAll(`${name}.example.org`, 'shop.example.org')
    .replaceAll(`\${${name.toUpperCase()}_`, '${SHOP_')
    .replace('SHOP_MASTER_KEY', 'SHOP_RAILS_MASTER_KEY') // a name that already has the prefix isn't prefixed again
  const page = readFileSync(path, 'utf8')
  const wanted = page.replace(
    /(```yaml application\n)[^]*?```/,
    (_, start: string) => `${start}${shown}\`\`\``,
  )
  if (process.env['UPDATE']) writeFileSync(path, wanted)
  else assert.equal(page, wanted)
}

function makeImage(image: keyof typeof IMAGES): void {
  const [debianPackage, options, machine] = IMAGES[image]
  on(machine, `${APT} docker.io`)
  if (on(machine, `docker images -q ${image}`) !== '') return
  const script = 'sh test/package/deploy/make-image.sh "$0" | "$SITE_FILES/on" "$1" "docker import $2"'
  execFileSync('sh', ['-c', script, debianPackage, machine, `${options} - ${image}`])
}

/** Sends a command to the HAProxy between the hosts and the registries. */
function askRelay(command: string): string {
  const socket = `${process.env['RELAY']}/admin`
  return execFileSync('socat', ['-t', '60', '-', socket], { input: `${command}\n`, encoding: 'utf8' })
}

/** Runs a command on a host, and returns the last lines of its output. */
function on(host: string, command: string): string {
  const script = `{ ${command}; } >log 2>&1 || { tail log >&2; exit 1; }; tail log`
  return execFileSync(join(FILES, 'on'), [host, script], { encoding: 'utf8' })
}

/** Runs a command on the client machine, and returns all of its output. */
async function onLaptop(command: string): Promise<string> {
  const startMs = performance.now()
  const child = spawn(join(FILES, 'laptop'), [`{ ${command}\n} 2>&1 </dev/null`], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const [output, [status]] = await Promise.all([text(child.stdout), once(child, 'exit')])
  if (status !== 0 || command.includes('muster '))
    console.log(
      `$ ${command.replace(/^.*?\{ |\n\}$/g, '')}\n${output}[${Math.round((performance.now() - startMs) / 1_000)} s]`,
    )
  assert.equal(status, 0, 'the command has FAILED')
  return output
}
