/** Warns when the disk is nearly full, and finds out what is using the space. */
import { statfsSync, statSync } from 'node:fs'
import * as z from 'zod'
import type { DockerClient } from '../../../base/docker/index.ts'
import { type Clock, measureDiskUsage, listProcessTree, sumOf } from '../../../base/tools/index.ts'
import { getApplicationPrefix } from '../../../cluster/tags/index.ts'
import { findSystemdScopes, readScopePids } from '../../../host/supervisor/index.ts'
import type { DiskUser, ServiceAlert } from '../../../host/supervisor/sentences.ts'
import { AppDirectory, measureDirectoryUsage } from '../../../host/volumes/index.ts'
import { measureDeletedFiles } from './deleted-files.ts'
import { listApplications } from './application-files.ts'
import { applicationPaths } from '../schema.ts'

/**
 * The alert is raised when the used fraction of the disk reaches `begins`, and clears when it drops
 * below `ends`. A disk with at least `freeBytes` free never counts as low on space, because that much
 * lasts a long time.
 */
const LOW_SPACE = { begins: 0.9, ends: 0.88, freeBytes: 20 * 2 ** 30 }
/**
 * Measuring disk usage is slow, so it is only repeated after `ms`, or when the used fraction of the
 * disk has changed by more than `share`.
 */
const RECOUNT = { ms: 1_800_000, share: 0.02 }
const USERS_MAX = 3
const OTHER_DIRECTORIES = [
  '/var/log',
  '/var/cache',
  '/var/tmp',
  '/tmp',
  '/home',
  '/root',
  '/srv',
  '/opt',
]
const DOCKER_DIRECTORY = '/var/lib/docker'

const DockerDiskUsage = z.object({
  LayersSize: z.number().default(0),
  Containers: z
    .array(z.object({ Names: z.array(z.string()), SizeRw: z.number().default(0) }))
    .nullish(),
  Volumes: z.array(z.object({ Name: z.string(), UsageData: z.object({ Size: z.number() }) })).nullish(),
})

type Unit = 'bytes' | 'inodes'

interface RunningService {
  readonly spec: { readonly application?: string | undefined }
  readonly pid: number | undefined
}

export class DiskWatch {
  readonly #stateDir: string
  readonly #docker: DockerClient
  readonly #clock: Clock
  readonly #services: () => readonly RunningService[]
  /** The result of the last measurement. Undefined while the disk has enough free space. */
  #lastMeasurement: { users: DiskUser[]; unit: Unit; share: number; atMs: number } | undefined

  constructor(
    stateDir: string,
    docker: DockerClient,
    clock: Clock,
    services: () => readonly RunningService[],
  ) {
    this.#stateDir = stateDir
    this.#docker = docker
    this.#clock = clock
    this.#services = services
  }

