import { readdir, readFile, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import {
  type Clock,
  type Log,
  messageOf,
  replaceFile,
  writeFileAtomic,
} from '../../../base/tools/index.ts'
import type { ObservedServer } from '../../pool/index.ts'
import { BindError, RuntimeSocketError } from '../config/errors.ts'
import {
  type Attachment,
  type Attachments,
  parseShowReply,
  type FileReference,
} from '../file/attachments.ts'
import { listBindAddresses, parseStructure, type ConfigStructure } from '../file/config-structure.ts'
import { poolMarkCommands, type PoolMark } from '../file/lua.ts'
import { OLD_WORKERS_SOCKET } from '../file/old-workers.ts'
import { extractMapEntries } from '../file/domain-maps.ts'
import {
  assertSuccess,
  formatCommand,
  parseInfoNumber,
  createServersStateParser,
  payloadOf,
  type RuntimeCommand,
} from '../runtime/commands.ts'
import { addSessionCounts, buildStatCommandsForIps } from '../runtime/statistics.ts'
import {
  assertConfigAccepted,
  checkConfig,
  findHaproxy,
  type Haproxy,
  limitOldWorkers,
  MasterRestartedError,
  type OldWorker,
  readBinaryId,
  readIfExists,
  reload,
  queryProcesses,
} from './haproxy-process.ts'
import { makeRunFiles, writeMaps } from './config-files.ts'
import { recreateMasterSocket } from './lost-sockets.ts'
import {
  type Flooder,
  listFloodingClients,
  limitClient,
  limitBlockingClients,
  parseClientKey,
} from './blocking-clients.ts'
import { CLEAR_AVOIDED } from '../file/avoid-host.ts'
import { readRealWeights } from './real-weights.ts'
import { ReplacedLibraries } from './replaced-libraries.ts'
import { RunningTotals } from './running-totals.ts'
import { type RuntimeSession, withSession } from './runtime-socket.ts'
import { resetClientShareUsage, type ClientShare, listHeavilyUsedClientShares } from './shares.ts'
import { assertBindable } from './test-bind.ts'

const SHOW_STATES = 'show servers state'
const TIMEOUT_MS = 2_000
/** The pause between attempts to recreate the master socket. Each attempt reads all of /proc. */
const RECREATE_SPACING_MS = 3_000
const OLD_WORKERS_SPACING_MS = 5_000

export type Paths = Readonly<Record<'config' | 'admin' | 'master' | 'peers' | 'tarpit', string>>

/**
 * Controls HAProxy through its configuration file, its sockets and reloads. Unless a method says
 * otherwise, calls must not overlap.
 */
export class HaproxyControl {
  /**
   * The contents of HAProxy's configuration file, as this agent last wrote it or found it at startup.
   */
  fileText: string | undefined
  workerPid: number | undefined
  /** The version of the running worker, which may differ from that of the installed binary. */
  version: string
  /** Why the loaded configuration could not be saved as `<config>.loaded`. */
  loadedFileError: string | undefined
  /** True if HAProxy accepts a multi-line payload, such as a certificate, after a runtime command. */
  takesPayload = false
  /** The workers that are still running from before a reload, ordered from newest to oldest. */
  oldWorkers: readonly OldWorker[] = []
  readonly totals: RunningTotals
  readonly #haproxy: Haproxy
  readonly #paths: Paths
  readonly #clock: Clock
  readonly #log: Log
  readonly #libraries: ReplacedLibraries
  /**
   * The contents of HAProxy's configuration file when it was last read or written, including any edits
   * by others.
   */
  #textOnDisk: string | undefined
  /**
   * The inode, size and ctime of the configuration file. Comparing them saves each pass from rereading
   * the file, which is about 10 kB per pool.
   */
  #stampOnDisk: string | undefined
  /** The configuration that the worker has loaded. Undefined if it is unknown. */
  #loaded: ConfigStructure | undefined
  readonly #parseStates = createServersStateParser()
  /**
   * Identifies the binary that the worker runs (see `readBinaryId`). Empty if that binary no longer
   * exists.
   */
  #binaryId: string | undefined
  /** The entries that were last copied from HAProxy's configuration file to the map files. */
  #mapEntries: string | undefined
  #nextWorkerCheckMs = 0
  #nextRecreateMs = 0

  constructor(haproxy: Haproxy, paths: Paths, clock: Clock, log: Log) {
    this.#haproxy = haproxy
    this.version = haproxy.version
    this.#paths = paths
    this.#clock = clock
    this.#log = log
    this.#libraries = new ReplacedLibraries(clock)
    this.totals = new RunningTotals(paths, clock, log)
  }

  /** The worker's configuration. Empty if it is unknown. */
  get loaded(): ConfigStructure {
    return this.#loaded ?? []
  }

  get masterSocket(): string {
    return this.#paths.master
  }

  /**
   * Reads HAProxy's configuration file into `fileText`, and restores the map files from it.
   * @returns the file's contents, or undefined if it doesn't exist
   * @throws a system error
   */
  async adoptConfigFile(): Promise<string | undefined> {
    this.fileText = await readIfExists(this.#paths.config)
    await this.#writeMapFiles(this.fileText ?? '') // a reboot deletes the map files
    return this.fileText
  }

  /**
   * Returns the current contents of HAProxy's configuration file, or undefined if the file is missing
   * or unreadable.
   */
  async readConfigFile(): Promise<string | undefined> {
    const file = await stat(this.#paths.config).catch(() => undefined)
    const stamp = file && `${file.ino} ${file.size} ${file.ctimeMs}`
    if (stamp !== undefined && stamp === this.#stampOnDisk) return this.#textOnDisk
    const text = await readFile(this.#paths.config, 'utf8').catch(() => undefined)
    this.#stampOnDisk = text === undefined ? undefined : stamp
    // Keep the old string object if the text is unchanged, because that makes later comparisons fast.
    if (text !== this.#textOnDisk) this.#textOnDisk = text
    return this.#textOnDisk
  }

  /**
   * Queries the worker for the state of its servers. If someone else reloaded or restarted HAProxy,
   * this also determines which configuration the new worker loaded.
   * @param withStatistics the IP addresses of the servers for which `sessions` is also needed
   * @param backends the backends to query. Defaults to all of them.
   * @throws RuntimeSocketError
   */
  async observe(
    withStatistics: ReadonlySet<string> = new Set(),
    backends?: readonly string[],
  ): Promise<{ readonly workerPid: number; readonly servers: ReadonlyMap<string, ObservedServer> }> {
    return this.#withSession(async session => {
      const lines = backends?.map(name => `${SHOW_STATES} ${name}`) ?? [SHOW_STATES]
      const [{ workerPid, version }, ...responses] = await Promise.all([
        readWorkerInfo(session),
        ...lines.map(line => session.command(line)),
      ])
      this.version = version ?? this.version
      if (workerPid !== this.workerPid) await this.#adoptWorker(workerPid)
      const shown = responses.join('\n')
      const servers = this.#parseStates(shown)
      const weights = await readRealWeights(session, listZeroWeightServers(servers))
      for (const [key, weight] of weights)
        servers.set(key, { ...(servers.get(key) as ObservedServer), weight })
      if (withStatistics.size === 0 && weights.size === 0) return { workerPid, servers }
      const statisticsCommands = buildStatCommandsForIps(withStatistics, shown)
      for (const response of await Promise.all(statisticsCommands.map(line => session.command(line))))
        addSessionCounts(servers, response)
      return { workerPid, servers }
    })
  }

  /**
   * Returns which part of the code that the worker runs differs from what is installed, if any. Call
   * `observe` first.
   */
  async findReplacedCode(): Promise<'binary' | 'library' | undefined> {
    const installed = await readBinaryId(this.#haproxy.path)
    this.#binaryId ??= this.version === this.#haproxy.version ? installed : ''
    if (installed === undefined) return undefined // the master couldn't execute itself again
    if (installed !== this.#binaryId) return 'binary'
    return (await this.#libraries.needReload(this.workerPid ?? 0)) ? 'library' : undefined
  }

  /**
   * Sends commands to the worker that was last observed.
   * @throws RuntimeSocketError or UnknownReplyError, in which case HAProxy may have executed some of
   *   the commands
   */
  async send(commands: readonly RuntimeCommand[]): Promise<void> {
    if (commands.length === 0) return
    await this.#withSession(async session => {
      if ((await readWorkerInfo(session)).workerPid !== this.workerPid)
        throw new RuntimeSocketError('HAProxy was reloaded in the meantime')
      const sent = commands.map(command => session.command(formatCommand(command), payloadOf(command)))
      const cleared = commands.flatMap(command =>
        command.kind === 'weight' && command.to === 0
          ? session.command(`${CLEAR_AVOIDED} ${command.server}`)
          : [],
      )
      const [replies] = await Promise.all([Promise.all(sent), ...cleared])
      for (const command of commands)
        this.#log.debug({ command: formatCommand(command) }, 'sent to HAProxy')
      for (const [i, command] of commands.entries()) assertSuccess(command, replies[i] ?? '')
    })
  }

  /**
   * Sets a flag, such as `starting` or `lifo`, for each of these pools in the current worker. Safe to
   * call concurrently with other methods.
   * @throws RuntimeSocketError
   */
  async markPools(mark: PoolMark, pools: readonly string[]): Promise<void> {
    if (pools.length === 0) return
    // HAProxy 2.6 needs experimental mode for `set var`.
    const lines = ['experimental-mode on', ...poolMarkCommands(mark, pools)]
    await this.#withSession(session => Promise.all(lines.map(line => session.command(line))))
  }

  /**
   * Sends the commands that `affinityCommands` built. The replies are ignored, because a custom
   * template may lack the affinity table. Safe to call concurrently with other methods.
   * @throws RuntimeSocketError
   */
  async renewAffinity(lines: readonly string[]): Promise<void> {
    if (lines.length === 0) return
    await this.#withSession(session => Promise.all(lines.map(line => session.command(line))))
  }

  /**
   * Lists the clients that have used at least half of their share, which is the number of unanswered
   * requests that a client may have in a pool. Safe to call concurrently with other methods.
   * @throws RuntimeSocketError
   */
  listHeavilyUsedClientShares(): Promise<ClientShare[]> {
    return this.#withSession(listHeavilyUsedClientShares)
  }

  /**
   * Resets these clients' counts of unanswered requests in the current worker, so that they can send
   * more requests to the pool. Safe to call concurrently with other methods.
   * @throws RuntimeSocketError
   */
  renewShares(
    pool: string,
    shares: readonly ClientShare[],
    proxies: readonly string[],
  ): Promise<boolean> {
    return this.#withSession(session => resetClientShareUsage(session, pool, shares, proxies))
  }

  /**
   * Lists the clients that have the most open requests and aren't limited yet. Safe to call
   * concurrently with other methods.
   * @throws RuntimeSocketError
   */
  listFlooders(): Promise<Flooder[]> {
    return this.#withSession(listFloodingClients)
  }

  /**
   * Limits a client that is flooding a pool, given its stick table key. Safe to call concurrently with
   * other methods.
   * @throws RuntimeSocketError
   */
  async limitFlooder(key: string): Promise<void> {
    await this.#withSession(session => limitClient(session, key, 'flooded'))
    this.#log.warn(
      { ...parseClientKey(key) },
      "one client's requests are slowing down a pool; those requests are now queued in HAProxy",
    )
  }

  /**
   * Runs `limitBlockingClients` against the current worker, and logs the result. Safe to call
   * concurrently with other methods.
   * @throws RuntimeSocketError
   */
  async limitClientsBlockingServers(
    silent: ReadonlySet<string>,
    proxies: readonly string[],
  ): Promise<void> {
    const freed = await this.#withSession(session => limitBlockingClients(session, silent, proxies))
    for (const { address, pool } of freed)
      this.#log.warn(
        { address, pool },
        "one client's slow requests were blocking a server, so they were closed",
      )
  }

  /**
   * Queries the worker for the content that it loaded from the referenced files.
   * @throws RuntimeSocketError
   */
  async readLoadedAttachments(references: readonly FileReference[]): Promise<Attachments> {
    const found = new Map<string, Attachment>()
    if (references.every(({ kind }) => kind === 'other')) return found
    return this.#withSession(async session => {
      for (const { kind, path } of references) {
        if (kind === 'other') continue
        const reply = await session.command(
          `show ${kind === 'certificate' ? 'ssl cert' : kind} ${path}`,
        )
        const attachment = parseShowReply(kind, reply)
        if (attachment !== undefined) found.set(path, attachment)
      }
      return found
    })
  }

  /**
   * Queries the worker for the certificate paths in a `crt-list`. Returns undefined if the worker
   * doesn't use that list.
   * @throws RuntimeSocketError
   */
  async readCertificateList(list: string): Promise<string[] | undefined> {
    const reply = await this.#withSession(session => session.command(`show ssl crt-list ${list}`))
    const [title, ...paths] = reply.split('\n')
    return title === `# ${list}` ? paths : undefined
  }

  /** Stops old workers if there are more than `max`. Does nothing if HAProxy doesn't respond. */
  async limitOldWorkers(max: number): Promise<void> {
    const nowMs = this.#clock.nowMs()
    if (nowMs < this.#nextWorkerCheckMs) return
    this.#nextWorkerCheckMs = nowMs + OLD_WORKERS_SPACING_MS
    const workers = await limitOldWorkers(this.#paths.master, max, this.#clock).catch(() => undefined)
    if (workers === undefined) return
    this.oldWorkers = workers.remaining
    // If no old workers remain, stop checking until the next reload, when `#recordWorkerAndConfig` resets this
    // time.
    if (workers.remaining.length === 0) this.#nextWorkerCheckMs = Number.POSITIVE_INFINITY
    for (const { pid, sessions } of workers.ended)
      this.#log.warn(
        { pid, sessions, max },
        'stopped an old HAProxy worker and closed its connections, because there were more old workers than balancer.old_workers.max allows',
      )
  }

  /**
   * Saves the list of the members' servers for the agent's next start. This is needed with a custom
   * template, because HAProxy's configuration file then doesn't say which servers belong to members.
   * @throws a system error
   */
  async saveServers(servers: readonly unknown[]): Promise<void> {
    const path = `${this.#paths.config}.servers`
    const text = `${JSON.stringify(servers)}\n`
    if (text !== (await readFile(path, 'utf8').catch(() => undefined)))
      await writeFileAtomic(path, text)
  }

  /** Reads the servers that the previous agent saved. The caller has to validate them. */
  async readSavedServers(): Promise<unknown[] | undefined> {
    try {
      const saved: unknown = JSON.parse(await readFile(`${this.#paths.config}.servers`, 'utf8'))
      return Array.isArray(saved) ? saved : undefined
    } catch {
      return undefined
    }
  }

  /**
   * Replaces the configuration file without running `haproxy -c`, which takes 30 ms. Only use this for
   * changes to server lines, whose values are already validated. The directory isn't synced, so the old
   * file may reappear after a power loss, but HAProxy can start with either version.
   * @throws a system error
   */
  async writeConfigUnchecked(text: string): Promise<void> {
    if (text !== this.#textOnDisk) await replaceFile(this.#paths.config, text)
    this.fileText = this.#textOnDisk = text
    if (extractMapEntries(text) !== this.#mapEntries) await this.#writeMapFiles(text)
  }

  async #writeMapFiles(text: string): Promise<void> {
    // Copy the substring, which would otherwise keep all of `text` in memory.
    const entries = Buffer.from(extractMapEntries(text)).toString()
    await writeMaps(dirname(this.#paths.master), entries)
    this.#mapEntries = entries
  }

  /**
   * Saves a copy of an edited configuration file as `<config>.edited`.
   * @returns an error message if saving failed
   */
  saveEditedFile(edited: string): Promise<string | undefined> {
    return catchErrorMessage(writeFileAtomic(`${this.#paths.config}.edited`, edited))
  }

  /**
   * Checks that HAProxy would accept this configuration text.
   * @throws ConfigRefusedError, BindError
   */
  async assertValidConfig(text: string): Promise<void> {
    await this.#assertCanBindAddresses(text)
    await assertConfigAccepted(this.#haproxy, this.#paths.config, text)
  }

  /**
   * Checks a configuration text like `assertValidConfig`, but returns the error message instead of throwing, and
   * doesn't save a rejected text. Returns undefined if HAProxy would accept the text.
   */
  async findConfigError(text: string): Promise<string | undefined> {
    const { config } = this.#paths
    const refusal = await checkConfig(this.#haproxy, `${config}.planned`, text, `${config} (planned)`)
    if (refusal !== undefined) return refusal
    try {
      await this.#assertCanBindAddresses(text)
      return undefined
    } catch (failure) {
      if (failure instanceof BindError) return failure.message
      throw failure
    }
  }

  async #assertCanBindAddresses(text: string): Promise<void> {
    const wanted = listBindAddresses(parseStructure(text))
    // If HAProxy's loaded configuration is unknown, assume that any port that is already in use belongs
    // to HAProxy itself.
    const withAnyIp = (address: string) => `*:${/:(\d+)$/.exec(address)?.[1] ?? ''}`
    const current = this.#loaded === undefined ? wanted.map(withAnyIp) : listBindAddresses(this.#loaded)
    await assertBindable(wanted, current)
  }

  /**
   * Records the configuration that the worker is now running. Call this after runtime commands have put
   * that configuration into effect.
   */
  setLoadedConfig(structure: ConfigStructure): void {
    this.#loaded = structure
  }

  /**
   * Validates the text and writes it to HAProxy's configuration file. Also deletes the saved copy of
   * the last rejected configuration.
   * @throws ConfigRefusedError, in which case the old file is unchanged
   */
  async installConfig(text: string): Promise<void> {
    const { config } = this.#paths
    await makeRunFiles(dirname(this.#paths.master))
    await assertConfigAccepted(this.#haproxy, config, text)
    await writeFileAtomic(config, text)
    await this.#writeMapFiles(text)
    for (const refused of [`${config}.refused`, `${config}.refused.txt`])
      await rm(refused, { force: true })
    this.fileText = this.#textOnDisk = text
  }

  /**
   * Reloads HAProxy with a new configuration, without losing any connections. If HAProxy can't load the
   * configuration, the old file is restored so that HAProxy can still restart. The master also
   * re-executes its binary, so an upgrade of HAProxy or of its libraries takes effect.
   * @returns the new worker's PID
   * @throws ConfigRefusedError, ReloadFailedError, BindError, HaproxyMissingError or
   *   HaproxyTooOldError. The old file stays in place, and so does the old worker unless HAProxy exited.
   */
  async reload(text: string, signal?: AbortSignal): Promise<number> {
    const before = this.fileText
    const installed = await readBinaryId(this.#haproxy.path)
    // If the binary was replaced, verify that it really is HAProxy. An empty executable would pass the
    // configuration check, and the master would then exit during the reload.
    if (installed !== this.#binaryId) await findHaproxy(this.#haproxy.path)
    await this.#assertCanBindAddresses(text)
    await this.installConfig(text)
    try {
      const workerPid = await this.totals.trackAcrossReload(() =>
        reload(this.#paths.master, this.#clock, signal),
      )
      this.#recordWorkerAndConfig(workerPid, text)
      this.#binaryId = installed
      await this.#libraries.recordReload(workerPid)
      await this.#saveLoadedConfig(workerPid, text)
      return workerPid
    } catch (failure) {
      if (failure instanceof MasterRestartedError) {
        // Record what the new worker loaded, because the restored file would suggest something else.
        this.#recordWorkerAndConfig(failure.workerPid, text)
        await this.#saveLoadedConfig(failure.workerPid, text)
      }
      if (before !== undefined) await this.writeConfigUnchecked(before)
      throw failure
    }
  }

  /**
   * Makes HAProxy recreate its master socket if the socket file was deleted.
   * @returns the master's PID if it had to be reloaded
   * @throws RuntimeSocketError if this process isn't allowed to reload HAProxy
   */
  async recreateMasterSocket(): Promise<number | undefined> {
    const nowMs = this.#clock.nowMs()
    if (nowMs < this.#nextRecreateMs) return undefined
    this.#nextRecreateMs = nowMs + RECREATE_SPACING_MS
    return recreateMasterSocket(this.#paths.master)
  }

  /**
   * Deletes the socket files, which HAProxy leaves behind when it exits.
   * @throws a system error
   */
  async removeSockets(): Promise<void> {
    const { admin, master, peers, tarpit } = this.#paths
    const directory = dirname(tarpit)
    const forOldWorkers = (await readdir(directory).catch(() => []))
      .filter(name => name.startsWith(OLD_WORKERS_SOCKET))
      .map(name => join(directory, name))
    await Promise.all(
      [admin, master, peers, tarpit, ...forOldWorkers].map(path => rm(path, { force: true })),
    )
  }

  /**
   * Determines which worker is active, and which configuration it loaded. Call this once HAProxy is
   * running.
   */
  async attach(): Promise<void> {
    await this.adoptConfigFile()
    // 0 means that no worker is active yet.
    const { workerPid = 0 } = await queryProcesses(this.#paths.master, this.#clock)
    await this.#adoptWorker(workerPid)
  }

  /**
   * Determines which configuration a worker loaded. The saved copy `<config>.loaded` is used if it was
   * written for this worker's PID, and HAProxy's configuration file otherwise.
   */
  async #adoptWorker(workerPid: number): Promise<void> {
    const saved = await readIfExists(this.#loadedConfigPath())
    const hasPid = saved?.startsWith(`# worker ${workerPid}\n`) === true
    const text = hasPid ? saved : await this.readConfigFile()
    this.#recordWorkerAndConfig(workerPid, text)
    if (text !== undefined && !hasPid) await this.#saveLoadedConfig(workerPid, text)
  }

  #recordWorkerAndConfig(workerPid: number, configText: string | undefined): void {
    this.workerPid = workerPid
    this.#loaded = configText === undefined ? undefined : parseStructure(configText)
    this.#nextWorkerCheckMs = 0
  }

  /**
   * Saves a copy of the loaded configuration for the agent's next start, because the configuration file
   * may change without a reload.
   */
  async #saveLoadedConfig(workerPid: number, text: string): Promise<void> {
    const writing = writeFileAtomic(this.#loadedConfigPath(), `# worker ${workerPid}\n${text}`)
    this.loadedFileError = await catchErrorMessage(writing)
  }

  /**
   * Returns true if the current worker's configuration includes the admin socket. Connecting to the
   * socket wouldn't prove this, because an old worker may still respond on it.
   */
  #hasAdminSocket(): boolean {
    const line = `stats socket ${this.#paths.admin}`
    return this.loaded.some(({ lines }) =>
      lines.some(other => other === line || other.startsWith(`${line} `)),
    )
  }

  #loadedConfigPath(): string {
    return `${this.#paths.config}.loaded`
  }

  #withSession<T>(useSession: (session: RuntimeSession) => Promise<T>): Promise<T> {
    const { admin, master } = this.#paths
    const sockets = { admin: this.#hasAdminSocket() ? admin : undefined, master }
    return withSession(sockets, { timeoutMs: TIMEOUT_MS, clock: this.#clock }, session => {
      this.takesPayload = session.takesPayload
      return useSession(session)
    })
  }
}

function catchErrorMessage(write: Promise<void>): Promise<string | undefined> {
  return write.then(() => undefined, messageOf)
}

async function readWorkerInfo(session: RuntimeSession) {
  const info = await session.command('show info')
  const workerPid = parseInfoNumber(info, 'Pid')
  if (workerPid === undefined)
    throw new RuntimeSocketError("HAProxy's response to `show info` has no pid")
  return { workerPid, version: /^Version: (\S+)/m.exec(info)?.[1] }
}

function listZeroWeightServers(servers: ReadonlyMap<string, ObservedServer>): string[] {
  const keys: string[] = []
  for (const [key, { weight }] of servers) if (weight === 0) keys.push(key)
  return keys
}
