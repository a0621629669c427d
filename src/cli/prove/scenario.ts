import {
  formatAddress,
  Scope,
  seededRandom,
  shell,
  sleep,
  systemClock,
  systemRandom,
} from '../../base/tools/index.ts'
import { listFailureReasons, formatLagWarning, startLoad } from '../../load/index.ts'
import { EXIT } from '../output/exit.ts'
import { printMessage } from '../output/output.ts'
import { findProgram, startDelayRelay, startSandbox, listWorkerPids } from '../../sandbox/index.ts'
import { performScript, SCRIPTS } from './director.ts'
import type { ScenarioOptions } from './options.ts'
import { type ActResult, printFindings, showProgress } from './report.ts'
import {
  findHaproxyProblems,
  createScenarioState,
  countTotalReloads,
  type ScenarioState,
} from './scenario-world.ts'

const SERVERS = 4
/** The clients are this far away, behind a trusted proxy. */
const CLIENTS = { count: 50, roundTripMs: 50 }
const LEAD_MS = 1000
/**
 * How long to wait for old HAProxy workers to exit. The clients have stopped by then, because an
 * old worker keeps running as long as it has a connection, even an idle one.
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
  const haproxyOption = scenario === 'haproxy' ? { ownHaproxy: findProgram('haproxy') } : {}
  const { template = script.template } = options
  const sandboxOptions = {
    template,
    servers: SERVERS,
    plainServer: hasWeights,
    diesAtOnce: true,
    hasHttps: true,
    ...haproxyOption,
  } as const
  const sandbox = await startSandbox(
    sandboxOptions,
    { scope, clock, random: systemRandom, say: printMessage },
    signal,
  )
  const rates = Object.fromEntries(kinds.map(kind => [kind, rate]))
  const relay = scope.use(
    await startDelayRelay({ target: sandbox.httpsAddress, roundTripMs: CLIENTS.roundTripMs }),
  )
  const site = {
    url: `https://${formatAddress(relay.address)}/`,
    insecure: true,
    clients: CLIENTS.count,
    serverHeader: 'x-backend-name',
    echo: true,
    act: 'before',
  }
  const load = scope.use(
    startLoad({ ...site, rates, timeoutMs, socketLifeMs }, { clock, random: systemRandom }),
  )
  const world = await createScenarioState({ sandbox, load, clock, random: seededRandom(seed) })
  printMessage(
    `${scenario} on ${sandbox.site}: ${rate} requests a second of each kind (${kinds.join(', ')})`,
  )
  printMessage(shell`to repeat the same actions: --seed ${seed}`)
  const progress = scope.use(showProgress(load, clock))
  await sleep(clock, LEAD_MS, signal).catch(() => {}) // an abort just ends the pause
  const acts = await performScript(
    world,
    script,
    { durationMs: options.durationMs, template },
    printMessage,
    signal,
  )
  load.beginAct('after')
  await sleep(clock, LEAD_MS, signal).catch(() => {})
  await load.stop()
  progress[Symbol.dispose]()
  const flaws = signal.aborted ? [] : await runFinalChecks(world, signal)
  return await reportScenarioResults(world, options, { acts, flaws, seed }, signal)
}

async function runFinalChecks(world: ScenarioState, signal: AbortSignal): Promise<string[]> {
  const untilMs = clock.nowMs() + WORKERS_MS_MAX
  while (clock.nowMs() < untilMs && listWorkerPids(world.haproxy).length !== 1 && !signal.aborted)
    await sleep(clock, 100)
  return await findHaproxyProblems(world)
}

async function reportScenarioResults(
  world: ScenarioState,
  options: ScenarioOptions,
  results: { acts: readonly ActResult[]; flaws: readonly string[]; seed: number },
  signal: AbortSignal,
): Promise<number> {
  const { load, sandbox, counts } = world
  const { doubled, unexecuted } = load.reconcileWithLedgers(sandbox.readExecutedRequestIds())
  const stats = load.stats()
  const ownLag = load.processLag()
  const failedActs = results.acts.filter(act => act.followedMs === undefined)
  const objections = [
    ...listFailureReasons(stats),
    ...failedActs.map(({ name, problem }) => `${name} did not take effect: ${problem}`),
    ...results.flaws,
  ]
  const reloads = signal.aborted ? undefined : await countTotalReloads(world).catch(() => undefined)
  const notes = [
    `${results.acts.length} acts, ${reloads ?? '?'} reloads by the agent, ${counts.templateChanges} template or configuration changes`,
  ]
  const lagNote = formatLagWarning(stats, ownLag)
  if (lagNote !== undefined) notes.push(lagNote)
  const { seed, acts } = results
  const more = { scenario: options.scenario, seed, reloads, counts, doubled, unexecuted }
  printFindings(
    { stats, ownLag, objections, notes, acts, interrupted: signal.aborted, more },
    options.output,
  )
  if (signal.aborted) return INTERRUPTED
  if (objections.length > 0) printMessage(`the logs of all agents are in ${sandbox.keepLogs()}`)
  return objections.length === 0 ? EXIT.ok : EXIT.failed
}
