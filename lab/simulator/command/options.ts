import { availableParallelism } from 'node:os'
import { parseArgs } from 'node:util'
import { messageOf } from '../../../src/base/index.ts'
import type { Core, Swarm } from '../index.ts'
import { UsageError } from '../../../src/cli/output/usage-error.ts'
import { toInteger } from '../../../src/cli/options/to-integer.ts'
import type { Flags } from './scenario-source.ts'

/** Options of the swarm: rings with joins, crashes, partitions and more, in random order. */
export interface Options {
  readonly members: number
  /** The number of clusters. Each has its own seed. */
  readonly seeds: number
  /** The first of consecutive seeds. Undefined: random seeds. */
  readonly from: number | undefined
  /** Runs only the cluster with this seed, and prints each step. */
  readonly seed: number | undefined
  readonly core: Core
  /** The number of processes that run at the same time. */
  readonly jobs: number
}

export interface Shown {
  /** The format of the results on standard output. */
  readonly output: 'text' | 'json' | 'svg'
  /** A file that also gets the plots, as SVG. */
  readonly plot: string | undefined
}

export type Study = 'lifeguard' | 'scale'

export interface StudyOptions extends Shown {
  readonly study: Study
  readonly seeds: readonly number[]
  readonly jobs: number
  /** For `scale`: the sizes of the clusters. Undefined: the default sizes. */
  readonly members: readonly number[] | undefined
  /** For `lifeguard`: all settings of the paper. */
  readonly full: boolean
}

export type Command =
  | { readonly kind: 'help' }
  | ({ readonly kind: 'swarm' } & Options)
  | ({
      readonly kind: 'scenario'
      readonly file: string | undefined
      readonly flags: Flags
      readonly jobs: number
    } & Shown)
  | ({ readonly kind: 'study' } & StudyOptions)

export const MEMBERS = 100
const SEEDS = 5
/** Larger clusters run memberlist alone by default. With Serf, a cluster of 1000 takes too long. */
const SERF_MEMBERS_MAX = 200
/** A push/pull with all members must fit into the size that a peer accepts. */
const MEMBERS_MAX = 10_000
const JOBS_MAX = 256
const SEED_MAX = 2 ** 32 - 1
export const STUDIES: ReadonlySet<string> = new Set(['lifeguard', 'scale'])

/** Flags that override a key of the scenario file. Maps each flag to its key. */
const SCENARIO_FLAGS: Readonly<Record<string, string>> = {
  duration: 'duration',
  formed: 'formed',
  loss: 'loss',
  delay: 'delay',
  partition: 'partitions',
  slow: 'slow',
  churn: 'churn',
  events: 'events',
  lifeguard: 'lifeguard',
  timing: 'timing',
}

export const HELP = `Simulates clusters of thousands of members in virtual time. The members run the protocol code of the real agent.

usage: muster sim FILE.yaml [options]     run a scenario: how fast members agree, false positives, and traffic
       muster sim lifeguard [options]     repeat the experiments of the Lifeguard paper
       muster sim scale [options]         measure how long news takes to reach 10, 100 and 1000 members
       muster sim [--members N] [--core CORE] [--seeds N] [--from SEED] [--jobs N]
                                          random tests
       muster sim [--members N] [--core CORE] --seed SEED
                                          one random test, with a line for each step

A random test performs joins, leaves, crashes, restarts, partitions and updates in random order, with 5 % packet loss.
After each step, all members must agree on the status and the data of every member. With --core serf, they must also
agree on the tags, and each user event must arrive exactly once.

  --members N   number of members, 2 to ${MEMBERS_MAX}; default ${MEMBERS}; for scale a list such as 10,100
  --core CORE   serf, or only memberlist; default: serf up to ${SERF_MEMBERS_MAX} members, else memberlist; scenarios: memberlist
  --seeds N     number of runs, each with its own seed; default ${SEEDS}; scenarios and studies: 1
  --from SEED   first seed; the next runs use SEED + 1 and so on; default: random seeds; scenarios and studies: 1
  --seed SEED   only one run, with this seed
  --jobs N      number of processes; default: the number of cores, here ${availableParallelism()}

Options for scenarios. They override the settings in the file; docs/simulation.md explains all settings.
  --duration T         virtual time, such as 2m; default 2m
  --formed true        all members know each other at the start; default: they join the first member
  --loss SHARE         share of packets that are lost, 0 to 1
  --delay MIN,MAX      network delay in one direction, such as 1ms,20ms; default 200us,2ms
  --partition P        at=30s,for=20s,share=0.3 or members=[m1, m2]; one_way=true; repeatable
  --slow S             members=8,at=15s,for=2s,pause=100ms: their messages wait, their timers run; repeatable
  --churn C            joins, leaves and crashes per minute, such as join=2,leave=1,crash=1
  --events N           user events per minute; needs --core serf
  --lifeguard PARTS    all, none, or some of probe,suspicion,buddy
  --timing T           suspicion_mult=5,probe_interval=1s and so on

  -o, --output FORMAT  scenarios and studies: text (tables and plots), json, or svg
  --plot FILE          also write the plots into FILE, as SVG
  --full               lifeguard: all settings of the paper; takes hours

The same seed gives the same run, whatever the number of jobs. A cluster of 1000 members takes minutes.
Exit status: 0 all members agreed, or the scenario ran; 1 some members did not agree (the output has a command that
repeats the run); 2 wrong usage; 130 interrupted, with a summary of the finished runs.

examples: muster sim --members 1000 --seeds 20 --jobs 4
          muster sim lab/simulator/scenarios/slow-members.yaml --lifeguard none
          muster sim --members 200 --loss 0.1 --churn join=6,crash=6 --duration 5m -o svg > churn.svg`

