/**
 * Tests Muster's main use case on two rented servers that start out with only sshd. Both become load
 * balancers and communicate over WireGuard, and a hook moves the virtual IP between them. Each step is
 * checked against the responses that clients get, and the rows in a database. journey.sh creates the
 * network.
 */
import assert from 'node:assert/strict'
import { appendFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { ADDRESS, Host } from '../booted/host.ts'
import { commit, folderOf, muster, setUpLaptop } from '../booted/laptop.ts'
import { HOOK, Provider, PUBLIC_NETWORK } from '../booted/provider.ts'
import { FILES, sh } from '../booted/shell.ts'
import { eventually, until } from '../harness/wait.ts'
import {
  listFailureReasons,
  type LoadGenerator,
  type LoadStats,
  startLoad,
} from '../../src/load/index.ts'
import { systemClock, systemRandom } from '../../src/base/tools/index.ts'
import { ROWS_DOMAIN, RowWriter } from './journey-rows.ts'

const DOMAIN = 'shop.example.org'
const VISITORS = {
  url: `https://${DOMAIN}/`,
  rates: { close: 5, 'keep-alive': 10, post: 10 },
  serverHeader: 'x-replica',
  echo: true,
}
/** Longer than the load balancer's own timeouts, so that a client sees every response. */
const TIMEOUT_MS = 70_000
/**
 * A shorter timeout, because a request that is open on a host when it loses power never gets a
 * response.
 */
const OUTAGE_TIMEOUT_MS = 10_000
/** A step begins after this many responses, and ends once each host has given this many more. */
const RESPONSES_MIN = 15
/** A second deploy must print fewer lines than this. */
const LINES_MAX = 10
const JOURNAL_LINES_SHOWN = 60

const hosts = [1, 2].map(number => new Host(`host-${number}`, 10 + number, { network: PUBLIC_NETWORK }))
/** A service with data is initially placed on the first host. */
const [dataHost] = hosts as [Host]
using provider = await Provider.start(hosts)
try {
  await travel()
  say('the journey has passed')
} catch (failure) {
  for (const host of hosts) await showJournal(host)
  throw failure
}

async function travel(): Promise<void> {
  say('two bare hosts boot')
  await setUpLaptop()
  await Promise.all([writeShop(), ...hosts.map(host => host.setUp())])

  say('the first deploy sets them up')
  await change('1')
  await runAsPlanned('deploy')
  for (const host of hosts) await untilBalances(host)
  await expectVersion('1')
  using writer = new RowWriter()
  const expectRows = async () => say(`the database has all ${await writer.check()} confirmed rows`)
  await expectRows()

  await withoutLoss('a second deploy', async () => {
    await change('2')
    const lines = await runAsPlanned('deploy')
    assert(isShort(lines), 'the output is too LONG') // without JSON, the URL adds one line
    assert(!isShort([...lines, ...lines]), 'any output counts as short')
    await expectVersion('2')
  })
  await expectRows()

  await withoutLoss('a replica crashes, and comes back', async load => {
    load.recordKillStart()
    await crash(hostsByRole().backup, 'app.cjs')
    load.recordKillEnd()
    await expectVersion('2')
  })

  say('the database crashes, and comes back')
  await crash(dataHost, 'database.cjs')
  await expectRows()

  await withoutLoss('a bad deploy changes nothing', async () => {
    await change('bad')
    assert.match(await type('deploy', 1), /cannot log in with/)
    await expectVersion('2')
  })
  await expectRows()

  await withoutLoss('a rollback', async () => {
    await runAsPlanned('rollback')
    await expectVersion('1', '2') // A rollback keeps the current secret.
  })
  await expectRows()

  const { active, backup } = hostsByRole()
  // Requests fail until the virtual IP has moved, but no POST may be executed twice.
  const outage = await visit(async load => {
    say(`${active.name} has the visitors, and loses its power`)
    await untilServed(load)
    await active.cutPower()
    await until(() => provider.holder === backup.name, 'the address has NOT moved')
    await Promise.all([load.stop(), expectVersion('1', '2', [backup])])
  }, OUTAGE_TIMEOUT_MS)
  assert(outage.lost > 0, 'the power loss has hit NO visitor, so it shows no failover')
  assert.equal(outage.doubled, 0, 'POSTs ran TWICE')
  assert.equal(outage.unexecuted, 0, 'confirmed POSTs have NOT run')

  await withoutLoss(`${active.name} boots, and serves again`, async () => {
    await active.boot()
    await untilBalances(active)
    await expectVersion('1', '2')
  })
  assert.equal(provider.holder, backup.name, 'the address has moved BACK')
  // Either load balancer may have been active first, so the database's host may not have lost power
  // yet.
  if (active !== dataHost) {
    say(`${dataHost.name} has the database, and loses its power`)
    await dataHost.cutPower()
    await dataHost.boot()
  }
  await expectRows()
}

/** Doesn't count the lines that report a slow step's progress, because a busy machine adds them. */
function isShort(lines: readonly string[]): boolean {
  return lines.filter(line => !/\(after \d+ (s|min)\)$/.test(line)).length < LINES_MAX
}

async function crash(host: Host, script: string): Promise<void> {
  await host.sh(
    `pid=$(pgrep -fx "/mnt/node ${script}"); kill -KILL $pid; while [ -e /proc/$pid ]; do sleep 0.05; done`,
  )
}

async function writeShop(): Promise<void> {
  const folder = folderOf('shop')
  await sh(`git init -q ${folder}; cp test/system/journey-app.cjs ${folder}/app.cjs
    cp test/system/journey-database.cjs ${folder}/database.cjs`)
  writeFileSync(`${folder}/hook.cjs`, HOOK, { mode: 0o755 })
  const web = {
    command: '/mnt/node app.cjs',
    domains: [DOMAIN],
    host_paths: '/mnt',
    env: { SECRET: '${SHOP_SECRET}' },
  }
  const orders = { ...web, command: '/mnt/node database.cjs', domains: [ROWS_DOMAIN], data: ['db'] }
  const file = {
    name: 'shop',
    hosts: hosts.map(({ ip }) => `root@${ip}`),
    services: { web, orders },
    balancer: { address: ADDRESS, failover: { hook: './hook.cjs' } },
  }
  writeFileSync(`${folder}/muster.yaml`, JSON.stringify(file))
}

/** Each version has its own secret, to check which one a rollback uses. */
function secretOf(version: string): string {
  return `password-of-${version}`
}

async function change(version: string): Promise<void> {
  process.env['SHOP_SECRET'] = secretOf(version)
  await commit('shop', version)
}

/**
 * Runs a command, and checks that it performs the same steps as its dry run.
 * @returns The human-readable lines of its output.
 */
async function runAsPlanned(command: string): Promise<string[]> {
  const typeWith = async (options: string) => {
    const output = await type(`${command} ${options}`)
    const [json = ''] = /^\{\n[^]*^\}\n/m.exec(output) ?? []
    const text = output.replace(json, '').trim()
    console.log(`$ muster ${command} ${options}\n${text}`)
    return { steps: JSON.parse(json).steps as object[], lines: text.split('\n') }
  }
  const planned = await typeWith('-o json --dry-run')
  const ran = await typeWith('-o json')
  assert(ran.steps.length > 0, 'NO step has run')
  assert.deepEqual(ran.steps, planned.steps)
  say(`the ${ran.steps.length} steps of the dry run have run`)
  return ran.lines
}

/** Runs a `muster` command on the operator's machine, and returns its output. */
async function type(command: string, wantedStatus = 0): Promise<string> {
  const { status, output } = await muster('shop', ...command.split(' '))
  assert.equal(status, wantedStatus, `muster ${command} has ended with status ${status}:\n${output}`)
  assert(!output.includes(secretOf('')), `muster ${command} shows a SECRET:\n${output}`)
  return output
}

/**
 * Runs a step under load. The only requests that may fail are POSTs that are in flight during a kill.
 */
async function withoutLoss(title: string, step: (load: LoadGenerator) => Promise<void>): Promise<void> {
  say(title)
  const stats = await visit(async load => {
    await untilServed(load)
    await step(load)
  })
  assertNoLoss(stats)
}

/**
 * Checks that each of these hosts serves new clients, and that all responses come from this version.
 */
async function expectVersion(version: string, secret = version, serving = hosts): Promise<void> {
  const wanted = serving.map(({ name }) =>
    JSON.stringify({ host: name, version, secret: secretOf(secret) }),
  )
  const isDecided = ({ byServer, lost }: LoadStats) =>
    lost > 0 ||
    Object.keys(byServer).some(replica => !wanted.includes(replica)) ||
    wanted.every(replica => (byServer[replica] ?? 0) >= RESPONSES_MIN)
  const stats = await visit(load => until(() => isDecided(load.stats()), 'a host gets NO requests'))
  assertNoLoss(stats)
  assert.deepEqual(Object.keys(stats.byServer).toSorted(), wanted)
}

function assertNoLoss(stats: LoadStats): void {
  const objections = listFailureReasons(stats)
  const examples = stats.failures.slice(0, 10).map(failure => JSON.stringify(failure))
  assert(objections.length === 0, [...objections, ...examples].join('\n'))
}

/** Sends requests while `meanwhile` runs, and then compares them with the application's ledger. */
async function visit(
  meanwhile: (load: LoadGenerator) => Promise<void>,
  timeoutMs = TIMEOUT_MS,
): Promise<LoadStats> {
  await using load = startLoad({ ...VISITORS, timeoutMs }, { clock: systemClock, random: systemRandom })
  await meanwhile(load)
  await load.stop()
  // The ledger is a pipe, so once this line has come through, all earlier lines have too.
  const lastLine = crypto.randomUUID()
  appendFileSync(`${FILES}/ledger`, `${lastLine}\n`)
  const read = () => readFileSync(`${FILES}/executed`, 'utf8').split('\n')
  load.reconcileWithLedgers(await eventually(read, lines => lines.includes(lastLine)))
  return load.stats()
}

function untilServed(load: LoadGenerator): Promise<void> {
  return until(() => load.stats().good >= RESPONSES_MIN, 'the site does NOT answer')
}

/** Waits until a host serves the site at its own address, with a certificate that clients trust. */
async function untilBalances({ ip }: Host): Promise<void> {
  const options = `--noproxy '*' --cacert ${FILES}/root.crt --resolve ${DOMAIN}:443:${ip}`
  await eventually(
    () => sh(`curl -sSi -m 10 ${options} ${VISITORS.url}`),
    response => response.includes(VISITORS.serverHeader),
  )
}

function hostsByRole(): { active: Host; backup: Host } {
  const [first, second] = hosts as [Host, Host]
  return provider.holder === first.name
    ? { active: first, backup: second }
    : { active: second, backup: first }
}

/** Reads the journal from the host's disk, so that this also works while the host is powered off. */
async function showJournal({ name, disk }: Host): Promise<void> {
  const path = `test-logs/journey-${name}.log`
  const journal = await sh(`journalctl -o short-precise -D ${disk}/upper/var/log/journal`).catch(String)
  mkdirSync('test-logs', { recursive: true })
  writeFileSync(path, journal)
  const lines = journal.split('\n').filter(line => !/GET|POST/.test(line))
  console.log(`\nThe end of ${path}:\n${lines.slice(-JOURNAL_LINES_SHOWN).join('\n')}`)
}

function say(line: string): void {
  console.log(`[${Math.round(performance.now() / 1_000)} s] ${line}`)
}
