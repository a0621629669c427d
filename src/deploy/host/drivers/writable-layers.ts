/**
 * Creates and deletes an application's writable layers on this host. The supervisor runs the
 * application's processes in these layers.
 */
import { randomInt } from 'node:crypto'
import {
  chownSync,
  existsSync,
  mkdirSync,
  readdirSync,
  realpathSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
} from 'node:fs'
import { basename, dirname } from 'node:path'
import {
  type Account,
  run,
  type RunOptions,
  buildScriptCommand,
  sumOf,
  findSystemProgram,
} from '../../../base/tools/index.ts'
import {
  buildSpawnCommand,
  LAYER_GIDS,
  makeServiceSpec,
  mountLayer,
} from '../../../host/supervisor/index.ts'
import {
  AppDirectory,
  buildDataDirPath,
  normalizePath,
  renameOrDelete,
} from '../../../host/volumes/index.ts'
import { gidsInUse, listLayerDirectories } from '../../../replicas/applications/index.ts'
import type { applicationPaths } from '../../../replicas/applications/schema.ts'
import { type Disk, isRecentlyModified, listEntriesNewestFirst, removeRecursively } from './disk.ts'
import type { LocalTree } from '../../protocol/drivers/tree.ts'

/**
 * Matches the name of a layer's directory, `ID.TIME`. A symlink named `ID` points to the newest layer
 * with that ID.
 */
const LAYER = /^([0-9a-f]{12})\.\d+$/
/**
 * How many unused layers are kept for each earlier release on this host. The same number of recent
 * layers from failed deploys is kept too.
 */
const KEPT_MAX = 2

/** The label of the systemd scopes in which a deploy runs commands as the application's user. */
export const DEPLOY_LABEL = 'deploy'

export class WritableLayers {
  readonly #paths: ReturnType<typeof applicationPaths>
  readonly #disk: Disk

  constructor(paths: ReturnType<typeof applicationPaths>, disk: Disk) {
    this.#paths = paths
    this.#disk = disk
  }

  /**
   * Creates an empty layer on top of the release's files in `tree`. An earlier layer with the same ID
   * stays on disk, but no new process starts in it.
   */
  async createEmptyLayer(
    id: string,
    tree: LocalTree,
    { uid, gid }: Account,
    hasMetadata: boolean,
  ): Promise<void> {
    const link = this.#paths.layer(id)
    const layer = `${link}.${Date.now()}`
    const layerGid = this.chooseFreeGid(hasMetadata)
    mkdirSync(layer, 0o700)
    try {
      chownSync(layer, 0, layerGid)
      for (const name of ['current', 'current/app', 'work']) mkdirSync(`${layer}/${name}`)
      for (const name of ['current/home', 'current/tmp', 'files']) {
        mkdirSync(`${layer}/${name}`)
        chownSync(`${layer}/${name}`, uid, gid)
      }
      symlinkSync(tree.directory, `${layer}/lower`)
      if (!tryMount(layer)) await this.#copyTreeIntoLayer(tree, layer)
      symlinkSync(basename(layer), `${layer}/link`)
      renameSync(`${layer}/link`, link)
      await run(['sync', '-f', layer])
    } catch (failure) {
      await deleteLayer(layer)
      throw failure
    }
  }

