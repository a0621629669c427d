// node scripts/test.mjs test|system|slow [NAME…] [--shard=K/N] [VITEST_OPTION…]        (npm test, npm run test:system, npm run test:slow)
//
// Runs the parts of a test suite, one after another. Each NAME selects the part with that name or, if
// there is no such part, the files whose paths contain NAME. `--shard=K/N` runs only every Nth selected
// part, starting with the Kth, so that N machines can share a suite.
// Exits with status 1 if a test failed, and with status 2 if no test was run.
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { createWriteStream, existsSync, mkdirSync, readFileSync, rmSync } from 'node:fs'
import { filesOf, SUITES, TEST_FILES } from './suites.mjs'

const ALONE = 'scripts/alone.sh'
const LOGS = 'test-logs'
/**
 * Maps each tag for a test's requirement to a command that fails if this machine doesn't meet it. The
 * `root` command also tries `unshare`, because root in a container may not be allowed to create
 * namespaces.
 */
const NEEDS = {
  root: '[ "$(id -u)" = 0 ] && unshare -mnpf --mount-proc true',
  haproxy: 'command -v haproxy',
  serf: 'command -v serf',
  restic: 'command -v restic',
}

const [suite, ...words] = process.argv.slice(2)
const firstOption = words.findIndex(word => word.startsWith('-'))
const names = firstOption < 0 ? words : words.slice(0, firstOption)
const shardOption = words.find(word => word.startsWith('--shard'))
const givenOptions = words.slice(names.length).filter(word => word !== shardOption)
const missing = Object.keys(NEEDS).filter(need => spawnSync('sh', ['-c', NEEDS[need]]).status !== 0)

let running
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'])
  process.on(signal, () => {
    // Use SIGKILL for `unshare`, because it ignores the other signals. Killing it also kills all tests
    // in its namespace.
    running?.kill(running.spawnargs.includes(ALONE) ? 'SIGKILL' : signal)
    process.exit(130)
  })

const taken = new Set(Object.values(SUITES).flat().flatMap(filesOf))
const forgotten = TEST_FILES.find(file => !taken.has(file))
if (forgotten !== undefined) refuse(`${forgotten} is in no part of scripts/suites.mjs`)
const parts = shardOf(chooseParts())
if (suite !== 'test' && missing.length > 0) refuse(`this suite needs ${missing.join(' and ')}`)
mkdirSync(LOGS, { recursive: true })
if (
  suite === 'test' &&
  words.length === 0 &&
  !(await succeeds(['npm', 'run', '--silent', 'check'], 'check'))
) {
  console.error('muster: the type, lint or format check failed (see above), so no tests were run')
  process.exit(1)
}
if (parts.some(({ needsConda }) => needsConda))
  await succeeds(['sh', 'scripts/conda-parts.sh'], 'conda')
if (parts.some(({ needsElasticsearch }) => needsElasticsearch))
  await succeeds(['sh', 'scripts/elasticsearch.sh'], 'elasticsearch')

const results = []
for (const part of parts) results.push(await runPart(part))
const sum = key => results.reduce((total, result) => total + result[key], 0)
if (sum('passed') + sum('failed') + sum('leftOut') === 0)
  refuse('these files have no such test in this suite')
console.log(`\n${results.map(lineOf).join('\n')}\nThe output is in ${LOGS}/.`)
if (sum('leftOut') > 0)
  console.log(
    `Left out: ${sum('leftOut')} tests that need ${missing.join(' or ') || 'something that this machine lacks'}.`,
  )
console.log(`${sum('passed')} passed, ${sum('failed')} failed`)
process.exitCode = sum('failed') > 0 ? 1 : 0

function refuse(reason) {
  console.error(`muster: no test was run: ${reason}. CONTRIBUTING.md explains the suites`)
  process.exit(2)
}

