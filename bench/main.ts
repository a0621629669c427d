/**
 * `npm run bench` measures Muster's speed and resource use, and compares them with other tools such as
 * a hand-made setup of Serf and HAProxy. README.md explains the figures. Requires root (or user
 * namespaces), haproxy, serf, util-linux and iproute2.
 *
 * The script runs itself again inside new namespaces, so that it leaves nothing behind.
 */
import { execFileSync } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { cpus, loadavg, totalmem } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { downloadNextApp } from '../test/harness/next-app.ts'
import { programPath } from '../test/harness/programs.ts'
import { actsTable } from './acts.ts'
import { addressTable } from './address.ts'
import { applicationsTable, growthTable } from './applications.ts'
import { backupTable } from './backup.ts'
import type { Table } from './bench.ts'
import { cutTable } from './cut.ts'
import { deployTable, nextjsTable } from './deploy.ts'
import { enclosed } from './enclosure.ts'
import { healTable } from './heal.ts'
import { idleTable, packagedNode } from './idle.ts'
import { overloadTable } from './overload.ts'
import { largePoolTable, manyPoolsTable } from './large-pool.ts'
import { proverTable } from './prover.ts'
import { registriesTable } from './registries.ts'
import { memoryTable } from './memory.ts'
import { type Ratios, record, regressions } from './ratios.ts'
import { requestTable } from './request.ts'
import { sitesTable } from './sites.ts'
import { rulesTable } from './rules.ts'

const INSIDE = 'MUSTER_BENCH_DIRECTORY'
/** The time limit for a run that hangs. The duration of the `memory` benchmark is added to it. */
const DEADLINE_S = 3 * 3_600
/** The benchmarks whose ratios are recorded in `ratios.json`. */
const CHECKED = ['request', 'sites', 'memory', 'large-pool', 'applications']

const TABLES: Readonly<Record<string, { readonly what: string; readonly table: Table }>> = {
  join: { what: 'join, leave and crash: until the traffic follows', table: actsTable },
  cut: { what: 'a host whose cables are cut', table: cutTable },
  heal: {
    what: 'a power loss: until N replicas are in traffic, beside Docker Swarm',
    table: healTable,
  },
  overload: {
    what: 'a surge and a hung replica, beside HAProxy by hand, Traefik and Caddy',
    table: overloadTable,
  },
  address: {
    what: 'a shared address: gaps and planned moves, beside static keepalived',
    table: addressTable,
  },
  registries: {
    what: 'Consul and Nomad: new servers and a rolling update, beside Traefik',
    table: registriesTable,
  },
  deploy: {
    what: 'a changed line on two hosts, with a worker and without one',
    table: deployTable,
  },
  nextjs: { what: 'the builds and the bytes of Next.js on three hosts', table: nextjsTable },
  applications: {
    what: '1 and 50 applications on two hosts: a deploy, a crash, rest, a boot',
    table: applicationsTable,
  },
  growth: { what: "the agent's memory after 50 to 200 deploys", table: growthTable },
  backup: { what: 'a backup and a restore, beside the bare dump and restic', table: backupTable },
  idle: { what: 'memory and CPU of an idle agent in clusters of 3, 50, 200', table: idleTable },
  'large-pool': {
    what: '5,000 endpoints of Kubernetes in one pool: one change, and memory',
    table: largePoolTable,
  },
  'many-pools': { what: 'one change among 50 pools, beside that pool alone', table: manyPoolsTable },
  request: {
    what: 'CPU time for a request, beside plain HAProxy, Traefik and Caddy',
    table: requestTable,
  },
  rules: { what: 'the share of each group of rules in a GET', table: rulesTable },
  sites: { what: "CPU time of a balancer's agent with 30 sites", table: sitesTable },
  memory: { what: 'memory of a site with HTTPS, under load and with deploys', table: memoryTable },
  prover: { what: "how much prove's own client can send", table: proverTable },
}

