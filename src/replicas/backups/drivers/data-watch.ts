/**
 * Checks an application's data for problems that the backup tasks can't detect, such as a lost volume
 * or data outside the volumes, so that the operator can act in time.
 */
import { statfsSync } from 'node:fs'
import { type Clock, shorten, sumOf } from '../../../base/tools/index.ts'
import { toShortName } from '../../../cluster/tags/tags.ts'
import { DATA_DIR, hasFiles } from '../../../host/volumes/index.ts'
import {
  suggestDataSettings,
  type ApplicationStorage,
  findWrittenFiles,
  listDeclaredPathsInRelease,
  readVolumes,
  listServicesUsingVolume,
} from '../../applications/index.ts'
import type { Release, WrittenFiles } from '../../applications/schema.ts'
import { findLatestBackup } from '../rules.ts'
import type { BackupAlert } from '../sentences.ts'
import type { Repository } from './repository.ts'

/** The interval between two inspections of the volumes. */
const INSPECT_INTERVAL_MS = 30_000
/**
 * The delay before the first inspection after a deploy. It is also the interval between inspections
 * while a service can't start.
 */
const URGENT_INSPECT_INTERVAL_MS = 3_000
/**
 * The largest fraction of the time to spend on searching for data outside the volumes. After a slow
 * search, the following inspections skip the search to stay within this limit.
 */
const SEARCH_SHARE = 1 / 100
const PATHS_MAX = 5
/**
 * The `snapshots-large` alert is only raised if the snapshots use more than this fraction of the disk,
 * even if the disk is full.
 */
const LARGE_SHARE = 1 / 20

/**
 * Inspects an application's volumes at regular intervals, and keeps the resulting alerts. Each deploy
 * creates a new `DataWatch`, which clears the alerts.
 */
export class DataWatch {
  readonly #storage: ApplicationStorage
  readonly #repository: Repository
  readonly #release: Release | undefined
  readonly #ip: string
  readonly #intervalMs: number
  readonly #clock: Clock
  #volumeAlerts: BackupAlert[] = []
  #writtenFileAlerts: BackupAlert[] = []
  #isSearchComplete = false
  #inspectAtMs: number
  #searchAtMs: number

  /** @param options.intervalMs the longest pause between two searches for data outside the volumes */
  constructor(
    storage: ApplicationStorage,
    repository: Repository,
    options: { release: Release | undefined; ip: string; intervalMs: number; clock: Clock },
  ) {
    this.#storage = storage
    this.#repository = repository
    this.#release = options.release
    this.#ip = options.ip
    this.#intervalMs = options.intervalMs
    this.#clock = options.clock
    this.#inspectAtMs = this.#searchAtMs = options.clock.nowMs() + URGENT_INSPECT_INTERVAL_MS
  }

