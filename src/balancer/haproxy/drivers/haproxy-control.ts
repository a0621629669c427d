import { readFile, rm, stat } from 'node:fs/promises'
import { dirname } from 'node:path'
import {
  type Clock,
  type Log,
  messageOf,
  replaceFile,
  writeFileAtomic,
} from '../../../base/tools/index.ts'
import type { ObservedServer } from '../../pool/index.ts'
import { BindError, RuntimeSocketError } from '../config/errors.ts'
import { type Attachment, type Attachments, parseShown, type Reference } from '../file/attachments.ts'
import { bindAddresses, parseStructure, type Structure } from '../file/config-structure.ts'
import { markCommand, type PoolMark } from '../file/lua.ts'
import { mapEntriesIn } from '../file/name-maps.ts'
import {
  assertSuccess,
  commandLine,
  numberIn,
  parseServersState,
  payloadOf,
  type RuntimeCommand,
  withoutAges,
} from '../runtime/commands.ts'
import { addStatistics, showStatisticsOf } from '../runtime/statistics.ts'
import {
  assertAccepted,
  checkConfig,
  findHaproxy,
  type Haproxy,
  limitOldWorkers,
  type OldWorker,
  programId,
  readIfThere,
  reload,
  showProcesses,
} from './haproxy-process.ts'
import { makeRunFiles, writeMaps } from './files.ts'
import { recreateMasterSocket } from './lost-sockets.ts'
import {
  type Flooder,
  flooders,
  limit,
  limitBlockingVisitors,
  poolVisitorOf,
} from './blocking-visitors.ts'
import { CLEAR_AVOIDED } from '../file/avoid-host.ts'
import { readRealWeights } from './real-weights.ts'
import { RunningTotals } from './running-totals.ts'
import { type RuntimeSession, withSession } from './runtime-socket.ts'
import { renewShares, type Share, usedShares } from './shares.ts'
import { assertBindable } from './test-bind.ts'

const SHOW_STATES = 'show servers state'
const TIMEOUT_MS = 2_000
/** The pause between attempts to recreate the master socket. Each attempt reads all of /proc. */
const RECREATE_SPACING_MS = 3_000
const OLD_WORKERS_SPACING_MS = 5_000

export type Paths = Readonly<Record<'config' | 'admin' | 'master' | 'peers' | 'tarpit', string>>

/** Controls HAProxy by its file, sockets and reloads. Only one caller may use it at a time. */
export class HaproxyControl {
  /** HAProxy's file as this agent last wrote it, or found it at the start. */
  fileText: string | undefined
  workerPid: number | undefined
  /** The version of the worker. The installed program can be another one. */
  version: string
  /** Why the loaded configuration could not be saved as `<config>.loaded`. */
  loadedFileError: string | undefined
  /** True if a text of several lines, such as a certificate, can follow a command. */
  takesPayload = false
  /** The workers from before a reload, the oldest last. */
  oldWorkers: readonly OldWorker[] = []
  readonly totals: RunningTotals
  readonly #haproxy: Haproxy
  readonly #paths: Paths
  readonly #clock: Clock
  readonly #log: Log
  /** HAProxy's file as it was last seen on the disk, with edits by others. */
  #textOnDisk: string | undefined
  /** Changes with each write. It spares each pass the reading of the file, which has 10 kB for each pool. */
  #stampOnDisk: string | undefined
  /** The configuration that the worker has loaded. Undefined if it is unknown. */
  #loaded: Structure | undefined
  /** The last response about all servers, and its meaning. */
  #lastStates:
    | { readonly text: string; readonly servers: ReadonlyMap<string, ObservedServer> }
    | undefined
  /** The `programId` of the program that the worker runs. Empty if that file is gone. */
  #programId: string | undefined
  /** The entries that were last copied from HAProxy's file to the map files. */
  #mapEntries: string | undefined
  #nextWorkerCheckMs = 0
  #nextRecreateMs = 0

  constructor(haproxy: Haproxy, paths: Paths, clock: Clock, log: Log) {
    this.#haproxy = haproxy
    this.version = haproxy.version
    this.#paths = paths
    this.#clock = clock
    this.#log = log
    this.totals = new RunningTotals(paths, clock, log)
  }

  /** The worker's configuration. Empty if it is unknown. */
  get loaded(): Structure {
    return this.#loaded ?? []
  }

