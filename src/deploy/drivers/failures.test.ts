/**
 * Runs random commands whose steps fail at random. In the meantime, a database writes numbered rows,
 * which are compared with a ledger to detect lost data.
 */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { type Fault, type ModelCommand, ModelSite } from '../../../test/support/model-site.ts'
import { DeployRefusedError } from '../plan/sentences.ts'
import type { Step } from '../plan/steps.ts'
import { type Outcome, RolledBackError } from './execute.ts'

const VOLUME = 'shop_data'
const HOSTS = ['a', 'b', 'c']
const HARMLESS = ['database-restarts', 'volume-moves', 'backup-host-changes', 'balancers-change']
const STEPS = ['store', 'backups', 'stage', 'stop', 'stage-stopped', 'swap', 'switch'] as const

const events = fc.record({
  kind: fc.constantFrom(
    ...([
      'deploy',
      'clean',
      'move',
      'move',
      'rollback',
      'restore',
      'restore',
      'older restore',
    ] as const),
    ...(['pruned volume', 'lost host', 'unreachable agent'] as const),
  ),
  host: fc.constantFrom(...HOSTS),
  failingStep: fc.constantFrom(...STEPS),
  fault: fc.constantFrom(
    'none',
    'fails',
    'fails',
    'times-out',
    'reconnects',
    'client dies',
    'host dies',
  ),
  /** True if the operator repeats a failed command instead of moving on to the next command. */
  repeats: fc.boolean(),
})
type Event = typeof events extends fc.Arbitrary<infer T> ? T : never
type Result = Outcome | 'went back' | 'error' | `refused ${string}`

class Story {
  readonly #site: ModelSite
  readonly #seen: Set<string>
  /** The rows that the database must have. */
  #ledger: number[] = []
  /** The IDs of the backups, oldest first. */
  readonly #backups: string[] = []
  /** The host on which the last row was written, or undefined if there was a restore after that. */
  #wasOn: string | undefined
  #count = 0
  #version = 1
  #checkedSteps = 0
  #hosts = HOSTS

  constructor(site: ModelSite, seen: Set<string>) {
    this.#site = site
    this.#seen = seen
  }

