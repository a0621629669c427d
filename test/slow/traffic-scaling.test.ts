/** Real applications under traffic that rises and falls: the number of replicas follows, and never runs away. */
// @module-tag endurance
// @module-tag long
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { loadOn, readyIn, Tier, type TierAgent } from '../../lab/harness/tier.ts'
import { eventually } from '../../lab/harness/wait.ts'
import { CpuLimits } from '../support/cpu-limits.ts'
import { wantedOn } from '../support/wanted.ts'

const APPS = join(import.meta.dirname, '../fixtures/scaling')
const NODE = [process.execPath, join(APPS, 'app.mjs')]
const GUNICORN = ['sh', '-c', `exec gunicorn --workers 2 --bind "$HOST:$PORT" --chdir ${APPS} app:app`]
const SCALE = { min: 2, max: 30, down_after: '15s' }
/** More than twice `down_after`. A number that flaps never stays for so long. */
const STEADY_SECONDS = 35
const FAULT_SECONDS = 45

test('Node with a tenth of a core for each replica follows its traffic', async () => {
  using limits = new CpuLimits()
  await using tier = await Tier.open()
  const command = [...limits.each(0.1), ...NODE]
  await followsTraffic(await Site.start(tier, 'node', [command, command], SCALE), 5)
})

test('gunicorn with workers and concurrency follows its traffic', async () => {
  await using tier = await Tier.open()
  const scale = { ...SCALE, concurrency: 2 }
  await followsTraffic(await Site.start(tier, 'gunicorn', [GUNICORN, GUNICORN], scale), 3)
})

test('doctor names concurrency when requests wait inside gunicorn', async () => {
  await using tier = await Tier.open()
  const site = await Site.start(tier, 'no concurrency', [GUNICORN], { ...SCALE, min: 1 })
  // These clients wait for each response. So no pile of requests grows, and only gunicorn's listen queue tells.
  tier.spawn(['wrk', '-t1', '-c12', '-d120s', '--timeout', '30s', '-H', 'x-ledger-id: 1', tier.site])
  await site.untilDoctorSays('concurrency')
})

test('replicas on busy hosts spread while other hosts can help, and do not run away when none can', async () => {
  using limits = new CpuLimits()
  await using tier = await Tier.open()
  const commands = [1, 2, 3].map(() => [...limits.shared(0.1), ...NODE])
  const site = await Site.start(tier, 'busy hosts', commands, { ...SCALE, min: 1 })
  await using load = loadOn(tier, { ratePerSecond: 14, timeoutMs: 60_000 }) // a host answers about 8
  const enough = await site.untilSteady(number => number >= 2)
  expect(load.stats()).toMatchObject({ lost: 0 })
  load.rateFactor = 2.5
  expect(await site.highestIn(2 * FAULT_SECONDS)).toBeLessThan(4 * enough)
})

async function followsTraffic(site: Site, ratePerSecond: number): Promise<void> {
  await using load = loadOn(site.tier, { ratePerSecond, timeoutMs: 60_000 })
  expect(await site.untilSteady(() => true)).toBe(2)
  load.rateFactor = 8
  site.note('traffic × 8')
  expect(await site.untilSteady(number => number >= 5)).toBeLessThanOrEqual(14)
  load.rateFactor = 1
  site.note('traffic × 1')
  await site.untilSteady(number => number === 2)
  const { sent, lost, unknown } = load.stats()
  site.note(`${sent} requests, ${lost} lost, ${unknown} unknown`)
  expect({ lost, unknown }).toEqual({ lost: 0, unknown: 0 })

  load.rateFactor = 3
  const before = await site.untilSteady(() => true)
  for (const fault of ['errors', 'slow']) {
    site.setFault(fault)
    expect(await site.highestIn(FAULT_SECONDS)).toBeLessThan(3 * before)
    expect(await site.wanted()).toBeGreaterThanOrEqual(before)
  }
  site.setFault('errors') // ends the waiting requests quickly
}

/** A balancer, and a host for each command. Prints each change of the wanted number. */
class Site {
  readonly tier: Tier
  readonly #name: string
  readonly #balancer: TierAgent
  readonly #startMs = performance.now()
  #lastWanted: number | undefined

  private constructor(tier: Tier, name: string) {
    this.tier = tier
    this.#name = name
    this.#balancer = tier.balancer({}, {}, { tcp: true })
  }

  static async start(tier: Tier, name: string, commands: readonly string[][], scale: { min: number }) {
    const site = new Site(tier, name)
    site.setFault('')
    for (const [index, command] of commands.entries()) {
      const env = {
        HOST: tier.ip(index + 2),
        FAULT: join(tier.directory, 'fault'),
        PYTHONDONTWRITEBYTECODE: '1',
      }
      const web = { command, env, pool: 'web', port: 'auto', ready: { http: '/' }, scale }
      tier.muster(`host-${index + 1}`, index + 2, {
        cluster: { join: [tier.gossip(1)] },
        services: { web },
      })
    }
    await eventually(
      () => readyIn(site.#balancer),
      ready => ready.length === scale.min,
    )
    return site
  }

  setFault(fault: string): void {
    writeFileSync(join(this.tier.directory, 'fault'), fault)
    if (fault !== '') this.note(fault)
  }

  note(text: string): void {
    process.stdout.write(
      `${this.#name}, ${Math.round((performance.now() - this.#startMs) / 1_000)} s: ${text}\n`,
    )
  }

  async wanted(): Promise<number> {
    const wanted = (await wantedOn(this.#balancer, 'web')) ?? 0
    if (wanted !== this.#lastWanted) this.note(`wanted ${wanted}`)
    this.#lastWanted = wanted
    return wanted
  }

  /** Waits until a good number has stayed for so long, and as many replicas take requests. */
  async untilSteady(isGood: (number: number) => boolean, seconds = STEADY_SECONDS): Promise<number> {
    let since = { number: -1, atMs: 0 }
    const isSteady = async () => {
      const number = await this.wanted()
      if (number !== since.number) since = { number, atMs: performance.now() }
      if (!isGood(number) || performance.now() - since.atMs < seconds * 1_000) return false
      return (await readyIn(this.#balancer)).length === number
    }
    await eventually(isSteady, Boolean, 500, 400_000)
    this.note(`${since.number} replicas for ${seconds} s`)
    return since.number
  }

  async highestIn(seconds: number): Promise<number> {
    const endMs = performance.now() + seconds * 1_000
    const numbers: number[] = []
    await eventually(
      async () => numbers.push(await this.wanted()),
      () => performance.now() >= endMs,
      500,
    )
    return Math.max(...numbers)
  }

  async untilDoctorSays(text: string): Promise<void> {
    const output = await eventually(
      () => this.tier.ask(this.#balancer, 'doctor').catch(String),
      said => said.includes(text),
      2_000,
    )
    this.note(
      output
        .split('\n')
        .filter(line => line.includes(text))
        .join('\n'),
    )
  }
}