const HELP = `npm run bench [-- [--only TABLE,…] [--each] [--minutes N] [--check | --record]]

Measures Muster beside a hand-made chain of Serf, handlers and HAProxy, and beside Serf.
Everything takes hours; leave the machine alone meanwhile. bench/README.md says what is measured.

  --only TABLE,…   only these tables:
${Object.entries(TABLES)
  .map(([name, { what }]) => `                     ${name.padEnd(12)} ${what}`)
  .join('\n')}
  --each           every repetition, too
  --minutes N      the length of the load in the table memory. Default: 10
  --check          exit with 1 if a ratio is clearly worse than in bench/ratios.json. Runs ${CHECKED.join(', ')}
  --record         run the same tables, and write their ratios into that file

Example: npm run bench -- --only join,idle --each
`

interface Options {
  readonly tables: readonly string[]
  readonly each: boolean
  readonly minutes: number
  readonly check: boolean
  readonly record: boolean
}

/** Parses the arguments. For `--help` or a usage error, returns the text to print and the exit code. */
function optionsOf(
  argv: readonly string[],
): Options | { readonly text: string; readonly code: number } {
  try {
    const flags = {
      only: { type: 'string' },
      each: { type: 'boolean', default: false },
      minutes: { type: 'string', default: '10' },
      check: { type: 'boolean', default: false },
      record: { type: 'boolean', default: false },
      help: { type: 'boolean', short: 'h' },
    } as const
    const { values } = parseArgs({ args: [...argv], options: flags })
    if (values.help === true) return { text: HELP, code: 0 }
    const tables =
      values.only?.split(',').filter(Boolean) ??
      (values.check || values.record ? CHECKED : Object.keys(TABLES))
    const unknown = tables.find(name => !Object.hasOwn(TABLES, name))
    if (unknown !== undefined)
      throw new Error(`no table "${unknown}"; there are ${Object.keys(TABLES).join(', ')}`)
    if (!/^[1-9]\d{0,3}$/.test(values.minutes))
      throw new Error('--minutes takes a number from 1 to 9999')
    return { ...values, tables, minutes: Number(values.minutes) }
  } catch (error) {
    return { text: `${error instanceof Error ? error.message : String(error)}\n\n${HELP}`, code: 2 }
  }
}

function version(command: string, ...argv: string[]): string {
  return execFileSync(programPath(command), argv, { encoding: 'utf8' }).split('\n')[0] ?? ''
}

async function measure(directory: string, { tables, each, minutes }: Options): Promise<Ratios> {
  const ratios: Ratios = {}
  const gib = (totalmem() / 2 ** 30).toFixed(1)
  const load = loadavg()[0]?.toFixed(1)
  console.log(`${new Date().toISOString()}; ${cpus().length} CPUs (load ${load}), ${gib} GiB`)
  console.log(
    `node ${process.version}; ${version('haproxy', '-v')}; serf ${version('serf', 'version')}`,
  )
  for (const name of tables) {
    const own = join(directory, name)
    mkdirSync(own)
    await TABLES[name]?.table({
      directory: own,
      minutes,
      ratio: (title, value) => void (ratios[title] = Number(value.toPrecision(3))),
      note: text => console.error(`[${performance.now().toFixed(0).padStart(7)} ms] ${name}: ${text}`),
      each: (title, values) =>
        void (each && console.log(`${title}: ${JSON.stringify(values, rounded)}`)),
    })
  }
  return ratios
}

/** Rounds numbers to one decimal place, which is already finer than the measurements are accurate. */
function rounded(_key: string, value: unknown): unknown {
  return typeof value === 'number' ? Math.round(value * 10) / 10 : value
}

const options = optionsOf(process.argv.slice(2))
const directory = process.env[INSIDE]
if ('text' in options) {
  process[options.code === 0 ? 'stdout' : 'stderr'].write(options.text)
  process.exitCode = options.code
} else if (directory !== undefined) {
  const ratios = await measure(directory, options)
  console.log()
  for (const [name, ratio] of Object.entries(ratios)) console.log(`${name.padEnd(60)}${ratio}`)
  const problems = options.check ? regressions(ratios) : []
  for (const problem of problems) console.error(`FAILED: ${problem}`)
  if (problems.length > 0) process.exitCode = 1
  else if (options.record) record(ratios)
} else {
  packagedNode() // download it now, because the namespaces have no network access
  if (options.tables.includes('nextjs')) downloadNextApp()
  const self = [process.execPath, ...process.execArgv, ...process.argv.slice(1)]
  process.exitCode = await enclosed(self, INSIDE, DEADLINE_S + 70 * options.minutes)
}
