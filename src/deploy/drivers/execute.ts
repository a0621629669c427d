/** The loop of a command: observe, plan, and run the next steps. The planner makes every decision. */
import { assert, messageOf } from '../../base/tools/index.ts'
import type { Facts, Intent } from '../plan/facts.ts'
import { planFor } from '../plan/plan.ts'
import { DeployRefusedError, type Note, topicOf } from '../plan/sentences.ts'
import { comesLast, type Goal, type Journal, type Step } from '../plan/steps.ts'
import { findStoppedRelease, planWayBack } from '../plan/way-back.ts'

/**
 * - `unchanged`: all hosts already had the release.
 * - `complete`: all hosts run it now.
 * - `incomplete`: it is active, but a host lacks it.
 * - `failed`: the hosts have rolled back.
 * - `unknown`: the connection to the job was lost.
 */
export type Outcome = 'unchanged' | 'complete' | 'incomplete' | 'failed' | 'unknown'

export interface World {
  observe(intent: Intent): Promise<Facts>
  /** Runs steps of one kind. An outcome ends the command. `overtaken` means that another deploy came first, and has finished. */
  run(steps: readonly Step[]): Promise<Outcome | 'overtaken' | undefined>
  note(note: Note): void
  /** From now on, Ctrl-C doesn't end the command, because the application is stopped. */
  ignoreInterrupt(): void
}

/** The command failed after it had stopped the application, and the former release runs again. */
export class WentBackError extends Error {}

type Result = { outcome: Outcome; goal: Goal }

/** A plan has about 15 kinds of steps, and each other deploy that comes first costs two rounds. */
const ROUNDS_MAX = 40

/**
 * Plans again after each kind of step, because a new host reveals little, and another deploy can finish during a build.
 * @throws DeployRefusedError, WentBackError, or the error of a step. Repeating the command continues from there
 */
export async function execute(intent: Intent, world: World): Promise<Result> {
  const journal: Journal = { done: [], unfinished: [] }
  const result = await converge(intent, world, journal).catch(async (failure: unknown) => {
    const runsAgain = await goBack(intent, world, journal).catch(() => false)
    throw runsAgain ? new WentBackError(messageOf(failure), { cause: failure }) : failure
  })
  if (result.outcome !== 'failed' || !(await goBack(intent, world, journal))) return result
  return { ...result, goal: { ...result.goal, former: findStoppedRelease(journal) } }
}

async function converge(intent: Intent, world: World, journal: Journal): Promise<Result> {
  const noted = new Set<string>()
  for (let round = 0; round < ROUNDS_MAX; round++) {
    const { steps, refusals, notes, goal } = planFor(intent, await world.observe(intent), journal.done)
    if (refusals.length > 0) throw new DeployRefusedError(...refusals)
    for (const note of notes.filter(each => !noted.has(topicOf(each)))) world.note(note)
    for (const note of notes) noted.add(topicOf(note))

    const next = steps.filter(step => step.kind === steps[0]?.kind && !comesLast(step))
    journal.unfinished = next
    const outcome = next.length > 0 ? await world.run(next) : 'unchanged'
    journal.unfinished = []
    if (outcome === 'overtaken') world.note({ code: 'overtaken' })
    else if (outcome === undefined) journal.done.push(...next)
    else {
      assert(goal !== undefined, 'a plan that can end has a goal')
      const last = steps.filter(comesLast)
      if (last.length > 0 && (outcome === 'complete' || outcome === 'unchanged')) await world.run(last)
      return { outcome, goal }
    }
  }
  throw new Error(
    'the state of the hosts keeps changing, probably because other deploys are running at the same time',
  )
}

/** @returns true if the release that this command stopped is running again */
async function goBack(intent: Intent, world: World, journal: Journal): Promise<boolean> {
  if (findStoppedRelease(journal) === undefined) return false
  world.ignoreInterrupt()
  const rollback = planWayBack(intent, await world.observe(intent), journal)
  return rollback !== undefined && (await execute(rollback, world)).outcome === 'complete'
}