  /** Creates a layer that hides the application's data. Disposing of the result deletes the layer. */
  async createScratchLayer(
    id: string,
    tree: LocalTree,
    user: Account,
  ): Promise<AsyncDisposable & { path: string }> {
    await this.createEmptyLayer(id, tree, user, false)
    const path = realpathSync(this.#paths.layer(id))
    // `aside` tells `prune` that the layer has nothing to save, in case this process is killed.
    for (const name of ['aside', 'data']) mkdirSync(`${path}/${name}`)
    chownSync(`${path}/data`, user.uid, user.gid)
    return {
      path,
      [Symbol.asyncDispose]: async () => {
        rmSync(this.#paths.layer(id), { force: true })
        await deleteLayer(path)
      },
    }
  }

  /**
   * Turns each path of the `data` setting into a symlink that points into `DATA_DIR`.
   * @param moved the paths that will later receive the application's existing files. Unlike the other
   *   paths, they aren't initialized with files from the code.
   * @throws ProgramError
   */
  async linkData(
    id: string,
    paths: readonly string[],
    moved: readonly string[],
    { name: user }: Account,
  ): Promise<void> {
    const { directory, current, layer } = this.#paths
    const data = buildDataDirPath(directory)
    const command = [
      'env',
      '-C',
      `${current}/app`,
      ...buildScriptCommand(
        'link-data.sh',
        data,
        ...paths.map(path => `${moved.includes(normalizePath(path)) ? 'moved' : 'new'}:${path}`),
      ),
    ]
    await runInLayer(command, { layer: layer(id), user }, { failure: 'data:' })
    await run(['sync', '-f', layer(id), data])
  }

  /**
   * Records that a deploy was completed with this layer, so that the layer is retained for as long as
   * the host keeps its release.
   */
  markComplete(id: string): void {
    const layer = this.#paths.layer(id)
    if (existsSync(layer)) mkdirSync(`${layer}/complete`, { recursive: true })
  }

  /**
   * Unmounts the layers in which nothing is running, empties their /tmp, and deletes the oldest of
   * them.
   * @param active the IDs of the layers that are in use, or may be soon
   * @param kept the IDs of the layers of earlier releases
   * @param setAside saves the data that a layer contains, and returns false if the layer must not be
   *   deleted
   */
  async prune(
    active: readonly string[],
    kept: readonly string[],
    setAside: (layer: string) => Promise<boolean>,
  ): Promise<void> {
    const gids = gidsInUse()
    const counts = new Map<string, number>()
    for (const name of listEntriesNewestFirst(this.#paths.layers)) {
      const [, id] = LAYER.exec(name) ?? []
      if (id === undefined) continue
      const layer = this.#paths.layer(name)
      const link = this.#paths.layer(id)
      const isLinked = existsSync(link) && basename(realpathSync(link)) === name
      const group = kept.includes(id) && existsSync(`${layer}/complete`) ? id : ''
      if ((isLinked && active.includes(id)) || gids.has(statSync(layer).gid)) continue
      counts.set(group, (counts.get(group) ?? 0) + 1)
      const isKept = (counts.get(group) ?? 0) <= KEPT_MAX && (group !== '' || isRecentlyModified(layer))
      const isSetAside = await setAside(layer)
      if (!isSetAside || isKept) {
        // A recent layer stays mounted, because another deploy may be about to use it.
        if (group !== '') await unmount(layer)
        if (isSetAside) await emptyTmp(layer)
        continue
      }
      if (isLinked) rmSync(link)
      await deleteLayer(layer)
    }
  }

  /** Deletes the temporary files of all layers. */
  async emptyTmp(): Promise<void> {
    for (const name of listEntriesNewestFirst(this.#paths.layers))
      if (LAYER.test(name)) await emptyTmp(this.#paths.layer(name))
  }

  /**
   * Returns a group ID that isn't used by any process, or by a layer of any application.
   * @param hasMetadata selects the range to choose from (see `LAYER_GIDS`)
   */
  chooseFreeGid(hasMetadata: boolean): number {
    const used = gidsInUse()
    const applications = dirname(this.#paths.directory)
    for (const application of readdirSync(applications)) {
      const layers = `${applications}/${application}/layers`
      for (const name of listEntriesNewestFirst(layers))
        used.add(statSync(`${layers}/${name}`, { throwIfNoEntry: false })?.gid ?? 0)
    }
    const { first, firstWithoutMetadata, last } = LAYER_GIDS
    const free = Array.from({ length: last - first + 1 }, (_, index) => first + index).filter(
      gid => !used.has(gid) && gid < firstWithoutMetadata === hasMetadata,
    )
    if (free.length === 0)
      throw new Error('this host has no unused group ID for another writable layer')
    return free[randomInt(free.length)] as number
  }

  /**
   * Deletes each layer once `setAside` has saved its files. Nothing may be running in them.
   * @returns false if a layer had to be kept
   */
  async deleteAll(setAside: (layer: string) => Promise<boolean>): Promise<boolean> {
    let isDone = true
    for (const name of listEntriesNewestFirst(this.#paths.layers)) {
      const [, id] = LAYER.exec(name) ?? []
      if (id === undefined) continue
      if (await setAside(this.#paths.layer(name))) {
        rmSync(this.#paths.layer(id), { force: true })
        await deleteLayer(this.#paths.layer(name))
      } else isDone = false
    }
    return isDone
  }

  async #copyTreeIntoLayer(tree: LocalTree, layer: string): Promise<void> {
    this.#disk.assertFreeSpace(sumOf(tree.entries, 'bytes'))
    await removeRecursively(...['current/app', 'work', 'files'].map(name => `${layer}/${name}`))
    await run(['cp', '-a', '--reflink=auto', tree.directory, `${layer}/current/app`])
    symlinkSync('current/app', `${layer}/files`)
  }
}

/**
 * Runs a command in a layer. It runs as the application's user rather than as root, because that user
 * can plant symlinks in the layer. That user could also suspend the command, so it is killed after 60
 * seconds.
 */
export async function runInLayer(
  command: string[],
  { layer, user }: { layer: string; user: string },
  options: Pick<RunOptions, 'input' | 'failure'>,
): Promise<string> {
  const application = basename(dirname(dirname(layer)))
  const spec = makeServiceSpec('deploy', command, {
    application,
    user,
    cwd: '/',
    writableLayer: layer,
    host_paths: [],
  })
  const { file, args, options: spawn } = buildSpawnCommand(spec, { label: DEPLOY_LABEL })
  return await run([findSystemProgram('timeout'), '-s', 'KILL', '60', file, ...args], {
    ...options,
    env: spawn.env,
  })
}

/**
 * Returns false if the layer can't be mounted. Overlayfs needs support from both the kernel and the
 * file system, which is often missing inside a container.
 */
function tryMount(layer: string): boolean {
  try {
    mountLayer(layer)
    return true
  } catch {
    return false
  }
}

async function unmount(layer: string): Promise<void> {
  const app = statSync(`${layer}/current/app`, { throwIfNoEntry: false })
  if (app !== undefined && app.dev !== statSync(layer).dev)
    await run(['nsenter', '--target=1', '--mount', 'umount', '--lazy', `${layer}/current/app`])
}

/** Deletes a layer's temporary files. Errors are ignored, because a leftover file only wastes space. */
async function emptyTmp(layer: string): Promise<void> {
  await renameOrDelete({ deleteContents: listLayerDirectories(layer)['/tmp/'] }).catch(() => undefined)
}

async function deleteLayer(layer: string): Promise<void> {
  await unmount(layer)
  await renameOrDelete({ delete: new AppDirectory(layer) })
}
