/**
 * Runs an application's new databases for the duration of a build. The agent runs them under a lease,
 * as in a deploy, but the lease never advances beyond the `prepared` stage (docs/decisions/0071).
 */
import { poll } from '../../../base/tools/index.ts'
import { apiRequest } from '../../../cluster/api/index.ts'
import { toFullName } from '../../../cluster/tags/tags.ts'
import { isBindMount } from '../../../host/volumes/index.ts'
import {
  listReplicaContainers,
  type ApplicationStorage,
  LEASE_MS,
  listDeclaredPathsInRelease,
  readRelease,
  serviceOfReplica,
} from '../../../replicas/applications/index.ts'
import type { RequestFor } from '../../protocol/operations.ts'
import { inspectVolumes } from './found-volumes.ts'
import { resetUnusedVolume } from './volume-copies.ts'
import { snapshotAndRemoveContainers } from './set-aside.ts'

const STOP_TIMEOUT_MS = 120_000

export class BuildLease {
  readonly #request: RequestFor<'startDatabases'>
  readonly #data: ApplicationStorage
  readonly #socket: string
  #renewal: NodeJS.Timeout | undefined
  #emptyVolumes: readonly string[] = []
  /** The number of the last completed deploy at the time when the lease was opened. */
  #completedDeployNumber: number | undefined

  constructor(request: RequestFor<'startDatabases'>, data: ApplicationStorage, socket: string) {
    this.#request = request
    this.#data = data
    this.#socket = socket
  }

  /**
   * Takes the lease, and resolves once the agent has started the databases. The caller must call
   * `close` even if this method fails.
   */
  async open(signal: AbortSignal, onLine: (line: string) => void): Promise<void> {
    const { newVolumes, node: _, ...deploy } = this.#request
    const { lease, complete } = await this.#fetchApplicationReport()
    if (lease) onLine(`waiting for a deploy by ${lease.user} to finish`)
    await poll(async () => !(await this.#fetchApplicationReport()).lease, { pauseMs: 500, signal })
    signal.throwIfAborted()
    this.#completedDeployNumber = complete[0]?.number
    if ((await this.#fetchApplicationReport()).complete[0]?.number !== this.#completedDeployNumber)
      throw new Error('another deploy finished while this one was waiting. Run this command again')
    const found = await inspectVolumes(
      this.#data,
      Object.fromEntries(newVolumes.map(name => [name, []])),
    )
    this.#emptyVolumes = newVolumes.filter(name => found[name]?.hasFiles === false)
    const { application } = this.#data
    await apiRequest(this.#socket, 'POST /internal/offer', { ...deploy, application, isForBuild: true })
    this.#renewal = setInterval(
      () => void this.#sendLeaseStage('prepared').catch(() => undefined),
      LEASE_MS / 10,
    )
    await poll(() => this.#sendLeaseStage('prepared'), { pauseMs: 200, signal })
  }

  /**
   * Stops the databases. Any files that they wrote outside their volumes are set aside (saved in a
   * snapshot and removed), because those files would otherwise block the deploy.
   * @param hasFailed True if the build failed. The new volumes are then set aside too, so that the next
   *   deploy can use a different image or password.
   */
  async close(hasFailed: boolean, onLine: (line: string) => void): Promise<void> {
    if (this.#renewal === undefined) return
    clearInterval(this.#renewal)
    this.#renewal = undefined
    const { stateDir, application } = this.#data
    const release = readRelease(stateDir, application, this.#request.release)
    const { services } = release.settings
    const hasStopped = async () =>
      (await this.#sendLeaseStage('closed')) &&
      (await apiRequest(this.#socket, 'GET /v1/status')).services.every(
        ({ name }) => !(name in services),
      )
    if (!(await poll(hasStopped, { pauseMs: 200, timeoutMs: STOP_TIMEOUT_MS })))
      throw new Error(
        'the databases that were started for the build did not stop. Their volumes keep the data that the build wrote',
      )
    const ids = [...(await listReplicaContainers(this.#data))].flatMap(([replica, containers]) =>
      toFullName(application, serviceOfReplica(replica)) in services
        ? containers.map(({ Id }) => Id)
        : [],
    )
    const { lease, complete } = await this.#fetchApplicationReport()
    // If another deploy has started or completed in the meantime, the containers and volumes belong to
    // that deploy, so leave them alone.
    if (lease || complete[0]?.number !== this.#completedDeployNumber) return
    await snapshotAndRemoveContainers(
      this.#data,
      [],
      { named: listDeclaredPathsInRelease(release), moved: [], onLine },
      ids,
    )
    if (!hasFailed) return
    for (const volume of this.#emptyVolumes.filter(name => !isBindMount(name)))
      await resetUnusedVolume(this.#data, volume, onLine)
  }

  /**
   * Renews or closes the lease by sending its stage to the agent.
   * @returns False while the agent is still working to reach that stage.
   */
  async #sendLeaseStage(stage: 'prepared' | 'closed'): Promise<boolean> {
    const { number, release, node: job } = this.#request
    const request = { application: this.#data.application, number, release, job, stage }
    return !(await apiRequest(this.#socket, 'POST /internal/lease', request)).isWorking
  }

  async #fetchApplicationReport() {
    const { application } = this.#data
    return (await apiRequest(this.#socket, 'GET /internal/application', { application })).application
  }
}
