/** Tests that the number of replicas follows rising and falling traffic, with real applications. */
// @module-tag slow
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { loadOn, readyIn, Tier, type TierAgent } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import { CpuLimits } from '../support/cpu-limits.ts'
import { wantedOn } from '../support/wanted.ts'

const APPS = join(import.meta.dirname, '../fixtures/scaling')
const NODE = [process.execPath, join(APPS, 'app.mjs')]
const GUNICORN = ['sh', '-c', `exec gunicorn --workers 2 --bind "$HOST:$PORT" --chdir ${APPS} app:app`]
const SCALE = { min: 2, max: 30, down_after: '15s' }
/**
 * More than twice `down_after`, so that a replica count that flaps never stays the same for this long.
 */
const STEADY_SECONDS = 35

test('a Node.js application with a tenth of a CPU core per replica scales with its traffic', async () => {
  using limits = new CpuLimits()
  await using tier = await Tier.open()
  const command = [...limits.each(0.1), ...NODE]
  const site = await Site.start(tier, 'node', [command, command], SCALE)
  await using load = loadOn(tier, { ratePerSecond: 5, timeoutMs: 60_000 })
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
})

test('doctor suggests setting concurrency when requests wait inside gunicorn', async () => {
  await using tier = await Tier.open()
  const site = await Site.start(tier, 'no concurrency', [GUNICORN], { ...SCALE, min: 1 })
  // wrk's clients wait for each response, so requests don't pile up, and gunicorn's listen queue is the
  // only sign of overload.
  tier.spawn(['wrk', '-t1', '-c12', '-d120s', '--timeout', '30s', '-H', 'x-ledger-id: 1', tier.site])
  await site.untilDoctorSays('concurrency')
})

/** A load balancer and one host per command. Prints every change of the desired replica count. */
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
    for (const [index, command] of commands.entries()) {
      const env = {
        HOST: tier.ip(index + 2),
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

  /**
   * Waits until the desired replica count satisfies `isGood`, has stayed the same for `seconds`, and
   * equals the number of servers in rotation. Returns that count.
   */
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
