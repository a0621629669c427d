/**
 * Prepares the next generation of a volume in a folder beside it, and then swaps both by renaming. Only root can enter that
 * folder. It has `new/files`, or first `new/dump.sql`; and from a swap until a deploy has recorded that, `old` and `swap.json`.
 */
import {
  chmodSync,
  createReadStream,
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  realpathSync,
  renameSync,
  statSync,
} from 'node:fs'
import { dirname } from 'node:path'
import { PassThrough } from 'node:stream'
import * as z from 'zod'
import { type FileLock, messageOf, run, StateFile, succeeds } from '../../../base/tools/index.ts'
import {
  changeDatabaseState,
  databasePathsOf,
  DatabaseState,
  findVolume,
  hasFiles,
  readDatabaseState,
} from '../../../host/supervisor/index.ts'
import {
  DATA_DIR,
  readRelease,
  readSaved,
  readVolumes,
  sourceOf,
} from '../../../replicas/applications/index.ts'
import { pathsOf, userOf } from '../../../replicas/applications/schema.ts'
import {
  isDump,
  methodOf,
  Repository,
  restoreSnapshot,
  serverOn,
} from '../../../replicas/backups/index.ts'
import type { RequestFor } from '../../protocol/operations.ts'
import { Disk, remove } from './disk.ts'
import type { HostData } from './host-data.ts'
import { forLoading, removePrivateServers, withPrivateServer } from './private-server.ts'

interface Work {
  readonly signal: AbortSignal
  readonly onLine: (line: string) => void
}

/** `stop` is the number of the deploy before it. `isCurrent`: the former files had the newest data. */
const Swap = z.object({ stop: z.int(), isCurrent: z.boolean(), notes: DatabaseState })
const END_OF_DUMP = '\n-- end of the dump\n'
const SUFFIX = '.muster-staging'
const PIECE_BYTES = 4 * 2 ** 20
const TAR = ['tar', '--numeric-owner', '--xattrs', '--use-compress-program=gzip -1']

export class Staging {
  readonly #data: HostData
  readonly #paths: ReturnType<typeof pathsOf>
  readonly #repository: Repository
  /** Maps each volume that this command works on to its folder. */
  readonly #folders = new Map<string, string>()
  #lock: FileLock | undefined
  #archive: { stream: PassThrough; abort: AbortController; ended: Promise<unknown> } | undefined

  constructor(data: HostData) {
    this.#data = data
    this.#paths = pathsOf(data.stateDir, data.application)
    this.#repository = new Repository(data.stateDir, data.application)
  }

  /** Lists the volumes that a restore or an upgrade has replaced on this host. */
  replaced(): { volume: string; deploy: number }[] {
    return (existsSync(this.#paths.aside) ? readdirSync(this.#paths.aside) : []).flatMap(name => {
      const [, volume, deploy] = /^(.+)\.replaced\.(\d+)$/.exec(name) ?? []
      return volume ? { volume: decodeURIComponent(volume), deploy: Number(deploy) } : []
    })
  }

