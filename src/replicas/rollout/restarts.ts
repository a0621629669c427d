import type { RolloutReport } from '../../cluster/api/index.ts'
import { messageOf } from '../../base/tools/index.ts'
import { getApplicationPrefix, getLocalReplicas } from '../../cluster/tags/index.ts'
import type { LocalReplicas } from '../../cluster/tags/local-replicas.ts'
import type { Scheduler } from '../scheduler/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { ServiceSpec, Supervisor } from '../../host/supervisor/index.ts'
import { type Rollout, toSentence } from './sentences.ts'

interface RestartsDeps {
  readonly serf: Pick<Serf, 'local' | 'members'>
  readonly supervisor: Supervisor
  readonly scheduler: Pick<Scheduler, 'localReplicasOf' | 'getDeployTestState'>
}

interface Pull {
  isRunning: boolean
  /** The reason why the image could not be pulled. */
  problem?: string
}

/**
 * Prepares this host to start replicas of services that have `scale`. It pulls a service's image on
 * every restart and configuration change, because even a host without replicas may have to start one at
 * any time.
 */
export class Restarts {
  readonly #deps: RestartsDeps
  /** The last pull of each service. */
  readonly #pulls = new Map<string, Pull>()

  constructor(deps: RestartsDeps) {
    this.#deps = deps
  }

  /** Pulls the image in the background. Call it whenever the service's replicas are restarted. */
  restart(template: ServiceSpec): void {
    void this.#pullImage(template)
  }

  /**
   * Pulls the images of new and changed services, and forgets removed services. Call it before the
   * supervisor gets the new settings.
   * @param changed the names of the new and changed services
   */
  pullChangedImages(next: readonly ServiceSpec[], changed: readonly string[]): void {
    for (const service of this.#pulls.keys())
      if (!next.some(({ name }) => name === service)) this.#pulls.delete(service)
    for (const template of next) if (changed.includes(template.name)) void this.#pullImage(template)
  }

  /**
   * Returns the progress of a service's rollout on this host, or undefined if the caller must derive
   * the progress from the replicas with `buildRolloutReport`.
   */
  reportRollout({ name: service, scale }: ServiceSpec): RolloutReport | undefined {
    const { supervisor, scheduler } = this.#deps
    const { isRunning, problem } = this.#pulls.get(service) ?? {}
    const report = (rolloutState: RolloutReport['state'], why: Rollout): RolloutReport => {
      return { service, state: rolloutState, sentence: toSentence(why), why, output: [] }
    }
    if (problem !== undefined) return report('failed', { code: 'rollout-pull-failed', problem })
    if (isRunning === true) return report('running', { code: 'rollout-pulling' })
    const localReplicas = scheduler.localReplicasOf(service)
    const instances = supervisor
      .replicasOf(service)
      .filter(({ gracePeriod }) => gracePeriod?.aborted !== false)
    const isSettled = instances.every(status => status.state === 'ready' && !status.difference)
    if (localReplicas?.isOutdated === true && isSettled)
      return report('done', { code: 'rollout-outdated', application: getApplicationPrefix(service) })
    if (scale === undefined) return undefined
    const trial = scheduler.getDeployTestState(service)
    const placing = report('running', { code: 'rollout-placing' })
    const isShort =
      localReplicas === undefined ||
      mayStartMissingReplica(localReplicas, this.#listOtherHostsReplicas(service))
    // A deploy must not complete while a new service still has too few replicas.
    if (instances.length > 0) return trial === 'on' && isSettled && isShort ? placing : undefined
    if (trial === 'off') return report('done', { code: 'rollout-scaled-to-zero' })
    if (trial === 'on')
      return report('running', { code: 'rollout-waking', unschedulable: localReplicas?.unschedulable })
    return isShort ? placing : report('done', { code: 'rollout-no-replica' })
  }

  async #pullImage(template: ServiceSpec): Promise<void> {
    const { supervisor } = this.#deps
    const { name, image, pull_policy, scale } = template
    this.#pulls.delete(name)
    if (image === undefined || scale === undefined) return
    const pull: Pull = { isRunning: true }
    this.#pulls.set(name, pull)
    const names = () => new Set(supervisor.replicasOf(name).map(status => status.name))
    const before = names()
    const isAlwaysPulled = pull_policy === 'always'
    try {
      await supervisor.pullServiceImage(template, isAlwaysPulled)
    } catch (failure) {
      pull.problem = messageOf(failure)
      return
    }
    // Restart any replica that started during the pull, because it uses the old image.
    if (isAlwaysPulled) for (const late of names()) if (!before.has(late)) supervisor.restart(late)
    pull.isRunning = false
  }

  #listOtherHostsReplicas(service: string): LocalReplicas[] {
    const { serf } = this.#deps
    const self = serf.local()
    const alive = serf.members().filter(({ name, status }) => status === 'alive' && name !== self.name)
    return alive.flatMap(member => getLocalReplicas(member).get(service) ?? [])
  }
}

/** Returns true if the cluster has too few replicas, and this host may be the one to start the next. */
function mayStartMissingReplica(local: LocalReplicas, others: readonly LocalReplicas[]): boolean {
  const staying = [local, ...others].filter(({ isDrained, isOutdated }) => !isDrained && !isOutdated)
  const counted = staying.reduce((sum, { serving, starting }) => sum + serving + starting, 0)
  // Don't check `capacity` here. While this host is still checking whether Docker has the image, it has
  // no capacity and no unschedulable reason, but it may soon be able to start a replica.
  return counted < local.desired && local.unschedulable === undefined && !local.isDrained
}
