import { readdirSync, readFileSync } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { parseSync } from 'rolldown/utils'
import { expect, test } from 'vitest'

/** The modules that each module may import, as the table in docs/architecture.md has them. */
const mayImport: Record<string, readonly string[]> = {
  base: [],
  codec: ['base'],
  memberlist: ['codec', 'base'],
  serf: ['memberlist', 'codec', 'base'],
  joining: ['serf', 'base'],
  handlers: ['serf', 'base'],
  outbound: ['base'],
  logs: ['journal', 'outbound', 'base'],
  docker: ['base'],
  placement: ['base'],
  supervisor: ['docker', 'logs', 'base'],
  pool: ['base'],
  vip: ['supervisor', 'base'],
  haproxy: ['pool', 'base'],
  acme: ['base'],
  journal: ['base'],
  import: ['haproxy', 'supervisor', 'base'],
  api: ['base'],
  ledger: [],
  dashboard: ['api', 'base'],
  metrics: ['api', 'haproxy', 'supervisor', 'logs', 'codec', 'base'],
  config: [
    'vip',
    'outbound',
    'logs',
    'placement',
    'api',
    'acme',
    'haproxy',
    'supervisor',
    'handlers',
    'joining',
    'serf',
    'base',
  ],
  cluster: [
    'placement',
    'config',
    'api',
    'pool',
    'supervisor',
    'joining',
    'serf',
    'memberlist',
    'codec',
    'base',
  ],
  routes: ['api', 'haproxy', 'pool', 'base'],
  providers: [
    'routes',
    'outbound',
    'cluster',
    'config',
    'api',
    'haproxy',
    'pool',
    'supervisor',
    'placement',
    'docker',
    'serf',
    'memberlist',
    'base',
  ],
  drain: ['vip', 'cluster', 'api', 'journal', 'haproxy', 'pool', 'supervisor', 'serf', 'codec', 'base'],
  scaling: [
    'providers',
    'metrics',
    'cluster',
    'config',
    'api',
    'journal',
    'haproxy',
    'pool',
    'supervisor',
    'placement',
    'serf',
    'codec',
    'base',
  ],
  scheduler: [
    'drain',
    'cluster',
    'api',
    'journal',
    'pool',
    'supervisor',
    'placement',
    'docker',
    'serf',
    'codec',
    'base',
  ],
  deploy: [
    'scheduler',
    'drain',
    'cluster',
    'config',
    'api',
    'journal',
    'supervisor',
    'placement',
    'serf',
    'base',
  ],
  diagnostics: [
    'routes',
    'metrics',
    'providers',
    'vip',
    'scheduler',
    'scaling',
    'placement',
    'drain',
    'cluster',
    'config',
    'api',
    'journal',
    'haproxy',
    'pool',
    'supervisor',
    'logs',
    'serf',
    'codec',
    'base',
  ],
  agent: [
    'routes',
    'metrics',
    'vip',
    'scheduler',
    'scaling',
    'placement',
    'diagnostics',
    'deploy',
    'drain',
    'providers',
    'cluster',
    'config',
    'api',
    'journal',
    'acme',
    'haproxy',
    'pool',
    'supervisor',
    'logs',
    'handlers',
    'joining',
    'serf',
    'memberlist',
    'codec',
    'base',
  ],
  cli: [
    'placement',
    'agent',
    'deploy',
    'config',
    'api',
    'import',
    'haproxy',
    'logs',
    'handlers',
    'serf',
    'memberlist',
    'codec',
    'base',
  ],
}
/**
 * The folders inside each module. A folder imports only those before it. `.` stands for the files beside `index.ts`.
 * Modules that are not listed have no folders.
 */
