/** Looks for the dangers to one application's data that no backup task sees, while there is still time to act. */
import { statfsSync } from 'node:fs'
import { type Clock, shorten, sumOf } from '../../../base/tools/index.ts'
import { shortNameOf } from '../../../cluster/tags/tags.ts'
import { DATA_DIR, hasFiles } from '../../../host/volumes/index.ts'
import {
  adviceFor,
  type DataPlace,
  findWrittenFiles,
  namedPathsIn,
  readVolumes,
  servicesOn,
} from '../../applications/index.ts'
import type { Release, WrittenFiles } from '../../applications/schema.ts'
import { latestOf } from '../rules.ts'
import type { BackupAlert } from '../sentences.ts'
import type { Repository } from './repository.ts'

/** The pause between two looks at the volumes. */
const LOOK_MS = 30_000
/** The pause before the first look after a deploy, and between two looks while a service can't start. */
const URGENT_LOOK_MS = 3_000
/** A look includes a search for data outside the volumes, unless searching would then take more than this share of the time. */
const SEARCH_SHARE = 1 / 100
const PATHS_MAX = 5
/** Snapshots below this share of the disk aren't to blame if it is full. */
const LARGE_SHARE = 1 / 20

/** A watch lasts for one deploy, so its alerts end with the next one. */
export class DataWatch {
  readonly #place: DataPlace
  readonly #repository: Repository
  readonly #release: Release | undefined
  readonly #ip: string
  readonly #intervalMs: number
  readonly #clock: Clock
  #aboutVolumes: BackupAlert[] = []
  #aboutWrittenFiles: BackupAlert[] = []
  #isSearchComplete = false
  #lookAtMs: number
  #searchAtMs: number

  /** @param options.intervalMs the longest pause between two searches for data outside the volumes */
  constructor(
    place: DataPlace,
    repository: Repository,
    options: { release: Release | undefined; ip: string; intervalMs: number; clock: Clock },
  ) {
    this.#place = place
    this.#repository = repository
    this.#release = options.release
    this.#ip = options.ip
    this.#intervalMs = options.intervalMs
    this.#clock = options.clock
    this.#lookAtMs = this.#searchAtMs = options.clock.nowMs() + URGENT_LOOK_MS
  }

  alerts(): BackupAlert[] {
    return [...this.#aboutVolumes, ...this.#aboutWrittenFiles]
  }

  /** Says whether there is data outside the volumes. `none` needs a complete search that began after the last `request`. */
  dataOutside(): 'none' | 'found' | 'unknown' {
    if (this.#aboutWrittenFiles.length > 0) return 'found'
    return this.#isSearchComplete ? 'none' : 'unknown'
  }

  /** @param cannotStart true if a service can't start. A lost volume may be the cause, so the next look comes sooner */
  isDue(nowMs: number, cannotStart = false): boolean {
    return nowMs >= this.#lookAtMs - (cannotStart ? LOOK_MS - URGENT_LOOK_MS : 0)
  }

  /** Makes the next `look` due now, including its search. */
  request(): void {
    this.#lookAtMs = this.#searchAtMs = 0
    this.#isSearchComplete = false
  }

  /** @throws the system's errors */
  async look(): Promise<void> {
    const nowMs = this.#clock.nowMs()
    const searches = nowMs >= this.#searchAtMs
    this.#lookAtMs = nowMs + LOOK_MS
    if (searches) this.#searchAtMs = nowMs + LOOK_MS
    this.#aboutVolumes = [...(await this.#findLostVolumes()), ...this.#checkSnapshotSize()]
    if (!searches) return
    const release = this.#release
    const written = release?.origin ? await findWrittenFiles(this.#place, namedPathsIn(release)) : []
    this.#aboutWrittenFiles = [
      ...written.flatMap(each => this.#alertFor(each)),
      ...(await this.#findUndeclaredData()),
    ]
    const pauseMs = Math.min((this.#clock.nowMs() - nowMs) / SEARCH_SHARE, this.#intervalMs - LOOK_MS)
    // A request that arrived during the search has set the time to zero, and must not be postponed.
    if (this.#searchAtMs > 0) {
      this.#searchAtMs = Math.max(this.#searchAtMs, nowMs + pauseMs)
      this.#isSearchComplete = written.every(({ problem }) => problem === undefined)
    }
    await this.#place.volumes.snapshots.deleteExpired(this.#clock.wallMs())
  }

  /** Every process can write to `DATA_DIR`, but it is only backed up on the host of a service with `data`. */
  async #findUndeclaredData(): Promise<BackupAlert[]> {
    const { application, stateDir, volumes } = this.#place
    const generation = readVolumes(stateDir, application).volumes.find(
      ({ name, ip }) => name === DATA_DIR && ip === this.#ip,
    )?.generation
    const [service] = servicesOn({ name: DATA_DIR, generation }, this.#release)
    if (service === undefined || generation !== undefined) return []
    const { directory } = await volumes.inspect(DATA_DIR)
    const hasData = directory !== undefined && (await hasFiles(directory))
    return hasData ? [{ code: 'data-outside-volume', application, service, paths: undefined }] : []
  }

  async #findLostVolumes(): Promise<BackupAlert[]> {
    const { application, volumes } = this.#place
    const own = this.#release?.origin
      ? (this.#release.volumes ?? []).filter(({ ip }) => ip === this.#ip)
      : []
    const alerts: BackupAlert[] = []
    for (const volume of own) {
      // If Docker doesn't answer, another alert says so.
      const state = await volumes.inspect(volume.name).catch(() => undefined)
      if (!state?.isLost) continue
      alerts.push({ code: 'volume-lost', application, volume: volume.name })
      const latest = latestOf(this.#repository.catalog.snapshots, volume)
      if (latest !== undefined) await this.#repository.pin(latest.id).catch(() => undefined)
    }
    return alerts
  }

  #checkSnapshotSize(): BackupAlert[] {
    const { application, stateDir, volumes } = this.#place
    const all = this.#repository.listAll(volumes, this.#ip)
    const bytes = sumOf(
      all.filter(({ isPinned, reason }) => isPinned || reason),
      'bytes',
    )
    const { blocks, bavail, bsize } = statfsSync(stateDir)
    return bytes > Math.max(bavail, blocks * LARGE_SHARE) * bsize
      ? [{ code: 'snapshots-large', application, bytes }]
      : []
  }

  /** A search that fails raises no alert, but `muster backup` fails, and the next deploy stops and explains it. */
  #alertFor({ replica, paths }: WrittenFiles): BackupAlert[] {
    const { origin, settings } = this.#release ?? {}
    const services = origin?.services.map(({ written }) => written) ?? []
    const shown = paths.slice(0, PATHS_MAX)
    const advice = adviceFor(
      services,
      Object.keys(settings?.services ?? {}).map(shortNameOf),
      replica,
      shown,
    )
    if (shown.length === 0 || advice === undefined) return []
    const { service } = advice
    const names = shown.map(({ example }) => JSON.stringify(shorten(example, 200)))
    return [
      {
        code: 'data-outside-volume',
        application: this.#place.application,
        service,
        paths: names,
      },
    ]
  }
}
