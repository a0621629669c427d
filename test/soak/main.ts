/** `npm run soak`: long runs of real agents, under faults that are drawn from a seed. Needs root. */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { parseArgs } from 'node:util'
import { systemRandom } from '../../src/base/tools/index.ts'
import { soakCluster } from './serf/run.ts'
import type { History } from './site/history.ts'
import { report, soakSite } from './site/run.ts'
import { FILES } from '../booted/shell.ts'
import { checkStatus } from './status/run.ts'

const HELP = `npm run soak -- [--minutes 60] [--seed N]     a deployed site on five hosts, under all faults at once
  --rented                              on public addresses: with the tunnel, a hook, and a service that runs each minute
  --retry-posts                         takes a protection out, so the judge must fail
  --judge FILE                          judges the history.json of a run, also of one that still goes on
  --serf [--each 10]                    instead: a cluster of Serf's agents and ours must agree after each fault
  --status [--only REGEX] [--verbose]   instead: counts, status and messages must agree with the ledger of a load`

const { values } = parseArgs({
  options: {
    minutes: { type: 'string', default: '60' },
    seed: { type: 'string', default: String(systemRandom.below(2 ** 31)) },
    'retry-posts': { type: 'boolean', default: false },
    rented: { type: 'boolean', default: false },
    judge: { type: 'string' },
    serf: { type: 'boolean' },
    each: { type: 'string', default: '10' },
    status: { type: 'boolean' },
    only: { type: 'string', default: '' },
    verbose: { type: 'boolean', default: false },
    help: { type: 'boolean', short: 'h' },
  },
})

const say = (sentence: string) => console.log(`${new Date().toISOString().slice(11, 21)}  ${sentence}`)

async function main(): Promise<number> {
  const config = { minutes: Number(values.minutes), seed: Number(values.seed), say }
  if (values.judge)
    return report(JSON.parse(readFileSync(values.judge, 'utf8')) as History, console.log)
  if (values.serf) return await soakCluster({ ...config, each: Number(values.each) })
  if (values.status)
    return await checkStatus({ ...config, only: new RegExp(values.only), isVerbose: values.verbose })
  if (FILES !== '')
    return await soakSite({ ...config, retriesPosts: values['retry-posts'], isRented: values.rented })
  return (
    spawnSync('sh', ['test/soak/site/prepare.sh', ...process.argv.slice(2)], { stdio: 'inherit' })
      .status ?? 1
  )
}

if (values.help) console.log(HELP)
else process.exitCode = await main()
