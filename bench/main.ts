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
import { freezeTable } from './freeze.ts'
import type { Table } from './bench.ts'
import { commandsTable } from './commands.ts'
import { cutTable } from './cut.ts'
import { deployTable, nextjsTable } from './deploy.ts'
import { distanceTable } from './distance.ts'
import { enclosed } from './enclosure.ts'
import { healTable } from './heal.ts'
import { idleTable, packagedNode } from './idle.ts'
import { lostPostsTable } from './lost-posts.ts'
import { overloadTable } from './overload.ts'
import { largePoolTable, manyPoolsTable } from './large-pool.ts'
import { poolsTable } from './pools.ts'
import { proverTable } from './prover.ts'
import { registriesTable } from './registries.ts'
import { memoryTable } from './memory.ts'
import { type Ratios, record, regressions } from './ratios.ts'
import { requestTable } from './request.ts'
import { sitesTable } from './sites.ts'
import { sizesTable } from './sizes.ts'
import { rulesTable } from './rules.ts'

const INSIDE = 'MUSTER_BENCH_DIRECTORY'
/** The time limit for a run that hangs. The duration of the `memory` benchmark is added to it. */
const DEADLINE_S = 3 * 3_600
/** The benchmarks whose ratios are recorded in `ratios.json`. */
const CHECKED = [
  'request',
  'sites',
  'pools',
  'commands',
  'memory',
  'large-pool',
  'deploy',
  'applications',
]

const TABLES: Readonly<Record<string, { readonly what: string; readonly table: Table }>> = {
  join: {
    what: 'how quickly traffic follows when a server joins, leaves or crashes',
    table: actsTable,
  },
  cut: { what: 'how quickly an unplugged host is taken out of rotation', table: cutTable },
  heal: {
    what: 'how quickly replicas are replaced after a power loss, compared with Docker Swarm',
    table: healTable,
  },
  overload: {
    what: 'a traffic surge and a hung replica, compared with HAProxy, Traefik and Caddy',
    table: overloadTable,
  },
  distance: {
    what: 'a 10 MiB upload and download from 50 ms away, compared with Traefik and Caddy',
    table: distanceTable,
  },
  address: {
    what: 'downtime while the virtual IP moves, compared with static keepalived',
    table: addressTable,
  },
  registries: {
    what: 'Consul and Nomad: new servers and a rolling update, compared with Traefik',
    table: registriesTable,
  },
  deploy: {
    what: 'time to deploy a one-line change to two hosts, with and without a worker',
    table: deployTable,
  },
  nextjs: {
    what: 'build time and data transferred when deploying Next.js to three hosts',
    table: nextjsTable,
  },
  applications: {
    what: 'deploy time, crash handling, idle cost and boot time with 1 and 50 applications',
    table: applicationsTable,
  },
  growth: { what: "the agent's memory after 50 to 200 deploys", table: growthTable },
  backup: {
    what: 'backup and restore, compared with plain database dumps and restic',
    table: backupTable,
  },
  freeze: {
    what: 'the freeze, backup and restore of volumes with 1 to 100,000 files, compared with restic',
    table: freezeTable,
  },
  idle: { what: 'memory and CPU of an idle agent in clusters of 3, 50, 200', table: idleTable },
  'large-pool': {
    what: 'time per change and memory use with 5,000 Kubernetes endpoints in one pool',
    table: largePoolTable,
  },
  'many-pools': {
    what: 'time per change with 50 pools, compared with one pool',
    table: manyPoolsTable,
  },
  request: {
    what: "CPU time for six kinds of a browser's traffic, compared with plain HAProxy, Traefik and Caddy",
    table: requestTable,
  },
  'lost-posts': {
    what: 'POSTs that each proxy loses when workers are replaced or hosts lose power',
    table: lostPostsTable,
  },
  pools: {
    what: 'cost at rest, memory and routing with 300 pools, compared with 30',
    table: poolsTable,
  },
  commands: { what: 'shell completion, and a search of a 500 MB log', table: commandsTable },
  sizes: {
    what: 'commands and API routes on a small site, and on a ten times larger one',
    table: sizesTable,
  },
  rules: { what: 'CPU time that each group of HAProxy rules adds to a GET', table: rulesTable },
  sites: { what: "CPU time of a load balancer's agent with 30 sites", table: sitesTable },
  memory: { what: 'memory of a site with HTTPS, under load and with deploys', table: memoryTable },
  prover: { what: 'the request rate that muster prove can generate', table: proverTable },
}

const HELP = `npm run bench [-- [--only TABLE,…] [--each] [--minutes N] [--check | --record]]

Measures Muster's speed and resource use, and compares them with other tools. Running all tables takes
hours, during which the machine must be otherwise idle. bench/README.md explains the figures.

  --only TABLE,…   run only these tables:
${Object.entries(TABLES)
  .map(([name, { what }]) => `                     ${name.padEnd(12)} ${what}`)
  .join('\n')}
  --each           also print the result of every repetition
  --minutes N      how long the memory benchmark sends traffic. Default: 10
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
      each: (title, values) => {
        if (each) console.log(`${title}: ${JSON.stringify(values, rounded)}`)
      },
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