  alerts(): ServiceAlert[] {
    const { isFull, share } = readDiskUsage(this.#stateDir)
    const { users = [], unit = 'bytes' } = this.#lastMeasurement ?? {}
    const fields = { path: this.#stateDir, users, unit, percent: Math.floor(100 * share) }
    if (isFull) return [{ code: 'disk-full', ...fields }]
    return this.#lastMeasurement && share >= LOW_SPACE.ends ? [{ code: 'disk-low', ...fields }] : []
  }

  /**
   * Measures what is using the disk if it is nearly full, unless the last measurement is still current.
   */
  async update(signal: AbortSignal): Promise<void> {
    const { share, unit, used } = readDiskUsage(this.#stateDir)
    const last = this.#lastMeasurement
    const atMs = this.#clock.nowMs()
    if (share < (last ? LOW_SPACE.ends : LOW_SPACE.begins)) this.#lastMeasurement = undefined
    else if (!last || atMs > last.atMs + RECOUNT.ms || Math.abs(share - last.share) > RECOUNT.share)
      this.#lastMeasurement = {
        users: selectLargestConsumers(await this.#measureDiskConsumers(unit, signal), used),
        unit,
        share,
        atMs,
      }
  }

  async #measureDiskConsumers(unit: Unit, signal: AbortSignal): Promise<DiskUser[]> {
    const deviceOf = (path: string) => statSync(path, { throwIfNoEntry: false })?.dev
    const isOnSameDisk = (path: string) => deviceOf(path) === deviceOf(this.#stateDir)
    const applications = listApplications(this.#stateDir)
    const others = [`${this.#stateDir}/services`, ...OTHER_DIRECTORIES]
    const users =
      unit === 'bytes' && isOnSameDisk(DOCKER_DIRECTORY)
        ? await this.#readDockerUsage(applications, signal)
        : []
    for (const name of applications) {
      const { directory } = applicationPaths(this.#stateDir, name)
      if (isOnSameDisk(directory))
        users.push({
          name,
          amount: await measureDirectoryUsage(new AppDirectory(directory), unit, signal),
        })
      users.push({
        name: `deleted files that ${name} holds open`,
        amount: await measureDeletedFiles(this.#listPids(name), this.#stateDir, unit, signal),
      })
    }
    for (const path of others)
      if (isOnSameDisk(path) && !this.#stateDir.startsWith(`${path}/`))
        users.push({ name: path, amount: await measureDiskUsage(path, unit, signal) })
    return users
  }

  /**
   * Lists the application's processes, from both its services and its systemd scopes. The scopes also
   * cover builds and daemons, but they only exist with systemd and don't include every container.
   */
  #listPids(application: string): number[] {
    const ofServices = this.#services().flatMap(({ spec, pid }) =>
      spec.application === application && pid !== undefined ? listProcessTree(pid) : [],
    )
    return [...new Set([...ofServices, ...findSystemdScopes({ application }).flatMap(readScopePids)])]
  }

  /**
   * Asks Docker how much disk space its images, containers and volumes use. If Docker doesn't respond,
   * that space is reported under "other files".
   */
  async #readDockerUsage(applications: readonly string[], signal: AbortSignal): Promise<DiskUser[]> {
    const usage = await this.#docker
      .requestJson('GET', '/system/df', DockerDiskUsage, { signal })
      .catch(() => undefined)
    const usageBy = (name: string, amount = 0) => ({
      name: applications.find(each => each === getApplicationPrefix(name)) ?? DOCKER_DIRECTORY,
      amount,
    })
    return [
      usageBy('', usage?.LayersSize),
      ...(usage?.Containers ?? []).map(({ Names: [name = ''], SizeRw }) =>
        usageBy(name.slice(1), SizeRw),
      ),
      ...(usage?.Volumes ?? []).map(({ Name, UsageData }) => usageBy(Name, UsageData.Size)),
    ]
  }
}

/**
 * Returns the usage of the disk in bytes or inodes, whichever is scarcer. As in `df`, space that is
 * reserved for root doesn't count as free.
 */
function readDiskUsage(path: string): { unit: Unit; used: number; share: number; isFull: boolean } {
  try {
    const { blocks, bfree, bavail, bsize, files, ffree } = statfsSync(path)
    const used = (blocks - bfree) * bsize
    const free = bavail * bsize
    const share = free < LOW_SPACE.freeBytes && used > 0 ? used / (used + free) : 0
    const isFull = free < 2 ** 20 && bavail < blocks / 100
    return files > 0 && 1 - ffree / files > share
      ? { unit: 'inodes', used: files - ffree, share: 1 - ffree / files, isFull: isFull || ffree === 0 }
      : { unit: 'bytes', used, share, isFull }
  } catch {
    // Whatever writes to this path will report the error.
    return { unit: 'bytes', used: 0, share: 0, isFull: false }
  }
}

function selectLargestConsumers(parts: readonly DiskUser[], used: number): DiskUser[] {
  return [...Map.groupBy(parts, ({ name }) => name)]
    .map(([name, own]) => ({ name, amount: sumOf(own, 'amount') }))
    .concat({ name: 'other files', amount: used - sumOf(parts, 'amount') })
    .filter(({ amount }) => amount > used / 100)
    .sort((a, b) => b.amount - a.amount)
    .slice(0, USERS_MAX)
}
