/** Runs new databases during a build, as a deploy that never gets past its first stage (docs/decisions/0071). */
import { poll } from '../../../base/tools/index.ts'
import { apiRequest } from '../../../cluster/api/index.ts'
import { fullNameOf } from '../../../cluster/tags/tags.ts'
import { isBindMount } from '../../../host/volumes/index.ts'
import {
  containersOf,
  type DataPlace,
  LEASE_MS,
  namedPathsIn,
  readRelease,
  serviceOfReplica,
} from '../../../replicas/applications/index.ts'
import type { RequestFor } from '../../protocol/operations.ts'
import { findVolumes } from './found-volumes.ts'
import { startOver } from './volume-copies.ts'
import { setContainersAside } from './written-files.ts'

const STOP_MS = 120_000

export class BuildLease {
  readonly #request: RequestFor<'startDatabases'>
  readonly #data: DataPlace
  readonly #socket: string
  #renewal: NodeJS.Timeout | undefined
  #emptyVolumes: readonly string[] = []
  /** The number of the deploy that was complete at the start. */
  #complete: number | undefined

  constructor(request: RequestFor<'startDatabases'>, data: DataPlace, socket: string) {
    this.#request = request
    this.#data = data
    this.#socket = socket
  }

  /** Resolves when the agent has the databases. Call `close` also after a failure. */
  async open(signal: AbortSignal, onLine: (line: string) => void): Promise<void> {
    const { newVolumes, node: _, ...deploy } = this.#request
    const { lease, complete } = await this.#report()
    if (lease) onLine(`waiting for a deploy by ${lease.user} to finish`)
    await poll(async () => !(await this.#report()).lease, { pauseMs: 500, signal })
    signal.throwIfAborted()
    this.#complete = complete[0]?.number
    if ((await this.#report()).complete[0]?.number !== this.#complete)
      throw new Error('another deploy finished while this one was waiting. Run this command again')
    const found = await findVolumes(this.#data, Object.fromEntries(newVolumes.map(name => [name, []])))
    this.#emptyVolumes = newVolumes.filter(name => found[name]?.hasFiles === false)
    const { application } = this.#data
    await apiRequest(this.#socket, 'POST /internal/offer', { ...deploy, application, isForBuild: true })
    this.#renewal = setInterval(() => void this.#tell('prepared').catch(() => undefined), LEASE_MS / 10)
    await poll(() => this.#tell('prepared'), { pauseMs: 200, signal })
  }

  /**
   * Stops the databases. The files that they have written outside of their volumes would stop the deploy, so they are set aside.
   * @param hasFailed true also sets the new volumes aside, so that the next deploy can have another image or password
   */
  async close(hasFailed: boolean, onLine: (line: string) => void): Promise<void> {
    if (this.#renewal === undefined) return
    clearInterval(this.#renewal)
    this.#renewal = undefined
    const { stateDir, application } = this.#data
    const release = readRelease(stateDir, application, this.#request.release)
    const { services } = release.settings
    const hasStopped = async () =>
      (await this.#tell('closed')) &&
      (await apiRequest(this.#socket, 'GET /v1/status')).services.every(
        ({ name }) => !(name in services),
      )
    if (!(await poll(hasStopped, { pauseMs: 200, timeoutMs: STOP_MS })))
      throw new Error(
        'the databases that were started for the build did not stop. Their volumes keep the data that the build wrote',
      )
    const ids = [...(await containersOf(this.#data))].flatMap(([replica, containers]) =>
      fullNameOf(application, serviceOfReplica(replica)) in services
        ? containers.map(({ Id }) => Id)
        : [],
    )
    const { lease, complete } = await this.#report()
    if (lease || complete[0]?.number !== this.#complete) return // they belong to another deploy now
    await setContainersAside(this.#data, [], { named: namedPathsIn(release), moved: [], onLine }, ids)
    if (!hasFailed) return
    for (const volume of this.#emptyVolumes.filter(name => !isBindMount(name)))
      await startOver(this.#data, volume, onLine)
  }

  /** @returns false while the agent works on it */
  async #tell(stage: 'prepared' | 'closed'): Promise<boolean> {
    const { number, release, node: job } = this.#request
    const request = { application: this.#data.application, number, release, job, stage }
    return !(await apiRequest(this.#socket, 'POST /internal/lease', request)).isWorking
  }

  async #report() {
    const { application } = this.#data
    return (await apiRequest(this.#socket, 'GET /internal/application', { application })).application
  }
}