const order: Record<string, readonly string[]> = {
  base: ['.', 'drivers'],
  memberlist: ['wire', '.', 'drivers'],
  serf: ['.', 'keys', 'core', 'snapshot', 'rpc', 'remote', 'drivers'],
  joining: ['.', 'mdns'],
  outbound: ['.', 'drivers'],
  logs: ['.', 'drivers', 'shipping'],
  docker: ['.', 'drivers'],
  supervisor: ['.', 'drivers'],
  haproxy: ['config', 'file', 'runtime', 'plan', 'drivers', 'apply', '.'],
  acme: ['.', 'drivers'],
  vip: ['.', 'drivers'],
  journal: ['.', 'drivers'],
  api: ['answers', '.', 'drivers'],
  ledger: ['.', 'drivers'],
  dashboard: ['.', 'drivers', 'views'],
  config: ['drivers', '.'],
  routes: ['.', 'labels'],
  cluster: ['drivers', 'tags', 'peers', 'state', 'joining', '.'],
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
  scaling: ['drivers', '.', 'orchestrators'],
  import: ['.', 'haproxy', 'services'],
  diagnostics: ['drivers', 'alerts', 'traffic', 'why', 'report'],
  agent: [
    'drivers',
    'certificates',
    'journal',
    'services',
    'balancer',
    'apply',
    'rpc',
    '.',
    'components',
  ],
  cli: ['output', 'options', 'serf', 'host', 'client', 'init', 'commands', '.'],
}
/** The folders of `lab/`, the test tools, and those that each may import. All of them may also import `src`. */
const labMayImport: Record<string, readonly string[]> = {
  load: [],
  simulator: [],
  harness: ['load'],
  demo: ['load', 'harness'],
  prove: ['load', 'harness'],
  picture: ['harness'],
  fuzz: ['simulator', 'harness'],
  soak: ['load', 'harness'],
  bench: ['load', 'simulator', 'harness', 'prove'],
}
const root = resolve(import.meta.dirname, '../..')
const src = join(root, 'src')
const files = readdirSync(src, { recursive: true, encoding: 'utf8' }).filter(name =>
  /\.tsx?$/.test(name),
)