/** Returns the parts that the NAME arguments select, each with its test files. */
function chooseParts() {
  const all = SUITES[suite].map(part => ({ ...part, files: filesOf(part) }))
  if (names.length === 0) return all
  const partNames = all.map(({ name }) => name)
  const pieces = names.filter(name => !partNames.includes(name)).map(name => name.replace(/^\.\//, ''))
  const unknown = pieces.find(
    piece => !all.some(({ files }) => files.some(file => file.includes(piece))),
  )
  if (unknown !== undefined)
    refuse(`"${unknown}" names no file of this suite, and none of its parts: ${partNames.join(', ')}`)
  return all.flatMap(part => {
    if (names.includes(part.name)) return part
    const files = part.files.filter(file => pieces.some(piece => file.includes(piece)))
    return files.length > 0 ? { ...part, files } : []
  })
}

function shardOf(all) {
  const [, number, count] = /^--shard=([1-9]\d*)\/([1-9]\d*)$/.exec(shardOption ?? '--shard=1/1') ?? []
  if (!(Number(number) <= Number(count))) refuse('write the shard like this: --shard=1/2')
  return all.filter((_, index) => index % count === number - 1)
}

/** Runs a part. A script counts as one test. */
async function runPart(part) {
  const { name, script } = part
  const report = `${LOGS}/${name}.json`
  rmSync(report, { force: true })
  if (parts.length > 1) console.log(`\n--- ${name}`)
  const startedAtMs = performance.now()
  const hasPassed = await succeeds(
    script === undefined ? vitestFor(part, report) : ['sh', script],
    name,
  )
  const tests = testsIn(report, part)
  const count = wanted => tests.filter(({ status }) => status === wanted).length
  return {
    name,
    minutes: (performance.now() - startedAtMs) / 60_000,
    passed: script === undefined ? count('passed') : Number(hasPassed),
    // A file can also fail outside of its tests.
    failed: hasPassed ? 0 : Math.max(1, count('failed')),
    leftOut: hasPassed && givenOptions.length === 0 ? count('skipped') : 0,
  }
}

function vitestFor({ files, only, without = [], isSerial }, report) {
  const tags = [only ?? [], [...without, ...missing].map(tag => `!${tag}`)].flat()
  return [
    ...(missing.includes('root') ? [] : ['sh', ALONE]),
    'node_modules/.bin/vitest',
    'run',
    ...files,
    ...(tags.length > 0 ? ['--tagsFilter', tags.join(' && ')] : []),
    ...(isSerial ? ['--no-file-parallelism'] : []),
    '--no-color',
    '--reporter=./scripts/progress-reporter.mjs',
    '--reporter=json',
    `--outputFile.json=${report}`,
    ...givenOptions,
  ]
}

/**
 * Returns the results of a part's tests from Vitest's report, leaving out the tests that belong to
 * other suites.
 */
function testsIn(report, { only, without = [] }) {
  if (!existsSync(report)) return []
  return JSON.parse(readFileSync(report, 'utf8'))
    .testResults.flatMap(file => file.assertionResults)
    .filter(
      ({ tags }) =>
        (only === undefined || tags.includes(only)) && !without.some(tag => tags.includes(tag)),
    )
}

/**
 * Runs a command, and returns true if it exits with status 0. Its output goes to the terminal and to
 * `test-logs/NAME.log`.
 */
async function succeeds([program, ...args], name) {
  const log = createWriteStream(`${LOGS}/${name}.log`)
  running = spawn(program, args, { stdio: ['ignore', 'pipe', 'pipe'] })
  for (const stream of [running.stdout, running.stderr]) {
    stream.on('data', text => [log, process.stdout].forEach(target => target.write(text)))
    stream.unref() // a process that a test has left behind may keep the pipe open
  }
  const [status] = await once(running, 'exit')
  return status === 0
}

function lineOf({ name, minutes, passed, failed }) {
  const result = failed === 0 ? 'passed' : 'FAILED'
  return `${name.padEnd(15)} ${result} in ${minutes.toFixed(1)} min: ${passed} of ${passed + failed}`
}