  get masterSocket(): string {
    return this.#paths.master
  }

  /**
   * Reads HAProxy's file into `fileText`. Undefined if there is no file.
   * @throws system errors
   */
  async adoptFile(): Promise<string | undefined> {
    this.fileText = await readIfThere(this.#paths.config)
    await this.#copyMaps(this.fileText ?? '') // a boot has deleted them
    return this.fileText
  }

  /** Reads HAProxy's file as it is now. Undefined if it is gone, or cannot be read. */
  async readFile(): Promise<string | undefined> {
    const file = await stat(this.#paths.config).catch(() => undefined)
    const stamp = file && `${file.ino} ${file.size} ${file.ctimeMs}`
    if (stamp !== undefined && stamp === this.#stampOnDisk) return this.#textOnDisk
    const text = await readFile(this.#paths.config, 'utf8').catch(() => undefined)
    this.#stampOnDisk = text === undefined ? undefined : stamp
    // An equal text keeps the old string object, which makes later comparisons fast.
    if (text !== this.#textOnDisk) this.#textOnDisk = text
    return this.#textOnDisk
  }

  /**
   * Asks the worker for its servers. If somebody else has reloaded or restarted HAProxy, also finds out
   * what the new worker has loaded.
   * @param withStatistics the IP addresses of the servers whose `sessions` are needed, too
   * @param backends default: all
   * @throws RuntimeSocketError
   */
  async observe(
    withStatistics: ReadonlySet<string> = new Set(),
    backends?: readonly string[],
  ): Promise<{ readonly workerPid: number; readonly servers: ReadonlyMap<string, ObservedServer> }> {
    return this.#withSession(async session => {
      const lines = backends?.map(name => `${SHOW_STATES} ${name}`) ?? [SHOW_STATES]
      const [{ workerPid, version }, ...responses] = await Promise.all([
        workerOf(session),
        ...lines.map(line => session.command(line)),
      ])
      this.version = version ?? this.version
      if (workerPid !== this.workerPid) await this.#adoptWorker(workerPid)
      const shown = responses.join('\n')
      const states = backends === undefined ? this.#parseAllStates(shown) : parseServersState(shown)
      const weights = await readRealWeights(session, serversWithoutWeight(states))
      if (withStatistics.size === 0 && weights.size === 0) return { workerPid, servers: states }
      const servers = new Map(states)
      for (const [key, weight] of weights)
        servers.set(key, { ...(states.get(key) as ObservedServer), weight })
      const more = showStatisticsOf(withStatistics, shown)
      for (const response of await Promise.all(more.map(line => session.command(line))))
        addStatistics(servers, response)
      return { workerPid, servers }
    })
  }

  #parseAllStates(shown: string): ReadonlyMap<string, ObservedServer> {
    const text = withoutAges(shown)
    if (text !== this.#lastStates?.text)
      this.#lastStates = { text, servers: parseServersState(shown, this.#lastStates?.servers) }
    return this.#lastStates.servers
  }

  /** Tells whether another program is installed than the worker runs. Call `observe` first. */
  async hasNewProgram(): Promise<boolean> {
    const installed = await programId(this.#haproxy.path)
    this.#programId ??= this.version === this.#haproxy.version ? installed : ''
    return installed !== undefined && installed !== this.#programId
  }

  /**
   * Sends commands to the worker that was last observed.
   * @throws RuntimeSocketError, UnknownReplyError. HAProxy may have executed some commands
   */
  async send(commands: readonly RuntimeCommand[]): Promise<void> {
    if (commands.length === 0) return
    await this.#withSession(async session => {
      if ((await workerOf(session)).workerPid !== this.workerPid)
        throw new RuntimeSocketError('HAProxy was reloaded in the meantime')
      const sent = commands.map(command => session.command(commandLine(command), payloadOf(command)))
      const cleared = commands.flatMap(command =>
        command.kind === 'weight' && command.to === 0
          ? session.command(`${CLEAR_AVOIDED} ${command.server}`)
          : [],
      )
      const [replies] = await Promise.all([Promise.all(sent), ...cleared])
      for (const command of commands)
        this.#log.debug({ command: commandLine(command) }, 'sent to HAProxy')
      for (const [i, command] of commands.entries()) assertSuccess(command, replies[i] ?? '')
    })
  }

  /**
   * Sets a `PoolMark` for these pools in the current worker. Can be called at any time.
   * @throws RuntimeSocketError
   */
  async markPools(mark: PoolMark, pools: readonly string[]): Promise<void> {
    if (pools.length === 0) return
    const lines = ['experimental-mode on', ...pools.map(pool => markCommand(mark, pool))] // version 2.6 needs it for `set var`
    await this.#withSession(session => Promise.all(lines.map(line => session.command(line))))
  }

  /**
   * Sends the lines of `affinityCommands`. A user's template may lack their table, so the replies are ignored.
   * Can be called at any time.
   * @throws RuntimeSocketError
   */
  async renewAffinity(lines: readonly string[]): Promise<void> {
    if (lines.length === 0) return
    await this.#withSession(session => Promise.all(lines.map(line => session.command(line))))
  }

  /** Can be called at any time. @throws RuntimeSocketError */
  usedShares(): Promise<Share[]> {
    return this.#withSession(usedShares)
  }

  /** Can be called at any time. @throws RuntimeSocketError */
  renewShares(pool: string, shares: readonly Share[], proxies: readonly string[]): Promise<boolean> {
    return this.#withSession(session => renewShares(session, pool, shares, proxies))
  }

  /** Can be called at any time. @throws RuntimeSocketError */
  flooders(): Promise<Flooder[]> {
    return this.#withSession(flooders)
  }

  /** Can be called at any time. @throws RuntimeSocketError */
  async limitFlooder(key: string): Promise<void> {
    await this.#withSession(session => limit(session, key, 'flooded'))
    this.#log.warn(
      { ...poolVisitorOf(key) },
      "one client's requests are slowing down a pool; those requests are now queued in HAProxy",
    )
  }

  /** Runs `limitBlockingVisitors` in the current worker. Can be called at any time. @throws RuntimeSocketError */
  async limitVisitors(silent: ReadonlySet<string>, proxies: readonly string[]): Promise<void> {
    const freed = await this.#withSession(session => limitBlockingVisitors(session, silent, proxies))
    for (const { address, pool } of freed)
      this.#log.warn(
        { address, pool },
        "one client's slow requests were blocking a server, so they were closed",
      )
  }

