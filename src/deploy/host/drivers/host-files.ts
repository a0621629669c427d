/**
 * Manages one application's system users and files on this host, on behalf of `muster receive`. This
 * code runs as root.
 */
import { chmodSync, existsSync, mkdirSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { basename, dirname } from 'node:path'
import {
  assetsFolderOf,
  type AssetsPlan,
  imageNameOf,
  runtimeOf,
  RUNTIMES_FOLDER,
} from '../../../application/index.ts'
import {
  type Account,
  findAccount,
  JobQueue,
  messageOf,
  run,
  type RunOptions,
  succeeds,
  sumOf,
  writeFileAtomic,
} from '../../../base/tools/index.ts'
import type { ApplicationReport } from '../../../cluster/api/index.ts'
import {
  findScopes,
  isSliceFull,
  killScopes,
  LAYER_GIDS,
  sessionsFolderOf,
  setFrozen,
} from '../../../host/supervisor/index.ts'
import { AppDirectory, DATA_DIR, renameOrDelete, writable } from '../../../host/volumes/index.ts'
import {
  containersOf,
  type DataPlace,
  dataPlaceOf,
  lastLayerOf,
  namedPathsIn,
  readReleaseIfAny,
  readRunning,
  readSaved,
  readVolumes,
} from '../../../replicas/applications/index.ts'
import { buildUserOf, pathsOf, type Release, userOf } from '../../../replicas/applications/schema.ts'
import { releasesOfRuns } from '../../../replicas/cron/index.ts'
import type { RequestFor } from '../../protocol/operations.ts'
import { addToLayer, addToServed, copyOutOfImage } from './assets.ts'
import { BUILD_LABEL, killAll, lockBuild, runBuild } from './build.ts'
import { Disk, isRecent, newestFirst, remove } from './disk.ts'
import {
  copyTree,
  entriesIn,
  listFolder,
  LocalTree,
  type TreeReceiver,
} from '../../protocol/drivers/tree.ts'
import { Transfers } from './transfers.ts'
import { partOf, TreeStore } from './tree-store.ts'
import { startOver } from './volume-copies.ts'
import { DEPLOY_LABEL, WritableLayers } from './writable-layers.ts'
import { type Leaving, setContainersAside, setLayerAside } from './written-files.ts'

type Work = Pick<RunOptions, 'onLine'> & { readonly signal: AbortSignal }

const ROOT = { uid: 0, gid: 0 }
/**
 * How many recent releases to keep even though no deploy refers to them, because another deploy may
 * have stored a release but not offered it yet.
 */
const UNNAMED_MAX = 3
/**
 * The range of user and group IDs for applications. The usual system range isn't safe, because the
 * PostgreSQL and Redis images run as user 999, and an application with that ID could send signals to
 * them.
 */
const IDS = { MIN: 60_001, MAX: LAYER_GIDS.first - 1 }
/**
 * How often to freeze the application again, because the agent replaces frozen instances and the
 * replacements must be frozen too.
 */
const FREEZE_MS = 100

export class HostFiles {
  readonly paths: ReturnType<typeof pathsOf>
  readonly trees: TreeStore
  readonly data: DataPlace
  readonly transfers: Transfers
  readonly #stateDir: string
  readonly #application: string
  readonly #disk: Disk
  readonly #layers: WritableLayers
  readonly #receivers = new Map<string, TreeReceiver>()
  readonly #loads = new JobQueue()
  #account: Account | undefined
  #mustPrune = false
  #isPrepared = false
  #freezing: NodeJS.Timeout | undefined

  constructor(stateDir: string, application: string, dockerSocket?: string) {
    this.data = dataPlaceOf(stateDir, application, dockerSocket)
    this.transfers = new Transfers(this.data, ({ release, movedFiles: moved }, onLine) =>
      this.setAside({ named: namedPathsIn(this.#read(release)), moved, onLine }),
    )
    this.paths = pathsOf(stateDir, application)
    this.#stateDir = stateDir
    this.#application = application
    this.#disk = new Disk(dirname(this.paths.folder))
    this.trees = new TreeStore(this.paths, this.#disk)
    this.#layers = new WritableLayers(this.paths, this.#disk)
  }

  /**
   * Creates the application's user and directories, which only root and that user can access. If the
   * disk is full, frees the ballast to make room.
   */
  async prepare(salt: string | undefined, isClean = false): Promise<void> {
    const { folder, current, releases, trees, layers } = this.paths
    this.#mustPrune = true
    this.#isPrepared = true
    if (isClean && (this.#disk.isFull || isSliceFull(this.#application))) await this.#freeze()
    this.#disk.freeBallast()
    this.#account ??= await this.#addUser(userOf(this.#application))
    if (!existsSync(layers)) {
      const user = this.#account.name
      await run(['install', '-d', '-m', '711', dirname(folder)])
      chmodSync(this.#stateDir, statSync(this.#stateDir).mode | 0o011)
      await run(['install', '-d', '-m', '750', '-g', user, folder, current])
      await run(['install', '-d', '-m', '700', releases, trees, layers])
    }
    // Always create `DATA_DIR`, because every process and build uses it. If it was lost, the loss is
    // still detected, because the new directory doesn't match the volume's record.
    this.data.volumes.createDataDir()
    await this.trees.removeUnfinished()
    if (salt !== undefined) await writeFileAtomic(this.paths.salt, salt)
  }

  /**
   * Returns the receiver that writes a file tree to this host. The `app` tree is owned by the
   * application's user, because otherwise that user couldn't write to its layer.
   * @param isNew True to discard an earlier attempt to receive the tree.
   */
  receiverOf(tree: string, isNew = false): TreeReceiver {
    const known = isNew ? undefined : this.#receivers.get(tree)
    const receiver = known ?? this.trees.receive(tree, partOf(tree) === 'app' ? this.#user() : ROOT)
    this.#receivers.set(tree, receiver)
    return receiver
  }

  /**
   * Builds a file tree from the code, unless another deploy has already built it.
   * @param request.prefix The name of the resulting tree, without its digest.
   * @returns The full name of the resulting tree.
   */
  async build({ code, commands, prefix, only }: RequestFor<'build'>, work: Work): Promise<string> {
    const layer = this.paths.layer('build')
    using _lock = await lockBuild(layer, work.signal)
    const done = this.trees.names().find(name => name.startsWith(`${prefix}.`))
    if (done !== undefined) return done
    const user = await this.#addUser(buildUserOf(this.#application), '--groups', this.#user().name)
    const keep = async (folder: string, all: LocalTree['entries'] = listFolder(folder)) => {
      const result = new LocalTree(
        folder,
        only ? entriesIn(all, only, `${this.paths.current}/app`) : all,
        0,
      )
      const name = `${prefix}.${result.digest}`
      await copyTree(result, this.receiverOf(name, true))
      return name
    }
    if (commands.length === 0)
      return await keep(this.trees.open(code).folder, this.trees.open(code).entries)
    try {
      const gid = this.#layers.freeGid(commands.some(({ cloudMetadata }) => cloudMetadata))
      const options = { ...work, application: this.#application, layer, gid, user, disk: this.#disk }
      return await runBuild(this.trees.open(code), commands, options, keep)
    } catch (failure) {
      if (!this.#namedTrees().includes(code)) await this.trees.delete(code)
      throw failure
    }
  }

  /**
   * Creates the volumes that a release needs. A volume that was lost isn't recreated, unless the
   * operator has accepted the loss.
   */
  async createVolumes(
    { release, acceptsLoss = [], leftovers = [] }: RequestFor<'store'>,
    onLine: Leaving['onLine'],
  ): Promise<void> {
    await this.#rememberVolumes()
    const { volumes } = this.data
    const known = readVolumes(this.#stateDir, this.#application).volumes.map(({ name }) => name)
    for (const name of leftovers.filter(each => !known.includes(each))) {
      await startOver(this.data, name, onLine)
      await volumes.create(name, true)
    }
    const mounts = Object.values(release.settings.services).flatMap(service => writable(service.mounts))
    const names = new Set(mounts.map(({ volume }) => volume))
    for (const name of names)
      await volumes.create(name, acceptsLoss.includes(name)).catch(failure => {
        // Ignore failures for Docker volumes, so that processes can still be deployed while Docker is
        // down. The volume is then created when its service first starts.
        if (name === DATA_DIR) throw failure
      })
  }

  /**
   * Prepares a release to be started. It loads the release's images, writes its secrets, creates an
   * empty writable layer, and adds the previous release's assets. The new assets are also added to the
   * running release.
   */
  async activate(
    {
      release,
      assets,
      movedPaths = [],
    }: Pick<RequestFor<'store'>, 'release' | 'assets' | 'movedPaths'>,
    report: Pick<ApplicationReport, 'complete' | 'lease'>,
    work: Work,
  ) {
    const { trees = [], writableLayer, dataPaths } = release
    const [running, tried] = [report.complete[0], report.lease].map(
      deploy => deploy && this.#read(deploy.release),
    )
    for (const tree of trees) await this.#load(tree, work) // `docker image prune` may have removed the image
    await this.#writeSecrets(release)
    const isInUse = [running, tried].some(other => other?.writableLayer === writableLayer)
    if (writableLayer !== undefined && !isInUse) {
      const hasMetadata = Object.values(release.settings.services).some(
        each => each.writable_layer && each.cloud_metadata,
      )
      await this.#layers.renew(
        writableLayer,
        this.trees.open(appOf(release)),
        this.#user(),
        hasMetadata,
      )
      if (dataPaths?.length)
        await this.#layers.linkData(writableLayer, dataPaths, movedPaths, this.#user())
    }
    for (const plan of assets) await this.#shareAssets(plan, release, running, work)
    if (running?.writableLayer !== undefined) this.#layers.keep(running.writableLayer)
  }

  /** Returns true if a release's file, trees and writable layer all still exist on this host. */
  isReady(id: string): boolean {
    const release = this.#read(id)
    if (release === undefined) return false
    const { trees = [], writableLayer } = release
    const layers = writableLayer === undefined ? [] : [this.paths.layer(writableLayer)]
    return [...trees.map(this.paths.tree), ...layers].every(path => existsSync(path))
  }

  /** Kills any remaining processes of the application. Its services must already be stopped. */
  async killProcesses(): Promise<void> {
    await killAll(this.#application, this.#user())
    this.#thaw()
  }

  /**
   * Sets aside all files that the application wrote outside its volumes, and removes its containers.
   * The application must be completely stopped.
   */
  async setAside(leaving: Leaving): Promise<void> {
    const layer = lastLayerOf(this.data)
    if (layer !== undefined) await this.#setLayerAside(layer, leaving)
    if (this.#hasContainers()) await setContainersAside(this.data, [], leaving)
  }

  /** Deletes the application's PHP sessions, which otherwise persist from one release to the next. */
  async deleteSessions(): Promise<void> {
    const sessions = sessionsFolderOf(this.#application)
    if (sessions !== undefined) await renameOrDelete({ deleteContents: new AppDirectory(sessions) })
  }

  /**
   * Sets or removes the fence, a file that stops the agent from running the services of the last
   * completed deploy.
   */
  async setFence(isFenced: boolean): Promise<void> {
    if (!isFenced) return await remove(this.paths.fence)
    this.#disk.freeBallast()
    await writeFileAtomic(this.paths.fence, String(this.#saved().complete[0]?.number))
  }

  /**
   * Stops all of the application's containers and processes directly, without involving the agent, so
   * that nothing can write to its volumes.
   */
  async stopWriters(): Promise<void> {
    const containers = this.#hasContainers() ? [...(await containersOf(this.data)).values()].flat() : []
    for (const { Id, State } of containers)
      if (State.Running)
        await this.data.volumes.docker.tell('POST', `/containers/${Id}/stop`, { query: { t: 30 } })
    await killAll(this.#application, this.#user())
  }

  /** Deletes the build caches. */
  async forgetBuilds({ signal }: Work): Promise<void> {
    using _lock = await lockBuild(this.paths.layer('build'), signal)
    await renameOrDelete({ delete: new AppDirectory(this.paths.layer('build')) })
  }

  /**
   * Cleans up at the end of the session, including anything left by a deploy that failed or lost its
   * connection to the user's machine.
   */
  async close(): Promise<void> {
    this.#thaw()
    await this.transfers.close()
    await this.trees.removeUnfinished()
    if (this.#mustPrune) await this.prune()
    if (this.#isPrepared) await this.#disk.fillBallast()
  }

  /**
   * Deletes the releases, layers, trees and images that the agent no longer refers to. Any files that
   * the application wrote in them are set aside first.
   */
  async prune(onLine: Leaving['onLine'] = () => {}): Promise<void> {
    this.#mustPrune = false
    const { complete, offers, ids } = this.#saved()
    // Prune nothing if the active release's file is unreadable, because it is then unknown which trees
    // and layer are in use.
    if (complete[0] !== undefined && this.#read(complete[0].release) === undefined) return
    await this.#rememberVolumes()
    const running = readRunning(this.#stateDir, this.#application)
    const leaving = { named: namedPathsIn(running), moved: [], onLine }
    // Keep the most recent layer even if the application is stopped, because the next deploy must still
    // find the files that were written to it.
    const last = lastLayerOf(this.data)
    const setAside = async (layer: string) =>
      basename(layer) !== basename(last ?? '') && (await this.#setLayerAside(layer, leaving))
    if (running?.origin && this.#hasContainers()) {
      const wanted = [running, ...offers.flatMap(({ release }) => this.#read(release) ?? [])]
      await setContainersAside(this.data, wanted, leaving).catch(failure =>
        onLine(`warning: could not clean up the old containers: ${messageOf(failure)}`),
      )
    }
    const { releases } = this.paths
    const unnamed = newestFirst(releases).filter(file => !ids.includes(file.replace('.json', '')))
    for (const [index, file] of unnamed.entries())
      if (index >= UNNAMED_MAX || !isRecent(`${releases}/${file}`)) await remove(`${releases}/${file}`)
    const layersOf = (deploys: typeof complete) =>
      deploys.flatMap(({ release }) => this.#read(release)?.writableLayer ?? [])
    await this.#layers.prune(
      layersOf([...complete.slice(0, 1), ...offers]),
      layersOf(complete),
      setAside,
    )
    for (const tree of this.trees.unused(this.#namedTrees())) {
      const image = imageNameOf(this.#application, tree)
      // This fails if the image is gone, or if a container still uses it.
      if (image !== undefined) await succeeds(['docker', 'rmi', image])
      await this.trees.delete(tree)
    }
    await this.#pruneSecrets()
    await pruneRuntimes(dirname(this.paths.folder))
  }

  /**
   * Writes the release's secret files. They are world-readable because a container can run as any user,
   * and the permissions of their directory keep this host's other users out.
   */
  async #writeSecrets({ secretFiles = {} }: Release): Promise<void> {
    for (const [name, value] of Object.entries(secretFiles)) {
      const path = `${this.paths.secrets}/${name}`
      mkdirSync(this.paths.secrets, { recursive: true, mode: 0o700 })
      if (!statSync(path, { throwIfNoEntry: false })?.isFile()) {
        await remove(path) // Docker creates a directory in place of a missing bind-mounted file
        await writeFileAtomic(path, value)
      }
      chmodSync(path, 0o444)
      await run(['sync', path])
    }
  }

  /**
   * Deletes the secret files that no stored release uses. A concurrent deploy's secrets are safe
   * because a release is stored before its secrets are written. Names are matched by substring, so that
   * a temporary file that is still being written is kept too.
   */
  async #pruneSecrets(): Promise<void> {
    const names = newestFirst(this.paths.secrets)
    const used = this.#stored().flatMap(({ secretFiles = {} }) => Object.keys(secretFiles))
    for (const name of names)
      if (!used.some(file => name.includes(file))) await remove(`${this.paths.secrets}/${name}`)
  }

  /**
   * Saves the list of volumes, so that it survives the deletion of the releases from which it was
   * derived.
   */
  async #rememberVolumes(): Promise<void> {
    const table = readVolumes(this.#stateDir, this.#application)
    if (table.volumes.length > 0) await writeFileAtomic(this.paths.volumes, JSON.stringify(table))
  }

  #setLayerAside(layer: string, leaving: Leaving): Promise<boolean> {
    const release = this.#stored().find(({ writableLayer }) =>
      basename(layer).startsWith(`${writableLayer}.`),
    )
    return setLayerAside(this.data, layer, release, leaving)
  }

  #hasContainers(): boolean {
    return this.#stored().some(({ settings }) =>
      Object.values(settings.services).some(({ image }) => image),
    )
  }

  #stored(): Release[] {
    return newestFirst(this.paths.releases).flatMap(file => this.#read(file.replace('.json', '')) ?? [])
  }

  /**
   * Freezes the application's processes until `killProcesses` is called. Otherwise an intruder could
   * immediately use up the disk space and process slots that the build needs.
   */
  async #freeze(): Promise<void> {
    const application = this.#application
    const freeze = () => {
      const all = findScopes({ application })
      const own = [BUILD_LABEL, DEPLOY_LABEL].flatMap(label => findScopes({ application, label }))
      const services = all.filter(scope => !own.includes(scope))
      setFrozen(services, true)
      if (isSliceFull(application)) killScopes(services)
    }
    freeze()
    this.#freezing ??= setInterval(freeze, FREEZE_MS)
    await this.#layers.emptyTmp()
  }

  #thaw(): void {
    if (this.#freezing === undefined) return
    clearInterval(this.#freezing)
    this.#freezing = undefined
    setFrozen(findScopes({ application: this.#application }), false)
  }

  /**
   * Shares static assets between the new release and its predecessors. A failure to add them only
   * causes a warning, because briefly missing scripts on already open pages must not block a deploy or
   * a rollback.
   */
  async #shareAssets(plan: AssetsPlan, release: Release, running: Release | undefined, work: Work) {
    const { folder, tree, earlier } = plan
    const image = imageNameOf(this.#application, tree)
    const copyOf = (name: string) => assetsFolderOf(this.paths.tree(name), folder)
    if (image !== undefined) await copyOutOfImage(image, folder, copyOf(tree))
    const add = async (from: string, to: Release) => {
      const own = to.trees?.find(name => partOf(name) === partOf(tree))
      if (own === undefined || own === from) return
      if (image !== undefined) {
        await this.#load(from, work)
        await copyOutOfImage(imageNameOf(this.#application, from) ?? '', folder, copyOf(from))
        if (existsSync(copyOf(own))) addToServed(copyOf(from), copyOf(own))
      } else if (to.writableLayer !== undefined) {
        const place = { layer: this.paths.layer(to.writableLayer), app: `${this.paths.current}/app` }
        await addToLayer(this.trees.open(from), plan, { ...place, user: this.#user().name })
      }
    }
    const warn = (failure: unknown) =>
      work.onLine?.(
        `warning: could not share the assets between the old and the new release: ${messageOf(failure)}`,
      )
    if (earlier !== undefined) await add(earlier, release).catch(warn)
    if (running !== undefined) await add(tree, running).catch(warn)
  }

  async #load(tree: string, work: Work): Promise<void> {
    const image = imageNameOf(this.#application, tree)
    if (image === undefined) return
    await this.#loads.run(async () => {
      if (await succeeds(['docker', 'image', 'inspect', image])) return
      const { folder, entries } = this.trees.open(tree)
      // Only count files with a single hard link, because the others also belong to an earlier image
      // that Docker already has. This is only an estimate, since Docker may use a different disk.
      const added = entries.filter(
        ({ path, bytes }) => bytes > 0 && statSync(`${folder}/${path}`).nlink === 1,
      )
      this.#disk.assertRoom(sumOf(added, 'bytes'))
      await run(['sh', '-c', 'tar -C "$0" -c . | docker load --quiet >/dev/null', folder], {
        signal: work.signal,
        failure: `cannot load ${image}:`,
      })
    })
  }

  /**
   * Returns the agent's completed and offered deploys, and the IDs of all the releases that it still
   * refers to.
   */
  #saved() {
    const { complete, offers, databases } = readSaved(this.#stateDir, this.#application)
    const ids = [...complete, ...offers]
      .map(({ release }) => release)
      .concat(databases ?? [], releasesOfRuns(this.#stateDir, this.#application))
    return { complete, offers, ids }
  }

  #namedTrees(): string[] {
    return this.#saved().ids.flatMap(id => {
      const { trees = [], standbyTrees = [] } = this.#read(id) ?? {}
      return [...trees, ...standbyTrees]
    })
  }

  #read(id: string): Release | undefined {
    return readReleaseIfAny(this.#stateDir, this.#application, id)
  }

  #user(): Account {
    this.#account ??= findAccount(userOf(this.#application))
    if (this.#account === undefined) throw new Error(`there is no user ${userOf(this.#application)}`)
    return this.#account
  }

  async #addUser(name: string, ...more: string[]): Promise<Account> {
    const known = findAccount(name)
    const kind = ['--system', '--user-group', '--no-create-home', '--shell', '/usr/sbin/nologin']
    const home = ['--home-dir', `${this.paths.current}/home`]
    const ids = Object.entries(IDS).flatMap(([end, id]) => [
      `-KSYS_UID_${end}=${id}`,
      `-KSYS_GID_${end}=${id}`,
    ])
    if (known === undefined)
      await run(['useradd', ...kind, ...ids, ...home, ...more, name]).catch((failure: unknown) => {
        if (findAccount(name) === undefined) throw failure // another deploy may have created the user
      })
    const account = known ?? findAccount(name)
    if (account === undefined || account.uid === 0)
      throw new Error(`${name} is not a valid user for an application`)
    return account
  }
}

function appOf({ trees = [] }: Release): string {
  return trees.find(name => partOf(name) === 'app') ?? ''
}

/**
 * Deletes the runtimes on this host that no release refers to. Recently installed runtimes are kept,
 * because they may belong to a deploy that is still building.
 */
async function pruneRuntimes(applicationsFolder: string): Promise<void> {
  const old = newestFirst(RUNTIMES_FOLDER).filter(
    name => runtimeOf(name.replace(/\.new$/, '')) && !isRecent(`${RUNTIMES_FOLDER}/${name}`),
  )
  if (old.length === 0) return
  // Search the release files as plain text, so that a damaged release still protects its runtimes.
  const releases = readdirSync(applicationsFolder).flatMap(name => {
    const folder = `${applicationsFolder}/${name}/releases`
    return newestFirst(folder).flatMap(file =>
      existsSync(`${folder}/${file}`) ? readFileSync(`${folder}/${file}`, 'utf8') : [],
    )
  })
  for (const name of old.filter(each => !releases.some(text => text.includes(`"${each}"`)))) {
    const path = `${RUNTIMES_FOLDER}/${name}`
    // Rename first, so that a half-deleted runtime doesn't look installed.
    if (!name.endsWith('.new')) await run(['mv', '-T', path, `${path}.new`])
    await remove(path, `${path}.new`)
  }
}
