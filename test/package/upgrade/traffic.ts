/** Sends requests to the applications, and accounts for each of them. */
import assert from 'node:assert/strict'
import { appendFileSync, readFileSync } from 'node:fs'
import { systemClock, systemRandom } from '../../../src/base/tools/index.ts'
import { listFailureReasons, type LoadGenerator, startLoad } from '../../../src/load/index.ts'
import type { Host } from '../../booted/host.ts'
import { FILES, sh } from '../../booted/shell.ts'
import { eventually, until } from '../../harness/wait.ts'
import { type Application, say } from '../backups/site.ts'

/** Longer than the load balancer's own timeouts, so that a client sees every response. */
export const TIMEOUT_MS = 70_000
const RATES = { close: 2, 'keep-alive': 3, post: 3 }
/** A step begins after this many responses from each application, and is followed by as many. */
const RESPONSES_MIN = 15
const SAMPLE_REQUESTS = 8

/** Returns the domain of the service `front`, which runs on both hosts and writes the ledger. */
export function frontDomainOf({ name }: Application): string {
  return `front.${name}.example.org`
}

/**
 * Runs a step while clients send requests to the virtual IP and write rows. Checks that no request
 * failed or ran twice, and that each store has every confirmed row exactly once.
 */
export async function withoutLoss(
  title: string,
  applications: readonly Application[],
  step: () => Promise<void>,
): Promise<void> {
  say(`--- ${title}`)
  await using stack = new AsyncDisposableStack()
  const clients = applications.map(application => ({
    application,
    load: stack.use(startLoadOn(application)),
    failedBefore: application.failedWrites.length,
    writtenBefore: countRows(application),
  }))
  await Promise.all(clients.map(({ load }) => untilServed(load)))
  await step()
  await Promise.all(clients.map(({ load }) => untilServed(load).then(() => load.stop())))

  const executed = await readLedger()
  const objections: string[] = []
  for (const { application, load, failedBefore, writtenBefore } of clients) {
    load.reconcileWithLedgers(executed)
    const stats = load.stats()
    const failedWrites = application.failedWrites.slice(failedBefore)
    const written = countRows(application) - writtenBefore
    say(
      `${title}: ${application.name} got ${stats.sent} requests (${stats.lost} lost, ${stats.doubled} doubled) and ${written + failedWrites.length} writes (${failedWrites.length} failed)`,
    )
    const examples = stats.failures.slice(0, 5).map(failure => JSON.stringify(failure))
    objections.push(...listFailureReasons(stats), ...examples, ...failedWrites.slice(0, 5))
  }
  assert(objections.length === 0, `requests were LOST:\n${objections.join('\n')}`)
  for (const application of applications) await checkRows(application)
}

/** Sends a few requests to `front` through one load balancer, and lists who answered them. */
export async function sampleFront(
  application: Application,
  balancer: Host,
): Promise<{ hosts: string[]; versions: string[] }> {
  const domain = frontDomainOf(application)
  const options = `--noproxy '*' --cacert ${FILES}/root.crt --resolve ${domain}:443:${balancer.ip}`
  const output = await sh(`curl -fsSi -m 60 ${options} 'https://${domain}/?[1-${SAMPLE_REQUESTS}]'`)
  const replicas: { host: string; version: string }[] = (
    output.match(/(?<=^x-replica: ).*/gm) ?? []
  ).map(header => JSON.parse(header))
  assert.equal(replicas.length, SAMPLE_REQUESTS, output)
  return {
    hosts: [...new Set(replicas.map(({ host }) => host))].sort(),
    versions: [...new Set(replicas.map(({ version }) => version))],
  }
}

export function countRows(application: Application): number {
  return application.stores.flatMap(store => application.numbers(store)).length
}

async function checkRows(application: Application): Promise<void> {
  await application.check()
  for (const store of application.stores) {
    const rows = await application.readRows(store)
    assert.equal(new Set(rows).size, rows.length, `rows of ${store} were written TWICE`)
  }
}

function startLoadOn(application: Application): LoadGenerator {
  const url = `https://${frontDomainOf(application)}/`
  return startLoad(
    { url, rates: RATES, serverHeader: 'x-replica', echo: true, timeoutMs: TIMEOUT_MS },
    { clock: systemClock, random: systemRandom },
  )
}

function untilServed(load: LoadGenerator): Promise<void> {
  const wanted = load.stats().good + RESPONSES_MIN
  return until(() => load.stats().good >= wanted, 'the site does NOT answer')
}

/** The ledger is a pipe, so once a line has come through, all earlier lines have too. */
function readLedger(): Promise<string[]> {
  const lastLine = crypto.randomUUID()
  appendFileSync(`${FILES}/ledger`, `${lastLine}\n`)
  return eventually(
    () => readFileSync(`${FILES}/executed`, 'utf8').split('\n'),
    lines => lines.includes(lastLine),
  )
}
