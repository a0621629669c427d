/** Decides whether a command that failed should restart the release that it stopped. */
import { type Deploy, releaseNameOf } from '../../replicas/applications/schema.ts'
import { isDatabaseServerMount } from '../../host/volumes/index.ts'
import { listWritableMounts } from '../../replicas/applications/index.ts'
import { type Facts, type Intent, filterMembers } from './facts.ts'
import { createPlan } from './plan.ts'
import type { Journal } from './steps.ts'
import { isStopByThisCommand } from './stop.ts'
import { findActiveDeploy } from './switch.ts'

/**
 * Returns the deploy that this command stopped. Returns undefined if there is none, or if restarting it
 * could lose or hide data.
 */
export function findDeployToRestart({ done, unfinished }: Journal): Deploy | undefined {
  // A `swap` step replaces the contents of volumes. If it didn't finish, some hosts may have the new
  // contents and others the old. Only repeating the command can resolve that.
  if (unfinished.some(({ kind }) => kind === 'swap')) return undefined
  const stop = [...done, ...unfinished].findLast(step => step.kind === 'stop')
  // Don't restart while files are waiting to be moved into a volume, because the old release would
  // start without them.
  if (stop?.moving.length !== 0 && done.every(({ kind }) => kind !== 'swap')) return undefined
  return stop?.startsAgain
}

/**
 * Returns the intent for a rollback that restarts the stopped release on the current volumes. It skips
 * the hosts that don't respond, because losing a host may be why the command failed.
 * @returns undefined if the application wasn't stopped, if it can't be restarted safely, or if another
 *   deploy has happened since
 */
export function planRecovery(intent: Intent, facts: Facts, journal: Journal): Intent | undefined {
  const stopped = findDeployToRestart(journal)
  const active = findActiveDeploy(filterMembers(facts.hosts))
  if (stopped === undefined || !isStopByThisCommand(facts, active)) return undefined
  const skipped = [...intent.skipped, ...facts.failures.map(({ host }) => host)]
  return { ...intent, kind: 'rollback', isRecovery: true, to: releaseNameOf(stopped.release), skipped }
}

/**
 * Returns the intent for a restore that undoes a failed image change, so that the old image doesn't run on
 * files that the new one has converted. Returns undefined if a write may have been confirmed. That is only
 * ruled out if the new image never became ready, and if it gets requests from nowhere but the load balancers.
 */
export function planUndoOfImageChange(
  intent: Intent,
  facts: Facts,
  { done }: Journal,
): Intent | undefined {
  const transfers = done.flatMap(step => (step.kind === 'swap' ? step.transfers : []))
  const clients = intent.application.services.filter(
    service => !service.static && !listWritableMounts(service).some(isDatabaseServerMount),
  )
  const [service, ...others] = clients
  if (!service?.domains?.length || others.length > 0 || transfers.length === 0) return undefined
  const snapshots = transfers.map(({ volume, to, source }) =>
    source.kind === 'copy' && listWritableMounts(service).some(mount => mount.volume === volume)
      ? filterMembers(facts.hosts).find(({ label }) => label === to)?.agent.found[volume]
          ?.unservedCopyOf
      : undefined,
  )
  if (!snapshots.every(id => id !== undefined)) return undefined
  const restore = { ...intent, kind: 'restore', volumes: [], snapshots, accepted: [] } as const
  const { refusals } = createPlan(restore, facts)
  return {
    ...restore,
    accepted: refusals.flatMap(each => (each.code === 'volume-replaced' ? each.token : [])),
  }
}
