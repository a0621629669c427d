/**
 * Prevents the supervisor from starting a service on a lost volume (one whose directory has been
 * deleted, replaced or emptied), and from starting two database servers on the same volume.
 */
import {
  type DockerClient,
  ignoreDockerNotFound,
  type InspectedContainer,
  InspectedImage,
} from '../../../base/docker/index.ts'
import { JobQueue } from '../../../base/tools/index.ts'
import {
  type DataMount,
  detectDataMounts,
  isDatabaseServerMount,
  filterWritableMounts,
} from '../mounts.ts'
import type { VolumeImage } from '../schema.ts'
import { hasFiles } from './confined-files.ts'
import { listWritingContainers, type Volumes } from './application-volumes.ts'

/** A service that is about to start. */
export interface VolumeUser {
  /** The service's name in the application's `muster.yaml`. */
  readonly service: string
  readonly mounts: readonly DataMount[]
  /** A container's `volumes` setting. Unlike `mounts`, it includes all read-only mounts. */
  readonly lines: readonly string[]
  /**
   * Undefined for a service in the agent's configuration, because Muster keeps no records for the
   * volumes of such a service. They behave as they do in Compose.
   */
  readonly volumes: Volumes | undefined
}

type Image = Pick<VolumeImage, 'name' | 'id'>

export class VolumeGuard {
  readonly #docker: DockerClient
  readonly #queuesBySource = new Map<string, JobQueue>()

  constructor(docker: DockerClient) {
    this.#docker = docker
  }

  /**
   * Calls `start`, unless one of the service's volumes is lost, a database server is already running on
   * it, or a bind mount contains a planted symlink. No other service can start on the same volumes until
   * `start` has finished.
   * @throws VolumeLostError, another error that explains why the service must not start, or whatever
   *   `start` throws
   */
  startServiceIfSafe<T>({ mounts, lines, volumes }: VolumeUser, start: () => Promise<T>): Promise<T> {
    const sourceOf = ({ volume }: DataMount) => volumes?.resolveMountSource(volume) ?? volume
    const sources = [...new Set(filterWritableMounts(mounts).map(sourceOf))].sort()
    return this.#withVolumeLocks(sources, async () => {
      await volumes?.admitBindMounts(lines)
      for (const { volume } of mounts) await volumes?.open(volume)
      for (const mount of mounts.filter(isDatabaseServerMount))
        await this.#assertNoDatabaseServerUses(sourceOf(mount))
      return await start()
    })
  }

  /**
   * Returns the ID of the image that a database server must run, which is the image that has been
   * tested with its data. A newer image with the same tag isn't used until a deploy has tested it on a
   * copy of the data.
   * @throws if the settings name an image that no deploy has tested
   */
  async chooseImage({ mounts, volumes }: VolumeUser, wanted: Image): Promise<string> {
    for (const { volume } of mounts.filter(isDatabaseServerMount)) {
      const { record, directory } = (await volumes?.inspect(volume)) ?? {}
      const tried = record?.images.find(({ isServer }) => isServer)
      if (tried === undefined || tried.id === wanted.id || (directory && !(await hasFiles(directory))))
        continue
      if (tried.name === wanted.name && (await readImageId(this.#docker, tried.id))) return tried.id
      throw new Error(
        `${wanted.name} is not the image that wrote the data in the volume ${volume}. Run muster deploy to see how to test the new image on a copy of the data first`,
      )
    }
    return wanted.id
  }

  /**
   * Updates the records of a service's writable volumes with the image that the service runs and, for a
   * database server, its credentials.
   * @param image undefined unless the service runs a pulled image
   */
  async recordRunningService(
    { service, mounts, volumes }: VolumeUser,
    image: Image | undefined,
    credentials: Record<string, string>,
  ): Promise<void> {
    for (const mount of filterWritableMounts(mounts)) {
      const isServer = isDatabaseServerMount(mount)
      const { directory } = (isServer && (await volumes?.inspect(mount.volume))) || {}
      const hasData = directory !== undefined && (await hasFiles(directory))
      await volumes?.updateRecord(mount.volume, ({ images, hadData }) => {
        const others = images.filter(each => each.service !== service && !(isServer && each.isServer))
        const all = image ? [...others, { service, ...image, isServer }] : others
        return {
          images: all.sort((a, b) => a.service.localeCompare(b.service)),
          ...(isServer && { credentials, hadData: hadData || hasData }),
        }
      })
    }
  }

  #withVolumeLocks<T>([source, ...others]: readonly string[], work: () => Promise<T>): Promise<T> {
    if (source === undefined) return work()
    const queue = this.#queuesBySource.get(source) ?? new JobQueue()
    this.#queuesBySource.set(source, queue)
    return queue.run(() => this.#withVolumeLocks(others, work))
  }

  /**
   * Throws if a container already runs a database server on `source`. The server's own lock files can't
   * prevent a second server, because they don't work across containers. Asking Docker also finds
   * containers that a killed agent left behind.
   */
  async #assertNoDatabaseServerUses(source: string): Promise<void> {
    for (const writer of await listWritingContainers(this.#docker, source))
      if (runsDatabaseServerAt(writer.Config, writer.target))
        throw new Error(
          `the container ${writer.Name.slice(1)} runs a database server on ${source}, and a second one would destroy the data. Stop that container, or use another volume`,
        )
  }
}

/**
 * Returns true if a container runs a database server that stores its files at `target`. The container
 * doesn't have to be managed by Muster.
 */
export function runsDatabaseServerAt(config: InspectedContainer['Config'], target: string): boolean {
  const env = Object.fromEntries((config.Env ?? []).map(pair => pair.split('=')))
  const command = config.Cmd ?? config.Entrypoint ?? []
  const settings = { image: config.Image, command, env, volumes: [`any:${target}`] }
  return detectDataMounts(settings).some(isDatabaseServerMount)
}

/** Returns the ID of an image, or undefined if Docker doesn't have the image. */
export async function readImageId(docker: DockerClient, image: string): Promise<string | undefined> {
  const path = `/images/${encodeURIComponent(image)}/json`
  return (await docker.requestJson('GET', path, InspectedImage).catch(ignoreDockerNotFound))?.Id
}
