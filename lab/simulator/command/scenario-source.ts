import { parse } from 'yaml'
import { checkAgainst } from '../../../src/config/check.ts'
import { type ConfigProblem, assertNoProblems } from '../../../src/config/problems.ts'
import { yamlSource } from '../../../src/config/source.ts'
import { messageOf } from '../../../src/base/tools/index.ts'
import { type Scenario, USUAL, type Who } from '../index.ts'
import { ScenarioSchema, type ScenarioSettings } from './scenario-schema.ts'
import type { SettingsSource } from '../../../src/config/text-file.ts'

/** A scenario, and the seeds to run it with. */
export interface Planned {
  readonly scenario: Scenario
  readonly seeds: readonly number[]
}

/** The name and the text of a scenario file. */
export interface ScenarioText {
  readonly name: string
  readonly text: string
}

/**
 * The values of the flags, by the key that they set. Each value is text, as on the command line.
 */
export type Flags = Readonly<Record<string, readonly string[]>>

/**
 * Reads a scenario from a file, from flags, or from both. Flags override the file.
 * @throws ConfigError with all problems and their places, such as `storm.yaml:3:5` or `--loss`
 */
export function readScenario(file: ScenarioText | undefined, flags: Flags): Planned {
  const source = withFlags(file === undefined ? nothing : yamlSource(file.name, file.text), flags)
  const { value, problems } = checkAgainst(ScenarioSchema, source)
  assertNoProblems(problems)
  const settings = value ?? {}
  const scenario = scenarioOf(settings)
  assertNoProblems(contradictions(scenario, source))
  const { seeds = 1, from = 1 } = settings
  return { scenario, seeds: Array.from({ length: seeds }, (_, i) => from + i) }
}

const nothing: SettingsSource = { value: {}, place: () => undefined, problems: [], warnings: [] }

/** Keys that are lists. Their flags can be repeated. */
const LISTS: ReadonlySet<string> = new Set(['partitions', 'slow'])
/** Keys whose flags have the form `key=value,key=value`. */
const MAPS: ReadonlySet<string> = new Set([...LISTS, 'churn', 'timing'])
/** The names of flags that differ from their key. */
const SINGULAR: Readonly<Record<string, string>> = { partitions: 'partition' }

function withFlags(file: SettingsSource, flags: Flags): SettingsSource {
  const problems = [...file.problems]
  const fromFlags: Record<string, unknown> = {}
  for (const [key, texts] of Object.entries(flags)) {
    const where = `--${SINGULAR[key] ?? key}`
    const values = texts.map(text => flagValue(key, text, where, problems))
    fromFlags[key] = LISTS.has(key) ? values : values.at(-1)
  }
  const isMap = typeof file.value === 'object' && file.value !== null && !Array.isArray(file.value)
  const value: unknown = isMap ? { ...file.value, ...fromFlags } : file.value
  const place: SettingsSource['place'] = (path, key) => {
    const first = String(path[0] ?? key)
    return Object.hasOwn(fromFlags, first)
      ? { where: `--${SINGULAR[first] ?? first}`, details: [] }
      : file.place(path, key)
  }
  return { value, place, problems, warnings: [] }
}

/**
 * Parses the value of a flag: `members=8,for=2s` is `{ members: 8, for: 2s }`, and `2ms,8ms` is
 * a list.
 */
function flagValue(key: string, text: string, where: string, problems: ConfigProblem[]): unknown {
  if (key === 'lifeguard') return lifeguardOf(text)
  const yaml = MAPS.has(key)
    ? `{ ${text.replaceAll('=', ': ')} }`
    : text.includes(',')
      ? `[ ${text} ]`
      : text
  try {
    return parse(yaml, { maxAliasCount: 0 }) as unknown
  } catch (error) {
    problems.push({ path: key, where, message: `${where}=${text} cannot be read: ${messageOf(error)}` })
    return undefined
  }
}

/** Parses `--lifeguard`: `all`, `none`, or the parts that are on, such as `probe,buddy`. */
function lifeguardOf(text: string): unknown {
  if (text === 'all' || text === 'none') return text === 'all'
  const parts = text.split(',').map(part => [part, true])
  return { probe: false, suspicion: false, buddy: false, ...(Object.fromEntries(parts) as object) }
}

function scenarioOf(settings: ScenarioSettings): Scenario {
  const { timing = {}, churn = {}, delay, lifeguard = true } = settings
  const durationMs = settings.duration ?? USUAL.durationMs
  const isOn = (part: boolean | undefined) => part ?? true
  return {
    members: settings.members ?? USUAL.members,
    core: settings.core ?? USUAL.core,
    formed: settings.formed ?? USUAL.formed,
    durationMs,
    loss: settings.loss ?? USUAL.loss,
    delayMs: delay === undefined ? USUAL.delayMs : [delay[0], delay[1]],
    partitions: (settings.partitions ?? []).map(partition => ({
      atMs: partition.at,
      forMs: partition.for,
      members: partition.members ?? partition.share ?? 0.5,
      oneWay: partition.one_way,
    })),
    slow: (settings.slow ?? []).map(group => ({
      members: group.members,
      atMs: group.at,
      forMs: group.for,
      pauseMs: group.pause,
      untilMs: group.until ?? durationMs,
    })),
    churn: { ...USUAL.churn, ...withoutUndefined(churn) },
    eventsPerMinute: settings.events ?? USUAL.eventsPerMinute,
    lifeguard:
      typeof lifeguard === 'boolean'
        ? { probe: lifeguard, suspicion: lifeguard, buddy: lifeguard }
        : {
            probe: isOn(lifeguard.probe),
            suspicion: isOn(lifeguard.suspicion),
            buddy: isOn(lifeguard.buddy),
          },
    timing: withoutUndefined({
      probeIntervalMs: timing.probe_interval,
      probeTimeoutMs: timing.probe_timeout,
      suspicionMult: timing.suspicion_mult,
      suspicionMaxTimeoutMult: timing.suspicion_max_timeout_mult,
      indirectChecks: timing.indirect_checks,
      gossipIntervalMs: timing.gossip_interval,
      gossipNodes: timing.gossip_nodes,
      retransmitMult: timing.retransmit_mult,
      pushPullIntervalMs: timing.push_pull_interval,
    }),
  }
}

type Defined<T> = { [K in keyof T]?: Exclude<T[K], undefined> }

function withoutUndefined<T extends object>(record: T): Defined<T> {
  return Object.fromEntries(
    Object.entries(record).filter(([, value]) => value !== undefined),
  ) as Defined<T>
}

/** Finds settings that are valid alone, but name more members than the ring has. */
function contradictions(
  { members, partitions, slow }: Scenario,
  source: SettingsSource,
): ConfigProblem[] {
  const problems: ConfigProblem[] = []
  const check = (key: string, i: number, who: Who) => {
    const path = [key, i, 'members']
    const at = `${key}.${i}.members`
    const place = source.place(path)
    if (typeof who === 'number') {
      if (who > members)
        problems.push({ path: at, message: `${at}: ${who} of ${members} members`, ...place })
      return
    }
    const unknown = who.find(name => Number(name.slice(1)) > members)
    if (unknown === undefined) return
    problems.push({
      path: at,
      message: `${at}: there is no ${unknown}, the last is m${members}`,
      ...place,
    })
  }
  for (const [i, partition] of partitions.entries())
    if (typeof partition.members !== 'number') check('partitions', i, partition.members)
  for (const [i, group] of slow.entries()) check('slow', i, group.members)
  return problems
}
