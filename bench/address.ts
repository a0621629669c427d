/**
 * Measures the downtime of a virtual IP during failovers and switchovers, and the time to add a load
 * balancer. Compares Muster with keepalived and a statically configured HAProxy.
 */
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { promisify } from 'node:util'
import { WebSocket } from 'ws'
import { systemClock } from '../src/base/tools/index.ts'
import { AddressTier } from '../test/harness/address-tier.ts'
import { startBrowser } from '../test/harness/browser.ts'
import { programPath } from '../test/harness/programs.ts'
import { linesOf } from '../test/harness/tier.ts'
import { eventually, until } from '../test/harness/wait.ts'
import { GapMeter } from '../test/harness/gap-meter.ts'
import { type Transfer, Transfers } from '../test/harness/transfers.ts'
import { BALANCERS, type Make, MusterMake, StaticMake } from './address-makes.ts'
import type { Bench } from './bench.ts'
import { pauseAbout } from './replicas.ts'
import { head, row } from './table.ts'

const FAULT_ROUNDS = 5
const MOVE_ROUNDS = 3
const ASK_EVERY_MS = 5
const SETTLE_MS = 500
/**
 * A transfer counts as broken once it is this much overdue. The timeout is needed because no packet
 * tells a download that its load balancer is gone.
 */
const SILENCE_MS = 2000
/** systemd's default `RestartSec`. */
const RESTART_MS = 100
/**
 * The port of an HAProxy that answers requests itself, so that the kernel accounts for a large share of
 * each request's cost.
 */
const QUICK_PORT = 8081
const WRK_S = 2
const HOOK_AIM_MS = 3_000

interface Figures {
  readonly powerLossMs: number[]
  readonly deathMs: number[]
  /** The downtime when HAProxy is killed and then restarted after `RESTART_MS`. */
  readonly restartMs: number[]
  readonly moveMs: number[]
  readonly broken: number[]
  readonly addMs: number[]
}

export async function addressTable(bench: Bench): Promise<void> {
  const theirs = await measure(bench, 'static', await StaticMake.start())
  const ours = await measure(bench, 'muster', await MusterMake.start())
  console.log(head('downtime for new connections, ms', 'static'))
  console.log(row(`power loss (n=${FAULT_ROUNDS})`, ours.powerLossMs, theirs.powerLossMs))
  console.log(row(`HAProxy killed (n=${FAULT_ROUNDS})`, ours.deathMs, theirs.deathMs))
  console.log(row('… static: started again after 100 ms', ours.deathMs, theirs.restartMs))
  console.log(row(`planned move (n=${MOVE_ROUNDS})`, ours.moveMs, theirs.moveMs))
  console.log(row('… broken of 12 long connections', ours.broken, theirs.broken))
  console.log(head('a new balancer, ms', 'static'))
  console.log(row(`start until it is a standby (n=${BALANCERS - 2})`, ours.addMs, theirs.addMs))
  const { callMs, pageMs } = await hookRounds(bench)
  console.log(head('with a hook and an instant provider, ms', 'aim'))
  console.log(row(`power loss until the hook is called (n=${MOVE_ROUNDS})`, callMs, [HOOK_AIM_MS]))
  console.log(row('… until Chromium loads a page', pageMs, []))
  const { loaded, bare } = await tableCost(bench)
  console.log(head('a request with the nft table, µs', 'without'))
  console.log(row(`through the new active balancer (n=${MOVE_ROUNDS})`, loaded, bare, 1))
}

async function measure(bench: Bench, name: 'muster' | 'static', started: Make): Promise<Figures> {
  await using make = started
  const { tier } = make
  const figures: Figures = {
    powerLossMs: [],
    deathMs: [],
    restartMs: [],
    moveMs: [],
    broken: [],
    addMs: [],
  }
  const kill = (host: number) => tier.kill({ name: `host ${host}`, host }, 'haproxy')
  for (let round = 1; round <= FAULT_ROUNDS; round++) {
    bench.note(`${name}, faults, round ${round}`)
    figures.powerLossMs.push(
      await gapOf(
        make,
        host => tier.machines.cutPower(host),
        host => make.boot(host),
      ),
    )
    figures.deathMs.push(await gapOf(make, kill))
    if (name === 'static')
      figures.restartMs.push(
        await gapOf(make, host =>
          kill(host)
            .then(() => pause(RESTART_MS))
            .then(() => make.repair(host)),
        ),
      )
  }
  for (let round = 1; round <= MOVE_ROUNDS; round++) {
    bench.note(`${name}, planned move ${round}`)
    await make.untilSteady()
    await using transfers = new Transfers(tier.site, SILENCE_MS)
    let stopped = Promise.resolve(transfers.ended as readonly Transfer[])
    const move = (host: number) => {
      stopped = transfers.stop()
      return make.move(host)
    }
    figures.moveMs.push(await gapOf(make, move))
    figures.broken.push((await stopped).filter(({ error }) => error !== undefined).length)
  }
  while (figures.addMs.length < BALANCERS - 2) {
    await make.untilSteady()
    const startedAtMs = systemClock.nowMs()
    await make.add()
    figures.addMs.push(systemClock.nowMs() - startedAtMs)
  }
  bench.each(name, figures)
  return figures
}

