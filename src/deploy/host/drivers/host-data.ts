/** The data of one application on this host, as `muster receive` looks at it and moves it. It deletes no data. */
import { chmodSync, chownSync, existsSync, lstatSync, mkdirSync, realpathSync, statSync } from 'node:fs'
import { basename, dirname } from 'node:path'
import { DockerClient, type InspectedContainer } from '../../../base/docker/index.ts'
import {
  BASH,
  messageOf,
  run,
  scriptCommand,
  succeeds,
  writeFileAtomic,
} from '../../../base/tools/index.ts'
import { fullNameOf } from '../../../cluster/tags/tags.ts'
import {
  anonymousVolumesOf,
  ASIDE_PREFIX,
  changeDatabaseState,
  databasePathsOf,
  findVolume,
  isAside,
  isWithin,
  listContainers,
  missingRoomFor,
  mountLayer,
  mountsOf,
  readDatabaseState,
  removeContainer,
  sizeOf,
  type WrittenPath,
} from '../../../host/supervisor/index.ts'
import {
  containersOf,
  DATA_DIR,
  databasesOf,
  dataOfContainer,
  dataOfLayer,
  type DataPlace,
  lastLayerOf,
  type NamedByService,
  PROCESSES,
  readReleaseIfAny,
  readSaved,
  readVolumes,
  serviceOfReplica,
  sourceOf,
} from '../../../replicas/applications/index.ts'
import {
  pathsOf,
  type Release,
  type ReleasedService,
  userOf,
} from '../../../replicas/applications/schema.ts'
import { serverOn } from '../../../replicas/backups/index.ts'
import type { Move, RequestFor } from '../../protocol/operations.ts'
import type { Agent } from '../../protocol/survey.ts'
import { remove } from './disk.ts'
import { keptCopyOf } from './removed-data.ts'

/** Says which written files need not be set aside. */
export interface Leaving {
  readonly named: NamedByService
  readonly moves: readonly Move[]
  readonly onLine: (line: string) => void
}

/** A volume has this folder while files are copied for it. */
const STAGING = '.muster-partial'
const SQLITE_SUFFIXES = ['', '-wal', '-shm', '-journal']

export class HostData implements DataPlace {
  readonly stateDir: string
  readonly application: string
  readonly engine: DockerClient
  readonly socket: string
  readonly #paths: ReturnType<typeof pathsOf>

  constructor(stateDir: string, application: string, dockerSocket = '/var/run/docker.sock') {
    this.stateDir = stateDir
    this.application = application
    this.engine = new DockerClient(dockerSocket)
    this.socket = dockerSocket
    this.#paths = pathsOf(stateDir, application)
  }

