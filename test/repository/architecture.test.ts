import { readdirSync, readFileSync } from 'node:fs'
import { basename, dirname, join, relative, resolve } from 'node:path'
import { parseSync } from 'rolldown/utils'
import { expect, test } from 'vitest'

/**
 * The levels and their modules, as in docs/internals/architecture.md. A module may import only the
 * modules that come before it.
 */
const LEVELS: Readonly<Record<string, readonly string[]>> = {
  base: ['tools', 'codec', 'outbound', 'docker', 'event-log'],
  gossip: ['memberlist', 'serf', 'joining', 'handlers'],
  cluster: ['api', 'tags', 'node', 'peers', 'records', 'state'],
  host: ['logs', 'volumes', 'supervisor', 'announce', 'firewall'],
  balancer: [
    'pool',
    'distances',
    'haproxy',
    'vip',
    'acme',
    'metrics',
    'probes',
    'routes',
    'providers',
    'drain',
  ],
  replicas: [
    'placement',
    'applications',
    'migrations',
    'scheduler',
    'autoscaler',
    'rollout',
    'cron',
    'backups',
  ],
  operator: ['diagnostics', 'dashboard', 'import', 'ledger'],
}
/** The modules that combine the levels into one program. */
const PROGRAM = ['config', 'init', 'application', 'deploy', 'agent', 'load', 'sandbox', 'cli']
const MODULES = [
  ...Object.entries(LEVELS).flatMap(([level, modules]) => modules.map(name => `${level}/${name}`)),
  ...PROGRAM,
]
/**
 * The order of the directories inside each module. A directory may import only the directories that
 * come before it, and `.` stands for the files next to `index.ts`. Modules that aren't listed have no
 * subdirectories.
 */
const order: Record<string, readonly string[]> = {
  tools: ['.', 'drivers'],
  memberlist: ['wire', '.', 'drivers'],
  serf: ['.', 'keys', 'core', 'snapshot', 'rpc', 'drivers'],
  outbound: ['.', 'drivers'],
  logs: ['.', 'drivers', 'shipping'],
  docker: ['.', 'drivers'],
  volumes: ['.', 'drivers'],
  supervisor: ['.', 'drivers'],
  firewall: ['.', 'drivers'],
  haproxy: ['config', 'file', 'runtime', 'plan', 'drivers', 'apply', '.'],
  acme: ['.', 'drivers'],
  metrics: ['drivers', '.'],
  vip: ['.', 'drivers'],
  'event-log': ['.', 'drivers'],
  api: ['responses', '.', 'drivers'],
  ledger: ['.', 'drivers'],
  dashboard: ['.', 'drivers', 'views'],
  config: ['drivers', '.'],
  routes: ['.', 'labels'],
  applications: ['.', 'drivers'],
  migrations: ['.', 'drivers'],
  cron: ['.', 'drivers'],
  backups: ['.', 'drivers'],
  announce: ['drivers', '.'],
  providers: [
    'drivers',
    '.',
    'gossip',
    'docker',
    'file',
    'command',
    'dns',
    'nomad',
    'consul',
    'kubernetes',
    'swarm',
    'etcd',
    'zookeeper',
    'traefik',
  ],
  autoscaler: ['drivers', '.', 'orchestrators'],
  import: ['.', 'haproxy', 'services'],
  probes: ['.', 'drivers'],
  distances: ['.', 'drivers'],
  diagnostics: ['.', 'drivers', 'alerts', 'traffic', 'why', 'report'],
  agent: [
    'drivers',
    'certificates',
    'event-log',
    'services',
    'balancer',
    'apply',
    'rpc',
    '.',
    'components',
  ],
  cli: ['output', 'options', 'host', 'client', 'commands', 'prove', 'demo', '.'],
  load: ['.', 'drivers'],
  sandbox: ['.', 'drivers'],
  init: ['.', 'drivers'],
  application: ['file', 'release', 'detect'],
  deploy: ['protocol', 'plan', 'host', 'drivers'],
}
/** The test rigs in `test/`, and the other rigs that each may import. All of them may also import `src`. */
const RIGS: Readonly<Record<string, readonly string[]>> = {
  simulator: [],
  harness: [],
  booted: [],
  fuzz: ['simulator', 'harness'],
  soak: ['harness', 'booted'],
}
const root = resolve(import.meta.dirname, '../..')
const src = join(root, 'src')
const files = readdirSync(src, { recursive: true, encoding: 'utf8' }).filter(name =>
  /\.tsx?$/.test(name),
)
const rigFiles = [...Object.keys(RIGS).map(name => `test/${name}`), 'bench'].flatMap(directory =>
  readdirSync(join(root, directory), { recursive: true, encoding: 'utf8' })
    .filter(name => name.endsWith('.ts'))
    .map(name => join(root, directory, name)),
)

