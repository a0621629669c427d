/** Tells `muster status`, `volumes` and `doctor` where the data of applications is. It does nothing until somebody asks. */
import type { DockerClient } from '../../../base/docker/index.ts'
import { JobQueue } from '../../../base/tools/index.ts'
import { NotFoundError } from '../../../cluster/api/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import { completeNumberIn } from '../../../cluster/tags/index.ts'
import { shortNameOf } from '../../../cluster/tags/tags.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import { sizeOf } from '../../../host/supervisor/index.ts'
import type { DataFinding, StoredVolume, VolumeList } from '../responses.ts'
import { namedPathsIn } from '../written-files.ts'
import { applicationsIn, readReleaseIfAny, readRunning, readVolumes, savedOrNothing } from './files.ts'
import { findStoredVolumes } from './stored-volumes.ts'
import { findWrittenFiles } from './written-files.ts'

interface DataReportsDeps {
  readonly stateDir: string
  readonly isFenced: (application: string) => boolean
  readonly engine: DockerClient
  readonly serf: Pick<Serf, 'local' | 'members'>
  readonly peers: Pick<Peers, 'askEach'>
}

/** A host counts sizes for this long. A volume with too many files then has none. */
const COUNT_MS = { quick: 1_000, patient: 6_000 }
const RESPONSE_MS = 2_000
const COUNTS_AT_ONCE = 4
const PATHS_MAX = 5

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
      const withSize = async (volume: StoredVolume) => {
        if (volume.folder === undefined || signal.aborted) return volume
        const bytes = await sizeOf(volume.folder, 'bytes', signal)
        return signal.aborted ? volume : { ...volume, bytes }
      }
      const volumes = (await findStoredVolumes(place, place.serf.local().ip, signal)).map(volume =>
        volume.state === 'used' && place.isFenced(application)
          ? { ...volume, state: 'unused' as const, usedBy: [] }
          : volume,
      )
      return await Promise.all(volumes.map(volume => queue.run(() => withSize(volume))))
    })
  }

  /** Asks the members that share an application with this host. */
  async findings(): Promise<(DataFinding & { node: string })[]> {
    const { stateDir, serf, peers } = this.#deps
    const applications = applicationsIn(stateDir)
    const nodes = serf
      .members()
      .filter(
        member =>
          member.status === 'alive' && applications.some(name => completeNumberIn(member, name)),
      )
      .map(({ name }) => name)
    const { responses } = await peers.askEach(nodes, 'GET /internal/own-data-findings', {})
    return nodes.flatMap(node =>
      (responses.get(node)?.findings ?? [{ code: 'written-files-unknown' } as const]).map(finding => ({
        ...finding,
        node,
      })),
    )
  }

  ownFindings(): Promise<DataFinding[]> {
    return this.#shared('findings', async () =>
      (
        await Promise.all(applicationsIn(this.#deps.stateDir).map(name => this.#findingsOf(name)))
      ).flat(),
    )
  }

  async #findingsOf(application: string): Promise<DataFinding[]> {
    const place = this.#placeOf(application)
    const running = readRunning(place.stateDir, application)
    if (running?.origin === undefined) return []
    const written = await findWrittenFiles(place, namedPathsIn(running))
    const findings = written.map(
      ({ replica, paths, problem }): DataFinding =>
        problem
          ? { code: 'written-files-unknown', application }
          : {
              code: 'written-files',
              application,
              replica,
              paths: paths.slice(0, PATHS_MAX).map(({ path }) => path.slice(0, 200)),
            },
    )
    for (const name of Object.keys(savedOrNothing(place.stateDir, application).upgraded ?? {}))
      findings.push({ code: 'database-upgraded', application, service: shortNameOf(name) })
    return findings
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
    return { ...this.#deps, application }
  }
}

function countMsOf(isQuick: boolean): number {
  return isQuick ? COUNT_MS.quick : COUNT_MS.patient
}