  /** Asks the worker what it has loaded from these files. @throws RuntimeSocketError */
  async attachments(references: readonly Reference[]): Promise<Attachments> {
    const found = new Map<string, Attachment>()
    if (references.every(({ kind }) => kind === 'other')) return found
    return this.#withSession(async session => {
      for (const { kind, path } of references) {
        if (kind === 'other') continue
        const reply = await session.command(
          `show ${kind === 'certificate' ? 'ssl cert' : kind} ${path}`,
        )
        const attachment = parseShown(kind, reply)
        if (attachment !== undefined) found.set(path, attachment)
      }
      return found
    })
  }

  /**
   * Asks the worker for the paths in a `crt-list`. Undefined if it does not use that list.
   * @throws RuntimeSocketError
   */
  async listedCertificates(list: string): Promise<string[] | undefined> {
    const reply = await this.#withSession(session => session.command(`show ssl crt-list ${list}`))
    const [title, ...paths] = reply.split('\n')
    return title === `# ${list}` ? paths : undefined
  }

  /** Ends old workers if there are too many. Does nothing if HAProxy does not answer. */
  async limitOldWorkers(max: number): Promise<void> {
    const nowMs = this.#clock.nowMs()
    if (nowMs < this.#nextWorkerCheckMs) return
    this.#nextWorkerCheckMs = nowMs + OLD_WORKERS_SPACING_MS
    const workers = await limitOldWorkers(this.#paths.master, max, this.#clock).catch(() => undefined)
    if (workers === undefined) return
    this.oldWorkers = workers.remaining
    // No check is needed until the next reload, after which `#setWorker` resets this time.
    if (workers.remaining.length === 0) this.#nextWorkerCheckMs = Number.POSITIVE_INFINITY
    for (const { pid, sessions } of workers.ended)
      this.#log.warn(
        { pid, sessions, max },
        'stopped an old HAProxy worker and closed its connections, because there were more old workers than balancer.old_workers.max allows',
      )
  }

  /**
   * Saves the members' servers for the agent's next start. This is needed with a user's own
   * template: HAProxy's file then does not say which servers belong to members.
   * @throws the system's error
   */
  async saveServers(servers: readonly unknown[]): Promise<void> {
    const path = `${this.#paths.config}.servers`
    const text = `${JSON.stringify(servers)}\n`
    if (text !== (await readFile(path, 'utf8').catch(() => undefined)))
      await writeFileAtomic(path, text)
  }

  /** Reads the servers that a former agent has saved. They are not validated yet. */
  async readSavedServers(): Promise<unknown[] | undefined> {
    try {
      const saved: unknown = JSON.parse(await readFile(`${this.#paths.config}.servers`, 'utf8'))
      return Array.isArray(saved) ? saved : undefined
    } catch {
      return undefined
    }
  }

  /**
   * Replaces the file without `haproxy -c`, which takes 30 ms. Use this only for changes of
   * server lines, whose values have been checked. The directory is not synced: after a power
   * loss, the old file may be back. HAProxy can start with either file.
   * @throws the system's error
   */
  async write(text: string): Promise<void> {
    if (text !== this.#textOnDisk) await replaceFile(this.#paths.config, text)
    this.fileText = this.#textOnDisk = text
    if (mapEntriesIn(text) !== this.#mapEntries) await this.#copyMaps(text)
  }

  async #copyMaps(text: string): Promise<void> {
    const entries = Buffer.from(mapEntriesIn(text)).toString() // a part of `text` would keep all of it in memory
    await writeMaps(dirname(this.#paths.master), entries)
    this.#mapEntries = entries
  }

  /** Saves an edited file as `<config>.edited`. @returns an error message if that fails */
  saveEditedFile(edited: string): Promise<string | undefined> {
    return failureOf(writeFileAtomic(`${this.#paths.config}.edited`, edited))
  }

  /** Checks whether HAProxy would accept this text. @throws ConfigRefusedError, BindError */
  async check(text: string): Promise<void> {
    await this.#assertBindable(text)
    await assertAccepted(this.#haproxy, this.#paths.config, text)
  }

  /** Like `check`, but returns the error message, and does not save the refused text. */
  async refusalOf(text: string): Promise<string | undefined> {
    const { config } = this.#paths
    const refusal = await checkConfig(this.#haproxy, `${config}.planned`, text, `${config} (planned)`)
    if (refusal !== undefined) return refusal
    try {
      await this.#assertBindable(text)
      return undefined
    } catch (failure) {
      if (failure instanceof BindError) return failure.message
      throw failure
    }
  }

  async #assertBindable(text: string): Promise<void> {
    const wanted = bindAddresses(parseStructure(text))
    // If it is unknown what HAProxy has loaded, assume that HAProxy itself uses all occupied
    // ports.
    const withAnyIp = (address: string) => `*:${/:(\d+)$/.exec(address)?.[1] ?? ''}`
    const current = this.#loaded === undefined ? wanted.map(withAnyIp) : bindAddresses(this.#loaded)
    await assertBindable(wanted, current)
  }

  /**
   * Records the worker's configuration. Call it when runtime commands have activate that configuration.
   */
  setLoaded(structure: Structure): void {
    this.#loaded = structure
  }

  /**
   * Checks the text, and writes it to HAProxy's file. Deletes the last refused text.
   * @throws ConfigRefusedError: the old file is unchanged
   */
  async install(text: string): Promise<void> {
    const { config } = this.#paths
    await makeRunFiles(dirname(this.#paths.master))
    await assertAccepted(this.#haproxy, config, text)
    await writeFileAtomic(config, text)
    await this.#copyMaps(text)
    for (const refused of [`${config}.refused`, `${config}.refused.txt`])
      await rm(refused, { force: true })
    this.fileText = this.#textOnDisk = text
  }

  /**
   * Loads a new file without losing a connection. If HAProxy cannot load it, restores the old
   * file, so that HAProxy can restart. The master also runs its program anew, so an update of HAProxy takes effect.
   * @returns the new worker's pid
   * @throws ConfigRefusedError, ReloadFailedError, BindError, HaproxyMissingError, HaproxyTooOldError: the old worker and its file remain
   */
  async reload(text: string, signal?: AbortSignal): Promise<number> {
    const before = this.fileText
    const installed = await programId(this.#haproxy.path)
    // An empty file would pass the check of the configuration, and then end the master.
    if (installed !== this.#programId) await findHaproxy(this.#haproxy.path)
    await this.#assertBindable(text)
    await this.install(text)
    try {
      const workerPid = await this.totals.across(() => reload(this.#paths.master, this.#clock, signal))
      this.#setWorker(workerPid, text)
      this.#programId = installed
      await this.#saveLoaded(workerPid, text)
      return workerPid
    } catch (failure) {
      if (before !== undefined) await this.write(before)
      throw failure
    }
  }

  /**
   * Makes HAProxy create its master socket again if the file was deleted.
   * @returns HAProxy's pid if it was reloaded for this
   * @throws RuntimeSocketError if this process has no permission to reload HAProxy
   */
  async recreateMasterSocket(): Promise<number | undefined> {
    const nowMs = this.#clock.nowMs()
    if (nowMs < this.#nextRecreateMs) return undefined
    this.#nextRecreateMs = nowMs + RECREATE_SPACING_MS
    return recreateMasterSocket(this.#paths.master)
  }

  /** Deletes the socket files, which HAProxy leaves when it ends. @throws the system's error */
  async removeSockets(): Promise<void> {
    const { admin, master, peers, tarpit } = this.#paths
    await Promise.all([admin, master, peers, tarpit].map(path => rm(path, { force: true })))
  }

  /** Finds out which worker serves, and what it has loaded. Call it when HAProxy runs. */
  async attach(): Promise<void> {
    await this.adoptFile()
    const { workerPid = 0 } = await showProcesses(this.#paths.master, this.#clock) // 0: none serves yet
    await this.#adoptWorker(workerPid)
  }

  /**
   * Finds out which configuration this worker has loaded. Uses the saved copy `<config>.loaded` if that
   * copy has the worker's pid. Otherwise uses HAProxy's file.
   */
  async #adoptWorker(workerPid: number): Promise<void> {
    const saved = await readIfThere(this.#loadedPath())
    const hasPid = saved?.startsWith(`# worker ${workerPid}\n`) === true
    const text = hasPid ? saved : await this.readFile()
    this.#setWorker(workerPid, text)
    if (text !== undefined && !hasPid) await this.#saveLoaded(workerPid, text)
  }

  #setWorker(workerPid: number, text: string | undefined): void {
    this.workerPid = workerPid
    this.#loaded = text === undefined ? undefined : parseStructure(text)
    this.#nextWorkerCheckMs = 0
  }

  /**
   * Saves the loaded configuration for the agent's next start, because HAProxy's file may change.
   */
  async #saveLoaded(workerPid: number, text: string): Promise<void> {
    const writing = writeFileAtomic(this.#loadedPath(), `# worker ${workerPid}\n${text}`)
    this.loadedFileError = await failureOf(writing)
  }

  /**
   * True if the current worker's configuration has the admin socket. Trying the socket would not tell,
   * because an old worker may still answer there.
   */
  #hasSocket(): boolean {
    const line = `stats socket ${this.#paths.admin}`
    return this.loaded.some(({ lines }) =>
      lines.some(other => other === line || other.startsWith(`${line} `)),
    )
  }

  #loadedPath(): string {
    return `${this.#paths.config}.loaded`
  }

  #withSession<T>(useSession: (session: RuntimeSession) => Promise<T>): Promise<T> {
    const { admin, master } = this.#paths
    const sockets = { admin: this.#hasSocket() ? admin : undefined, master }
    return withSession(sockets, { timeoutMs: TIMEOUT_MS, clock: this.#clock }, session => {
      this.takesPayload = session.takesPayload
      return useSession(session)
    })
  }
}

function failureOf(write: Promise<void>): Promise<string | undefined> {
  return write.then(() => undefined, messageOf)
}

async function workerOf(session: RuntimeSession) {
  const info = await session.command('show info')
  const workerPid = numberIn(info, 'Pid')
  if (workerPid === undefined)
    throw new RuntimeSocketError("HAProxy's response to `show info` has no pid")
  return { workerPid, version: /^Version: (\S+)/m.exec(info)?.[1] }
}

function serversWithoutWeight(servers: ReadonlyMap<string, ObservedServer>): string[] {
  const keys: string[] = []
  for (const [key, { weight }] of servers) if (weight === 0) keys.push(key)
  return keys
}
