/** Tells `muster status` and `muster volumes` where the data of applications is. It does nothing until somebody asks. */
import { JobQueue } from '../../../base/tools/index.ts'
import { NotFoundError } from '../../../cluster/api/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import { completeNumberIn } from '../../../cluster/tags/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import { measure } from '../../../host/volumes/index.ts'
import type { StoredVolume, VolumeList } from '../responses.ts'
import { dataPlaceOf } from './data-place.ts'
import { applicationsIn, readReleaseIfAny, readRunning, readVolumes, savedOrNothing } from './files.ts'
import { findStoredVolumes } from './stored-volumes.ts'

interface DataReportsDeps {
  readonly stateDir: string
  readonly isFenced: (application: string) => boolean
  readonly dockerSocket: string
  readonly serf: Pick<Serf, 'local' | 'members'>
  readonly peers: Pick<Peers, 'askEach'>
}

/** A host counts sizes for this long. A volume with too many files then has none. */
const COUNT_MS = { quick: 1_000, patient: 6_000 }
const RESPONSE_MS = 2_000
const COUNTS_AT_ONCE = 4

export class DataReports {
  readonly #deps: DataReportsDeps
  readonly #searches = new Map<string, Promise<unknown>>()

  constructor(deps: DataReportsDeps) {
    this.#deps = deps
  }

  /** Asks the application's hosts. For a silent one, the table answers. @throws NotFoundError */
  async volumes(application: string, isQuick = false): Promise<VolumeList> {
    const { stateDir, serf, peers } = this.#placeOf(application)
    const table = readVolumes(stateDir, application)
    const placed = savedOrNothing(stateDir, application)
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
          completeNumberIn(member, application),
      )
      .map(({ name, ip, status }) => ({ name, ip, status, host: labelOf(ip) ?? name }))
    const { responses } = await peers.askEach(
      members.flatMap(({ name, status }) => (status === 'alive' ? name : [])),
      'GET /internal/own-volumes',
      { application, isQuick },
      { timeoutMs: countMsOf(isQuick) + RESPONSE_MS },
    )
    const found = members.flatMap(
      ({ name, host }) => responses.get(name)?.volumes.map(volume => ({ ...volume, host })) ?? [],
    )
    const runs = readRunning(stateDir, application)?.origin !== undefined
    const remembered = table.volumes
      .filter(({ ip }) => !members.some(member => member.ip === ip && responses.has(member.name)))
      .map(({ name, host, ip, generation, deploy, users }) => {
        const usedBy = runs && deploy === table.deploy ? users.map(({ service }) => service) : []
        return {
          name,
          host: labelOf(ip) ?? host,
          generation,
          usedBy,
          state: usedBy.length > 0 ? 'used' : 'unused',
        } as const
      })
    const silent = [...members.filter(({ name }) => !responses.has(name)), ...remembered]
    return {
      volumes: [...found, ...remembered].sort((a, b) => a.host.localeCompare(b.host)),
      silentHosts: [...new Set(silent.map(({ host }) => host))],
    }
  }

  /** @throws NotFoundError */
  ownVolumes(application: string, isQuick = false): Promise<StoredVolume[]> {
    const place = this.#placeOf(application)
    return this.#shared(`${application} ${isQuick}`, async () => {
      const [signal, queue] = [AbortSignal.timeout(countMsOf(isQuick)), new JobQueue(COUNTS_AT_ONCE)]
      const stored = await findStoredVolumes(place, place.serf.local().ip, signal)
      const describe = async ({
        directory,
        ...volume
      }: (typeof stored)[number]): Promise<StoredVolume> => {
        const bytes =
          directory && !signal.aborted ? await measure(directory, 'bytes', signal) : Infinity
        const isStopped = volume.state === 'used' && place.isFenced(application)
        return {
          ...volume,
          ...(isStopped && { state: 'unused', usedBy: [] }),
          ...(Number.isFinite(bytes) && { bytes }),
        }
      }
      return await Promise.all(stored.map(volume => queue.run(() => describe(volume))))
    })
  }

  /** Requests share a search that runs, so that no member can start many. */
  #shared<T>(key: string, search: () => Promise<T>): Promise<T> {
    if (!this.#searches.has(key))
      this.#searches.set(
        key,
        search().finally(() => this.#searches.delete(key)),
      )
    return this.#searches.get(key) as Promise<T>
  }

  #placeOf(application: string) {
    if (!applicationsIn(this.#deps.stateDir).includes(application))
      throw new NotFoundError('that application was never deployed here')
    return { ...this.#deps, ...dataPlaceOf(this.#deps.stateDir, application, this.#deps.dockerSocket) }
  }
}

function countMsOf(isQuick: boolean): number {
  return isQuick ? COUNT_MS.quick : COUNT_MS.patient
}
