import { messageOf, shuffle, sleep } from '../../base/tools/index.ts'
import { withDeadline } from '../../sandbox/index.ts'
import { type Act, ACTS, type ActKind, SERVERS_MAX } from './acts.ts'
import type { ScenarioName } from './options.ts'
import type { ActResult } from './report.ts'
import type { ScenarioState } from './scenario-world.ts'

/**
 * An entry in a scenario's script. `change` stands for changing the template if the scenario uses a
 * template file, and for changing the configuration otherwise.
 */
type ScriptKind = ActKind | 'change'

/** The script of a scenario. */
export interface Script {
  /** The acts to perform. The list is repeated as often as needed, and is shuffled for each round. */
  readonly kinds: readonly ScriptKind[]
  /** Seconds from the start of one act to the next. */
  readonly everySeconds: number
  /** The number of acts that may run at the same time. */
  readonly atATime: number
  /** The HAProxy template to use, unless `--template` selects a different one. */
  readonly template: 'slots' | 'file'
}

const AGENT_ACTS = [
  'balancer agent killed',
  'agent killed',
  'balancer agent handed over',
  'agent handed over',
] as const

export const SCRIPTS: Readonly<Record<ScenarioName, Script>> = {
  churn: {
    kinds: [
      ...([
        'join',
        'leave',
        'crash process',
        'crash host',
        'freeze',
        'drain',
        'weight',
        'change',
        'join',
      ] as const),
      ...(['replace', 'haproxy reload', 'agent killed', 'balancer agent killed'] as const),
    ],
    everySeconds: 3,
    atATime: 4,
    template: 'file',
  },
  reload: {
    kinds: ['change', 'change', 'broken template', 'haproxy reload'],
    everySeconds: 3,
    atATime: 1,
    template: 'file',
  },
  crash: {
    kinds: ['crash process', 'join', 'crash host', 'freeze', 'join'],
    everySeconds: 5,
    atATime: 2,
    template: 'slots',
  },
  agent: { kinds: AGENT_ACTS, everySeconds: 4, atATime: 2, template: 'slots' },
  haproxy: {
    kinds: ['haproxy reload', 'haproxy upgrade', 'balancer agent killed'],
    everySeconds: 4,
    atATime: 1,
    template: 'slots',
  },
  drain: { kinds: ['replace', 'drain'], everySeconds: 6, atATime: 2, template: 'slots' },
}

const CHANGE = { slots: 'configuration', file: 'template' } as const

/**
 * An act that takes longer than this counts as failed. The limit has to allow for a drain, which may
 * take 30 s.
 */
const ACT_MS_MAX = 45_000
const WAIT_MS = 50
/**
 * If none of the remaining acts has been possible for this long, the scenario adds or removes a server,
 * so that an act can become possible.
 */
const STUCK_MS = 3000
/**
 * The fraction of the scenario's duration that is reserved at the end for the last acts to take effect.
 */
const SETTLE_SHARE = 0.15

/**
 * Performs the script's acts at even intervals over `durationMs`, and waits until each act has taken
 * effect. An act is postponed if no server is available for it.
 */
export async function performScript(
  world: ScenarioState,
  script: Script,
  { durationMs, template }: { readonly durationMs: number; readonly template: Script['template'] },
  say: (sentence: string) => void,
  signal: AbortSignal,
): Promise<ActResult[]> {
  const { clock } = world
  const startedAtMs = clock.nowMs()
  const all = script.kinds.map(kind => (kind === 'change' ? CHANGE[template] : kind))
  const kinds = drawActKinds(all, Math.ceil(durationMs / 1000 / script.everySeconds), world)
  const stepMs = (durationMs * (1 - SETTLE_SHARE)) / kinds.length
  const running = new Set<Promise<void>>()
  const results: ActResult[] = []
  try {
    for (let i = 0; kinds.length > 0; i++) {
      await sleep(clock, Math.max(0, startedAtMs + stepMs * (i + 0.5) - clock.nowMs()), signal)
      const act = await waitForNextAct(
        world,
        kinds,
        () => script.atATime - running.size,
        script.atATime,
        signal,
      )
      const name = `${i + 1} ${act.name}`
      world.load.beginAct(name)
      if (act.target !== undefined) world.busy.add(act.target)
      const done = performAct(world, act, name, say, signal).then(result => {
        if (act.target !== undefined) world.busy.delete(act.target)
        running.delete(done)
        results.push(result)
      })
      running.add(done)
    }
    await Promise.all(running)
    await sleep(clock, Math.max(0, startedAtMs + durationMs - clock.nowMs()), signal)
  } catch (failure) {
    await Promise.all(running) // the running acts are aborted by the same signal
    if (!signal.aborted) throw failure
  }
  return results
}

/**
 * Finds the first act in `kinds` that is currently possible, removes it from the list and returns it.
 * Waits if no act is possible. If waiting doesn't help because there are too few or too many servers,
 * it returns an act that adds or removes a server instead.
 */
async function waitForNextAct(
  world: ScenarioState,
  kinds: ActKind[],
  countFreeSlots: () => number,
  atATime: number,
  signal: AbortSignal,
): Promise<Act> {
  for (let idleMs = 0; ; idleMs = countFreeSlots() === atATime ? idleMs + WAIT_MS : 0) {
    if (countFreeSlots() > 0) {
      for (const [i, kind] of kinds.entries()) {
        const act = ACTS[kind](world)
        if (act === undefined) continue
        kinds.splice(i, 1)
        return act
      }
    }
    const instead =
      idleMs < STUCK_MS
        ? undefined
        : ACTS[world.sandbox.servers.length < SERVERS_MAX ? 'join' : 'leave'](world)
    if (instead !== undefined) {
      kinds.shift()
      return instead
    }
    await sleep(world.clock, WAIT_MS, signal)
  }
}

async function performAct(
  world: ScenarioState,
  act: Act,
  name: string,
  say: (sentence: string) => void,
  signal: AbortSignal,
): Promise<ActResult> {
  const { clock, sandbox } = world
  const startedAtMs = clock.nowMs()
  try {
    await withDeadline(clock, ACT_MS_MAX, signal, act.perform)
    const followedMs = clock.nowMs() - startedAtMs
    say(`${name}: done after ${followedMs.toFixed(0)} ms`)
    return { name, followedMs }
  } catch (failure) {
    const problem = messageOf(failure)
    if (!signal.aborted)
      say(`${name}: ${problem}\nLog of ${act.log}:\n${sandbox.readLogTail(act.log, 30)}`)
    return { name, followedMs: undefined, problem }
  }
}

/**
 * Returns `count` act kinds in random order. Every entry of `kinds` is used once before any entry is
 * repeated.
 */
function drawActKinds(kinds: readonly ActKind[], count: number, { random }: ScenarioState): ActKind[] {
  const bags = Math.ceil(count / kinds.length)
  return Array.from({ length: bags }, () => shuffle([...kinds], random))
    .flat()
    .slice(0, count)
}