/** @throws UsageError */
export function readCommand(args: readonly string[]): Command {
  const { values, positionals } = parsed(args)
  if (values.help === true) return { kind: 'help' }
  const [fileOrStudy, ...more] = positionals
  if (more.length > 0)
    throw new UsageError(
      `give only one file or study, without ${more.join(' ')}; see muster sim --help`,
    )
  const given = Object.keys(SCENARIO_FLAGS).filter(flag => flag in values)
  if (fileOrStudy !== undefined && STUDIES.has(fileOrStudy))
    return studyOf(fileOrStudy as Study, values, given)
  if (fileOrStudy === undefined && given.length === 0) return swarmOf(values)
  return scenarioOf(fileOrStudy, values, given)
}

/** The command that runs this cluster again. */
export function replayOf({ members, core, seed }: Swarm): string {
  const size = members === MEMBERS ? '' : `--members=${members} `
  const kind = core === usualCore(members) ? '' : `--core=${core} `
  return `npm run sim -- ${size}${kind}--seed=${seed}`
}

type Values = ReturnType<typeof parsed>['values']

function swarmOf(values: Values): Command {
  if (values.full === true) throw new UsageError('--full is for muster sim lifeguard')
  for (const flag of ['output', 'plot'] as const) {
    if (!(flag in values)) continue
    const advice = 'give a file, or an option such as --duration 2m; see muster sim --help'
    throw new UsageError(`--${flag} is only for scenarios and studies: ${advice}`)
  }
  const members = toInteger('members', values.members, 2, MEMBERS_MAX) ?? MEMBERS
  return {
    kind: 'swarm',
    members,
    core: coreOf(values.core) ?? usualCore(members),
    seeds: toInteger('seeds', values.seeds, 1, 1_000_000) ?? SEEDS,
    from: toInteger('from', values.from, 0, SEED_MAX),
    seed: toInteger('seed', values.seed, 0, SEED_MAX),
    jobs: jobsOf(values),
  }
}

function scenarioOf(file: string | undefined, values: Values, given: readonly string[]): Command {
  if (values.full === true) throw new UsageError('--full is for muster sim lifeguard')
  const flags: Record<string, readonly string[]> = {}
  for (const flag of given)
    flags[SCENARIO_FLAGS[flag] as string] = [values[flag as keyof Values] as string | string[]].flat()
  for (const flag of ['members', 'core', 'seeds', 'from'] as const) {
    const text = values[flag]
    if (text !== undefined) flags[flag] = [text]
  }
  if (values.seed !== undefined) Object.assign(flags, { from: [values.seed], seeds: ['1'] })
  return { kind: 'scenario', file, flags, jobs: jobsOf(values), ...shownOf(values) }
}

function studyOf(study: Study, values: Values, given: readonly string[]): Command {
  const [stray] = given
  if (stray !== undefined)
    throw new UsageError(`--${stray} is for scenarios, not for muster sim ${study}`)
  if (values.core !== undefined) throw new UsageError(`--core is not for muster sim ${study}`)
  if (values.full === true && study !== 'lifeguard')
    throw new UsageError('--full is for muster sim lifeguard')
  if (values.members !== undefined && study !== 'scale')
    throw new UsageError('--members is not for muster sim lifeguard: its clusters have 128 members')
  const seeds = values.seed === undefined ? (toInteger('seeds', values.seeds, 1, 1000) ?? 1) : 1
  const from = toInteger('from', values.seed ?? values.from, 0, SEED_MAX) ?? 1
  return {
    kind: 'study',
    study,
    seeds: Array.from({ length: seeds }, (_, i) => from + i),
    jobs: jobsOf(values),
    members: values.members?.split(',').map(text => toInteger('members', text, 4, MEMBERS_MAX)),
    full: values.full === true,
    ...shownOf(values),
  }
}

function shownOf({ output = 'text', plot }: Values): Shown {
  if (output === 'text' || output === 'json' || output === 'svg') return { output, plot }
  throw new UsageError(`-o: "${output}" is not a format; write text, json or svg`)
}

function jobsOf(values: Values): number {
  return toInteger('jobs', values.jobs, 1, JOBS_MAX) ?? availableParallelism()
}

function usualCore(members: number): Core {
  return members <= SERF_MEMBERS_MAX ? 'serf' : 'memberlist'
}

function coreOf(text: string | undefined): Core | undefined {
  if (text === undefined || text === 'serf' || text === 'memberlist') return text
  throw new UsageError(`--core: "${text}" is not a core; write serf or memberlist`)
}

const text = { type: 'string' } as const
const texts = { type: 'string', multiple: true } as const
/** The options in the form that `parseArgs` takes. */
export const SIM_OPTIONS = {
  ...{ members: text, core: text, seeds: text, from: text, seed: text, jobs: text },
  ...{
    duration: text,
    formed: text,
    loss: text,
    delay: text,
    churn: text,
    events: text,
    lifeguard: text,
  },
  ...{ timing: text, partition: texts, slow: texts, plot: text },
  output: { type: 'string', short: 'o' },
  full: { type: 'boolean' },
  help: { type: 'boolean', short: 'h' },
} as const

function parsed(args: readonly string[]) {
  try {
    return parseArgs({ args: [...args], allowPositionals: true, options: SIM_OPTIONS })
  } catch (cause) {
    throw new UsageError(`${messageOf(cause)}; see muster sim --help`, { cause })
  }
}
