/** The loop of a deploy: observe, plan, and execute the next steps. */
import { messageOf } from '../../base/tools/index.ts'
import { EMPTY_RELEASE, releaseNameOf } from '../../replicas/applications/schema.ts'
import type { Facts, Intent } from '../plan/facts.ts'
import { planFor } from '../plan/plan.ts'
import { DeployRefusedError, type Note } from '../plan/sentences.ts'
import { stepText } from '../plan/step-text.ts'
import { type Goal, type Step, type Transfer, withoutInput } from '../plan/steps.ts'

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
  /** Executes steps of one kind. Only a switch has a result, and a swap that fails. `overtaken`: another deploy has come first, and has ended. */
  run(steps: readonly Step[]): Promise<Outcome | 'overtaken' | undefined>
  note(note: Note): void
  /** From now on, Ctrl-C ends nothing, because the application is stopped. */
  ignoreInterrupt(): void
}

/** The command has failed after it has stopped the application, and the former release runs again. */
export class WentBackError extends Error {}

type Result = { outcome: Outcome; goal: Goal }

interface Progress {
  readonly intent: Intent
  /** The release that this command has stopped, if it can run again. */
  stopped?: Goal['former']
  isSwapping?: boolean
}

/** A plan has about ten kinds of steps, and each other deploy that comes first costs two rounds. */
const ROUNDS_MAX = 40
/** These steps run only once all hosts have the release. */
const LAST: readonly Step['kind'][] = ['demote', 'revoke', 'keep-copy']
/** The inputs of later steps need the results of these. */
const MUST_SHOW: readonly Step['kind'][] = [
  'tunnel-key',
  'promote',
  'first-balancer',
  'join',
  'build',
  'build-image',
  'take-site',
]

/**
 * Plans again after each kind of step. A bare host tells little, and a build takes minutes, in which another deploy can come.
 * @throws DeployRefusedError, or the error of a step. A repeat goes on from there
 */
export async function execute(intent: Intent, world: World): Promise<Result> {
  const progress: Progress = { intent }
  let result: Result
  try {
    result = await runPlans(progress, world)
  } catch (failure) {
    // In the middle of a swap, only a repeat knows which data is the right one.
    if (!progress.isSwapping && (await startAgain(progress, world).catch(() => false)))
      throw new WentBackError(messageOf(failure), { cause: failure })
    throw failure
  }
  const runsAgain = result.outcome === 'failed' && (await startAgain(progress, world))
  return runsAgain ? { ...result, goal: { ...result.goal, former: progress.stopped } } : result
}

/** Rolls back to the release that this command has stopped, with today's volumes. The host that was to get the data may be lost. */
async function startAgain({ intent, stopped }: Progress, world: World): Promise<boolean> {
  if (stopped === undefined || stopped.release.startsWith(EMPTY_RELEASE)) return false
  world.ignoreInterrupt()
  const back = {
    ...intent,
    kind: 'rollback',
    isRecovery: true,
    to: releaseNameOf(stopped.release),
  } as const
  const skipped = [...intent.skipped, ...(await world.observe(back)).failures.map(({ host }) => host)]
  return (await execute({ ...back, skipped }, world)).outcome === 'complete'
}

async function runPlans(progress: Progress, world: World): Promise<Result> {
  const [done, noted] = [new Set<string>(), new Set<string>()]
  let { intent } = progress
  let overtaken = 0
  let activeNumber: number | undefined
  let stoppedRelease: Goal['former']
  /** The transfers that are staged. */
  let transfers: readonly Transfer[] | undefined
  for (let round = 0; round < ROUNDS_MAX; round++) {
    const { steps, refusals, notes, goal } = planFor(intent, await world.observe(intent))
    if (refusals.length > 0) throw new DeployRefusedError(...refusals)
    for (const note of notes.filter(each => !noted.has(topicOf(each)))) world.note(note)
    for (const note of notes) noted.add(topicOf(note))
    // If another rollback comes first, this one must not go further back than it has said.
    if (intent.kind === 'rollback' && goal) intent = { ...intent, to: releaseNameOf(goal.id) }
    const stage = steps.find(step => step.kind === 'stage')
    transfers ??= stage?.transfers
    if (transfers && waysOf(transfers) !== waysOf(stage?.transfers ?? []))
      throw new Error('the data or its snapshots have changed meanwhile')
    if (!done.has('stop')) activeNumber = goal?.former?.number // a stop is a deploy, too, but no other one
    const idOf = (step: Step) => identityOf(step, [activeNumber, overtaken, done.has('swap')])
    const stuck = steps.find(step => done.has(idOf(step)) && (!goal || MUST_SHOW.includes(step.kind)))
    if (stuck)
      throw new Error(
        `${'host' in stuck ? `${stuck.host}: ` : ''}this step has had no effect: ${stepText(stuck)}`,
      )
    const open = steps.filter(step => !LAST.includes(step.kind) && !done.has(idOf(step)))
    const next = open.filter(({ kind }) => kind === open[0]?.kind)
    const [first] = next
    if (first?.kind === 'stop' && !first.isClean) stoppedRelease = goal?.former
    // The former release would start without the written files that are on their way into a volume.
    if (first?.kind === 'stop' && first.moving.length === 0) progress.stopped = stoppedRelease
    progress.isSwapping = first?.kind === 'swap'
    const outcome = first === undefined ? 'unchanged' : await world.run(next)
    progress.isSwapping = false
    if (first?.kind === 'swap' && outcome === undefined) progress.stopped = stoppedRelease
    if (first?.kind === 'build')
      intent = {
        ...intent,
        accepted: [...intent.accepted, ...first.input.databases.flatMap(({ confirms }) => confirms)],
      }
    if (first?.kind === 'swap') transfers = []
    if (outcome === 'overtaken') {
      overtaken++
      world.note({ code: 'overtaken' })
    } else if (outcome === undefined || goal === undefined)
      for (const step of next) done.add(idOf(step))
    else {
      const last = steps.filter(({ kind }) => LAST.includes(kind))
      if (last.length > 0 && (outcome === 'complete' || outcome === 'unchanged')) await world.run(last)
      return { outcome, goal }
    }
  }
  throw new Error('other deploys keep coming first')
}

/** No fact shows that a release is stored. It is stored again after another deploy, whose end may have deleted it, and after a swap, which may lack a new path. */
function identityOf(step: Step, otherDeploys: unknown): string {
  if (step.kind === 'store') return JSON.stringify([step.host, step.input.id, otherDeploys])
  if (step.kind === 'stage' || step.kind === 'stop' || step.kind === 'swap') return step.kind
  if (step.kind === 'build') return step.input.build.prefix
  const isBuild = step.kind === 'take-site' || step.kind === 'build-image'
  return isBuild ? step.input.prefix : JSON.stringify(withoutInput(step))
}

function waysOf(transfers: readonly Transfer[]): string {
  return transfers
    .map(({ volume, to, formerHost, source }) => [volume, to, formerHost, source.kind])
    .join()
}

function topicOf(note: Note): string {
  return Object.entries(note)
    .filter(([key]) =>
      ['code', 'host', 'application', 'volume', 'replica', 'service', 'language'].includes(key),
    )
    .join()
}
