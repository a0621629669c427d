/**
 * Exports and deletes volumes and snapshots. This only requires SSH access, and no secrets, build or
 * commit.
 */
import { joinNames, messageOf, printable, UsageError } from '../../base/tools/index.ts'
import { supportsSqlDump } from '../../host/volumes/index.ts'
import { isWrittenFilesVolume } from '../../replicas/applications/index.ts'
import { mergeSnapshotCopies, type ListedSnapshot, shortIdOf } from '../../replicas/backups/index.ts'
import type { RequestFor } from '../protocol/operations.ts'
import { decompressPiece } from '../protocol/pieces.ts'
import { saveArchive } from './local-archives.ts'
import { Session } from './session.ts'
import { Connection, ConnectionError } from './ssh.ts'
import { tryEachSnapshotCopy, readArchiveFromHost, withProgress } from './volume-staging.ts'
import { callHost, type HostCallContext, type Output } from './work.ts'

/** Gives access to one application's volumes and snapshots on the hosts that are reachable over SSH. */
export class StoredData implements Disposable {
  readonly #session: Session
  readonly #work: HostCallContext
  readonly #hosts: readonly string[]

  private constructor(session: Session, work: HostCallContext, hosts: readonly string[]) {
    this.#session = session
    this.#work = work
    this.#hosts = hosts
  }

  /**
   * Connects to the hosts. If a host is unreachable, prints a warning and skips that host.
   * @param application The application's name on the hosts. After a rename, it differs from the name in
   *   `muster.yaml`.
   * @throws ConnectionError if no host responds.
   */
  static async connect(
    application: string,
    destinations: readonly string[],
    output: Output,
    signal: AbortSignal,
  ) {
    const session = new Session()
    const connections = await session.connectAll(destinations)
    for (const [host, result] of connections)
      if (!(result instanceof Connection))
        output.say(
          `warning: skipping the volumes and snapshots on this host: ${messageOf(result)}`,
          host,
        )
    const hosts = [...connections].flatMap(([host, result]) =>
      result instanceof Connection ? host : [],
    )
    const connectionTo = (host: string) => connections.get(host) as Connection
    const data = new StoredData(
      session,
      { application, output, signal, connectionTo, mayReceive: () => false },
      hosts,
    )
    if (hosts.length > 0) return data
    data[Symbol.dispose]()
    throw new ConnectionError('no host answers')
  }

