/**
 * The main loop of a deploy command: observe the hosts, plan, and run the next steps. All decisions are
 * made by the planner.
 */
import { assert, messageOf } from '../../base/tools/index.ts'
import type { Facts, Intent } from '../plan/facts.ts'
import { createPlan } from '../plan/plan.ts'
import { DeployRefusedError, type Note, computeNoteKey } from '../plan/sentences.ts'
import { runsAfterSwitch, type Goal, type Journal, type Step } from '../plan/steps.ts'
import { findDeployToRestart, planRecovery, planUndoOfImageChange } from '../plan/recovery.ts'

/**
 * The result of a deploy command:
 * - `unchanged`: all hosts already had the release.
 * - `complete`: all hosts now run the release.
 * - `incomplete`: the release is active, but at least one host doesn't have it.
 * - `failed`: the hosts rolled back.
 * - `unknown`: the connection to the deploy job was lost.
 */
export type Outcome = 'unchanged' | 'complete' | 'incomplete' | 'failed' | 'unknown'

/** The interface through which `executeIntent` observes and changes the hosts. */
export interface DeployDriver {
  observe(intent: Intent): Promise<Facts>
  /**
   * Runs steps that are all of the same kind.
   * @returns An outcome if the command is finished, or undefined if it should plan again. `overtaken`
   *   means that another deploy started first and has now finished, so this command must plan again
   *   too.
   */
  run(steps: readonly Step[]): Promise<Outcome | 'overtaken' | undefined>
  note(note: Note): void
  /**
   * Makes the command ignore Ctrl-C from now on, because exiting would leave the application stopped.
   */
  ignoreInterrupt(): void
}

/**
 * Thrown when the command failed after stopping the application, and the previous release was started
 * again.
 */
export class RolledBackError extends Error {}

/** Thrown when a step fails after the hosts have switched to the new release. */
export class CleanupError extends Error {}

type Result = { outcome: Outcome; goal: Goal }

/**
 * The maximum number of planning rounds. A plan needs one round for each of its roughly 15 kinds of
 * step, plus two rounds for each other deploy that overtakes this one.
 */
const ROUNDS_MAX = 40

/**
 * Carries out the intent. It plans again after each kind of step, because little is known about a new
 * host until it is set up, and because another deploy can finish during a build.
 * @throws DeployRefusedError, RolledBackError, or the error of a failed step. Running the command again
 *   continues where it stopped.
 */
export async function executeIntent(intent: Intent, driver: DeployDriver): Promise<Result> {
  const journal: Journal = { done: [], unfinished: [] }
  const result = await planAndRunSteps(intent, driver, journal).catch(async (failure: unknown) => {
    const runsAgain = await restartStoppedRelease(intent, driver, journal).catch(() => false)
    throw runsAgain ? new RolledBackError(messageOf(failure), { cause: failure }) : failure
  })
  if (result.outcome !== 'failed' || !(await restartStoppedRelease(intent, driver, journal)))
    return result
  return { ...result, goal: { ...result.goal, former: findDeployToRestart(journal) } }
}

/** Observes, plans and runs the next steps until the command has an outcome. */
async function planAndRunSteps(
  intent: Intent,
  driver: DeployDriver,
  journal: Journal,
): Promise<Result> {
  const noted = new Set<string>()
  for (let round = 0; round < ROUNDS_MAX; round++) {
    const { steps, refusals, notes, goal } = createPlan(
      intent,
      await driver.observe(intent),
      journal.done,
    )
    if (refusals.length > 0) throw new DeployRefusedError(...refusals)
    for (const note of notes.filter(each => !noted.has(computeNoteKey(each)))) driver.note(note)
    for (const note of notes) noted.add(computeNoteKey(note))

    const next = steps.filter(step => step.kind === steps[0]?.kind && !runsAfterSwitch(step))
    journal.unfinished = next
    const outcome = next.length > 0 ? await driver.run(next) : 'unchanged'
    journal.unfinished = []
    if (outcome === 'overtaken') driver.note({ code: 'overtaken' })
    else if (outcome === undefined) journal.done.push(...next)
    else {
      assert(goal !== undefined, 'a plan that can end has a goal')
      const last = steps.filter(runsAfterSwitch)
      if (last.length > 0 && (outcome === 'complete' || outcome === 'unchanged')) await driver.run(last)
      return { outcome, goal }
    }
  }
  throw new Error(
    'the state of the hosts keeps changing, probably because other deploys are running at the same time',
  )
}

/**
 * Restarts the previous release if this command stopped it.
 * @returns True if that release was stopped and is now running again.
 */
async function restartStoppedRelease(
  intent: Intent,
  driver: DeployDriver,
  journal: Journal,
): Promise<boolean> {
  if (findDeployToRestart(journal) === undefined) return false
  driver.ignoreInterrupt()
  const facts = await driver.observe(intent)
  const rollback = planRecovery(intent, facts, journal)
  if (rollback === undefined) return false
  const succeeds = async (next: Intent) => (await executeIntent(next, driver)).outcome === 'complete'
  const undo = planUndoOfImageChange(intent, facts, journal)
  return (undo !== undefined && (await succeeds(undo).catch(() => false))) || (await succeeds(rollback))
}