/**
 * Applies `act` to the active load balancer, and repairs that host once the site responds again.
 * @returns the downtime in milliseconds
 */
async function gapOf(
  make: Make,
  act: (host: number) => Promise<void>,
  repair: (host: number) => Promise<void> | void = host => make.repair(host),
): Promise<number> {
  const host = await make.untilSteady()
  using meter = new GapMeter(make.tier.site, ASK_EVERY_MS)
  await pauseAbout(SETTLE_MS)
  meter.reset()
  await act(host)
  const doneAtMs = systemClock.nowMs()
  await until(() => meter.isAnswering(doneAtMs), 'the site answers')
  await pause(SETTLE_MS)
  const gapMs = meter.gapMs()
  await repair(host)
  return gapMs
}

/**
 * Measures failover with a hook, which sends a gratuitous ARP in place of calling a hosting provider.
 * Chromium has an open connection to the host that loses power.
 */
async function hookRounds(bench: Bench): Promise<Record<'callMs' | 'pageMs', number[]>> {
  const calls = join(bench.directory, 'calls')
  const hook = `[ $MUSTER_ACTION != activate ] || { echo $MUSTER_NODE $(date +%s%3N) >>${calls}; ${programPath('arping')} -qU -c 1 -I data $MUSTER_ADDRESS; }`
  await using tier = await AddressTier.start({ settings: () => ({ balancer: { failover: { hook } } }) })
  await using browser = await startBrowser()
  const page = await browser.newPage()
  const load = () =>
    eventually(
      () => page.goto(tier.site),
      response => response?.ok() === true,
      50,
    )
  const [callMs, pageMs]: [number[], number[]] = [[], []]
  for (let round = 1; round <= MOVE_ROUNDS; round++) {
    bench.note(`the hook, round ${round}`)
    const active = await tier.untilSteady()
    await load()
    await pauseAbout(SETTLE_MS)
    writeFileSync(calls, '')
    const cutAtMs = Date.now()
    await tier.machines.cutPower(active.host)
    await load()
    pageMs.push(Date.now() - cutAtMs)
    callMs.push(
      Number(
        linesOf(calls)
          .find(line => !line.startsWith(active.name))
          ?.split(' ')[1],
      ) - cutAtMs,
    )
    await tier.boot(active)
  }
  bench.each('hook', { callMs, pageMs })
  return { callMs, pageMs }
}

/**
 * Measures what Muster's nftables forwarding table adds to the cost of a request. An open WebSocket on
 * the previously active load balancer keeps the table loaded.
 * @returns the microseconds per request, with and without the table
 */
async function tableCost(bench: Bench): Promise<Record<'loaded' | 'bare', number[]>> {
  await using make = await MusterMake.start()
  const { tier } = make
  const file = join(bench.directory, 'quick.cfg')
  writeFileSync(
    file,
    `listen quick\n  mode http\n  timeout client 5s\n  bind :${QUICK_PORT}\n  http-request return\n`,
  )
  for (const { host } of tier.balancers)
    tier.spawn([programPath('haproxy'), '-db', '-f', file], {}, host)
  const hasTable = async (host: number) =>
    (await tier.machines.network.exec(host, programPath('nft'), 'list', 'ruleset')).includes('dup to')
  const url = `http://${tier.address}:${QUICK_PORT}/`
  const [loaded, bare]: [number[], number[]] = [[], []]
  for (let round = 1; round <= MOVE_ROUNDS; round++) {
    bench.note(`the table's cost, round ${round}`)
    const former = await make.untilSteady()
    const socket = new WebSocket(tier.site).on('error', () => {})
    await once(socket, 'open')
    await make.move(former)
    const active = await make.untilSteady()
    await pause(SETTLE_MS)
    loaded.push(await microsecondsOf(url))
    if (!(await hasTable(active))) throw new Error('the new active balancer has no table')
    socket.terminate()
    await until(async () => !(await hasTable(active)), 'the table is gone')
    await pause(SETTLE_MS)
    bare.push(await microsecondsOf(url))
  }
  bench.each('table', { loaded, bare })
  return { loaded, bare }
}

async function microsecondsOf(url: string): Promise<number> {
  const { stdout } = await promisify(execFile)(programPath('wrk'), ['-t1', '-c16', `-d${WRK_S}s`, url])
  return 1e6 / Number(/Requests\/sec:\s*([\d.]+)/.exec(stdout)?.[1])
}