  /**
   * Exports a snapshot to a new directory, or the volume's current contents if no snapshot is given.
   * @param options.snapshot A prefix of the snapshot's ID.
   * @param options.declaredOn The hosts on which `muster.yaml` puts the volume.
   * @returns A description of what was exported, for use in a message.
   */
  async export(
    volume: string,
    directory: string,
    options: { snapshot: string | undefined; host: string | undefined; declaredOn: readonly string[] },
  ): Promise<string> {
    const { snapshot: snapshotId } = options
    if (snapshotId === undefined && !isWrittenFilesVolume(volume)) {
      const host = options.host ?? (await this.findVolumeHost(volume, options.declaredOn))
      await this.#download(host, { volume, asDump: true, isStopped: false }, undefined, directory)
      return `the volume ${volume} on ${host}`
    }
    const snapshot =
      snapshotId === undefined
        ? await this.#findSetAsideSnapshot(volume)
        : await this.findSnapshot(snapshotId)
    if (snapshot.volume !== volume)
      throw new UsageError(
        printable(
          `the snapshot ${shortIdOf(snapshot)} belongs to the volume ${snapshot.volume}, not to ${volume}`,
        ),
      )
    const { method, bytes } = snapshot
    await tryEachSnapshotCopy(snapshot, this.#work, ({ host, ...copy }) =>
      this.#download(
        host,
        { volume, snapshot: { ...copy, method }, asDump: true, isStopped: false },
        bytes,
        directory,
      ),
    )
    return `the snapshot ${shortIdOf(snapshot)} of ${volume}`
  }

  /**
   * Returns the snapshot whose ID starts with `prefix`.
   * @throws UsageError unless exactly one snapshot matches.
   */
  async findSnapshot(prefix: string): Promise<ListedSnapshot> {
    const matches = (await this.#listSnapshots()).filter(({ id }) => id.startsWith(prefix))
    const [snapshot] = matches
    if (snapshot !== undefined && matches.length === 1) return snapshot
    throw new UsageError(
      `${snapshot ? 'several snapshots have' : 'no snapshot has'} an ID that begins with ${prefix}. To list them: muster backup${this.#work.output.wording.fileOption} --list`,
    )
  }

  /**
   * Deletes a snapshot from all hosts. Its copy in `backup.repository` is only unpinned, so that it
   * expires like any other snapshot.
   */
  async deleteSnapshot({ id }: ListedSnapshot): Promise<void> {
    for (const host of this.#hosts) await callHost(this.#work, host, 'deleteSnapshot', { id })
  }

  deleteVolume(host: string, request: RequestFor<'deleteVolume'>) {
    return callHost(this.#work, host, 'deleteVolume', request)
  }

  /**
   * Returns the host that has a volume.
   * @param declaredOn If several hosts have the volume, the one with the newest generation is chosen, but only
   *   if it is among these. Any host can claim a high generation.
   * @throws UsageError unless exactly one host matches and that host is reachable.
   */
  async findVolumeHost(volume: string, declaredOn: readonly string[] = []): Promise<string> {
    const lists = await Promise.allSettled(
      this.#hosts.map(host => callHost(this.#work, host, 'volumes', {})),
    )
    const all = lists
      .flatMap(list => (list.status === 'fulfilled' ? list.value.volumes : []))
      .filter(({ name }) => name === volume)
    const newest = Math.max(...all.map(({ generation = 0 }) => generation))
    const latest = all.filter(({ generation = 0 }) => generation === newest)
    const isConfirmed = latest.every(({ host }) => declaredOn.includes(host))
    const hosts = [...new Set((isConfirmed ? latest : all).map(({ host }) => host))]
    const [host = ''] = hosts
    if (hosts.length === 1 && this.#hosts.includes(host)) return host
    const problem =
      hosts.length === 0
        ? `${this.#work.application} has no volume ${volume}`
        : `${volume} is on ${joinNames(hosts)}. ${hosts.length > 1 ? 'Choose one with --host' : 'That host is not responding, or is not in "hosts". A snapshot of the volume may still be available'}`
    throw new UsageError(printable(problem))
  }

  [Symbol.dispose](): void {
    this.#session[Symbol.dispose]()
  }

  /**
   * Downloads a volume or snapshot to `directory`. If a database dump fails, for example because the
   * server can't start on its files, the raw files are exported instead.
   */
  async #download(
    host: string,
    request: RequestFor<'beginRead'>,
    estimatedBytes: number | undefined,
    directory: string,
  ): Promise<void> {
    const { output, signal } = this.#work
    output.progress(`reading ${request.volume}`, host)
    const {
      format,
      bytes = estimatedBytes,
      pieces,
    } = await readArchiveFromHost(this.#work, host, request)
    async function* chunks() {
      const show = (progress: string) => output.progress(`${progress} of ${request.volume}`, host)
      for await (const { payload } of withProgress(pieces, format === 'tar' ? bytes : undefined, show))
        if (payload) yield await decompressPiece(payload)
    }
    try {
      await saveArchive({ format, chunks: chunks() }, directory, signal)
    } catch (failure) {
      const hasFiles = format === 'sql' && !supportsSqlDump(request.snapshot?.method)
      if (!hasFiles || signal.aborted || failure instanceof ConnectionError) throw failure
      output.say(
        `warning: exporting the database's files instead of a dump, because ${messageOf(failure)}`,
        host,
      )
      await this.#download(host, { ...request, asDump: false }, estimatedBytes, directory)
    }
  }

  /**
   * Returns the latest snapshot of a volume's files that were "set aside", which means that a deploy
   * saved them before removing them. Throws a `UsageError` if there is no such snapshot, or if several
   * hosts have one.
   */
  async #findSetAsideSnapshot(volume: string): Promise<ListedSnapshot> {
    const all = (await this.#listSnapshots()).filter(
      each => each.volume === volume && each.reason === 'set-aside',
    )
    const [latest] = all
    if (latest !== undefined && all.every(({ ip }) => ip === latest.ip)) return latest
    const problem = latest
      ? `files from ${volume} were set aside on several hosts. Choose one with --host`
      : `no files from ${volume} were set aside`
    throw new UsageError(printable(problem))
  }

  async #listSnapshots(): Promise<ListedSnapshot[]> {
    const { output } = this.#work
    const lists = await Promise.all(
      this.#hosts.map(async host => {
        const list = await callHost(this.#work, host, 'snapshots', {}).catch(failure => {
          output.say(`warning: skipping the snapshots on this host: ${messageOf(failure)}`, host)
          return undefined
        })
        if (list?.problem) output.say(`warning: cannot read backup.repository: ${list.problem}`, host)
        return { host, ...list }
      }),
    )
    return mergeSnapshotCopies([
      ...lists.map(({ host, snapshots = [] }) => ({ host, isOffsite: false, snapshots })),
      ...lists.map(({ host, offsite = [] }) => ({ host, isOffsite: true, snapshots: offsite })),
    ])
  }
}
