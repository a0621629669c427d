/**
 * Checks an application's data for problems that the backup tasks can't detect, such as a lost volume
 * or data outside the volumes, so that the operator can act in time.
 */
import { statfsSync } from 'node:fs'
import { type Clock, shorten, sumOf } from '../../../base/tools/index.ts'
import { toShortName } from '../../../cluster/tags/tags.ts'
import {
  suggestDataSettings,
  type ApplicationStorage,
  findWrittenFiles,
  listDeclaredPathsInRelease,
  PROCESSES,
  serviceOfReplica,
} from '../../applications/index.ts'
import type { Release, WrittenFiles } from '../../applications/schema.ts'
import { findLatestBackup, INTERVAL_MS } from '../rules.ts'
import type { BackupSettings } from '../schema.ts'
import type { BackupAlert, WrittenFilesBackup } from '../sentences.ts'
import type { Repository } from './repository.ts'
import { findUndeclaredDataDir } from './written-files.ts'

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
  readonly #settings: BackupSettings | undefined
  readonly #clock: Clock
  #volumeAlerts: BackupAlert[] = []
  #writtenFileAlerts: BackupAlert[] = []
  #isSearchComplete = false
  #inspectAtMs: number
  #searchAtMs: number

  constructor(
    storage: ApplicationStorage,
    repository: Repository,
    options: {
      release: Release | undefined
      ip: string
      settings: BackupSettings | undefined
      clock: Clock
    },
  ) {
    this.#storage = storage
    this.#repository = repository
    this.#release = options.release
    this.#ip = options.ip
    this.#settings = options.settings
    this.#clock = options.clock
    this.#inspectAtMs = this.#searchAtMs = options.clock.nowMs() + URGENT_INSPECT_INTERVAL_MS
  }

  alerts(): BackupAlert[] {
    return [...this.#volumeAlerts, ...this.#writtenFileAlerts]
  }

  /**
   * Returns whether the application has data outside its volumes that isn't backed up. Unless all such data
   * is, the result is only `none` after a complete search that began after the last call to `requestInspection`.
   */
  getUndeclaredDataState(): 'none' | 'found' | 'unknown' {
    if (this.#settings?.written?.excluded.length === 0) return 'none'
    if (this.#writtenFileAlerts.some(alert => 'backup' in alert && alert.backup === 'none'))
      return 'found'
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
      Math.min(INTERVAL_MS, this.#settings?.interval ?? Infinity) - INSPECT_INTERVAL_MS,
    )
    // If `requestInspection` was called during the search, it set `#searchAtMs` to zero. Don't postpone the
    // search that it asked for.
    if (this.#searchAtMs > 0) {
      this.#searchAtMs = Math.max(this.#searchAtMs, nowMs + pauseMs)
      this.#isSearchComplete = written.every(({ problem }) => problem === undefined)
    }
    await this.#storage.volumes.snapshots.deleteExpired(this.#clock.wallMs())
  }

  async #findUndeclaredData(): Promise<BackupAlert[]> {
    const { application } = this.#storage
    const { service } = (await findUndeclaredDataDir(this.#storage, this.#release, this.#ip)) ?? {}
    const backup = this.#classifyBackup(PROCESSES)
    return service
      ? [{ code: 'data-outside-volume', application, service, paths: undefined, backup }]
      : []
  }

  #classifyBackup(replica: string): WrittenFilesBackup {
    const { written, copyHost, offsite } = this.#settings ?? {}
    if (written === undefined || written.excluded.includes(serviceOfReplica(replica))) return 'none'
    return copyHost !== undefined || (offsite !== undefined && written.isUploaded) ? 'copied' : 'local'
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
   * search raises no alert. Instead, the next deploy stops and explains the problem.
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
        backup: this.#classifyBackup(replica),
      },
    ]
  }
}
