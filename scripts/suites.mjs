// Defines the three test suites and their parts. CONTRIBUTING.md explains them.
//
// A part is either a shell `script`, or the test files whose paths begin with one of `paths`. Its other
// fields are:
// - `only`: run only the tests that have this tag
// - `without`: skip the tests that have any of these tags
// - `isSerial`: run one file at a time
// - `needsConda`, `needsElasticsearch`: run conda-parts.sh or elasticsearch.sh first
import { readdirSync, readFileSync } from 'node:fs'

const MODULES = [
  'src/',
  'bench/',
  'examples/',
  'schema/',
  ...['repository', 'harness', 'simulator', 'fuzz', 'soak'].map(name => `test/${name}/`),
]
const AGENTS = ['test/e2e/', 'test/interop/', 'test/dashboard/']

const script = (folder, name) => ({ name, script: `${folder}/${name}.sh` })
const slowTests = (name, paths) => ({ name, paths, only: 'slow' })
const slowFiles = (name, files) => ({
  name,
  paths: files.map(file => `test/slow/${file}`),
  isSerial: true,
})

export const SUITES = {
  test: [{ name: 'test', paths: ['test/main/', ...MODULES], without: ['system', 'slow'] }],
  system: [
    script('scripts', 'shellcheck'),
    script('test/system', 'install'),
    script('test/system', 'journey'),
    script('test/system', 'lab'),
    { name: 'modules', paths: MODULES, only: 'system', without: ['slow'] },
    { name: 'agents', paths: AGENTS, without: ['slow'] },
  ],
  slow: [
    slowTests('modules', MODULES),
    ...readdirSync('test/e2e').map(name => slowTests(name, [`test/e2e/${name}/`])),
    slowTests('interop', ['test/interop/']),
    { ...slowTests('dashboard', ['test/dashboard/']), isSerial: true },
    {
      ...slowFiles('registries', ['consul', 'etcd', 'zookeeper', 'stores', 'traefik']),
      needsConda: true,
    },
    { ...slowFiles('orchestrators', ['compose-env', 'kubernetes', 'nomad']), needsConda: true },
    {
      ...slowFiles('log-servers', ['elasticsearch', 'opensearch', 'otlp']),
      needsConda: true,
      needsElasticsearch: true,
    },
    slowFiles('swarm', ['swarm']),
    slowFiles('traffic', ['demo', 'posts', 'restarts', 'status', 'traffic-scaling']),
    { ...script('test/slow', 'upgrade'), paths: ['test/slow/previous-version'] },
    { name: 'upgrade-hosts', script: 'test/package/upgrade.sh' },
    ...['manual', 'fifty', 'serf-matrix', 'haproxy-matrix', 'debian-13'].map(name =>
      script('test/slow', name),
    ),
    ...[
      'package',
      'daemons',
      'needrestart',
      'by-hand',
      'deploy',
      'gallery',
      'nextjs',
      'runtimes',
      'recipes',
      'tutorial',
      'second-balancer',
      'any-host',
      'applications',
      'isolation',
      'neighbors',
      'backups',
      'containers',
      'lab-variants',
    ].map(name => script('test/package', name)),
  ],
}

export const TEST_FILES = ['src', 'bench', 'examples', 'schema', 'test']
  .flatMap(folder => readdirSync(folder, { recursive: true }).map(name => `${folder}/${name}`))
  .filter(path => path.endsWith('.test.ts') && !path.includes('/node_modules/'))

/**
 * Returns the test files of a part. Files whose tags show that they have no tests for the part are left
 * out, because loading them takes time.
 */
export function filesOf({ paths = [], only, without = [] }) {
  return TEST_FILES.filter(file => {
    if (!paths.some(path => file.startsWith(path))) return false
    const text = readFileSync(file, 'utf8')
    if (without.some(tag => text.includes(`@module-tag ${tag}`))) return false
    // Only filter the files in `MODULES` by their text, because an end-to-end test file may import its
    // tests from another file.
    return (
      only === undefined ||
      paths !== MODULES ||
      text.includes(`'${only}'`) ||
      text.includes(`@module-tag ${only}`)
    )
  })
}
