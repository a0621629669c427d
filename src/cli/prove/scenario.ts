import { Scope, seededRandom, shell, sleep, systemClock, systemRandom } from '../../base/tools/index.ts'
import { findObjections, lagWarning, startLoad } from '../../load/index.ts'
import { EXIT } from '../output/exit.ts'
import { printMessage } from '../output/output.ts'
import { findProgram, startSandbox, workersOf } from '../../sandbox/index.ts'
import { direct, SCRIPTS } from './director.ts'
import type { ScenarioOptions } from './options.ts'
import { type ActResult, present, showProgress } from './report.ts'
import { flawsOf, newWorld, reloadsOf, type World } from './world.ts'

const SERVERS = 4
const LEAD_MS = 1000
/**
 * How long to wait for old HAProxy workers to exit. An old worker keeps running until its last
 * WebSocket connection closes.
 */
const WORKERS_MS_MAX = 20_000
const INTERRUPTED = 130
const clock = systemClock

/**
 * Starts a sandbox, performs the scenario's acts on it under load, and prints the results.
 * @returns the exit code
 */
export async function runScenario(options: ScenarioOptions, signal: AbortSignal): Promise<number> {
  await using scope = new Scope()
  const { scenario, rate, kinds, timeoutMs, socketLifeMs } = options
  const script = SCRIPTS[scenario]
  const seed = options.seed ?? systemRandom.below(2 ** 32)
  const hasWeights = script.kinds.includes('weight')
  const own = scenario === 'haproxy' ? { ownHaproxy: findProgram('haproxy') } : {}
  const { template = script.template } = options
  const sandboxOptions = {
    template,
    servers: SERVERS,
    plainServer: hasWeights,
    diesAtOnce: true,
    ...own,
  } as const
  const sandbox = await startSandbox(
    sandboxOptions,
    { scope, clock, random: systemRandom, say: printMessage },
    signal,
  )
  const rates = Object.fromEntries(kinds.map(kind => [kind, rate]))
  const site = { url: sandbox.site, serverHeader: 'x-backend-name', echo: true, act: 'before' }
  const load = scope.use(
    startLoad({ ...site, rates, timeoutMs, socketLifeMs }, { clock, random: systemRandom }),
  )
  const world = await newWorld({ sandbox, load, clock, random: seededRandom(seed) })
  printMessage(
    `${scenario} on ${sandbox.site}: ${rate} requests a second of each kind (${kinds.join(', ')})`,
  )
  printMessage(shell`to repeat the same actions: --seed ${seed}`)
  const progress = scope.use(showProgress(load, clock))
  await sleep(clock, LEAD_MS, signal).catch(() => {}) // an abort just ends the pause
  const acts = await direct(
    world,
    script,
    { durationMs: options.durationMs, template },
    printMessage,
    signal,
  )
  load.beginAct('after')
  const flaws = signal.aborted ? [] : await lastLook(world, signal)
  await load.stop()
  progress[Symbol.dispose]()
  return await conclude(world, options, { acts, flaws, seed }, signal)
}

async function lastLook(world: World, signal: AbortSignal): Promise<string[]> {
  const untilMs = clock.nowMs() + WORKERS_MS_MAX
  while (clock.nowMs() < untilMs && workersOf(world.haproxy).length !== 1 && !signal.aborted)
    await sleep(clock, 100)
  return await flawsOf(world)
}

async function conclude(
  world: World,
  options: ScenarioOptions,
  found: { acts: readonly ActResult[]; flaws: readonly string[]; seed: number },
  signal: AbortSignal,
): Promise<number> {
  const { load, sandbox, counts } = world
  const { doubled, unexecuted } = load.reconcile(sandbox.executed())
  const stats = load.stats()
  const ownLag = load.processLag()
  const idle = found.acts.filter(act => act.followedMs === undefined)
  const objections = [
    ...findObjections(stats),
    ...idle.map(({ name, problem }) => `${name} did not take effect: ${problem}`),
    ...found.flaws,
  ]
  const reloads = signal.aborted ? undefined : await reloadsOf(world).catch(() => undefined)
  const notes = [
    `${found.acts.length} acts, ${reloads ?? '?'} reloads by the agent, ${counts.templateChanges} template or configuration changes`,
  ]
  const self = lagWarning(stats, ownLag)
  if (self !== undefined) notes.push(self)
  const { seed, acts } = found
  const more = { scenario: options.scenario, seed, reloads, counts, doubled, unexecuted }
  present({ stats, ownLag, objections, notes, acts, interrupted: signal.aborted, more }, options.output)
  if (signal.aborted) return INTERRUPTED
  if (objections.length > 0) printMessage(`the logs of all agents are in ${sandbox.keepLogs()}`)
  return objections.length === 0 ? EXIT.ok : EXIT.failed
}