  /** Takes back a swap that no deploy has recorded. No client has reached its data, and other volumes may lack theirs. */
  async recover(): Promise<void> {
    for (const volume of this.#knownVolumes()) {
      const source = this.#sourceOf(volume)
      const found = await findVolume(this.#data.engine, source).catch(() => undefined)
      const folder = found?.folder ? realpathSync(found.folder) : found?.missingFolder
      const swap = folder && (await swapIn(folder + SUFFIX))
      if (!folder || !swap || this.#isRecorded(swap) || (found?.exists && !swap.isCurrent)) continue
      using lock = this.#lock ? undefined : await this.#repository.lock()
      if (!lock && !this.#lock) throw new Error(`another command replaces the volume ${volume} now`)
      if (found?.exists) renameSync(folder, `${folder}${SUFFIX}/unused`)
      await changeDatabaseState(this.#paths.folder, source, swap.notes)
      renameSync(`${folder}${SUFFIX}/old`, folder)
      await run(['sync', '-f', folder])
    }
  }

  /** Deletes what an interrupted command has staged. */
  async sweep(work: Work): Promise<void> {
    for (const name of this.#knownVolumes())
      if (isOfRoot(await this.#stagingOf(name)) && (this.#lock ??= await this.#repository.lock()))
        await this.#begin(name, work)
    await this.close(work.onLine)
  }

  /** Finds the obstacles while the application still runs. */
  async check({ volume, release }: RequestFor<'checkTransfer'>, work: Work): Promise<void> {
    const folder = await this.#volumeFolder(volume)
    if (await succeeds(['mountpoint', '--quiet', folder]))
      throw new Error(
        `${folder} is a mount point, which cannot be swapped. Use a folder in that disk, or a link to one`,
      )
    await this.#begin(volume, work)
    const docker = ['docker', `--host=unix://${this.#data.socket}`]
    for (const { image } of this.#servicesOf(release))
      if (image && !(await succeeds([...docker, 'image', 'inspect', image])))
        await run([...docker, 'pull', '--quiet', image], {
          signal: work.signal,
          failure: `cannot pull ${image}:`,
        })
  }

  async stage({ volume, source }: RequestFor<'stage'>, work: Work): Promise<void> {
    const folder = await this.#begin(volume, work)
    await watchDisk(folder, work.signal, async signal => {
      if (source.kind === 'snapshot')
        return await restoreSnapshot(
          source.offsite ?? this.#repository.location,
          source.id,
          folder,
          signal,
        )
      if (source.kind === 'replaced')
        return await run(
          [
            'cp',
            '-aT',
            '--reflink=auto',
            this.#asideOf(volume, `replaced.${source.deploy}`),
            `${folder}/files`,
          ],
          { signal },
        )
      const own = this.#sourceOf(volume)
      const service = this.#data.formerServerOn(own)
      if (service === undefined) throw new Error('nobody knows the image that has last run on it')
      await withPrivateServer(
        this.#data,
        { service, method: 'postgres', source: own, instead: own },
        signal,
        commandFor =>
          run(['sh', '-c', 'exec "$@" >"$0"', `${folder}/dump.sql`, ...commandFor('dump')], {
            signal,
            failure: 'the dump has failed:',
          }),
      )
    })
  }

  /** `tar` follows no link, and fails if a file changes meanwhile. @param request.isLive true reads the volume itself */
  async beginRead({ volume, isLive }: RequestFor<'beginRead'>): Promise<void> {
    const folder = isLive ? await this.#volumeFolder(volume) : this.#newOf(volume)
    await this.#beginArchive((output, signal) =>
      run([...TAR, '-C', folder, '--create', '--sparse', '--format=posix', '.'], {
        output,
        signal,
      }).finally(() => output.end()),
    )
  }

  /** @returns undefined at the end of a complete archive */
  async read(): Promise<Buffer | undefined> {
    const chunks: Buffer[] = []
    let bytes = 0
    for await (const chunk of this.#archive?.stream.iterator({ destroyOnReturn: false }) ?? []) {
      chunks.push(chunk)
      if ((bytes += chunk.length) >= PIECE_BYTES) break
    }
    if (bytes > 0) return Buffer.concat(chunks)
    await this.#archive?.ended
  }

  async beginWrite({ volume, isLive }: RequestFor<'beginWrite'>, work: Work): Promise<void> {
    const folder = (await this.#begin(volume, work)) + (isLive ? '/files' : '')
    mkdirSync(folder, { recursive: true })
    await this.#beginArchive((input, ended) =>
      watchDisk(folder, ended, signal =>
        run([...TAR, '-C', folder, '--extract', '--warning=no-timestamp'], { input, signal }),
      ),
    )
  }

  /** @param piece undefined ends the archive */
  async write(piece: Buffer | undefined): Promise<void> {
    const { stream, ended } = this.#archive ?? {}
    await Promise.race([
      ended,
      new Promise(resolve => (piece ? stream?.write(piece, resolve) : stream?.end())),
    ])
  }

  /** Makes the staged data ready for the services of a release. Its database server must start on it. */
  async load(
    { volume, release, ignoresErrors }: RequestFor<'load'>,
    { signal: given, onLine }: Work,
  ): Promise<void> {
    const [folder, source, services] = [
      this.#newOf(volume),
      this.#sourceOf(volume),
      this.#servicesOf(release),
    ]
    const [files, dump] = [`${folder}/files`, `${folder}/dump.sql`]
    const [service, method] = [serverOn(source, services), methodOf(source, services)]
    const hasDump = lstatSync(dump, { throwIfNoEntry: false })?.isFile() === true
    const head = hasDump ? await run(['head', '-c', '1M', dump]) : ''
    if (hasDump) {
      if (!(await run(['tail', '-c', '99', dump])).endsWith(END_OF_DUMP))
        throw new Error('its dump is cut off')
      if (!isDump(method))
        throw new Error('it is a dump, but no service runs PostgreSQL, MySQL or MariaDB on it')
      const { uid, gid } = statSync(await this.#volumeFolder(volume))
      mkdirSync(files)
      chmodSync(files, 0o1777)
      await run(['chown', /^\d+(:\d+)?$/.exec(String(service?.user))?.[0] ?? `${uid}:${gid}`, files])
    }
    if (!lstatSync(files, { throwIfNoEntry: false })?.isDirectory())
      throw new Error('it has neither files nor a dump')
    // The files may come from a host that somebody has taken.
    await run([
      'find',
      files,
      '-type',
      'b,c',
      '-delete',
      '-o',
      '-type',
      'f',
      '-perm',
      '/6000',
      '-exec',
      'chmod',
      'ug-s',
      '{}',
      '+',
    ])
    if (volume === DATA_DIR) {
      await run(['chown', '-hR', `${userOf(this.#data.application)}:`, files]) // each host has another id for that user
      chmodSync(files, 0o2700)
    }
    if (service && isDump(method))
      await watchDisk(folder, given, signal =>
        withPrivateServer(
          this.#data,
          { service: hasDump ? forLoading(service, head) : service, method, source, instead: files },
          signal,
          async commandFor => {
            const onWarning = (line: string) => /\bERROR\b/.test(line) && onLine(`warning: ${line}`)
            if (hasDump)
              await run(commandFor('load', ignoresErrors ? 'force' : ''), {
                input: createReadStream(dump),
                onLine: onWarning,
                signal,
                failure: `${service.image} does not take the dump. In a restore, --ignore-errors goes on WITHOUT each statement that fails:`,
              })
          },
        ),
      )
    if (hasDump && !(await hasFiles(files)))
      throw new Error(`${service?.image} has its files outside of that volume`)
    await remove(dump)
    await run(['sync', '-f', folder])
  }

  /** Puts the staged data in the place of the volumes, whose files `close` sets aside. */
  async swap({ volumes, stop }: RequestFor<'swap'>, { onLine }: Work): Promise<void> {
    const { complete, offers } = readSaved(this.#data.stateDir, this.#data.application)
    if (complete[0]?.number !== stop || offers.length > 0)
      throw new Error('another deploy has come meanwhile')
    for (const { volume, isCurrent } of volumes) {
      const [folder, staged] = [await this.#volumeFolder(volume), this.#newOf(volume)]
      const { state, copy } = databasePathsOf(this.#paths.folder, this.#sourceOf(volume))
      const notes = readDatabaseState(this.#paths.folder, this.#sourceOf(volume))
      await new StateFile(`${dirname(staged)}/swap.json`, Swap).write({
        stop,
        isCurrent,
        notes: { ...notes, mustRestore: false },
      })
      await remove(state) // these notes are about the former files
      await this.#setAside(copy, this.#asideOf(volume, `previous.${stop}`), onLine)
      renameSync(folder, `${dirname(staged)}/old`)
      renameSync(`${staged}/files`, folder)
      await run(['sync', '-f', folder])
    }
  }

  /** Deletes all that is staged, and sets the former files of each recorded swap aside. */
  async close(onLine: Work['onLine'] = () => {}): Promise<void> {
    await this.#endArchive()
    for (const [volume, folder] of this.#folders)
      await this.#clear(volume, folder, onLine).catch(failure =>
        onLine(`warning: the former files of ${volume} stay in ${folder}: ${messageOf(failure)}`),
      )
    this.#folders.clear()
    this.#lock?.release()
    this.#lock = undefined
  }

  /** @returns the empty folder `new` */
  async #begin(volume: string, { signal, onLine }: Work): Promise<string> {
    mkdirSync(this.#repository.paths.folder, { recursive: true, mode: 0o700 })
    this.#lock ??= await this.#repository.lock()
    if (this.#lock === undefined) onLine('waiting for a backup or a restore that runs here')
    this.#lock ??= await this.#repository.takeLock(signal)
    signal.throwIfAborted()
    await this.#endArchive()
    await removePrivateServers(this.#data).catch(() => undefined) // this host may have no engine
    const folder = await this.#stagingOf(volume)
    if (existsSync(folder) && !isOfRoot(folder)) throw new Error(`${folder} is in the way`)
    await this.#clear(volume, folder, onLine)
    mkdirSync(`${folder}/new`, { recursive: true, mode: 0o700 })
    this.#folders.set(volume, folder)
    return `${folder}/new`
  }

  async #clear(volume: string, folder: string, onLine: Work['onLine']): Promise<void> {
    const swap = await swapIn(folder)
    if (swap?.isCurrent && !this.#isRecorded(swap)) throw new Error('its swap is not complete')
    const aside = swap && this.#asideOf(volume, `${swap.isCurrent ? 'replaced' : 'older'}.${swap.stop}`)
    if (aside && !existsSync(aside)) await this.#setAside(`${folder}/old`, aside, onLine)
    await remove(`${folder}/old`, folder)
  }

  #isRecorded({ stop }: z.output<typeof Swap>): boolean {
    return readVolumes(this.#data.stateDir, this.#data.application).deploy > stop
  }

  /** Between two disks, that is a copy. So the files get their name only when all are there. */
  async #setAside(folder: string, aside: string, onLine: Work['onLine']): Promise<void> {
    if (!(await hasFiles(folder))) return await remove(folder)
    mkdirSync(this.#paths.aside, { recursive: true, mode: 0o700 })
    const copy =
      'cp -aT "$0" "$1.partial" && sync -f "$1.partial" && mv -T "$1.partial" "$1" && sync -f "$1" || { rm -rf "$1.partial"; exit 1; }'
    try {
      renameSync(folder, aside)
    } catch {
      await run(['sh', '-c', copy, folder, aside], { failure: `cannot set ${folder} aside:` })
      await remove(folder)
    }
    onLine(`set the former files aside, in ${aside}`)
  }

  async #beginArchive(
    start: (stream: PassThrough, signal: AbortSignal) => Promise<unknown>,
  ): Promise<void> {
    await this.#endArchive()
    const [stream, abort] = [new PassThrough({ autoDestroy: false }), new AbortController()]
    this.#archive = { stream, abort, ended: start(stream, abort.signal) }
    this.#archive.ended.catch(() => undefined) // the next piece gets the error
  }

  async #endArchive(): Promise<void> {
    this.#archive?.abort.abort()
    await this.#archive?.ended.catch(() => undefined)
  }

  /** A host that only passes a snapshot on lacks the volume. */
  async #stagingOf(volume: string): Promise<string> {
    return (
      (await this.#volumeFolder(volume).catch(
        () => `${this.#paths.folder}/copy.${encodeURIComponent(volume)}`,
      )) + SUFFIX
    )
  }

  #knownVolumes(): Set<string> {
    return new Set(
      readVolumes(this.#data.stateDir, this.#data.application).volumes.map(({ name }) => name),
    )
  }

  #newOf(volume: string): string {
    const folder = this.#folders.get(volume)
    if (folder === undefined) throw new Error('the connection was lost meanwhile')
    return `${folder}/new`
  }

  async #volumeFolder(volume: string): Promise<string> {
    const { folder } = await findVolume(this.#data.engine, this.#sourceOf(volume))
    if (folder === undefined) throw new Error(`the volume ${volume} has no folder on this host`)
    return realpathSync(folder)
  }

  #servicesOf(release: string) {
    return Object.values(
      readRelease(this.#data.stateDir, this.#data.application, release).settings.services,
    )
  }

  #asideOf(volume: string, suffix: string): string {
    return `${this.#paths.aside}/${encodeURIComponent(volume)}.${suffix}`
  }

  #sourceOf(volume: string): string {
    return sourceOf(this.#data.stateDir, this.#data.application, volume)
  }
}

function watchDisk<T>(
  folder: string,
  signal: AbortSignal,
  step: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  return new Disk(folder, 'the data').watch(signal, step)
}

/** True for a folder that only root can enter. */
function isOfRoot(path: string): boolean {
  const found = lstatSync(path, { throwIfNoEntry: false })
  return found?.isDirectory() === true && found.uid === 0 && (found.mode & 0o77) === 0
}

/** Returns the swap whose former files a folder still has. @throws if its note is lost, so that nobody deletes them */
async function swapIn(folder: string) {
  if (!isOfRoot(folder) || !existsSync(`${folder}/old`)) return undefined
  return Swap.parse(await new StateFile(`${folder}/swap.json`, Swap).read())
}
