/** `npm run soak`: runs a deployed site for a long time under seeded random faults. Requires root. */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { parseArgs } from 'node:util'
import { systemRandom } from '../../src/base/tools/index.ts'
import type { History } from './history.ts'
import { report, soakSite } from './run.ts'
import { FILES } from '../booted/shell.ts'

const HELP = `npm run soak -- [--minutes 60] [--seed N] [OPTION…]

Deploys a site to five hosts, injects overlapping faults, and checks that no request or write is lost.

  --rented        simulate rented servers: public IP addresses, a WireGuard tunnel, a failover hook and a scheduled job
  --retry-posts   allow POSTs to be retried, which is unsafe, to show that the checks can fail
  --judge FILE    only check the history.json of another run, which may still be in progress`

const { values } = parseArgs({
  options: {
    minutes: { type: 'string', default: '60' },
    seed: { type: 'string', default: String(systemRandom.below(2 ** 31)) },
    'retry-posts': { type: 'boolean', default: false },
    rented: { type: 'boolean', default: false },
    judge: { type: 'string' },
    help: { type: 'boolean', short: 'h' },
  },
})

const say = (sentence: string) => console.log(`${new Date().toISOString().slice(11, 21)}  ${sentence}`)

async function main(): Promise<number> {
  const config = { minutes: Number(values.minutes), seed: Number(values.seed), say }
  if (values.judge)
    return report(JSON.parse(readFileSync(values.judge, 'utf8')) as History, console.log)
  if (FILES !== '')
    return await soakSite({ ...config, retriesPosts: values['retry-posts'], isRented: values.rented })
  return (
    spawnSync('sh', ['test/soak/prepare.sh', ...process.argv.slice(2)], { stdio: 'inherit' }).status ??
    1
  )
}

if (values.help) console.log(HELP)
else process.exitCode = await main()
