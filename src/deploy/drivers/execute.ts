/** The loop of a deploy: observe, plan, and execute the next steps. */
import { EMPTY_RELEASE, releaseNameOf } from '../../replicas/applications/schema.ts'
import type { Facts, Intent } from '../plan/facts.ts'
import { planFor } from '../plan/plan.ts'
import { DeployRefusedError, type Note } from '../plan/sentences.ts'
import { stepText } from '../plan/step-text.ts'
import { type Goal, type Step, withoutInput } from '../plan/steps.ts'

/**
 * - `unchanged`: all hosts had the release.
 * - `complete`: all hosts run it now.
 * - `incomplete`: it is active, but a host lacks it.
 * - `failed`: the hosts have gone back.
 * - `unknown`: the job is out of sight.
 */
export type Outcome = 'unchanged' | 'complete' | 'incomplete' | 'failed' | 'unknown'

export interface World {
  observe(intent: Intent): Promise<Facts>
  /** Executes steps of one kind. Only a switch has a result. `overtaken`: another deploy has come first, and has ended. */
  run(steps: readonly Step[]): Promise<Outcome | 'overtaken' | undefined>
  note(note: Note): void
}

/** A plan has about ten kinds of steps, and each other deploy that comes first costs two rounds. */
const ROUNDS_MAX = 40
/** The inputs of later steps need the results of these. */
const MUST_SHOW: readonly Step['kind'][] = [
  'tunnel-key',
  'promote',
  'first-balancer',
  'join',
  'build',
  'build-image',
]

/**
 * Plans again after each kind of step. A bare host tells little, and a build takes minutes, in which another deploy can come.
 * @throws DeployRefusedError, or the error of a step. A repeat goes on from there
 */
export async function execute(given: Intent, world: World): Promise<{ outcome: Outcome; goal: Goal }> {
  const [done, noted] = [new Set<string>(), new Set<string>()]
  let [intent, overtaken] = [given, 0]
  let activeNumber: number | undefined
  /** The release that a move of files has stopped. */
  let stopped: Goal['former']
  for (let round = 0; round < ROUNDS_MAX; round++) {
    const { steps, refusals, notes, goal } = planFor(intent, await world.observe(intent))
    if (refusals.length > 0) throw new DeployRefusedError(...refusals)
    for (const note of notes.filter(each => !noted.has(topicOf(each)))) world.note(note)
    for (const note of notes) noted.add(topicOf(note))
    // If another rollback comes first, this one must not go further back than it has said.
    if (intent.kind === 'rollback' && goal) intent = { ...intent, to: releaseNameOf(goal.id) }
    if (!done.has('stop')) activeNumber = goal?.former?.number // a stop is a deploy, too, but no other one
    const idOf = (step: Step) => identityOf(step, [activeNumber, overtaken])
    const stuck = steps.find(step => done.has(idOf(step)) && (!goal || MUST_SHOW.includes(step.kind)))
    if (stuck)
      throw new Error(
        `${'host' in stuck ? `${stuck.host}: ` : ''}this step has had no effect: ${stepText(stuck)}`,
      )
    const open = steps.filter(step => step.kind !== 'demote' && !done.has(idOf(step)))
    const next = open.filter(({ kind }) => kind === open[0]?.kind)
    const outcome = next.length === 0 ? 'unchanged' : await world.run(next)
    // The former release would not find a single file of a container, whose path has changed.
    if (
      next.some(
        step => step.kind === 'stop' && !step.isClean && step.moves.every(({ isFile }) => !isFile),
      )
    )
      stopped = goal?.former
    if (outcome === 'failed' && goal && stopped && !stopped.release.startsWith(EMPTY_RELEASE)) {
      const back = await execute(
        { ...intent, kind: 'rollback', setsAside: true, to: releaseNameOf(stopped.release) },
        world,
      )
      return { outcome, goal: back.outcome === 'complete' ? { ...goal, former: stopped } : goal }
    }
    if (outcome === 'overtaken') {
      overtaken++
      world.note({ code: 'overtaken' })
    } else if (outcome === undefined || goal === undefined)
      for (const step of next) done.add(idOf(step))
    else {
      // A balancer goes only when the others have the release.
      const last = steps.filter(({ kind }) => kind === 'demote')
      if (last.length > 0 && (outcome === 'complete' || outcome === 'unchanged')) await world.run(last)
      return { outcome, goal }
    }
  }
  throw new Error('other deploys keep coming first')
}

/** No fact shows that a release is stored. It is stored again after another deploy, whose end may have deleted it. */
function identityOf(step: Step, otherDeploys: unknown): string {
  if (step.kind === 'store') return JSON.stringify([step.host, step.input.id, otherDeploys])
  if (step.kind === 'stop') return 'stop'
  const isBuild = step.kind === 'build' || step.kind === 'build-image'
  return isBuild ? step.input.prefix : JSON.stringify(withoutInput(step))
}

function topicOf(note: Note): string {
  return Object.entries(note)
    .filter(([key]) => ['code', 'host', 'application', 'volume', 'replica'].includes(key))
    .join()
}
