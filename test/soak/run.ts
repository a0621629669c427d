/** Operates a site as a team would, under all faults at once, and records a history for the judge. */
import { once } from 'node:events'
import { copyFileSync, mkdirSync, writeFileSync } from 'node:fs'
import { get, type IncomingMessage } from 'node:http'
import { json } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import type { Alert, Summary } from '../../src/cluster/api/index.ts'
import { muster, setUpLaptop } from '../booted/laptop.ts'
import { Provider, PUBLIC_NETWORK } from '../booted/provider.ts'
import { FILES } from '../booted/shell.ts'
import { Rsyslog } from '../harness/rsyslog.ts'
import { linesOf } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import type { Execution, History, Ledger, LogRecord } from './history.ts'
import { Host } from './host.ts'
import { checkEnd, judge } from './judge.ts'
import { checkRows } from './judge-ledger.ts'
import { APPLICATIONS, SERVICES, writeApplications } from './laptop.ts'
import { Nemesis } from './nemesis.ts'
import { DATA_HOST, Orders } from './orders.ts'
import { Visitors } from './visitors.ts'
import { readRows, whileWriting } from './writers.ts'

/**
 * Muster remembers some faults for ten minutes, and doesn't move replicas to such a host until then. Behind
 * a trusted proxy, a connection that a fault has cut keeps an old HAProxy worker alive for 920 s.
 */
const SETTLE_MS_MAX = 17 * 60_000
const SHIPPING_MS = 10_000
const SHOWN_OF_EACH_KIND = 12

interface SoakConfig {
  readonly seed: number
  readonly minutes: number
  readonly retriesPosts: boolean
  readonly isRented: boolean
  readonly say: (line: string) => void
}

/** Runs the soak test, and returns the exit status. Requires the network that `prepare.sh` creates. */
export async function soakSite({
  seed,
  minutes,
  retriesPosts,
  isRented,
  say,
}: SoakConfig): Promise<number> {
  const place = isRented ? { network: PUBLIC_NETWORK } : {}
  const balancers = [1, 2].map(number => new Host(`lb-${number}`, 10 + number, place))
  const servers = [1, 2, 3].map(
    number => new Host(`web-${number}`, 20 + number, { ...place, ...(number === 1 && DATA_HOST) }),
  )
  const hosts = [...balancers, ...servers]
  await using logServer = await new Rsyslog('10.0.0.100').start()
  using provider = isRented ? await Provider.start(balancers) : undefined
  const site = { balancers, servers, logUrl: logServer.url('relp'), retriesPosts, isRented }
  const ledger: Ledger = { writes: [], edits: [] }
  const orders = new Orders(site, ledger, say)
  const history: History = {
    minutes,
    balancers: balancers.map(({ name }) => name),
    services: SERVICES,
    monotonicZeroMs: isRented ? Date.now() - Number(process.hrtime.bigint() / 1_000_000n) : undefined,
    requests: [],
    acts: [],
    ledger,
    moves: [],
    statuses: [],
    usage: [],
    executions: [],
    logs: [],
    before: [],
    after: [],
  }
  const folder = `test-logs/soak-${seed}`
  mkdirSync(folder, { recursive: true })
  const nemesis = new Nemesis(site, history, say)
  const visitors = new Visitors(balancers, history, provider)
  const ending = new AbortController()
  const save = () => {
    history.executions = linesOf(`${FILES}/executions`).map(line => JSON.parse(line) as Execution)
    history.logs = recordsOf(logServer, hosts)
    writeFileSync(`${folder}/history.json`, JSON.stringify(history))
    copyFileSync(logServer.file, `${folder}/shipped.log`)
  }
  try {
    say(`seed ${seed}: booting ${hosts.length} hosts`)
    await setUpLaptop()
    await writeApplications(site)
    await Promise.all(hosts.map(host => host.setUp().then(() => host.fakeClock())))
    await orders.setUp()
    for (const application of APPLICATIONS)
      if ((await nemesis.deploy(application)) !== 0) throw new Error('the first deploy has failed')
    if ((await orders.deploy()) !== 0) throw new Error('the first deploy has failed')
    await assertRows(ledger)
    await settle(hosts, history, say)
    history.before = history.after
    const watchers = Promise.all([
      visitors.visit(ending.signal),
      ...balancers.map(host => repeat(() => noteStatus(host, history), 1_000, ending.signal)),
      ...hosts.map(host =>
        repeat(async () => history.usage.push(await host.usage()), 10_000, ending.signal),
      ),
      repeat(async () => save(), 60_000, ending.signal),
    ])
    await whileWriting(ledger, () => orders.edit('rename-database'))
    await assertRows(ledger).finally(save)
    if (ledger.edits[0]?.status !== 0) throw new Error('the first edit has failed, without a fault')
    if (retriesPosts) await nemesis.crashReplicas()
    await whileWriting(ledger, async () => {
      const faultsOver = AbortSignal.timeout(minutes * 60_000)
      await Promise.all([
        nemesis.run(seed, visitors, orders, faultsOver),
        repeat(() => noteOutsideStatus('shop', history), 30_000, faultsOver),
      ])
      say('the faults are over')
      await settle(hosts, history, say)
    })
    for (const problem of await readRows(ledger)) say(problem)
    ending.abort()
    await watchers
    await pause(SHIPPING_MS)
    save()
  } finally {
    ending.abort()
    for (const host of hosts) {
      writeFileSync(
        `${folder}/${host.name}.log`,
        await host.sh('journalctl -o short-precise -u muster').catch(String),
      )
      await host.cutPower()
    }
    say(`the history and the logs are in ${folder}`)
  }
  return report(history, say)
}