  /**
   * Runs the command for `event`, and checks that no rows were lost.
   * @returns false if the scenario can't continue, because no copy of the data is left
   */
  async play(event: Event): Promise<boolean> {
    this.#write()
    this.#backUp()
    this.#write()
    const asked = this.#commandFor(event)
    // A repeated command passes the same tokens. It also accepts new tokens, in case undoing the failed
    // attempt made the old ones expire.
    const command = { ...asked, ...this.#site.withTokens(asked) }
    const wasRunning = this.#databaseHost !== undefined
    let result = await this.#run(command, event)
    this.#seen.add(`${event.kind}: ${result}`)
    const isReversible = event.kind !== 'clean' && event.failingStep !== 'swap' && !command.skipped
    if (wasRunning && isReversible && ['fails', 'reconnects'].includes(event.fault))
      expect(this.#databaseHost, `the database after: ${result}`).toBeDefined()

    const lost = this.#hosts.find(host => this.#site.host(host).isDown) ?? command.skipped?.[0]
    if (lost !== undefined) return await this.#continueWithout(lost)
    const mustRepeat = event.repeats || event.kind === 'pruned volume'
    if (mustRepeat && ['failed', 'went back', 'error'].includes(result)) {
      result = await this.#run(command)
      expect(result, 'the repeated command').toMatch(/^(complete|unchanged)$/)
    }
    if (command.restore && result === 'complete' && event.kind !== 'older restore')
      expect(this.#ledger.slice(0, this.#latestRows.length)).toEqual(this.#latestRows)
    return event.kind !== 'pruned volume' || this.#databaseHost !== undefined
  }

  #commandFor({ kind, host }: Event): ModelCommand {
    const dataHost = this.#dataHost
    const restore = { ...this.#fileWith(dataHost), restore: {}, accepts: ['volume-replaced'] }
    const mayLoseHost = this.#hosts.length === HOSTS.length
    switch (kind) {
      case 'deploy':
      case 'clean':
        return { ...this.#fileWith(dataHost), version: ++this.#version, isClean: kind === 'clean' }
      case 'move':
        return this.#fileWith(this.#hosts.includes(host) ? host : dataHost)
      case 'rollback':
        return { ...this.#fileWith(dataHost), kind }
      case 'older restore':
        return { ...restore, restore: { snapshots: this.#backups.slice(0, 1) } }
      case 'pruned volume':
        this.#site.host(dataHost).volumes.delete(VOLUME)
        return restore
      case 'lost host':
      case 'unreachable agent':
        if (!mayLoseHost) return restore
        this.#site.host(dataHost)[kind === 'lost host' ? 'isDown' : 'answersRestore'] = true
        return { ...restore, skipped: [dataHost], restore: { from: dataHost } }
      case 'restore':
        return restore
    }
  }

  /**
   * Follows the advice in the refusal about an unreachable host, and then removes that host from
   * `muster.yaml`.
   */
  async #continueWithout(lost: string): Promise<boolean> {
    if (this.#dataHost === lost) {
      const restore = { skipped: [lost], restore: { from: lost }, accepts: ['volume-replaced'] }
      const result = await this.#run({ ...this.#fileWith(lost), ...restore })
      if (['refused nothing-to-restore', 'refused no-standby'].includes(result)) return false
      expect(result, 'the restore').toBe('complete')
    }
    this.#site.host(lost).isDown = true
    this.#hosts = this.#hosts.filter(host => host !== lost)
    const result = await this.#run({ ...this.#fileWith(this.#dataHost), accepts: ['hosts-removed'] })
    if (!this.#site.host(this.#dataHost).volumes.has(VOLUME)) return false
    expect([result, this.#databaseHost], 'the deploy without that host').toEqual([
      'complete',
      this.#dataHost,
    ])
    return true
  }

  async #run(command: ModelCommand, event?: Event): Promise<Result> {
    const site = this.#site
    let hasFailed = false
    const faultFor = (step: Step): Fault | undefined => {
      if (hasFailed || step.kind !== event?.failingStep || event.fault === 'none') return undefined
      hasFailed = true
      this.#seen.add(`${step.kind} ${event.fault}`)
      if (event.fault === 'client dies') site.stepsLeft = 0
      else if (event.fault !== 'host dies') return event.fault
      else if (!command.skipped && this.#hosts.length === HOSTS.length)
        site.host(event.host).isDown = true
      return undefined
    }
    site.beforeStep = step => {
      this.#followRestores(command)
      this.#write()
      return faultFor(step)
    }
    const result = await site.run(command).catch((failure: unknown): Result => {
      if (failure instanceof DeployRefusedError) return `refused ${failure.message}`
      if (failure instanceof RolledBackError) return 'went back'
      if (
        /has failed|timed out|has died|does not answer|is not responding|are gone/.test(String(failure))
      )
        return 'error'
      throw failure
    })
    site.stepsLeft = Number.POSITIVE_INFINITY
    this.#followRestores(command)
    this.#write()
    return result
  }

  /**
   * Updates the ledger after a restore, which is the only operation that may remove rows. Also checks
   * that the replaced rows were saved in a snapshot, unless their host or volume was lost.
   */
  #followRestores({ restore }: ModelCommand): void {
    const { ran, snapshotRows } = this.#site
    const steps = ran.slice(this.#checkedSteps)
    this.#checkedSteps = ran.length
    for (const { source, to } of steps.flatMap(step => (step.kind === 'swap' ? step.transfers : []))) {
      if (source.kind !== 'snapshot') continue
      expect(restore, 'the command that loads a snapshot').toBeDefined()
      const [replaced] = this.#site.host(to).application('shop').backups.snapshots
      if (replaced?.reason === 'replaced' && !restore?.from && this.#wasOn === to)
        expect(snapshotRows.get(replaced.id)).toEqual(this.#ledger)
      this.#ledger = [...(snapshotRows.get(source.id) ?? [])]
      this.#wasOn = undefined
    }
  }

  /** Checks the rows of the running database, if there is one, and adds a row. */
  #write(): void {
    const host = this.#databaseHost
    const rows = host && this.#site.host(host).volumes.get(VOLUME)
    if (!rows) return
    expect(rows, `the rows on ${host}`).toEqual(this.#ledger)
    for (const list of [rows, this.#ledger]) list.push(this.#count)
    this.#count++
    this.#wasOn = host
  }

  #backUp(): void {
    const host = this.#databaseHost
    if (host !== undefined) this.#backups.push(this.#site.backUp(host, 'shop', 'data'))
  }

  get #latestRows(): number[] {
    return this.#site.snapshotRows.get(this.#backups.at(-1) ?? '') ?? []
  }

  /** The volume's host, according to the latest deploy. */
  get #dataHost(): string {
    const tables = this.#site.hosts.map(host => host.application('shop').volumes)
    return tables.toSorted((a, b) => b.deploy - a.deploy)[0]?.volumes[0]?.host ?? ''
  }

  /**
   * The host on which the database is running, if any. A database doesn't start if its volume is lost,
   * or if its host knows that the data was moved elsewhere.
   */
  get #databaseHost(): string | undefined {
    const running = this.#site.hosts.filter(host => {
      const { isFenced, isOutdated } = this.#site.reportOf(host.label, 'shop')?.application ?? {}
      const hasDatabase = host.running('shop')?.settings.services['shop_db'] !== undefined
      const isLeft = isFenced || (isOutdated && host.label !== this.#dataHost)
      return hasDatabase && !host.isDown && !isLeft && host.volumes.has(VOLUME)
    })
    expect(running.length, 'the number of databases').toBeLessThan(2)
    return running[0]?.label
  }

  #fileWith(dataHost: string): ModelCommand {
    return { ...commandWith(dataHost, this.#hosts), version: this.#version }
  }
}

function commandWith(dataHost: string, hosts: readonly string[]): ModelCommand {
  const db = { image: 'postgres:15', port: 5432, volumes: ['data:/var/lib/postgresql/data'] }
  const services = {
    web: { command: 'serve', domains: 'shop.example.org' },
    db: { ...db, hosts: dataHost },
  }
  return { file: { hosts, services }, accepts: HARMLESS, isForced: true }
}

async function play(stories: fc.Arbitrary<Event[]>, numRuns: number, examples: Event[][] = []) {
  const start = new ModelSite('lan', 'lan', 'lan')
  await start.run(commandWith('b', HOSTS))
  const seen = new Set<string>()
  const property = fc.property(stories, async all => {
    const story = new Story(start.clone(), seen)
    for (const event of all) if (!(await story.play(event))) break
  })
  await fc.assert(property, { numRuns, examples: examples.map(each => [each]) })
  return [...seen]
}

const STORIES = fc.array(events, { minLength: 1, maxLength: 5 })

test.for(['move', 'restore'] as const)(
  'no row is lost if any step of a %s fails in any way',
  async kind => {
    const faults = ['fails', 'times-out', 'reconnects', 'client dies', 'host dies'] as const
    const examples = STEPS.flatMap(failingStep =>
      faults.map(fault => [{ kind, host: 'c', failingStep, fault, repeats: true }]),
    )
    expect(await play(STORIES, examples.length, examples)).toEqual(
      expect.arrayContaining([`${kind}: went back`, `${kind}: failed`, 'swap times-out']),
    )
  },
)

test('no row is lost in random deploys, moves, restores and rollbacks that fail at random', async () => {
  await play(STORIES, Number(process.env['RUNS'] ?? 30))
})

test('no row is lost in 1,000 random sequences of commands that fail at random', {
  tags: 'slow',
}, async () => {
  expect(await play(STORIES, 1_000)).toEqual(
    expect.arrayContaining(['lost host: complete', 'rollback: complete', 'stage-stopped fails']),
  )
})
