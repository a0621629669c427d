import { closeSync, openSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { Command } from 'commander'
import { messageOf } from '../../../src/base/tools/index.ts'
import { listOption, option } from '../../../src/cli/options/command-spec.ts'
import { toChoice } from '../../../src/cli/options/to-choice.ts'
import { toInteger } from '../../../src/cli/options/to-integer.ts'
import { type OutputOptions, parseFormat } from '../../../src/cli/output/output.ts'
import { UsageError } from '../../../src/cli/output/usage-error.ts'
import type { Core, Swarm } from '../index.ts'
import type { Flags } from './scenario-source.ts'

/** The options of every kind of run. */
interface RunOptions extends OutputOptions {
  /** The number of processes that run at the same time. */
  readonly jobs: number
  /** The number of runs. Each has its own seed. */
  readonly seeds?: number
  /** The first of consecutive seeds. */
  readonly from?: number
  /** Runs only this seed. */
  readonly seed?: number
}

/** Options of the random tests: rings with joins, crashes, partitions and more, in random order. */
export interface SwarmOptions extends RunOptions {
  readonly members: number
  readonly core: Core
}

/** Options of a scenario. `flags` override the keys of its file. */
export interface ScenarioOptions extends Pick<RunOptions, 'jobs' | 'output'> {
  readonly file: string | undefined
  readonly flags: Flags
}

/** Options of the two studies. */
export interface StudyOptions extends Pick<RunOptions, 'jobs' | 'output'> {
  readonly seeds: readonly number[]
  /** The file that gets the plots, as SVG. */
  readonly plot?: string
  /** For `scale`: the sizes of the rings. */
  readonly members?: readonly number[]
  /** For `lifeguard`: all settings of the paper. */
  readonly full?: boolean
}

/** Options of the random tests of placement. */
export interface PlacementOptions extends RunOptions {
  readonly trustGossip?: boolean
}

/** Options of the random tests of the shared address. */
export interface AddressOptions extends RunOptions {
  readonly forceMoves?: boolean
}

/** Options of the study of scaling. */
export interface TrafficOptions extends OutputOptions {
  /** The seconds until a new replica serves. */
  readonly start: number
  readonly seed: number
}

/** The code of each kind of run. Each function sets `process.exitCode`. */
export interface Runs {
  random(options: SwarmOptions): Promise<void>
  scenario(options: ScenarioOptions): Promise<void>
  lifeguard(options: StudyOptions): Promise<void>
  scale(options: StudyOptions): Promise<void>
  placement(options: PlacementOptions): Promise<void>
  address(options: AddressOptions): Promise<void>
  traffic(options: TrafficOptions): Promise<void>
}

const MEMBERS = 100
/** Larger rings run memberlist alone by default. With Serf, a ring of 1000 takes too long. */
const SERF_MEMBERS_MAX = 200
/** A push/pull with all members must fit into the size that a peer accepts. */
const MEMBERS_MAX = 10_000
const JOBS_MAX = 256
const SEED_MAX = 2 ** 32 - 1

/** Returns the command line of the simulator. Its `parseAsync` throws UsageError or CommanderError. */
export function simProgram(runs: Runs): Command {
  const sim = new Command('npm run sim --')
    .description(
      'Simulates rings of thousands of members in virtual time, with the protocol code of the real agent.',
    )
    .exitOverride()
    .addHelpText(
      'after',
      `
The same seed gives the same run, whatever the number of jobs. A ring of 1000 members takes minutes.
Exit status: 0 all members agreed, or the scenario ran; 1 some members did not agree; 2 wrong usage; 130 interrupted.
More: docs/internals/simulation.md`,
    )
  addRandom(sim, runs)
  addScenario(sim, runs)
  addStudy(sim, runs, 'lifeguard', 'repeat the experiments of the Lifeguard paper').option(
    '--full',
    'all settings of the paper; takes hours',
  )
  addStudy(sim, runs, 'scale', 'measure how long news takes to reach all members').option(
    '--members <LIST>',
    'the sizes of the rings (default: 10,100,1000)',
    list => list.split(',').map(text => toInteger('members', text, 4, MEMBERS_MAX)),
  )
  addPlacement(sim, runs)
  addAddress(sim, runs)
  addTraffic(sim, runs)
  return sim
}

/** Returns the command that runs this ring again. */
export function replayOf({ members, core, seed }: Swarm): string {
  const size = members === MEMBERS ? '' : `--members=${members} `
  const kind = core === usualCore(members) ? '' : `--core=${core} `
  return `npm run sim -- ${size}${kind}--seed=${seed}`
}

function addRandom(sim: Command, runs: Runs): void {
  const command = sim
    .command('random', { isDefault: true })
    .summary('random tests: after each step, all members must agree (the default)')
    .description(
      'Performs joins, leaves, crashes, restarts, partitions and updates in random order, with 5 % packet loss. ' +
        'After each step, all members must agree on the status and the data of every member. With --core serf, they ' +
        'must also agree on the tags, and each user event must arrive exactly once. --seed prints a line for each step.',
    )
    .option('--members <N>', `2 to ${MEMBERS_MAX}`, integer('members', 2, MEMBERS_MAX), MEMBERS)
    .option(
      '--core <CORE>',
      `serf or memberlist (default: serf up to ${SERF_MEMBERS_MAX} members)`,
      text => toChoice('--core', text, ['serf', 'memberlist']),
    )
  withRunOptions(command, { seeds: '5', from: 'random seeds' }).action(
    (options: RunOptions & { readonly members: number; readonly core?: Core }) =>
      runs.random({ ...options, core: options.core ?? usualCore(options.members) }),
  )
}

/** Each of these options overrides the key of the same name in the scenario's file. */
const SCENARIO_OPTIONS = [
  option('--members <N>', `2 to ${MEMBERS_MAX} (default: ${MEMBERS})`),
  option('--core <CORE>', 'serf or memberlist (default: memberlist)'),
  option('--duration <T>', 'virtual time (default: 2m)'),
  option(
    '--formed <BOOL>',
    'true: all know each other at the start (default: they join the first member)',
  ),
  option('--loss <SHARE>', 'share of packets that are lost, 0 to 1'),
  option('--delay <MIN,MAX>', 'network delay in one direction (default: 200us,2ms)'),
  listOption('--partition <P>', 'at=30s,for=20s,share=0.3 or members=[m1, m2]; one_way=true'),
  listOption(
    '--slow <S>',
    'members=8,at=15s,for=2s,pause=100ms: their messages wait, their timers run',
  ),
  option('--churn <C>', 'joins, leaves and crashes per minute, such as join=2,leave=1,crash=1'),
  option('--events <N>', 'user events per minute; needs --core serf'),
  option('--lifeguard <PARTS>', 'all, none, or some of probe,suspicion,buddy'),
  option('--timing <T>', 'suspicion_mult=5,probe_interval=1s and so on'),
]

function addScenario(sim: Command, runs: Runs): void {
  const command = sim
    .command('scenario [file]')
    .description(
      'measure how fast members agree, false positives, and traffic; options override the file',
    )
  for (const each of SCENARIO_OPTIONS) command.addOption(each)
  withRunOptions(command).action((file: string | undefined, options: RunOptions) => {
    const { jobs, output = 'text', seed, ...given } = options
    const settings: Record<string, unknown> = {
      ...given,
      ...(seed !== undefined && { from: seed, seeds: 1 }),
    }
    const flags = Object.entries(settings).map(([flag, value]) => [
      flag === 'partition' ? 'partitions' : flag,
      [value].flat().map(String),
    ])
    return runs.scenario({ file, flags: Object.fromEntries(flags), jobs, output })
  })
}

function addPlacement(sim: Command, runs: Runs): void {
  const command = sim
    .command('placement')
    .summary('random tests: after overlapping faults, the hosts must run exactly N replicas')
    .description(
      'Runs 2 to 50 hosts through 20 overlapping events, then through planned ones. They must come back to exactly N ' +
        'replicas, and no drain or planned event may leave too few. --seed prints each event, start and stop.',
    )
    .option(
      '--trust-gossip',
      'hosts do not ask each other before a drain; shows that the check can fail',
    )
  withRunOptions(command, { seeds: '20', from: '1' }).action((options: PlacementOptions) =>
    runs.placement(options),
  )
}

function addAddress(sim: Command, runs: Runs): void {
  const command = sim
    .command('address')
    .summary('random tests: after overlapping faults, exactly one healthy balancer must be active')
    .description(
      'Runs 2 to 4 balancers with a shared address through 12 overlapping faults, then through planned events. ' +
        'Those must break no connection. --seed prints each event and each move.',
    )
    .option('--force-moves', 'a move does not wait for the running one; shows that the check can fail')
  withRunOptions(command, { seeds: '100', from: '1' }).action((options: AddressOptions) =>
    runs.address(options),
  )
}

function addTraffic(sim: Command, runs: Runs): void {
  sim
    .command('traffic')
    .description("compare Muster's rule for the number of replicas with Kubernetes's, on real traffic")
    .option('--start <SECONDS>', 'the time until a new replica serves', integer('start', 0, 600), 10)
    .option('--seed <SEED>', 'the seed of the requests', integer('seed', 0, SEED_MAX), 1)
    .option('-o, --output <FORMAT>', 'text or json (default: text)', parseFormat)
    .action((options: TrafficOptions) => runs.traffic(options))
}

function addStudy(sim: Command, runs: Runs, name: 'lifeguard' | 'scale', description: string): Command {
  const command = sim.command(name).description(description)
  command.option('--plot <FILE>', 'also write the plots into FILE, as SVG')
  return withRunOptions(command).action((options: RunOptions & Omit<StudyOptions, 'seeds'>) => {
    const { seed, from = 1, seeds = 1, plot } = options
    if (plot !== undefined) checkWritable(plot)
    const all = seed === undefined ? Array.from({ length: seeds }, (_, index) => from + index) : [seed]
    return runs[name]({ ...options, seeds: all })
  })
}

function withRunOptions(command: Command, defaults = { seeds: '1', from: '1' }): Command {
  return command
    .option(
      '--seeds <N>',
      `number of runs, each with its own seed (default: ${defaults.seeds})`,
      integer('seeds', 1, 1_000_000),
    )
    .option(
      '--from <SEED>',
      `the first of consecutive seeds (default: ${defaults.from})`,
      integer('from', 0, SEED_MAX),
    )
    .option('--seed <SEED>', 'only one run, with this seed', integer('seed', 0, SEED_MAX))
    .option('--jobs <N>', 'number of processes', integer('jobs', 1, JOBS_MAX), availableParallelism())
    .option('-o, --output <FORMAT>', 'text or json (default: text)', parseFormat)
}

function integer(flag: string, min: number, max: number): (text: string) => number {
  return text => toInteger(flag, text, min, max)
}

/** Checks the file for the plots before a run that may take hours. @throws UsageError */
function checkWritable(path: string): void {
  try {
    closeSync(openSync(path, 'a'))
  } catch (cause) {
    throw new UsageError(`--plot: ${path} cannot be written: ${messageOf(cause)}`, { cause })
  }
}

function usualCore(members: number): Core {
  return members <= SERF_MEMBERS_MAX ? 'serf' : 'memberlist'
}
