/** Decides whether a failed command starts the release again that it has stopped. */
import { type Deploy, releaseNameOf } from '../../replicas/applications/schema.ts'
import { type Facts, type Intent, membersOf } from './facts.ts'
import type { Journal } from './steps.ts'
import { isOwnStop } from './stop.ts'
import { activeDeployOn } from './switch.ts'

/** Returns the deploy that this command has stopped, unless starting it again could lose or hide data. */
export function findStoppedRelease({ done, unfinished }: Journal): Deploy | undefined {
  // Some hosts may have the new contents and others the old ones, and only a repeat of the command sorts that out.
  if (unfinished.some(({ kind }) => kind === 'swap')) return undefined
  const stop = [...done, ...unfinished].findLast(step => step.kind === 'stop')
  // The former release would start without the written files that are on their way into a volume.
  if (stop?.moving.length !== 0 && done.every(({ kind }) => kind !== 'swap')) return undefined
  return stop?.startsAgain
}

/**
 * Returns the rollback that starts the stopped release on today's volumes. It skips the hosts that don't answer,
 * because losing one may be what failed. @returns undefined if the stop didn't happen, or another deploy has followed it
 */
export function planWayBack(intent: Intent, facts: Facts, journal: Journal): Intent | undefined {
  const stopped = findStoppedRelease(journal)
  const active = activeDeployOn(membersOf(facts.hosts))
  if (stopped === undefined || !isOwnStop(facts, active)) return undefined
  const skipped = [...intent.skipped, ...facts.failures.map(({ host }) => host)]
  return { ...intent, kind: 'rollback', isRecovery: true, to: releaseNameOf(stopped.release), skipped }
}