interface Import {
  readonly file: string
  readonly target: string
  /** True for a dynamic `import()`, which loads its target only when it is called. */
  readonly isLate: boolean
}

function importsOf(file: string): Import[] {
  const text = readFileSync(file, 'utf8')
  const { module } = parseSync(file, text)
  const late = module.dynamicImports.map(found =>
    text.slice(found.moduleRequest.start, found.moduleRequest.end),
  )
  const fixed = module.staticImports.map(found => found.moduleRequest.value)
  const passed = module.staticExports.flatMap(found =>
    found.entries.map(entry => entry.moduleRequest?.value ?? ''),
  )
  const found = (target: string, isLate: boolean) => ({ file: relative(root, file), target, isLate })
  return [
    ...[...fixed, ...passed].filter(target => target !== '').map(target => found(target, false)),
    ...late.map(quoted => found(quoted.replace(/^['"`]|['"`]$/g, ''), true)),
  ]
}

const everyLocal = files
  .flatMap(name => importsOf(join(src, name)))
  .filter(found => found.target.startsWith('.'))
  .map(found => ({ ...found, to: relative(src, resolve(root, dirname(found.file), found.target)) }))
/**
 * The files that define what tags mean. They import nothing, so that short-lived commands and pure
 * modules can use them.
 */
const TAGS = ['cluster/tags/tags.ts', 'cluster/tags/local-replicas.ts']
const local = everyLocal.filter(({ to }) => !to.startsWith('../') && !TAGS.includes(to))

/** Splits `gossip/serf/core/core.ts` into `gossip/serf` and `core/core.ts`. */
function split(path: string): { module: string; inside: string } {
  const parts = path.replace(/^src\//, '').split('/')
  const depth = (parts[0] as string) in LEVELS ? 2 : 1
  return { module: parts.slice(0, depth).join('/'), inside: parts.slice(depth).join('/') }
}
const moduleOf = (path: string) => split(path).module

test('every module is listed in a level', () => {
  expect([...new Set(files.map(moduleOf))].sort()).toEqual(MODULES.toSorted())
})

test('docs/internals/architecture.md lists the modules in their order', () => {
  const page = readFileSync(join(root, 'docs/internals/architecture.md'), 'utf8')
  const listed = [...page.matchAll(/^\| `([\w-]+(?:\/[\w-]+)?)` \|/gm)].map(([, name = '']) => name)
  expect(listed).toEqual(MODULES)
})

test('a module imports only modules that come before it', () => {
  const rankOf = (path: string) => MODULES.indexOf(moduleOf(path))
  const wrong = local.filter(({ file, to }) => !file.endsWith('.test.ts') && rankOf(to) > rankOf(file))
  expect(wrong.map(({ file, target }) => `${file} imports ${target}`)).toEqual([])
})

test('an agent loads the HAProxy module only if its host is a load balancer', () => {
  const loaded = new Set([join(src, 'agent/index.ts')])
  for (const path of loaded) {
    const imports = readFileSync(path, 'utf8').matchAll(
      /^(?:import|export) (?!type )[^'(=]*from '(\.[^']*)'/gm,
    )
    for (const [, target = ''] of imports) loaded.add(resolve(dirname(path), target))
  }
  expect(loaded).toContain(join(src, 'host/supervisor/index.ts'))
  expect(loaded).not.toContain(join(src, 'balancer/haproxy/index.ts'))
})

test('there are no import cycles, not even for types', () => {
  const paths = [...files.map(name => join(src, name)), ...rigFiles]
  const targetsOf = (path: string) =>
    importsOf(path).flatMap(({ target }) =>
      target.startsWith('.') ? resolve(dirname(path), target) : [],
    )
  const graph = new Map(paths.map(path => [path, targetsOf(path)]))
  const seen = new Set<string>()
  const cycles = new Set<string>()
  const visit = (path: string, before: readonly string[]): void => {
    if (before.includes(path)) {
      const cycle = [...before.slice(before.indexOf(path)), path]
      cycles.add(cycle.map(file => relative(root, file)).join(' → '))
    }
    if (seen.has(path)) return
    seen.add(path)
    for (const target of graph.get(path) ?? []) visit(target, [...before, path])
  }
  for (const path of paths) visit(path, [])
  expect([...cycles]).toEqual([])
})

// Besides `index.ts`, other modules may import these files:
// - `schema.ts` has a module's settings. `index.ts` doesn't export it, because it loads zod.
// - `routes.ts` has a module's internal routes. Every agent loads them, even if it doesn't load the
//   module.
// - `responses.ts` has the response schemas of those routes. They are loaded lazily, so other modules
//   import only their types.
// - `api/responses/` has the schemas that the responses of internal routes embed.
// - `sentences.ts` has a module's messages. It loads nothing else from the module, so that short-lived
//   commands can use it.
// - `config/settings.ts` lists the flags. The help needs them, and must not load zod.
// - `deploy/host/index.ts` is the half of a deploy that runs on a host. It loads none of the code for
//   the user's machine.
// - `api/server.ts` is separate because it loads zod, which the API's clients must not load.
// - `rollout/client.ts` is the part of a deploy that commands also use. It loads only the API client.
// - `diagnostics/checks.ts` plays the same role for `muster doctor`.
test('a module is imported only through its index.ts, its schema.ts or a few other listed files', () => {
  const isEntrance = (to: string) =>
    /^(index|routes|responses|sentences|(\w+\/)?schema)\.ts$/.test(split(to).inside) ||
    to.startsWith('cluster/api/responses/') ||
    [
      'config/settings.ts',
      'deploy/host/index.ts',
      'cluster/api/server.ts',
      'replicas/rollout/client.ts',
      'operator/diagnostics/checks.ts',
    ].includes(to)
  const wrong = local.filter(
    ({ file, to }) => !file.endsWith('.test.ts') && moduleOf(file) !== moduleOf(to) && !isEntrance(to),
  )
  // A browser can't load a module's `index.ts`, so the dashboard and the files that it uses import each
  // other directly.
  const forPage =
    /^(cluster\/api\/(summary|raw-request|scale-text|application-text)|base\/tools\/(format|alert-type))\.ts$/
  const rest = wrong.filter(
    ({ file, to }) =>
      !(
        forPage.test(to) &&
        (moduleOf(file) === 'operator/dashboard' || forPage.test(relative('src', file)))
      ),
  )
  expect(rest.map(({ file, target }) => `${file} imports ${target}`)).toEqual([])
})

test("the deploy code for the user's machine and for a host share only the protocol, and the planner uses no driver", () => {
  const wrong = local.filter(({ file, to }) => {
    if (file.endsWith('.test.ts') || moduleOf(file) !== 'deploy' || moduleOf(to) !== 'deploy')
      return false
    if (folderOf(file) === 'plan' && to.includes('/drivers/')) return true
    return folderOf(to) !== 'protocol' && (folderOf(file) === 'host') !== (folderOf(to) === 'host')
  })
  expect(wrong.map(({ file, target }) => `${file} imports ${target}`)).toEqual([])
})

test('only cluster/tags knows the format of pool tags and of the load balancer role', () => {
  const readsTag = /['`]pool\.(['`]|\$\{)|(\['role'\]|\.role)[^\n]*'(balancer|backend)'/
  const readers = files.filter(
    name =>
      !/^cluster\/tags\/|\.test\.ts$/.test(name) &&
      readsTag.test(readFileSync(join(src, name), 'utf8')),
  )
  expect(readers).toEqual([])
  expect(TAGS.flatMap(path => importsOf(join(src, path)))).toEqual([])
})

/**
 * Lists the non-test files in `src` whose path matches `directory` and whose code, ignoring comments,
 * matches `pattern`.
 */
function filesWith(pattern: RegExp, directory = /^/): string[] {
  const codeOf = (name: string) =>
    readFileSync(join(src, name), 'utf8').replace(/\/\*\*[\s\S]*?\*\/|(^|\s)\/\/ .*$/gm, '')
  return files
    .filter(name => directory.test(name) && !name.endsWith('.test.ts') && pattern.test(codeOf(name)))
    .sort()
}

const OUTSIDE_VOLUMES = /^(?!host\/volumes\/)/
/** The code that runs as root on a host and knows about applications. */
const NEAR_APPLICATIONS =
  /^(host\/(volumes|supervisor)|replicas\/(applications|migrations|backups|cron)|deploy\/host)\//

// See docs/decisions/0073 before you add a file to one of these lists.
test("only host/volumes knows the path of an application's files", () => {
  expect(filesWith(/\brevealPath\b|\.Mountpoint\b/, OUTSIDE_VOLUMES)).toEqual([])
  expect(
    filesWith(
      /\b(buildDataDirPath|volumes\??\.resolveMountSource|describeLocation)\(/,
      OUTSIDE_VOLUMES,
    ),
  ).toEqual([
    'application/release/release.ts', // the value of $DATA_DIR
    'deploy/host/drivers/deletions.ts', // a filter for Docker's list of containers
    'deploy/host/drivers/set-aside.ts', // compared with the targets of symlinks
    'deploy/host/drivers/volume-copies.ts', // also a filter for Docker's list of containers
    'deploy/host/drivers/writable-layers.ts', // an argument of link-data.sh, which runs as the application's user
    'replicas/applications/drivers/stored-volumes.ts', // printed by `muster volumes`
  ])
  expect(filesWith(/\}\/data\b/, NEAR_APPLICATIONS)).toEqual([
    'deploy/host/drivers/build.ts', // the empty directory that a build gets as DATA_DIR
    'deploy/host/drivers/writable-layers.ts', // the same for a scratch layer
    'host/supervisor/drivers/process/writable-layer.ts', // mounts DATA_DIR for a process
    'host/volumes/drivers/application-volumes.ts',
  ])
})

test("root never builds a path that leads into an application's files", () => {
  expect(
    filesWith(/\$\{revealPath\([^)]*\)\}|revealPath\([^)]*\) \+|(join|resolve)\(revealPath/),
  ).toEqual([])
})

test('programs that walk a directory tree run confined, unless root itself wrote that tree', () => {
  const walks =
    /([[=]|spawn\() *['"`](find|du|cp|mv|rm|tar|chown|chmod|rsync|sqlite3)['"` ]|\b(cp|cpSync|opendir|opendirSync)\(|(rm|rmSync|readdir|readdirSync)\([^)]*recursive/
  const confined = filesWith(/\brunConfined\(/)
  expect(filesWith(walks, NEAR_APPLICATIONS).filter(name => !confined.includes(name))).toEqual([
    'deploy/host/drivers/assets.ts', // a release's tree, and a directory that `docker cp` has just filled
    'deploy/host/drivers/build.ts', // a release's tree, before the build starts
    'deploy/host/drivers/disk.ts', // release trees, releases and the ballast file
    'deploy/host/drivers/host-files.ts', // runtimes
    'deploy/host/drivers/writable-layers.ts', // a release's tree
    'host/volumes/drivers/replacement.ts', // only the empty staged directory itself, without recursion
    'replicas/backups/drivers/repository.ts', // restic's temporary files
  ])
  const alsoUnconfined = filesWith(/(?<![.\w])(run|spawn|execFile\w*)\(/).filter(name =>
    confined.includes(name),
  )
  expect(alsoUnconfined).toEqual([
    'host/volumes/drivers/app-directory.ts', // sets up the confinement itself
    'replicas/backups/drivers/restic.ts', // restic's work on repositories and dumps
  ])
})

test('deploys and backups rename through `renameDurably`, so that a power loss leaves no empty files (S72)', () => {
  const exceptions = [
    'deploy/host/drivers/tree-store.ts', // renames a tree that it is about to delete
    'deploy/host/drivers/writable-layers.ts', // renames a symlink, and then syncs the whole layer
  ]
  const renaming = files.filter(
    name =>
      /^(deploy|replicas|cli)\/(?!.*\.test\.ts$)/.test(name) &&
      /\brename(Sync)?\(/.test(readFileSync(join(src, name), 'utf8')),
  )
  expect(renaming.toSorted()).toEqual(exceptions)
})

test("exactly one function renames or deletes a volume's directory", () => {
  const changes = /\b(rename|rmdir|rm)(Sync)?\(|['"`](mv|rmdir|rm)['"` ]|-mindepth[^\n]*-delete/
  const only = ['host/volumes/drivers/rename-or-delete.ts']
  expect(filesWith(changes, /^host\/volumes\//)).toEqual(only)
  expect(filesWith(/'DELETE', [`']\/volumes|\/volumes\/prune|'volume', '(rm|prune)'/)).toEqual(only)
  expect(readFileSync(join(src, ...only), 'utf8').match(/\bfunction\b/g)).toHaveLength(1)
})

test('nothing that ships imports from outside src/', () => {
  const wrong = everyLocal.filter(({ file, to }) => to.startsWith('../') && !file.endsWith('.test.ts'))
  expect(wrong.map(({ file, target }) => `${file} imports ${target}`)).toEqual([])
})

test('the test rigs import only the other rigs that they are allowed to', () => {
  const rigOf = (path: string) => /^test\/([^/]+)\//.exec(path)?.[1]
  const wrong = rigFiles
    .filter(path => !path.endsWith('.test.ts'))
    .flatMap(importsOf)
    .filter(({ file, target }) => {
      const from = rigOf(file)
      const to = target.startsWith('.') ? rigOf(join(dirname(file), target)) : undefined
      return from !== undefined && to !== undefined && from !== to && !RIGS[from]?.includes(to)
    })
  expect(wrong.map(({ file, target }) => `${file} imports ${target}`)).toEqual([])
})

/**
 * Returns the directory of a file within its module: `drivers` for `serf/drivers/serf.ts`, and `.` for
 * files next to `index.ts`.
 */
const folderOf = (path: string) => /^([^/]+)\//.exec(split(path).inside)?.[1] ?? '.'
const foldersOf = (path: string) => order[basename(moduleOf(path))] ?? ['.']
const isExempt = (path: string) =>
  /\.test\.ts$|^index\.tsx?$/.test(split(path).inside) ||
  ['agent/start.ts', 'cluster/api/server.ts'].includes(path)

test("every directory of a module is listed in the module's import order", () => {
  const missing = files.filter(name => !isExempt(name) && !foldersOf(name).includes(folderOf(name)))
  expect(missing).toEqual([])
})

test('a directory of a module imports only directories that come before it in the order', () => {
  const wrong = local.flatMap(({ file, to }) => {
    const name = moduleOf(file)
    const from = file.replace(/^src\//, '')
    if (name !== moduleOf(to) || isExempt(from) || isExempt(to)) return []
    const folders = foldersOf(from)
    return folders.indexOf(folderOf(to)) > folders.indexOf(folderOf(from))
      ? [`${from} imports ${to}`]
      : []
  })
  expect(wrong.sort()).toEqual([])
})

const world =
  /\b(setTimeout|setInterval|Date\.now|Math\.random|randomBytes|performance\.now)\b\s*\(|(?<![-\w])process\.(?!env\b)\w/
const worldModules = /^node:(fs|net|dgram|child_process|http|https|dns|os|tls)/

test('only drivers, base/tools and cli use I/O, timers, the clock or randomness', () => {
  const simulator = readdirSync(join(root, 'test/simulator'), { recursive: true, encoding: 'utf8' })
  const outside = [
    ...files,
    ...simulator.filter(name => !name.startsWith('command/')).map(name => `../test/simulator/${name}`),
  ].filter(name => /\.tsx?$/.test(name) && !/^(base\/tools|cli)\/|\/drivers\/|\.test\.ts$/.test(name))
  const modules = outside
    .flatMap(name => importsOf(join(src, name)))
    .filter(({ target }) => worldModules.test(target))
  const pure = modules.filter(({ target }) => target !== 'node:net') // `isIP` and similar functions do no I/O
  const calls = outside.filter(name => {
    const code = readFileSync(join(src, name), 'utf8').replace(/\/\*[\s\S]*?\*\/|\/\/.*$/gm, '')
    return world.test(code)
  })
  expect(pure.map(({ file, target }) => `${file} imports ${target}`)).toEqual([])
  expect(calls).toEqual([])
})