  /**
   * Looks at the remembered volumes, and at those of the next release. One that cannot be asked for is left out.
   * @param next maps each volume to the images of its databases
   * @param counted the volumes whose size is needed
   */
  async findVolumes(
    next: Readonly<Record<string, readonly string[]>>,
    counted: readonly string[] = [],
  ): Promise<Agent['found']> {
    const found: Agent['found'] = {}
    const remembered = readVolumes(this.stateDir, this.application).volumes.map(({ name }) => name)
    for (const name of new Set([...remembered, ...Object.keys(next)])) {
      const source = this.#sourceOf(name)
      const volume = await findVolume(this.engine, source).catch(() => undefined)
      if (volume === undefined) continue
      const kept = volume.isEmpty ? keptCopyOf(this, name) : undefined
      const { exists, isEmpty, folder } = kept ? await findVolume(this.engine, kept) : volume
      const {
        images,
        hadFiles = false,
        mustRestore,
        credentials,
      } = readDatabaseState(this.#paths.folder, source)
      const isNewImage =
        images.length > 0 && next[name]?.some(image => images.every(known => known.name !== image))
      found[name] = {
        hasFiles: !isEmpty,
        isLost: (hadFiles && isEmpty && !mustRestore) || !exists,
        lacksBytes: isNewImage && folder ? await missingRoomFor(folder, this.#paths.folder) : 0,
        credentials,
        bytes:
          folder && counted.includes(name)
            ? [await sizeOf(folder, 'bytes')].find(Number.isFinite)
            : undefined,
        postgresMajor:
          isNewImage && folder && !mustRestore && this.formerServerOn(source)
            ? await postgresMajorIn(folder)
            : undefined,
      }
    }
    return found
  }

  /** Returns the database server that has last run on a volume, also while the application is stopped. */
  formerServerOn(source: string): ReleasedService | undefined {
    const read = (id: string) =>
      readReleaseIfAny(this.stateDir, this.application, id) ?? {
        databases: [],
        settings: { services: {} },
      }
    return serverOn(
      source,
      Object.values(databasesOf(readSaved(this.stateDir, this.application), read).settings.services),
    )
  }

  /** Stops the application's containers in order, without its agent. @throws the engine's errors */
  async stopContainers(): Promise<void> {
    for (const { Id, State } of [...(await containersOf(this)).values()].flat())
      if (State.Running) await this.engine.tell('POST', `/containers/${Id}/stop`, { query: { t: 30 } })
  }

  /** Saves the table of volumes, so that it outlasts the releases from which it was read. */
  async remember(): Promise<void> {
    const table = readVolumes(this.stateDir, this.application)
    if (table.volumes.length > 0) await writeFileAtomic(this.#paths.volumes, JSON.stringify(table))
  }

  /** Copies the data of a stopped container into a folder, which is made only if there is any. */
  async copyDataOut(
    replica: string,
    container: InspectedContainer,
    named: NamedByService,
    folder: string,
  ): Promise<void> {
    const found = await dataOfContainer(this, container, named[serviceOfReplica(replica)])
    for (const path of pathsToSave(found, replica, { moves: [] }))
      await this.#copyOut(container, path, folder + dirname(path))
  }

  /** Makes the volumes of a release, and passes the operator's word on to the supervisor. */
  async prepare({ release, mayBeEmpty = [], withoutCopy = [] }: RequestFor<'store'>): Promise<void> {
    await this.remember()
    const user = userOf(this.application)
    if (mayBeEmpty.includes(DATA_DIR))
      await run(['install', '-d', '-m', '2700', '-o', user, '-g', user, this.#paths.data])
    for (const service of Object.values(release.settings.services))
      for (const { source } of mountsOf(service)) {
        const isIn = (names: readonly string[]) => names.some(name => this.#sourceOf(name) === source)
        // An engine that is down must not stop a deploy of processes. It makes the volume at the first start, too.
        if (source.startsWith('/')) await succeeds(['mkdir', '-p', source])
        else
          await this.engine
            .tell('POST', '/volumes/create', { body: { Name: source } })
            .catch(() => undefined)
        if (isIn(mayBeEmpty)) await changeDatabaseState(this.#paths.folder, source, { hadFiles: false })
        if (isIn(withoutCopy))
          await changeDatabaseState(this.#paths.folder, source, { withoutCopy: service.image })
      }
  }

  /** Copies written files into a volume. Nothing of the application may run. @throws if it fails; the files are then where they were */
  async move(move: Move, onLine: Leaving['onLine']): Promise<void> {
    // The agent removes only a container that has ended without data.
    if (move.mayBeEmpty && !(await containersOf(this)).has(move.replica)) return
    const source = this.#sourceOf(move.volume)
    const { folder } = await findVolume(this.engine, source)
    if (folder === undefined) throw new Error(`the volume ${move.volume} has no folder on this host`)
    const [staging, aside] = [`${folder}/${STAGING}`, this.#newAside('replaced')]
    await remove(staging)
    mkdirSync(staging, 0o700)
    try {
      await (move.replica === PROCESSES
        ? this.#copyFromLayer(move, staging)
        : this.#copyFromContainer(move, staging))
      await run(scriptCommand('merge-files.sh', staging, folder, aside), {
        failure: `cannot move ${move.path}:`,
      })
    } finally {
      await remove(staging)
    }
    onLine(`moved ${move.path} into the volume ${move.volume}`)
    if (existsSync(aside)) onLine(`warning: the files that it has replaced there are in ${aside}`)
  }

  /** Sets the files of a new volume aside, and deletes it. The engine refuses that while a container has it. A path of the host stays. */
  async setVolumeAside(name: string, onLine: Leaving['onLine']): Promise<void> {
    const source = this.#sourceOf(name)
    const { folder, isEmpty } = await findVolume(this.engine, source)
    if (source.startsWith('/') || folder === undefined || isEmpty) return
    const aside = this.#newAside(name)
    await run(['cp', '-aT', '--reflink=auto', folder, aside])
    await run(['sync', '-f', aside])
    await this.engine.tell('DELETE', `/volumes/${source}`)
    await remove(databasePathsOf(this.#paths.folder, source).state)
    onLine(`the new volume ${name} begins empty again. Its files are in ${aside}`)
  }

  /**
   * Sets the data of a layer aside, in which nothing runs any more. Hard links need no room. Never rejects.
   * @returns false if the layer must stay
   */
  async setLayerAside(layer: string, release: Release | undefined, leaving: Leaving): Promise<boolean> {
    if (existsSync(`${layer}/aside`)) return true
    const all = ['.', '~/.'].map(path => ({ path, example: '', kind: 'folder' }) as const)
    const found = await dataOfLayer(layer, release, leaving.named[PROCESSES]).catch(() => all)
    const paths = pathsToSave(found, PROCESSES, leaving)
    try {
      const folder = paths.length > 0 ? this.#newAside('processes') : undefined
      for (const path of paths)
        await copyOutOfLayer(
          layer,
          'files',
          path,
          { code: `${folder}/code`, home: `${folder}/home` },
          '--link',
        )
      if (folder !== undefined) await noteAside(folder, paths, leaving)
      // Another deploy may be about to use a layer that has not run yet.
      if (found.length > 0 || existsSync(`${layer}/complete`)) mkdirSync(`${layer}/aside`)
      await run(['sync', layer])
      return true
    } catch (failure) {
      leaving.onLine(`warning: written files stay in ${layer}: ${messageOf(failure)}`)
      return false
    }
  }

  /**
   * Removes the containers that will not start again, and sets their data aside.
   * @param wanted the releases that run, or may run soon
   * @param only the ids of the containers that may go. Default: all
   * @throws the engine's errors
   */
  async setContainersAside(
    wanted: readonly Release[],
    leaving: Leaving,
    only?: readonly string[],
  ): Promise<void> {
    for (const [replica, containers] of await containersOf(this)) {
      const name = fullNameOf(this.application, serviceOfReplica(replica))
      const services = wanted.flatMap(({ settings }) => settings.services[name] ?? [])
      for (const [index, container] of containers.entries()) {
        if (only?.includes(container.Id) === false) continue
        if (
          container.State.Running ||
          (index === 0 && services.some(service => isNeededBy(service, container)))
        )
          continue
        await this.#setContainerAside(
          replica,
          container,
          index === 0 ? leaving : { ...leaving, moves: [] },
        ).catch(failure =>
          leaving.onLine(
            `warning: written files stay in the stopped container ${container.Id.slice(0, 12)}: ${messageOf(failure)}`,
          ),
        )
      }
    }
  }

  async #setContainerAside(
    replica: string,
    container: InspectedContainer,
    leaving: Leaving,
  ): Promise<void> {
    // A second try could fill the disk again.
    if (isAside(container)) throw new Error('docker cp gets them, and docker rm --volumes deletes them')
    await this.engine.tell('POST', `/containers/${container.Id}/rename`, {
      query: { name: ASIDE_PREFIX + container.Name.replace('/', '') },
    })
    const found: WrittenPath[] = []
    for (const each of await dataOfContainer(
      this,
      container,
      leaving.named[serviceOfReplica(replica)],
    )) {
      const isPassedOn =
        'volume' in each && (await listContainers(this.engine, { volume: [each.volume] })).length > 1
      if (!isPassedOn) found.push(each)
    }
    const paths = pathsToSave(found, replica, leaving)
    if (paths.length > 0) {
      const folder = this.#newAside(replica)
      try {
        for (const path of paths) await this.#copyOut(container, path, folder + dirname(path))
      } catch (failure) {
        await remove(folder)
        throw failure
      }
      await noteAside(folder, paths, leaving)
    }
    await removeContainer(this.engine, container)
  }

  async #copyFromLayer({ path }: Move, staging: string): Promise<void> {
    const layer = lastLayerOf(this)
    if (layer === undefined) throw new Error(`${path} is no longer there`)
    mountLayer(layer)
    for (const suffix of SQLITE_SUFFIXES)
      await copyOutOfLayer(
        layer,
        'current/app',
        path + suffix,
        { code: staging, home: `${staging}/~` },
        '--reflink=auto',
      )
    await run(['find', staging, '-lname', `${this.#paths.data}/*`, '-delete']) // these paths are kept already
    const { uid, gid, mode } = statSync(this.#paths.data)
    await run(['chown', '-hR', `${uid}:${gid}`, staging])
    chmodSync(staging, mode)
  }

  async #copyFromContainer({ replica, path, isFile }: Move, staging: string): Promise<void> {
    const [container] = (await containersOf(this)).get(replica) ?? []
    if (container === undefined || container.State.Running)
      throw new Error(`${replica} has no stopped container`)
    if (!isFile) return await this.#copyOut(container, `${path}/.`, staging)
    const written = (await dataOfContainer(this, container)).find(each => each.path === path)
    for (const file of written && 'files' in written ? written.files : [path])
      await this.#copyOut(container, file, staging)
    const { uid, gid } = lstatSync(`${staging}/${basename(path)}`)
    chownSync(staging, uid, gid)
    chmodSync(staging, 0o755)
  }

  /** `tar` keeps the owners, which `docker cp` alone does not. */
  async #copyOut({ Id }: InspectedContainer, path: string, folder: string): Promise<void> {
    const script =
      'set -o pipefail; mkdir -p "$2" && docker --host "$0" cp "$1" - | tar -C "$2" -x --numeric-owner'
    await run([...BASH, '-c', script, `unix://${this.socket}`, `${Id}:${path}`, folder], {
      failure: `cannot copy ${path}:`,
    })
  }

  /** Returns a path that does not exist yet. Only root can reach it. */
  #newAside(name: string): string {
    mkdirSync(this.#paths.aside, { recursive: true, mode: 0o700 })
    const folder = `${this.#paths.aside}/${name}.${new Date().toISOString().replace(/[-:]|\..*/g, '')}`
    let path = folder
    for (let count = 2; existsSync(path); count++) path = `${folder}.${count}`
    return path
  }

  #sourceOf(volume: string): string {
    return sourceOf(this.stateDir, this.application, volume)
  }
}

/** Undefined unless the folder has one database. `dd` neither follows a link nor waits for a pipe. */
async function postgresMajorIn(folder: string): Promise<number | undefined> {
  const read = ['-execdir', '/bin/dd', 'if={}', 'iflag=nofollow,nonblock', 'count=1', ';']
  const tests = ['-maxdepth', '3', '-name', 'base', '-prune', '-o', '-name', 'PG_VERSION']
  const text = await run(['find', '-H', folder, ...tests, ...read]).catch(() => '')
  return /^\d\d?(\.\d)?\n$/.test(text) ? Number.parseInt(text, 10) : undefined
}

/** True if the last container of a replica can start again, or has a volume for its successor. */
function isNeededBy({ image }: ReleasedService, container: InspectedContainer): boolean {
  const hasImage = [image, container.Image].includes(container.Config.Image)
  return (
    image !== undefined && !isAside(container) && (hasImage || anonymousVolumesOf(container).length > 0)
  )
}

function pathsToSave(
  found: readonly (WrittenPath & { files?: readonly string[] })[],
  replica: string,
  { moves }: Pick<Leaving, 'moves'>,
): string[] {
  const left = found.filter(
    ({ path }) => !moves.some(move => move.replica === replica && isWithin(move.path, path)),
  )
  const paths = left.flatMap(({ path, kind, files = [path] }) => (kind === 'file' ? files : path))
  return paths.filter(
    path => !paths.some(other => other !== path && other !== '.' && isWithin(other, path)),
  )
}

/**
 * Copies a path with the folders above it, if it exists.
 * @param code the folder of the layer that stands for the code
 * @param to no earlier copy may have made these folders, because they could be links
 */
async function copyOutOfLayer(
  layer: string,
  code: string,
  path: string,
  to: { code: string; home: string },
  how: string,
): Promise<void> {
  const isHome = /^~(\/|$)/.test(path)
  const [root, own] = [
    realpathSync(`${layer}/${isHome ? 'current/home' : code}`),
    isHome ? `.${path.slice(1)}` : path,
  ]
  if (!existsSync(`${root}/${own}`)) return
  if (!isWithin(root, realpathSync(`${root}/${own}`)))
    throw new Error(`${path} leads out of the application's folder`)
  const target = isHome ? to.home : to.code
  mkdirSync(target, { recursive: true })
  await run(['cp', '-a', how, '--parents', '--', own, target], {
    cwd: root,
    failure: `cannot copy ${path}:`,
  })
}

async function noteAside(folder: string, paths: readonly string[], { onLine }: Leaving): Promise<void> {
  await run(['sync', '-f', folder])
  onLine(
    `set aside in ${folder}: ${paths.slice(0, 5).join(', ')}${paths.length > 5 ? ', and more' : ''}`,
  )
}
