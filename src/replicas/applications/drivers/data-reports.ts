/**
 * Reports where the data of applications is stored, for `muster status` and `muster volumes`. All the
 * work is done on request, and nothing runs in the background.
 */
import { JobQueue } from '../../../base/tools/index.ts'
import { NotFoundError } from '../../../cluster/api/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import { getCompletedDeployNumber } from '../../../cluster/tags/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import { measureDirectoryUsage } from '../../../host/volumes/index.ts'
import type { StoredVolume, VolumeList } from '../responses.ts'
import { createApplicationStorage } from './application-storage.ts'
import {
  findReadProblem,
  listApplications,
  readReleaseIfAny,
  readRunningRelease,
  readVolumes,
  readSavedApplicationOrEmpty,
} from './application-files.ts'
import { findStoredVolumes } from './stored-volumes.ts'

interface DataReportsDeps {
  readonly stateDir: string
  readonly isFenced: (application: string) => boolean
  readonly dockerSocket: string
  readonly serf: Pick<Serf, 'local' | 'members'>
  readonly peers: Pick<Peers, 'askEach'>
}

/**
 * How long a host may spend measuring the size of its volumes. A volume that has too many files to
 * measure in this time is reported without a size.
 */
const MEASURE_TIMEOUT_MS = { quick: 1_000, patient: 6_000 }
const RESPONSE_MS = 2_000
const MEASURE_CONCURRENCY = 4

export class DataReports {
  readonly #deps: DataReportsDeps
  readonly #searches = new Map<string, Promise<unknown>>()

  constructor(deps: DataReportsDeps) {
    this.#deps = deps
  }

  /**
   * Lists an application's volumes by querying all of its hosts. For a host that doesn't respond, the
   * entries come from the volume table that is saved on this host.
   * @throws NotFoundError if the application was never deployed on this host
   */
  async fetchClusterVolumes(application: string, isQuick = false): Promise<VolumeList> {
    const { stateDir, serf, peers } = this.#requireStorage(application)
    const table = readVolumes(stateDir, application)
    const placed = readSavedApplicationOrEmpty(stateDir, application)
      .complete.flatMap(({ release }) =>
        Object.entries(readReleaseIfAny(stateDir, application, release)?.hosts ?? {}),
      )
      .map(([host, ip]) => ({ host, ip }))
    const labelOf = (ip?: string) =>
      ip && [...placed, ...table.volumes].find(each => each.ip === ip)?.host
    const members = serf
      .members()
      .filter(member => member.status !== 'left')
      .filter(
        member =>
          member.name === serf.local().name ||
          labelOf(member.ip) ||
          getCompletedDeployNumber(member, application),
      )
      .map(({ name, ip, status }) => ({ name, ip, status, host: labelOf(ip) ?? name }))
    const { responses } = await peers.askEach(
      members.flatMap(({ name, status }) => (status === 'alive' ? name : [])),
      'GET /internal/own-volumes',
      { application, isQuick },
      { timeoutMs: chooseMeasureTimeoutMs(isQuick) + RESPONSE_MS },
    )
    const reportedVolumes = members.flatMap(
      ({ name, host }) => responses.get(name)?.volumes.map(volume => ({ ...volume, host })) ?? [],
    )
    const withoutUsers = findReadProblem(stateDir, application) === undefined ? 'unused' : 'unknown'
    const isRunning = readRunningRelease(stateDir, application)?.origin !== undefined
    const remembered = table.volumes
      .filter(({ ip }) => !members.some(member => member.ip === ip && responses.has(member.name)))
      .map(({ name, host, ip, generation, deploy, users }) => {
        const usedBy = isRunning && deploy === table.deploy ? users.map(({ service }) => service) : []
        return {
          name,
          host: labelOf(ip) ?? host,
          generation,
          usedBy,
          state: usedBy.length > 0 ? 'used' : withoutUsers,
        } as const
      })
    const silent = [...members.filter(({ name }) => !responses.has(name)), ...remembered]
    return {
      volumes: [...reportedVolumes, ...remembered].sort((a, b) => a.host.localeCompare(b.host)),
      silentHosts: [...new Set(silent.map(({ host }) => host))],
    }
  }

  /**
   * Lists the application's volumes on this host, with their sizes.
   * @throws NotFoundError if the application was never deployed on this host
   */
  listLocalVolumes(application: string, isQuick = false): Promise<StoredVolume[]> {
    const storage = this.#requireStorage(application)
    return this.#startOrJoinSearch(`${application} ${isQuick}`, async () => {
      const signal = AbortSignal.timeout(chooseMeasureTimeoutMs(isQuick))
      const queue = new JobQueue(MEASURE_CONCURRENCY)
      const stored = await findStoredVolumes(storage, storage.serf.local().ip, signal)
      const describe = async ({
        directory,
        ...volume
      }: (typeof stored)[number]): Promise<StoredVolume> => {
        const bytes =
          directory && !signal.aborted
            ? await measureDirectoryUsage(directory, 'bytes', signal)
            : Infinity
        const isStopped = volume.state === 'used' && storage.isFenced(application)
        return {
          ...volume,
          ...(isStopped && { state: 'unused', usedBy: [] }),
          ...(Number.isFinite(bytes) && { bytes }),
        }
      }
      return await Promise.all(stored.map(volume => queue.run(() => describe(volume))))
    })
  }

  /**
   * Runs `search`, or joins the search that is already running for `key`, so that a member can't start
   * many searches at once.
   */
  #startOrJoinSearch<T>(key: string, search: () => Promise<T>): Promise<T> {
    if (!this.#searches.has(key))
      this.#searches.set(
        key,
        search().finally(() => this.#searches.delete(key)),
      )
    return this.#searches.get(key) as Promise<T>
  }

  #requireStorage(application: string) {
    if (!listApplications(this.#deps.stateDir).includes(application))
      throw new NotFoundError('that application was never deployed here')
    return {
      ...this.#deps,
      ...createApplicationStorage(this.#deps.stateDir, application, this.#deps.dockerSocket),
    }
  }
}

function chooseMeasureTimeoutMs(isQuick: boolean): number {
  return isQuick ? MEASURE_TIMEOUT_MS.quick : MEASURE_TIMEOUT_MS.patient
}
