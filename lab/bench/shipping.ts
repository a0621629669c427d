/** Measures `log.ship` beside rsyslog as a shipper. Both send the same lines by RELP to the same kind of rsyslog. */
import { appendFileSync, closeSync, mkdirSync, openSync, readSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { Rsyslog, startRsyslogd } from '../harness/rsyslog.ts'
import { Tier } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import type { Bench } from './bench.ts'
import { processorMs, statusMib } from './processor.ts'
import { head, row } from './table.ts'

const LINES = 50_000
/** After its number, a line has these words, up to 100 bytes. */
const WORDS = 'is GET /cart for user 4711, in 12 ms; '
const BURSTS = 3
const SINGLE_LINES = 20
/** Grows from line to line, so the lines meet all parts of a shipper's interval. */
const BETWEEN_LINES_MS = 137

interface Shipper extends AsyncDisposable {
  readonly pid: number
  /** The file that it follows. */
  readonly file: string
}

interface Figures {
  readonly perCore: number[]
  readonly perSecond: number[]
  readonly delaysMs: number[]
  readonly residentMib: number[]
}

export async function shippingTable(bench: Bench): Promise<void> {
  bench.note('Muster ships')
  const ours = await measure(sink => startMuster(sink, 'warn'))
  bench.note('Muster ships, and copies each line into its own log')
  const copying = await measure(sink => startMuster(sink, 'info'))
  bench.note('rsyslog ships')
  const theirs = await measure(sink => startPeer(sink, join(bench.directory, 'peer')))
  bench.each('shipping', { ours, copying, theirs })
  console.log(head('logs by RELP, lines of 100 bytes', 'rsyslog'))
  console.log(row(`lines a second for one core (n=${BURSTS})`, ours.perCore, theirs.perCore))
  console.log(row('… with the copy into its own log', copying.perCore, theirs.perCore))
  console.log(row('lines a second, by the clock', ours.perSecond, theirs.perSecond))
  console.log(row(`written to received, ms (n=${SINGLE_LINES})`, ours.delaysMs, theirs.delaysMs))
  console.log(row('resident afterwards, MiB', ours.residentMib, theirs.residentMib))
  console.log(head('… beside the aims', 'aim'))
  console.log(row('lines a second for one core', ours.perCore, [50_000]))
  console.log(row('… with the copy into its own log', copying.perCore, [50_000]))
  console.log(row('written to received, ms', ours.delaysMs, [1_000]))
}

async function measure(start: (sink: Rsyslog) => Promise<Shipper>): Promise<Figures> {
  await using sink = await new Rsyslog().start()
  await using shipper = await start(sink)
  using arrivals = new Arrivals(sink.file)
  let number = 0
  /** @returns the time until the sink has all of these lines */
  async function write(count: number): Promise<number> {
    const lines = Array.from(
      { length: count },
      () => `${`line ${++number} `.padEnd(99, WORDS)}\n`,
    ).join('')
    const beganMs = performance.now()
    appendFileSync(shipper.file, lines)
    await eventually(
      () => arrivals.count(),
      arrived => arrived >= number,
      count === 1 ? 2 : 20,
    )
    return performance.now() - beganMs
  }

  const figures: Figures = { perCore: [], perSecond: [], delaysMs: [], residentMib: [] }
  await write(LINES / 5) // warms up
  for (let i = 0; i < SINGLE_LINES; i++) {
    await pause(BETWEEN_LINES_MS + 13 * i)
    figures.delaysMs.push(await write(1))
  }
  for (let i = 0; i < BURSTS; i++) {
    const beforeMs = processorMs(shipper.pid)
    figures.perSecond.push((1_000 * LINES) / (await write(LINES)))
    figures.perCore.push((1_000 * LINES) / (processorMs(shipper.pid) - beforeMs))
  }
  figures.residentMib.push(statusMib(shipper.pid, 'VmRSS'))
  return figures
}

/** The benchmark writes into the log of a service that sleeps. */
async function startMuster(sink: Rsyslog, level: 'info' | 'warn'): Promise<Shipper> {
  const tier = Tier.ofAgents()
  const services = { web: { command: ['sleep', '600'] } }
  const agent = tier.muster('n1', 1, { services, log: { level, ship: { syslog: sink.url('relp') } } })
  await eventually(
    () => agent.status(),
    status => status.services[0]?.state === 'ready',
  )
  return {
    pid: agent.process.identity.pid,
    file: join(agent.directory, 's/services/web.log'),
    async [Symbol.asyncDispose]() {
      await agent.process.end('SIGTERM')
      await tier[Symbol.asyncDispose]()
    },
  }
}

async function startPeer(sink: Rsyslog, directory: string): Promise<Shipper> {
  const file = join(directory, 'web.log')
  const { hostname, port } = new URL(sink.url('relp'))
  const settings = `global(workDirectory="${directory}") module(load="imfile") module(load="omrelp")
    input(type="imfile" file="${file}" tag="web")
    action(type="omrelp" target="${hostname}" port="${port}" template="RSYSLOG_SyslogProtocol23Format" windowSize="1024" action.resumeRetryCount="-1")\n`
  mkdirSync(directory)
  writeFileSync(file, '')
  writeFileSync(join(directory, 'rsyslog.conf'), settings)
  const peer = startRsyslogd(directory)
  return {
    pid: peer.identity.pid,
    file,
    [Symbol.asyncDispose]: async () => void (await peer.end('SIGKILL')),
  }
}

/** Counts the different numbered lines in the sink's file, and reads each byte once. */
class Arrivals implements Disposable {
  readonly #file: number
  readonly #buffer = Buffer.alloc(2 ** 20)
  readonly #numbers = new Set<number>()
  #rest = ''

  constructor(path: string) {
    this.#file = openSync(path, 'a+')
  }

  count(): number {
    const read = () => readSync(this.#file, this.#buffer)
    for (let size = read(); size > 0; size = read()) {
      const text = this.#rest + this.#buffer.toString('latin1', 0, size)
      const end = text.lastIndexOf('\n') + 1
      for (const [, number] of text.slice(0, end).matchAll(/\tline (\d+) is/g))
        this.#numbers.add(Number(number))
      this.#rest = text.slice(end)
    }
    return this.#numbers.size
  }

  [Symbol.dispose](): void {
    closeSync(this.#file)
  }
}