  alerts(): BackupAlert[] {
    return [...this.#volumeAlerts, ...this.#writtenFileAlerts]
  }

  /**
   * Returns whether the application has data outside its volumes. The result is only `none` after a
   * complete search that began after the last call to `requestInspection`.
   */
  getUndeclaredDataState(): 'none' | 'found' | 'unknown' {
    if (this.#writtenFileAlerts.length > 0) return 'found'
    return this.#isSearchComplete ? 'none' : 'unknown'
  }

  /**
   * Returns true if it is time to call `inspect` again.
   * @param cannotStart True if a service can't start. The inspection is then due sooner, because a lost
   *   volume may be the cause.
   */
  isInspectionDue(nowMs: number, cannotStart = false): boolean {
    return (
      nowMs >= this.#inspectAtMs - (cannotStart ? INSPECT_INTERVAL_MS - URGENT_INSPECT_INTERVAL_MS : 0)
    )
  }

  /** Makes the next inspection due immediately, including the search for data outside the volumes. */
  requestInspection(): void {
    this.#inspectAtMs = this.#searchAtMs = 0
    this.#isSearchComplete = false
  }

  /**
   * Inspects the volumes and updates the alerts. If a search is due, also searches for data outside the
   * volumes and deletes expired directory snapshots.
   * @throws File system errors.
   */
  async inspect(): Promise<void> {
    const nowMs = this.#clock.nowMs()
    const isSearchDue = nowMs >= this.#searchAtMs
    this.#inspectAtMs = nowMs + INSPECT_INTERVAL_MS
    if (isSearchDue) this.#searchAtMs = nowMs + INSPECT_INTERVAL_MS
    this.#volumeAlerts = [...(await this.#findLostVolumes()), ...this.#checkSnapshotSize()]
    if (!isSearchDue) return
    const release = this.#release
    const written = release?.origin
      ? await findWrittenFiles(this.#storage, listDeclaredPathsInRelease(release))
      : []
    this.#writtenFileAlerts = [
      ...written.flatMap(each => this.#buildWrittenFileAlerts(each)),
      ...(await this.#findUndeclaredData()),
    ]
    const pauseMs = Math.min(
      (this.#clock.nowMs() - nowMs) / SEARCH_SHARE,
      this.#intervalMs - INSPECT_INTERVAL_MS,
    )
    // If `requestInspection` was called during the search, it set `#searchAtMs` to zero. Don't postpone the
    // search that it asked for.
    if (this.#searchAtMs > 0) {
      this.#searchAtMs = Math.max(this.#searchAtMs, nowMs + pauseMs)
      this.#isSearchComplete = written.every(({ problem }) => problem === undefined)
    }
    await this.#storage.volumes.snapshots.deleteExpired(this.#clock.wallMs())
  }

  /**
   * Returns an alert if `DATA_DIR` contains files that aren't backed up. Every process can write to
   * that directory, but it is only backed up on a host that runs a service with the `data` setting.
   */
  async #findUndeclaredData(): Promise<BackupAlert[]> {
    const { application, stateDir, volumes } = this.#storage
    const generation = readVolumes(stateDir, application).volumes.find(
      ({ name, ip }) => name === DATA_DIR && ip === this.#ip,
    )?.generation
    const [service] = listServicesUsingVolume({ name: DATA_DIR, generation }, this.#release)
    if (service === undefined || generation !== undefined) return []
    const { directory } = await volumes.inspect(DATA_DIR)
    const hasData = directory !== undefined && (await hasFiles(directory))
    return hasData ? [{ code: 'data-outside-volume', application, service, paths: undefined }] : []
  }

  /** Returns an alert for each lost volume on this host, and pins that volume's latest snapshot. */
  async #findLostVolumes(): Promise<BackupAlert[]> {
    const { application, volumes } = this.#storage
    const localVolumes = this.#release?.origin
      ? (this.#release.volumes ?? []).filter(({ ip }) => ip === this.#ip)
      : []
    const alerts: BackupAlert[] = []
    for (const volume of localVolumes) {
      // Ignore errors, because a separate alert reports that Docker doesn't respond.
      const state = await volumes.inspect(volume.name).catch(() => undefined)
      if (!state?.isLost) continue
      alerts.push({ code: 'volume-lost', application, volume: volume.name })
      const latest = findLatestBackup(this.#repository.catalog.snapshots, volume)
      if (latest !== undefined) await this.#repository.pin(latest.id).catch(() => undefined)
    }
    return alerts
  }

  #checkSnapshotSize(): BackupAlert[] {
    const { application, stateDir, volumes } = this.#storage
    const all = this.#repository.listAllSnapshots(volumes, this.#ip)
    const bytes = sumOf(
      all.filter(({ isPinned, reason }) => isPinned || reason),
      'bytes',
    )
    const { blocks, bavail, bsize } = statfsSync(stateDir)
    return bytes > Math.max(bavail, blocks * LARGE_SHARE) * bsize
      ? [{ code: 'snapshots-large', application, bytes }]
      : []
  }

  /**
   * Returns an alert for the files that a replica wrote outside its volumes, if there are any. A failed
   * search raises no alert. Instead, `muster backup` fails, and the next deploy stops and explains the
   * problem.
   */
  #buildWrittenFileAlerts({ replica, paths }: WrittenFiles): BackupAlert[] {
    const { origin, settings } = this.#release ?? {}
    const services = origin?.services.map(({ written }) => written) ?? []
    const shown = paths.slice(0, PATHS_MAX)
    const advice = suggestDataSettings(
      services,
      Object.keys(settings?.services ?? {}).map(toShortName),
      replica,
      shown,
    )
    if (shown.length === 0 || advice === undefined) return []
    const { service } = advice
    const names = shown.map(({ example }) => JSON.stringify(shorten(example, 200)))
    return [
      {
        code: 'data-outside-volume',
        application: this.#storage.application,
        service,
        paths: names,
      },
    ]
  }
}
