/** Keeps the supervisor from starting a service on a lost volume, or a second database server on the same volume. */
import {
  type DockerClient,
  ignoreMissing,
  type InspectedContainer,
  InspectedImage,
} from '../../../base/docker/index.ts'
import { JobQueue } from '../../../base/tools/index.ts'
import { type DataMount, detectDataMounts, isServerMount, writable } from '../mounts.ts'
import type { VolumeImage } from '../schema.ts'
import { hasFiles } from './files.ts'
import { listWriters, type Volumes } from './volumes.ts'

/** A service that is about to start. */
export interface VolumeUser {
  /** Its name in the application's `muster.yaml`. */
  readonly service: string
  readonly mounts: readonly DataMount[]
  /** Undefined for a service in the agent's own configuration. Its volumes have no records, as in Compose. */
  readonly volumes: Volumes | undefined
}

type Image = Pick<VolumeImage, 'name' | 'id'>

export class VolumeGuard {
  readonly #docker: DockerClient
  readonly #turns = new Map<string, JobQueue>()

  constructor(docker: DockerClient) {
    this.#docker = docker
  }

  /**
   * Calls `start` unless a volume is lost, or already has a database server. Nothing else starts on those volumes in the meantime.
   * @throws VolumeLostError, another error that says why the service must not start, or the errors of `start`
   */
  start<T>({ mounts, volumes }: VolumeUser, start: () => Promise<T>): Promise<T> {
    const sourceOf = ({ volume }: DataMount) => volumes?.sourceOf(volume) ?? volume
    const sources = [...new Set(writable(mounts).map(sourceOf))].sort()
    return this.#inTurn(sources, async () => {
      for (const { volume } of mounts) await volumes?.open(volume)
      for (const mount of mounts.filter(isServerMount)) await this.#assertNoServerOn(sourceOf(mount))
      return await start()
    })
  }

  /**
   * Returns the ID of the image that a pulled database server must run: the one that was tried on its data. A newer image
   * under the same tag waits for a deploy, which tries it on a copy.
   * @throws if the settings name an image that no deploy has tried
   */
  async chooseImage({ mounts, volumes }: VolumeUser, wanted: Image): Promise<string> {
    for (const { volume } of mounts.filter(isServerMount)) {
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
   * Records that a service runs on its volumes.
   * @param image undefined unless the service runs a pulled image
   */
  async noteRunning(
    { service, mounts, volumes }: VolumeUser,
    image: Image | undefined,
    credentials: Record<string, string>,
  ): Promise<void> {
    for (const mount of writable(mounts)) {
      const isServer = isServerMount(mount)
      const { directory } = (isServer && (await volumes?.inspect(mount.volume))) || {}
      const hasData = directory !== undefined && (await hasFiles(directory))
      await volumes?.update(mount.volume, ({ images, hadData }) => {
        const others = images.filter(each => each.service !== service && !(isServer && each.isServer))
        const all = image ? [...others, { service, ...image, isServer }] : others
        return {
          images: all.sort((a, b) => a.service.localeCompare(b.service)),
          ...(isServer && { credentials, hadData: hadData || hasData }),
        }
      })
    }
  }

  #inTurn<T>([source, ...others]: readonly string[], work: () => Promise<T>): Promise<T> {
    if (source === undefined) return work()
    const queue = this.#turns.get(source) ?? new JobQueue()
    this.#turns.set(source, queue)
    return queue.run(() => this.#inTurn(others, work))
  }

  /** The lock files of database servers don't work across containers. Docker also knows the containers of a killed agent. */
  async #assertNoServerOn(source: string): Promise<void> {
    for (const writer of await listWriters(this.#docker, source))
      if (runsServerAt(writer.Config, writer.target))
        throw new Error(
          `the container ${writer.Name.slice(1)} runs a database server on ${source}, and a second one would destroy the data. Stop that container, or use another volume`,
        )
  }
}

/** True if a container, which need not be one of Muster's, runs a database server that has its files at `target`. */
export function runsServerAt(config: InspectedContainer['Config'], target: string): boolean {
  const env = Object.fromEntries((config.Env ?? []).map(pair => pair.split('=')))
  const command = config.Cmd ?? config.Entrypoint ?? []
  const settings = { image: config.Image, command, env, volumes: [`any:${target}`] }
  return detectDataMounts(settings).some(isServerMount)
}

/** Returns undefined if Docker doesn't have the image. */
export async function readImageId(docker: DockerClient, image: string): Promise<string | undefined> {
  const path = `/images/${encodeURIComponent(image)}/json`
  return (await docker.ask('GET', path, InspectedImage).catch(ignoreMissing))?.Id
}