interface Import {
  readonly file: string
  readonly target: string
  /** By `import()`: loaded when it is called. */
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
/** Says what tags mean. It imports nothing, so each module may import it. */
const TAGS = 'cluster/tags/tags.ts'
const local = everyLocal.filter(({ to }) => !to.startsWith('../') && to !== TAGS)
const moduleOf = (path: string) => path.replace(/^src\//, '').split('/')[0] as string

test('every module has its place in the picture', () => {
  expect(
    [...new Set(files.filter(name => name.includes('/')).map(moduleOf))].filter(
      name => !(name in mayImport),
    ),
  ).toEqual([])
})

test('docs/architecture.md lists each module after those that it may import', () => {
  const page = readFileSync(join(root, 'docs/architecture.md'), 'utf8')
  const listed = [...page.matchAll(/^\| `(\w+)` \|/gm)].map(([, name = '']) => name)
  expect(listed.toSorted()).toEqual(Object.keys(mayImport).sort())
  for (const [index, name] of listed.entries())
    expect(listed.slice(0, index), name).toEqual(expect.arrayContaining([...(mayImport[name] ?? [])]))
})

test('a module imports only the modules that it may', () => {
  const wrong = local.filter(({ file, to }) => {
    const [from, target] = [moduleOf(file), moduleOf(to)]
    if (from === target) return false
    return !(mayImport[from] ?? []).includes(target)
  })
  expect(wrong.map(({ file, target }) => `${file} imports ${target}`)).toEqual([])
})

test('no module imports the agent; only the command line starts it', () => {
  const importers = local.filter(({ to }) => moduleOf(to) === 'agent').map(({ file }) => moduleOf(file))
  expect(new Set(importers)).toEqual(new Set(['agent', 'cli']))
})

test('no file imports itself through other files, not even for types', () => {
  const lab = readdirSync(join(root, 'lab'), { recursive: true, encoding: 'utf8' })
  const paths = [
    ...files.map(name => join(src, name)),
    ...lab.filter(name => name.endsWith('.ts')).map(name => join(root, 'lab', name)),
  ]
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

// schema.ts holds the settings of a module. It loads zod, so index.ts does not export it.
// sentences.ts holds the words of a module. It loads nothing else of the module, so short commands can use it.
// config/settings.ts lists the flags. The help needs them, and must not load zod.
// api/server.ts loads zod, which the clients of the API must not.
// deploy/client.ts is the part of a deploy that commands use, too. It loads only the API's client.
test('other modules import a module only by its index.ts, or by its schema.ts', () => {
  const isEntrance = (to: string) =>
    /^\w+\/(index|sentences|(\w+\/)?schema)\.ts$/.test(to) ||
    ['config/settings.ts', 'api/server.ts', 'deploy/client.ts'].includes(to)
  const wrong = local.filter(
    ({ file, to }) => !file.endsWith('.test.ts') && moduleOf(file) !== moduleOf(to) && !isEntrance(to),
  )
  // a browser cannot load api/index.ts, so the page takes only types from there
  const rest = wrong.filter(
    ({ file, to }) =>
      !(
        moduleOf(file) === 'dashboard' &&
        /^(api\/(summary|raw-request|scale-text)|base\/format)\.ts$/.test(to)
      ),
  )
  expect(rest.map(({ file, target }) => `${file} imports ${target}`)).toEqual([])
})

test('only cluster/tags knows how the tags of pools and the role of balancers are written', () => {
  const readsTag = /['`]pool\.(['`]|\$\{)|(\['role'\]|\.role)[^\n]*'(balancer|backend)'/
  const readers = files.filter(
    name =>
      !/^cluster\/tags\/|\.test\.ts$/.test(name) &&
      readsTag.test(readFileSync(join(src, name), 'utf8')),
  )
  expect(readers).toEqual([])
  expect(importsOf(join(src, TAGS))).toEqual([])
})

test('the product loads test tools only when one of their commands is called', () => {
  const wrong = everyLocal.filter(({ file, to, isLate }) => {
    if (!to.startsWith('../')) return false
    if (file.endsWith('.test.ts')) return !/^\.\.\/(lab|test|schema)\//.test(to)
    return !(isLate && moduleOf(file) === 'cli' && to.startsWith('../lab/'))
  })
  expect(wrong.map(({ file, target }) => `${file} imports ${target}`)).toEqual([])
})

test('the folders of the test tools import in one direction', () => {
  const lab = join(root, 'lab')
  const names = readdirSync(lab, { recursive: true, encoding: 'utf8' }).filter(
    name => name.endsWith('.ts') && !name.endsWith('.test.ts'),
  )
  const wrong = names
    .flatMap(name => importsOf(join(lab, name)))
    .filter(({ file, target }) => {
      const to = relative(lab, resolve(root, dirname(file), target))
      if (!target.startsWith('.') || to.startsWith('../')) return false
      const [from, folder] = [
        relative(lab, join(root, file)).split('/')[0] as string,
        to.split('/')[0] as string,
      ]
      return from !== folder && !(labMayImport[from] ?? []).includes(folder)
    })
  expect(wrong.map(({ file, target }) => `${file} imports ${target}`)).toEqual([])
})

/** The folder of a file in a module: `drivers` for `serf/drivers/serf.ts`, and `.` for files beside `index.ts`. */
const folderOf = (path: string) => (path.split('/').length > 2 ? (path.split('/')[1] as string) : '.')
const isExempt = (path: string) =>
  /\.test\.ts$|^\w+\/index\.tsx?$|^(agent\/start|api\/server)\.ts$/.test(path)

test('every folder of a module has its place in the order', () => {
  const used = files.filter(name => name.includes('/') && !isExempt(name))
  const places = new Set(used.map(name => `${moduleOf(name)}/${folderOf(name)}`))
  const missing = [...places].filter(
    place => !(order[moduleOf(place)] ?? ['.']).includes(place.split('/')[1] as string),
  )
  expect(missing).toEqual([])
})

test('a folder of a module imports only folders that come before it in the order', () => {
  const wrong = local.flatMap(({ file, to }) => {
    const [name, from] = [moduleOf(file), file.replace(/^src\//, '')]
    if (name !== moduleOf(to) || isExempt(from) || isExempt(to)) return []
    const folders = order[name] ?? ['.']
    return folders.indexOf(folderOf(to)) > folders.indexOf(folderOf(from))
      ? [`${from} imports ${to}`]
      : []
  })
  expect(wrong.sort()).toEqual([])
})

const world =
  /\b(setTimeout|setInterval|Date\.now|Math\.random|randomBytes|performance\.now)\b\s*\(|(?<![-\w])process\.(?!env\b)\w/
const worldModules = /^node:(fs|net|dgram|child_process|http|https|dns|os|tls)/

test('the world is touched in drivers, base and cli only', () => {
  const simulator = readdirSync(join(root, 'lab/simulator'), { recursive: true, encoding: 'utf8' })
  const outside = [
    ...files,
    ...simulator.filter(name => !name.startsWith('command/')).map(name => `../lab/simulator/${name}`),
  ].filter(name => /\.tsx?$/.test(name) && !/^(base|cli)\/|\/drivers\/|\.test\.ts$/.test(name))
  const modules = outside
    .flatMap(name => importsOf(join(src, name)))
    .filter(({ target }) => worldModules.test(target))
  const pure = modules.filter(({ target }) => target !== 'node:net') // isIP and its kin are pure
  const calls = outside.filter(name => {
    const code = readFileSync(join(src, name), 'utf8').replace(/\/\*[\s\S]*?\*\/|\/\/.*$/gm, '')
    return world.test(code)
  })
  expect(pure.map(({ file, target }) => `${file} imports ${target}`)).toEqual([])
  expect(calls).toEqual([])
})
