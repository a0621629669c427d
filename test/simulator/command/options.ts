import { availableParallelism } from 'node:os'
import { Command } from 'commander'
import { toChoice } from '../../../src/cli/options/to-choice.ts'
import { toInteger } from '../../../src/cli/options/to-integer.ts'
import { type OutputOptions, parseFormat } from '../../../src/cli/output/output.ts'
import type { Core, Swarm } from '../index.ts'

/** The options that all randomized tests share. */
interface RunOptions extends OutputOptions {
  /** The number of processes that run at the same time. */
  readonly jobs: number
  /** The number of runs. Each has its own seed. */
  readonly seeds?: number
  /** The seed of the first run. The other runs use the seeds that follow it. */
  readonly from?: number
  /** Runs only this seed. */
  readonly seed?: number
}

/**
 * Options for the gossip tests, in which joins, crashes, partitions and so on occur in random order.
 */
export interface SwarmOptions extends RunOptions {
  readonly members: number
  readonly core: Core
}

/** Options for the randomized tests of replica placement. */
export interface PlacementOptions extends RunOptions {
  readonly trustGossip?: boolean
}

/** Options for the randomized tests of virtual IP failover. */
export interface AddressOptions extends RunOptions {
  readonly forceMoves?: boolean
  readonly hook?: boolean
}

/** Options for the comparison of autoscaling rules. */
export interface TrafficOptions extends OutputOptions {
  /** How many seconds a new replica needs before it can serve requests. */
  readonly start: number
  readonly seed: number
}

/** The function that implements each subcommand. A function sets `process.exitCode` if a run fails. */
export interface Runs {
  random(options: SwarmOptions): Promise<void>
  placement(options: PlacementOptions): Promise<void>
  address(options: AddressOptions): Promise<void>
  traffic(options: TrafficOptions): Promise<void>
}

const MEMBERS = 100
/** Larger clusters run only memberlist by default, because 1,000 members take too long with Serf. */
const SERF_MEMBERS_MAX = 200
/** A push/pull that lists all members must not exceed the size that a peer accepts. */
const MEMBERS_MAX = 10_000
const JOBS_MAX = 256
const SEED_MAX = 2 ** 32 - 1

/** Builds the simulator's command-line parser. Its `parseAsync` throws UsageError or CommanderError. */
export function simProgram(runs: Runs): Command {
  const sim = new Command('npm run sim --')
    .description(
      'Simulates clusters of thousands of members in virtual time, with the protocol code of the real agent.',
    )
    .exitOverride()
    .addHelpText(
      'after',
      `
The same seed gives the same run, whatever the number of jobs. A cluster of 1000 members takes minutes.
Exit status: 0 all members agreed; 1 some members did not agree; 2 wrong usage; 130 interrupted.
More: docs/internals/simulation.md`,
    )
  addRandom(sim, runs)
  addPlacement(sim, runs)
  addAddress(sim, runs)
  addTraffic(sim, runs)
  return sim
}

/** Returns the shell command that repeats this run. */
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
    .option('--hook', 'two balancers with failover.hook: no move may leave fewer names served')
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

function withRunOptions(
  command: Command,
  defaults: { readonly seeds: string; readonly from: string },
): Command {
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

function usualCore(members: number): Core {
  return members <= SERF_MEMBERS_MAX ? 'serf' : 'memberlist'
}
