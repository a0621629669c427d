/** Times commands beside a baseline that does the least that each of them has to do. */
import { execFileSync } from 'node:child_process'
import { statSync } from 'node:fs'
import { join } from 'node:path'
import { median } from '../test/harness/median.ts'
import { MUSTER } from '../test/harness/programs.ts'
import { eventually } from '../test/harness/wait.ts'
import type { Bench } from './bench.ts'
import { CostTier } from './cost-tier.ts'
import { cpuMs } from './cpu.ts'
import { write } from './proxies.ts'
import { head, row } from './table.ts'

const ROUNDS = 11
const LOG_BYTES = 500e6
/** Writes lines as an application does, with a match in the first and the last line, and then waits. */
const WRITER = `const { writeSync } = require('fs'), { randomUUID } = require('crypto')
const line = () => \`level=info request=\${randomUUID()} method=GET path=/orders/\${Math.random()} status=200\\n\`
let bytes = writeSync(1, 'error: the payment was declined\\n')
while (bytes < ${LOG_BYTES}) bytes += writeSync(1, Array.from({ length: 1000 }, line).join(''))
writeSync(1, 'error: the payment was declined again\\n')
setInterval(() => {}, 1e6)`

export async function commandsTable(bench: Bench): Promise<void> {
  await using tier = new CostTier(bench)
  const muster = (...args: string[]) => timeMs(tier.node, MUSTER, ...args)
  const compare = (name: string, baseline: string, ours: () => number, theirs: () => number) => {
    const rounds = Array.from({ length: ROUNDS }, () => ({ ours: ours(), theirs: theirs() }))
    const times = (side: 'ours' | 'theirs') => rounds.map(round => round[side])
    console.log(head('', baseline))
    console.log(row(`${name}, ms`, times('ours'), times('theirs')))
    // Below a tenth, a ratio is mostly noise.
    bench.ratio(`${name} / ${baseline}`, Math.max(0.1, median(times('ours')) / median(times('theirs'))))
  }
  compare(
    'completion bash',
    '--help',
    () => muster('completion', 'bash'),
    () => muster('--help'),
  )

  const web = {
    command: [process.execPath, write(tier, 'writer.cjs', WRITER)],
    log_max_bytes: 2 * LOG_BYTES,
  }
  const agent = tier.muster('host', 1, { services: { web } })
  await eventually(
    () => tier.ask(agent, 'logs', '-n', '1'),
    output => output.includes('declined again'),
  )
  const log = join(agent.directory, 's/services/web.log')
  if (statSync(log).size < LOG_BYTES) throw new Error('the log is too short')
  const search = (...options: string[]) => {
    const beforeMs = cpuMs(agent.process.identity.pid)
    muster('logs', '--grep', 'declined', ...options, '--socket', agent.socket)
    return cpuMs(agent.process.identity.pid) - beforeMs
  }
  const grep = () => timeMs('grep', '-F', 'declined', log)
  compare("the agent's CPU time for logs --grep", 'grep -F', search, grep)
  compare("the agent's CPU time for logs --grep -n 1", 'grep -F', () => search('-n', '1'), grep)
}

function timeMs(program: string, ...args: string[]): number {
  const startMs = performance.now()
  if (execFileSync(program, args).length === 0) throw new Error(`${args.join(' ')} printed nothing`)
  return performance.now() - startMs
}
