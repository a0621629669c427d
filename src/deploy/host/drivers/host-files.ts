/**
 * Manages one application's system users and files on this host, on behalf of `muster receive`. This
 * code runs as root.
 */
import { chmodSync, existsSync, mkdirSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { basename, dirname } from 'node:path'
import {
  resolveAssetsDirectory,
  type AssetsPlan,
  toImageName,
  parseRuntimePackageName,
  RUNTIMES_DIRECTORY,
} from '../../../application/index.ts'
import {
  type Account,
  findAccount,
  JobQueue,
  messageOf,
  run,
  type RunOptions,
  commandSucceeds,
  sumOf,
  writeFileAtomic,
} from '../../../base/tools/index.ts'
import type { ApplicationReport } from '../../../cluster/api/index.ts'
import {
  APPLICATION_UID_MIN,
  findSystemdScopes,
  isSliceNearTaskLimit,
  killScopes,
  LAYER_GIDS,
  resolvePhpSessionsDirectory,
  setFrozen,
} from '../../../host/supervisor/index.ts'
import {
  AppDirectory,
  DATA_DIR,
  renameOrDelete,
  filterWritableMounts,
  parseBindMounts,
} from '../../../host/volumes/index.ts'
import {
  listReplicaContainers,
  type ApplicationStorage,
  createApplicationStorage,
  findLastLayer,
  findLastRelease,
  listDeclaredPathsInRelease,
  readReleaseIfAny,
  readRunningRelease,
  readSavedApplication,
  readVolumes,
} from '../../../replicas/applications/index.ts'
import {
  builderUserName,
  applicationPaths,
  type Release,
  applicationUserName,
} from '../../../replicas/applications/schema.ts'
import { readReleasesUsedByRuns } from '../../../replicas/cron/index.ts'
import type { RequestFor } from '../../protocol/operations.ts'
import { addAssetsToLayer, addServedAssets, copyAssetsFromImage } from './assets.ts'
import { BUILD_LABEL, killApplicationProcesses, lockBuild, runBuild } from './build.ts'
import { Disk, isRecentlyModified, listEntriesNewestFirst, removeRecursively } from './disk.ts'
import {
  copyTree,
  selectEntries,
  listTreeEntries,
  LocalTree,
  type TreeReceiver,
} from '../../protocol/drivers/tree.ts'
import { detectRegeneratedFiles } from './second-start.ts'
import { Transfers } from './volume-transfers.ts'
import { toReleasePart, TreeStore } from './tree-store.ts'
import { resetUnusedVolume } from './volume-copies.ts'
import { DEPLOY_LABEL, WritableLayers } from './writable-layers.ts'
import {
  type SetAsideOptions,
  snapshotAndRemoveContainers,
  saveLayerFilesInSnapshots,
} from './set-aside.ts'

type Work = Pick<RunOptions, 'onLine'> & { readonly signal: AbortSignal }

const ROOT = { uid: 0, gid: 0 }
/**
 * How many recent releases to keep even though no deploy refers to them, because another deploy may
 * have stored a release but not offered it yet.
 */
const UNREFERENCED_RELEASES_MAX = 3
/**
 * The range of user and group IDs for applications. The usual system range isn't safe, because the
 * PostgreSQL and Redis images run as user 999, and an application with that ID could send signals to
 * them.
 */
const APPLICATION_ID_RANGE = { MIN: APPLICATION_UID_MIN, MAX: LAYER_GIDS.first - 1 }
/**
 * The interval at which the application's processes are frozen during `muster deploy --clean`. Freezing
 * once isn't enough, because the agent replaces frozen instances with new ones.
 */
const FREEZE_INTERVAL_MS = 100

export class HostFiles {
  readonly paths: ReturnType<typeof applicationPaths>
  readonly trees: TreeStore
  readonly data: ApplicationStorage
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
    this.data = createApplicationStorage(stateDir, application, dockerSocket)
    this.transfers = new Transfers(this.data, ({ release, movedFiles: moved }, onLine) =>
      this.setAsideWrittenFiles({
        named: listDeclaredPathsInRelease(this.#readRelease(release)),
        moved,
        onLine,
      }),
    )
    this.paths = applicationPaths(stateDir, application)
    this.#stateDir = stateDir
    this.#application = application
    this.#disk = new Disk(dirname(this.paths.directory))
    this.trees = new TreeStore(this.paths, this.#disk)
    this.#layers = new WritableLayers(this.paths, this.#disk)
  }

  /**
   * Creates the application's user and directories, which only root and that user can access. If the
   * disk is full, makes room by deleting the ballast, the placeholder files that reserve disk space.
   */
  async setUpUserAndDirectories(salt: string | undefined, isClean = false): Promise<void> {
    const { directory, current, releases, trees, layers } = this.paths
    this.#mustPrune = true
    this.#isPrepared = true
    if (isClean && (this.#disk.isFull || isSliceNearTaskLimit(this.#application)))
      await this.#freezeProcesses()
    this.#disk.freeBallast()
    this.#account ??= await this.#addUser(applicationUserName(this.#application))
    if (!existsSync(layers)) {
      const user = this.#account.name
      await run(['install', '-d', '-m', '711', dirname(directory)])
      chmodSync(this.#stateDir, statSync(this.#stateDir).mode | 0o011)
      await run(['install', '-d', '-m', '750', '-g', user, directory, current])
      await run(['install', '-d', '-m', '700', releases, trees, layers])
    }
    // Always create `DATA_DIR`, because every process and build uses it. If it was lost, the loss is
    // still detected, because the new directory doesn't match the volume's record.
    this.data.volumes.createDataDir()
    await this.trees.removeUnfinishedTrees()
    if (salt !== undefined) await writeFileAtomic(this.paths.salt, salt)
  }

  /**
   * Returns the receiver that writes a tree to this host. The `app` tree
   * is owned by the application's user, because that user couldn't otherwise write to the layer that is
   * mounted on top of it.
   * @param isNew True to discard an earlier attempt to receive the tree.
   */
  getTreeReceiver(tree: string, isNew = false): TreeReceiver {
    const known = isNew ? undefined : this.#receivers.get(tree)
    const receiver =
      known ?? this.trees.createReceiver(tree, toReleasePart(tree) === 'app' ? this.#getUser() : ROOT)
    this.#receivers.set(tree, receiver)
    return receiver
  }

  /** Creates the user of the application's builds, unless it exists. */
  addBuilder(): Promise<Account> {
    return this.#addUser(builderUserName(this.#application), '--groups', this.#getUser().name)
  }

  /**
   * Builds the code and stores the resulting directory of files (a "tree"), unless another deploy has
   * already built it.
   * @param request.prefix The name of the resulting tree, without its digest.
   * @returns The full name of the resulting tree.
   */
  async build({ code, commands, prefix, only }: RequestFor<'build'>, work: Work): Promise<string> {
    const layer = this.paths.layer('build')
    using _lock = await lockBuild(layer, work.signal)
    const done = this.trees.listNames().find(name => name.startsWith(`${prefix}.`))
    if (done !== undefined) return done
    const user = await this.addBuilder()
    const keep = async (directory: string, all: LocalTree['entries'] = listTreeEntries(directory)) => {
      const result = new LocalTree(
        directory,
        only ? selectEntries(all, only, `${this.paths.current}/app`) : all,
        0,
      )
      const name = `${prefix}.${result.digest}`
      await copyTree(result, this.getTreeReceiver(name, true))
      return name
    }
    if (commands.length === 0)
      return await keep(this.trees.open(code).directory, this.trees.open(code).entries)
    try {
      const gid = this.#layers.chooseFreeGid(commands.some(({ cloudMetadata }) => cloudMetadata))
      const options = { ...work, application: this.#application, layer, gid, user, disk: this.#disk }
      return await runBuild(this.trees.open(code), commands, options, keep)
    } catch (failure) {
      if (!this.#listReferencedTrees().includes(code)) await this.trees.delete(code)
      throw failure
    }
  }

  /**
   * Creates the volumes that a release needs. A volume that was lost isn't recreated, unless the
   * operator has accepted the loss.
   */
  async createVolumes(
    { release, acceptsLoss = [], leftovers = [] }: RequestFor<'store'>,
    onLine: SetAsideOptions['onLine'],
  ): Promise<void> {
    await this.#saveVolumeTable()
    const { volumes } = this.data
    const table = readVolumes(this.#stateDir, this.#application)
    const known = table.volumes.map(({ name }) => name)
    for (const name of leftovers.filter(each => !known.includes(each))) {
      await resetUnusedVolume(this.data, name, onLine)
      await volumes.acceptLoss(name, table.deploy)
    }
    const mounts = Object.values(release.settings.services).flatMap(service =>
      filterWritableMounts(service.mounts),
    )
    const names = new Set(mounts.map(({ volume }) => volume))
    const mounted = Object.values(release.settings.services).flatMap(service =>
      parseBindMounts(service.volumes).map(({ volume }) => volume),
    )
    for (const name of names)
      try {
        if (acceptsLoss.includes(name)) await volumes.acceptLoss(name, table.deploy)
        else await volumes.create(name, mounted)
      } catch (failure) {
        // Ignore failures for Docker volumes, so that processes can still be deployed while Docker is
        // down. The volume is then created when its service first starts.
        if (name === DATA_DIR) throw failure
      }
  }

  /**
   * Prepares a release to be started. It loads the release's images, writes its secrets, creates an
   * empty writable layer, and adds the previous release's assets. The new assets are also added to the
   * running release.
   */
  async prepareRelease(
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
      deploy => deploy && this.#readRelease(deploy.release),
    )
    for (const tree of trees) await this.#loadImage(tree, work) // `docker image prune` may have removed the image
    await this.#writeSecrets(release)
    const isInUse = [running, tried].some(other => other?.writableLayer === writableLayer)
    if (writableLayer !== undefined && !isInUse) {
      const hasMetadata = Object.values(release.settings.services).some(
        each => each.writable_layer && each.cloud_metadata,
      )
      await this.#layers.createEmptyLayer(
        writableLayer,
        this.trees.open(findAppTreeName(release)),
        this.#getUser(),
        hasMetadata,
      )
      if (dataPaths?.length)
        await this.#layers.linkData(writableLayer, dataPaths, movedPaths, this.#getUser())
    }
    for (const plan of assets) await this.#shareAssets(plan, release, running, work)
    if (running?.writableLayer !== undefined) this.#layers.markComplete(running.writableLayer)
  }

  /** Returns true if a release's file, trees and writable layer all still exist on this host. */
  hasReleaseFiles(id: string): boolean {
    const release = this.#readRelease(id)
    if (release === undefined) return false
    const { trees = [], writableLayer } = release
    const layers = writableLayer === undefined ? [] : [this.paths.layer(writableLayer)]
    return [...trees.map(this.paths.tree), ...layers].every(path => existsSync(path))
  }

  /** See `second-start.ts`. */
  async detectRegeneratedFiles(work: Work & { readonly socket: string }): Promise<void> {
    const release = readRunningRelease(this.#stateDir, this.#application)
    if (release?.writableLayer === undefined) return
    const options = { ...work, storage: this.data, layers: this.#layers, user: this.#getUser() }
    await detectRegeneratedFiles(release, this.trees.open(findAppTreeName(release)), options)
  }

  /** Kills any remaining processes of the application. Its services must already be stopped. */
  async killProcesses(): Promise<void> {
    await killApplicationProcesses(this.#application, this.#getUser())
    this.#thawProcesses()
  }

  /**
   * Takes snapshots of all files that the application wrote outside its volumes, and removes its
   * containers. The application must be completely stopped.
   */
  async setAsideWrittenFiles(leaving: SetAsideOptions): Promise<void> {
    const layer = findLastLayer(this.data)
    if (layer !== undefined) await this.#setLayerAside(layer, leaving)
    if (this.#hasContainers()) await snapshotAndRemoveContainers(this.data, [], leaving)
  }

  /** Deletes the application's PHP sessions, which otherwise persist from one release to the next. */
  async deletePhpSessions(): Promise<void> {
    const sessions = resolvePhpSessionsDirectory(this.#application)
    if (sessions !== undefined) await renameOrDelete({ deleteContents: new AppDirectory(sessions) })
  }

  /**
   * Sets or removes the fence, a file that stops the agent from running the services of the last
   * completed deploy.
   */
  async setFence(isFenced: boolean): Promise<void> {
    if (!isFenced) return await removeRecursively(this.paths.fence)
    this.#disk.freeBallast()
    await writeFileAtomic(this.paths.fence, String(this.#readSavedDeploys().complete[0]?.number))
  }

  /**
   * Stops all of the application's containers and processes directly, without involving the agent, so
   * that nothing can write to its volumes.
   */
  async stopWriters(): Promise<void> {
    const containers = this.#hasContainers()
      ? [...(await listReplicaContainers(this.data)).values()].flat()
      : []
    for (const { Id, State } of containers)
      if (State.Running)
        await this.data.volumes.docker.execute('POST', `/containers/${Id}/stop`, { query: { t: 30 } })
    await killApplicationProcesses(this.#application, this.#getUser())
  }

  /** Deletes the build caches. */
  async deleteBuildCaches({ signal }: Work): Promise<void> {
    using _lock = await lockBuild(this.paths.layer('build'), signal)
    await renameOrDelete({ delete: new AppDirectory(this.paths.layer('build')) })
  }

  /**
   * Cleans up at the end of the session, including anything left by a deploy that failed or lost its
   * connection to the user's machine.
   */
  async close(): Promise<void> {
    this.#thawProcesses()
    await this.transfers.close()
    await this.trees.removeUnfinishedTrees()
    if (this.#mustPrune) await this.prune()
    if (this.#isPrepared) await this.#disk.fillBallast()
  }

  /**
   * Deletes the releases, layers, trees and images that the agent no longer refers to. Any files that
   * the application wrote in them are saved in snapshots first.
   */
  async prune(onLine: SetAsideOptions['onLine'] = () => {}): Promise<void> {
    this.#mustPrune = false
    const { complete, offers, ids } = this.#readSavedDeploys()
    // Prune nothing if the active release's file is unreadable, because it is then unknown which trees
    // and layer are in use.
    if (complete[0] !== undefined && this.#readRelease(complete[0].release) === undefined) return
    await this.#saveVolumeTable()
    const running = readRunningRelease(this.#stateDir, this.#application)
    const leaving = { named: listDeclaredPathsInRelease(running), moved: [], onLine }
    // Keep the most recent layer even if the application is stopped, because the next deploy must still
    // find the files that were written to it.
    const last = findLastLayer(this.data)
    const setAside = async (layer: string) =>
      basename(layer) !== basename(last ?? '') && (await this.#setLayerAside(layer, leaving))
    if (running?.origin && this.#hasContainers()) {
      const wanted = [running, ...offers.flatMap(({ release }) => this.#readRelease(release) ?? [])]
      await snapshotAndRemoveContainers(this.data, wanted, leaving).catch(failure =>
        onLine(`warning: could not clean up the old containers: ${messageOf(failure)}`),
      )
    }
    const { releases } = this.paths
    const unreferenced = listEntriesNewestFirst(releases).filter(
      file => !ids.includes(file.replace('.json', '')),
    )
    for (const [index, file] of unreferenced.entries())
      if (index >= UNREFERENCED_RELEASES_MAX || !isRecentlyModified(`${releases}/${file}`))
        await removeRecursively(`${releases}/${file}`)
    const layersOf = (deploys: typeof complete) =>
      deploys.flatMap(({ release }) => this.#readRelease(release)?.writableLayer ?? [])
    await this.#layers.prune(
      layersOf([...complete.slice(0, 1), ...offers]),
      layersOf(complete),
      setAside,
    )
    await this.#deleteTrees(this.trees.listUnused(this.#listReferencedTrees()))
    await this.#pruneSecrets()
    await pruneRuntimes(dirname(this.paths.directory))
  }

  /**
   * Deletes the secret files and trees that no kept release refers to. Unlike `prune`, it also deletes
   * recent ones.
   * @param trees the trees to consider. By default, all trees and all writable layers are.
   */
  async deleteUnreferenced(
    trees: readonly string[] | undefined,
    onLine: SetAsideOptions['onLine'],
  ): Promise<void> {
    await this.#pruneSecrets()
    const leaving = { named: listDeclaredPathsInRelease(findLastRelease(this.data)), moved: [], onLine }
    if (trees === undefined) {
      await this.deletePhpSessions()
      // A layer whose files couldn't be saved needs its tree.
      if (!(await this.#layers.deleteAll(layer => this.#setLayerAside(layer, leaving))))
        throw new Error(
          'the builds may contain secrets, but were kept for those files. Run this command again',
        )
    }
    const used = this.#listReferencedTrees()
    await this.#deleteTrees(
      this.trees.listNames().filter(name => !used.includes(name) && trees?.includes(name) !== false),
    )
  }

  async #deleteTrees(trees: readonly string[]): Promise<void> {
    for (const tree of trees) {
      const image = toImageName(this.#application, tree)
      // This fails if the image is gone, or if a container still uses it.
      if (image !== undefined) await commandSucceeds(['docker', 'rmi', image])
      await this.trees.delete(tree)
    }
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
        await removeRecursively(path) // Docker creates a directory in place of a missing bind-mounted file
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
    const names = listEntriesNewestFirst(this.paths.secrets)
    const used = this.#readStoredReleases().flatMap(({ secretFiles = {} }) => Object.keys(secretFiles))
    for (const name of names)
      if (!used.some(file => name.includes(file)))
        await removeRecursively(`${this.paths.secrets}/${name}`)
  }

  /**
   * Saves the list of volumes, so that it survives the deletion of the releases from which it was
   * derived.
   */
  async #saveVolumeTable(): Promise<void> {
    const table = readVolumes(this.#stateDir, this.#application)
    if (table.volumes.length > 0) await writeFileAtomic(this.paths.volumes, JSON.stringify(table))
  }

  #setLayerAside(layer: string, leaving: SetAsideOptions): Promise<boolean> {
    const release = this.#readStoredReleases().find(({ writableLayer }) =>
      basename(layer).startsWith(`${writableLayer}.`),
    )
    return saveLayerFilesInSnapshots(this.data, layer, release, leaving)
  }

  #hasContainers(): boolean {
    return this.#readStoredReleases().some(({ settings }) =>
      Object.values(settings.services).some(({ image }) => image),
    )
  }

  #readStoredReleases(): Release[] {
    return listEntriesNewestFirst(this.paths.releases).flatMap(
      file => this.#readRelease(file.replace('.json', '')) ?? [],
    )
  }

  /**
   * Freezes the application's processes until `killProcesses` is called. This is for
   * `muster deploy --clean`, which rebuilds an application after a break-in. The intruder's processes
   * could otherwise immediately use up the disk space and process slots that the build needs.
   */
  async #freezeProcesses(): Promise<void> {
    const application = this.#application
    const freeze = () => {
      const all = findSystemdScopes({ application })
      const deployScopes = [BUILD_LABEL, DEPLOY_LABEL].flatMap(label =>
        findSystemdScopes({ application, label }),
      )
      const services = all.filter(scope => !deployScopes.includes(scope))
      setFrozen(services, true)
      if (isSliceNearTaskLimit(application)) killScopes(services)
    }
    freeze()
    this.#freezing ??= setInterval(freeze, FREEZE_INTERVAL_MS)
    await this.#layers.emptyTmp()
  }

  #thawProcesses(): void {
    if (this.#freezing === undefined) return
    clearInterval(this.#freezing)
    this.#freezing = undefined
    setFrozen(findSystemdScopes({ application: this.#application }), false)
  }

  /**
   * Shares static assets between the new release and its predecessors. If adding the assets fails,
   * pages that are already open may briefly be unable to load their scripts. That must not block a
   * deploy or a rollback, so the failure only causes a warning.
   */
  async #shareAssets(plan: AssetsPlan, release: Release, running: Release | undefined, work: Work) {
    const { folder, tree, earlier } = plan
    const image = toImageName(this.#application, tree)
    const copyOf = (name: string) => resolveAssetsDirectory(this.paths.tree(name), folder)
    if (image !== undefined) await copyAssetsFromImage(image, folder, copyOf(tree))
    const add = async (from: string, to: Release) => {
      const targetTree = to.trees?.find(name => toReleasePart(name) === toReleasePart(tree))
      if (targetTree === undefined || targetTree === from) return
      if (image !== undefined) {
        await this.#loadImage(from, work)
        await copyAssetsFromImage(toImageName(this.#application, from) ?? '', folder, copyOf(from))
        if (existsSync(copyOf(targetTree))) addServedAssets(copyOf(from), copyOf(targetTree))
      } else if (to.writableLayer !== undefined) {
        const place = { layer: this.paths.layer(to.writableLayer), app: `${this.paths.current}/app` }
        await addAssetsToLayer(this.trees.open(from), plan, { ...place, user: this.#getUser().name })
      }
    }
    const warn = (failure: unknown) =>
      work.onLine?.(
        `warning: could not share the assets between the old and the new release: ${messageOf(failure)}`,
      )
    if (earlier !== undefined) await add(earlier, release).catch(warn)
    if (running !== undefined) await add(tree, running).catch(warn)
  }

  async #loadImage(tree: string, work: Work): Promise<void> {
    const image = toImageName(this.#application, tree)
    if (image === undefined) return
    await this.#loads.run(async () => {
      if (await commandSucceeds(['docker', 'image', 'inspect', image])) return
      const { directory, entries } = this.trees.open(tree)
      // Only count files with a single hard link, because the others also belong to an earlier image
      // that Docker already has. This is only an estimate, since Docker may use a different disk.
      const added = entries.filter(
        ({ path, bytes }) => bytes > 0 && statSync(`${directory}/${path}`).nlink === 1,
      )
      this.#disk.assertFreeSpace(sumOf(added, 'bytes'))
      await run(['sh', '-c', 'tar -C "$0" -c . | docker load --quiet >/dev/null', directory], {
        signal: work.signal,
        failure: `cannot load ${image}:`,
      })
    })
  }

  /**
   * Returns the agent's completed and offered deploys, and the IDs of all the releases that it still
   * refers to.
   */
  #readSavedDeploys() {
    const { complete, offers, databases } = readSavedApplication(this.#stateDir, this.#application)
    const ids = [...complete, ...offers]
      .map(({ release }) => release)
      .concat(databases ?? [], readReleasesUsedByRuns(this.#stateDir, this.#application))
    return { complete, offers, ids }
  }

  #listReferencedTrees(): string[] {
    return this.#readSavedDeploys().ids.flatMap(id => {
      const { trees = [], standbyTrees = [] } = this.#readRelease(id) ?? {}
      return [...trees, ...standbyTrees]
    })
  }

  #readRelease(id: string): Release | undefined {
    return readReleaseIfAny(this.#stateDir, this.#application, id)
  }

  #getUser(): Account {
    this.#account ??= findAccount(applicationUserName(this.#application))
    if (this.#account === undefined)
      throw new Error(`there is no user ${applicationUserName(this.#application)}`)
    return this.#account
  }

  async #addUser(name: string, ...more: string[]): Promise<Account> {
    const known = findAccount(name)
    const kind = ['--system', '--user-group', '--no-create-home', '--shell', '/usr/sbin/nologin']
    const home = ['--home-dir', `${this.paths.current}/home`]
    const ids = Object.entries(APPLICATION_ID_RANGE).flatMap(([end, id]) => [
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

function findAppTreeName({ trees = [] }: Release): string {
  return trees.find(name => toReleasePart(name) === 'app') ?? ''
}

/**
 * Deletes the runtimes on this host that no release refers to. Recently installed runtimes are kept,
 * because they may belong to a deploy that is still building.
 */
async function pruneRuntimes(applicationsDirectory: string): Promise<void> {
  const old = listEntriesNewestFirst(RUNTIMES_DIRECTORY).filter(
    name =>
      parseRuntimePackageName(name.replace(/\.new$/, '')) &&
      !isRecentlyModified(`${RUNTIMES_DIRECTORY}/${name}`),
  )
  if (old.length === 0) return
  // Search the release files as plain text instead of parsing them, so that a runtime is kept even if
  // the file that refers to it is damaged.
  const releases = readdirSync(applicationsDirectory).flatMap(name => {
    const directory = `${applicationsDirectory}/${name}/releases`
    return listEntriesNewestFirst(directory).flatMap(file =>
      existsSync(`${directory}/${file}`) ? readFileSync(`${directory}/${file}`, 'utf8') : [],
    )
  })
  for (const name of old.filter(each => !releases.some(text => text.includes(`"${each}"`)))) {
    const path = `${RUNTIMES_DIRECTORY}/${name}`
    // Rename first, so that a half-deleted runtime doesn't look installed.
    if (!name.endsWith('.new')) await run(['mv', '-T', path, `${path}.new`])
    await removeRecursively(path, `${path}.new`)
  }
}