/** Prints the verdict, and returns the exit status. */
export function report(history: History, say: SoakConfig['say']): number {
  const { violations, goodDeploys, excuses } = judge(history)
  for (const kind of new Set(violations.map(text => text.split(':')[0] ?? ''))) {
    const all = violations.filter(text => text.startsWith(kind))
    for (const text of all.slice(0, SHOWN_OF_EACH_KIND)) say(text)
    if (all.length > SHOWN_OF_EACH_KIND) say(`${kind}: ${all.length} times in all`)
  }
  const { writes, edits } = history.ledger
  const rows = writes.filter(({ isConfirmed }) => isConfirmed).length
  const counts = `${history.acts.length} acts, ${history.requests.length} requests, ${goodDeploys} good deploys, ${edits.length} edits, ${rows} confirmed rows, ${violations.length} violations`
  const budgets = excuses.map(({ excuse, used, budget }) => `${excuse} ${used}/${budget}`)
  say(
    `${violations.length === 0 ? 'passed' : 'FAILED'}: ${counts}. Excused/budget: ${budgets.join(', ')}`,
  )
  return violations.length === 0 ? 0 : 1
}

/** Aborts the soak test before the faults begin if the rows show that it can no longer pass. */
async function assertRows(ledger: Ledger): Promise<void> {
  const problems = [...(await readRows(ledger)), ...checkRows(ledger)]
  if (problems.length > 0)
    throw new Error(
      `FAILED: ${problems.length} violations\n${problems.slice(0, SHOWN_OF_EACH_KIND).join('\n')}`,
    )
}

/** Keeps recording the state of the hosts until it passes the final checks or the time runs out. */
async function settle(hosts: readonly Host[], history: History, say: SoakConfig['say']): Promise<void> {
  const look = async () => {
    history.after = await Promise.all(hosts.map(host => host.state()))
    const before = history.before.length > 0 ? history.before : history.after
    const [first] = checkEnd({ ...history, before })
    if (first !== undefined) say(`waiting: ${first}`)
    return first === undefined
  }
  // Ignore a timeout, because the judge reports what is still wrong.
  await eventually(look, Boolean, 15_000, SETTLE_MS_MAX).catch(() => undefined)
}

async function noteStatus({ name, root }: Host, { statuses }: History): Promise<void> {
  const options = {
    socketPath: `${root}/run/muster/agent.sock`,
    path: '/v1/summary',
    signal: AbortSignal.timeout(2_000),
  }
  const [response] = (await once(get(options), 'response')) as [IncomingMessage]
  const { summary, alerts } = (await json(response)) as { summary: Summary; alerts: Alert[] }
  const faults = alerts.filter(({ severity }) => severity !== 'info')
  const isOnlyOrders = faults.length > 0 && faults.every(isAboutOrders)
  statuses.push({ atMs: Date.now(), balancer: name, status: isOnlyOrders ? 'ok' : summary.status })
}

async function noteOutsideStatus(application: string, { statuses }: History): Promise<void> {
  const atMs = Date.now()
  const [, status = 'none'] =
    /\(status: (\w+)\)$/m.exec((await muster(application, 'status')).output) ?? []
  statuses.push({ atMs, endMs: Date.now(), balancer: 'laptop', application, status })
}

/**
 * `orders` is often down, and its alerts must not hide that another application failed without an
 * alert.
 */
function isAboutOrders({ labels }: Alert): boolean {
  const names = [...labels.applications, ...labels.pools]
  return names.length > 0 && names.every(name => name.startsWith('orders'))
}

/**
 * Calls `look` until the signal aborts. Failures are ignored, because the host may be down or frozen.
 */
async function repeat(
  look: () => Promise<unknown>,
  pauseMs: number,
  signal: AbortSignal,
): Promise<void> {
  while (!signal.aborted) await Promise.allSettled([look(), pause(pauseMs, undefined, { signal })])
}

function recordsOf(logServer: Rsyslog, hosts: readonly Host[]): LogRecord[] {
  const addresses = hosts.map(({ name, clusterIp }) => ({ name, ip: clusterIp }))
  return logServer.messages().map(({ time, host, dataset, fields, text }) => ({
    atMs: Date.parse(time),
    host,
    // Lines that HAProxy itself dropped are reported in the agent's log.
    dataset: text.includes('dropped log lines') ? 'dropped' : dataset,
    id: / \/(r\d+)/.exec(text)?.[1],
    server: addresses.find(({ ip }) => fields.includes(` address="${ip}:`))?.name,
  }))
}
