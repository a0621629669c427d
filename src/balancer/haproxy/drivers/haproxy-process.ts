import { execFile } from 'node:child_process'
import { readFile, readlink, rm, stat } from 'node:fs/promises'
import { delimiter, resolve as resolvePath } from 'node:path'
import {
  type Clock,
  hasCode,
  identifyProcess,
  type Log,
  messageOf,
  readProcessStat,
  signalProcess,
  sleep,
  writeFileAtomic,
} from '../../../base/tools/index.ts'
import { EXTRA_SETTING, type WorkerUser } from '../config/config.ts'
import {
  ConfigRefusedError,
  HaproxyMissingError,
  HaproxyTooOldError,
  ReloadFailedError,
} from '../config/errors.ts'
import { askMaster } from './runtime-socket.ts'
import { withoutAcmeCertificates } from '../file/domain-maps.ts'
import { parseInfoNumber } from '../runtime/commands.ts'

/** An installed `haproxy` binary. */
export interface Haproxy {
  readonly path: string
  /** For example `2.6.12-1+deb12u4`. */
  readonly version: string
}

/** HAProxy's master and its workers. */
export interface Processes {
  readonly masterPid: number
  /** Number of failed reloads since the last successful one. */
  readonly failedReloads: number
  /** The PID of the active worker. Undefined until a worker has loaded the configuration. */
  readonly workerPid: number | undefined
  /** The workers that are still running from before a reload, newest first. */
  readonly oldWorkerPids: readonly number[]
}

const CHECK_TIMEOUT_MS = 30_000
/**
 * The timeout is generous because a reload with 1,000 certificates takes 3 s of CPU time, which can
 * take much longer on a busy host.
 */
const RELOAD_TIMEOUT_MS = 60_000
const RELOAD_POLL_MS = 10

/**
 * Finds the HAProxy binary, and checks that its version is supported.
 * @param path defaults to `haproxy` in PATH, and then to /usr/sbin/haproxy, because /usr/sbin is often
 *   not in PATH
 * @throws HaproxyMissingError, HaproxyTooOldError
 */
export async function findHaproxy(path?: string): Promise<Haproxy> {
  let failure: unknown
  for (const candidate of path === undefined ? ['haproxy', '/usr/sbin/haproxy'] : [path]) {
    try {
      return await readVersion(candidate)
    } catch (thrown) {
      if (thrown instanceof HaproxyTooOldError) throw thrown
      failure = thrown
    }
  }
  throw new HaproxyMissingError(path ?? 'haproxy', { cause: failure })
}

/**
 * Returns a string that changes whenever the executable is replaced, or undefined if the executable
 * doesn't exist.
 */
export async function readBinaryId(path: string): Promise<string | undefined> {
  const directories = path.includes('/') ? [''] : (process.env['PATH'] ?? '').split(delimiter)
  for (const directory of directories) {
    const file = await stat(resolvePath(directory, path)).catch(() => undefined)
    if (file?.isFile()) return `${file.ino} ${file.size} ${file.mtimeMs}`
  }
  return undefined
}

async function readVersion(path: string): Promise<Haproxy> {
  const { output } = await runAndCaptureOutput(path, ['-v'])
  const found = /^HA-?Proxy version ((\d+)\.(\d+)\S*)/m.exec(output)
  if (found === null) throw new HaproxyMissingError(path, { cause: new Error(output.slice(0, 200)) })
  const [, version = '', major, minor] = found
  if (Number(major) < 2 || (Number(major) === 2 && Number(minor) < 6))
    throw new HaproxyTooOldError(path, version)
  return { path, version }
}

/**
 * Checks a configuration with `haproxy -c`. If HAProxy rejects the text, it is saved as
 * `<path>.refused`.
 * @throws ConfigRefusedError
 */
export async function assertConfigAccepted(
  haproxy: Haproxy,
  path: string,
  text: string,
): Promise<void> {
  const refused = `${path}.refused`
  const message = await checkConfig(haproxy, `${path}.new`, text, refused)
  if (message === undefined) return
  await Promise.all([writeFileAtomic(refused, text), writeFileAtomic(`${refused}.txt`, `${message}\n`)])
  throw new ConfigRefusedError(refused, message)
}

/**
 * Checks a configuration's text with `haproxy -c`.
 * @param path where to write the text temporarily
 * @param name the file name to show in HAProxy's error message
 * @returns the error message if HAProxy rejects the text
 */
export async function checkConfig(
  haproxy: Haproxy,
  path: string,
  text: string,
  name: string,
): Promise<string | undefined> {
  try {
    await writeFileAtomic(path, withoutAcmeCertificates(text))
    const refusal = await checkFile(haproxy, path)
    return refusal && addSettingNames(refusal, text).replaceAll(path, name)
  } finally {
    await rm(path, { force: true })
  }
}

/**
 * Checks a configuration file with `haproxy -c`.
 * @returns the error message if HAProxy rejects the file
 */
export async function checkFile(haproxy: Haproxy, path: string): Promise<string | undefined> {
  // Without `-W`, HAProxy rejects `program` sections.
  const { exitCode, output } = await runAndCaptureOutput(haproxy.path, ['-W', '-c', '-f', path])
  return exitCode === 0 ? undefined : output
}

/**
 * Adds the name of the setting to each error about a line from `balancer.extra`. The name comes from the
 * comment at the end of that line.
 */
function addSettingNames(message: string, text: string): string {
  const lines = text.split('\n')
  return message.replace(/\[[^\]\n]+:(\d+)\]/g, (place, number: string) => {
    const comment = lines[Number(number) - 1]?.split(' # ').at(-1)
    return comment?.startsWith(EXTRA_SETTING) === true ? `${place} : ${comment}` : place
  })
}

export function readIfExists(path: string): Promise<string | undefined> {
  return readFile(path, 'utf8').catch((failure: unknown) => {
    if (hasCode(failure, 'ENOENT')) return undefined
    throw failure
  })
}

/**
 * Queries HAProxy's master for the PIDs of the master and its workers.
 * @throws RuntimeSocketError if the master doesn't respond
 */
export async function queryProcesses(masterSocket: string, clock: Clock): Promise<Processes> {
  const command = (line: string) => askMaster(masterSocket, line, { timeoutMs: 2_000, clock })
  return parseProcesses(await command('show proc'), await command('@1 show info'))
}

export interface RunningMaster {
  readonly pid: number
  /** The file that the master reads at each reload. Undefined if unknown. */
  readonly configPath: string | undefined
}

/**
 * Finds the master that listens on this socket. Returns undefined if there is none, or if it has no
 * active worker yet.
 */
export async function findMaster(
  masterSocket: string,
  clock: Clock,
): Promise<RunningMaster | undefined> {
  const processes = await queryProcesses(masterSocket, clock).catch(() => undefined)
  if (processes?.workerPid === undefined) return undefined
  const pid = processes.masterPid
  return { pid, configPath: await readConfigPath(pid).catch(() => undefined) }
}

async function readConfigPath(pid: number): Promise<string | undefined> {
  const [, path] = /\0-f\0([^\0]+)/.exec(await readFile(`/proc/${pid}/cmdline`, 'utf8')) ?? []
  return path === undefined ? undefined : resolvePath(await readlink(`/proc/${pid}/cwd`), path)
}

/**
 * Parses the responses to `show proc` and `@1 show info`, the second of which comes from the active
 * worker. `show proc` alone isn't enough: since HAProxy 3.1 it lists a new worker too early, and after
 * a failed reload it lists the active worker among the old ones.
 */
export function parseProcesses(list: string, info: string): Processes {
  const [, old = ''] = list.split('# old workers')
  const master = /^(\d+)\s+master\s+\d+(?:\s+\[failed: (\d+)\])?/m.exec(list)
  const workerPid = parseInfoNumber(info, 'Pid')
  const oldPids = [...old.matchAll(/^(\d+)\s+worker\s/gm)].map(row => Number(row[1]))
  return {
    masterPid: Number(master?.[1] ?? 0),
    failedReloads: Number(master?.[2] ?? 0),
    workerPid,
    oldWorkerPids: oldPids.filter(pid => pid !== workerPid),
  }
}

/** The master exited during a reload. Its supervisor started a new one, which loaded the new file. */
export class MasterRestartedError extends ReloadFailedError {
  readonly workerPid: number
  constructor(workerPid: number) {
    super(
      'HAProxy exited during the reload, so the connections that were open were lost. It is running again. ' +
        "To see why it exited, read the agent's log, and then try the change again",
    )
    this.workerPid = workerPid
  }
}

/**
 * Makes the master reload its configuration file, and waits until a new worker is active.
 * @returns the new worker's PID
 * @throws ReloadFailedError if no new worker becomes active, in which case the old worker keeps running
 * @throws MasterRestartedError
 */
export async function reload(
  masterSocket: string,
  clock: Clock,
  signal?: AbortSignal,
): Promise<number> {
  const before = await queryProcesses(masterSocket, clock)
  const deadlineMs = clock.nowMs() + RELOAD_TIMEOUT_MS
  await sendReload(masterSocket, clock, deadlineMs, signal)
  while (clock.nowMs() < deadlineMs) {
    // The master doesn't respond while it re-executes itself.
    const now = await queryProcesses(masterSocket, clock).catch(() => undefined)
    const { failedReloads = 0, workerPid } = now ?? {}
    if (failedReloads > before.failedReloads)
      throw new ReloadFailedError('HAProxy could not load the new configuration')
    if (workerPid !== undefined && now?.masterPid !== before.masterPid)
      throw new MasterRestartedError(workerPid)
    const isNew = workerPid !== undefined && workerPid !== before.workerPid
    if (isNew && failedReloads === 0) return workerPid // a successful reload resets `failedReloads`
    await sleep(clock, RELOAD_POLL_MS, signal)
  }
  throw new ReloadFailedError(`no new worker started within ${RELOAD_TIMEOUT_MS} ms`)
}

/**
 * Sends the `reload` command. HAProxy 2.6 closes the connection without a response, while later
 * versions respond once the reload has succeeded or failed. Since 3.1, the master rejects a reload
 * while another one is in progress. The command is then retried, because the other reload may have read
 * the old file.
 */
async function sendReload(
  master: string,
  clock: Clock,
  deadlineMs: number,
  signal?: AbortSignal,
): Promise<void> {
  for (;;) {
    const response = await askMaster(master, 'reload', { timeoutMs: 5_000, clock }).catch(() => '')
    const hasFailed = response.startsWith('Success=0')
    if (!hasFailed) return
    if (!response.includes('reload is still in progress') || clock.nowMs() >= deadlineMs) {
      const alerts = response.split('\n').filter(line => line.startsWith('[ALERT]'))
      throw new ReloadFailedError(
        `HAProxy could not load the new configuration\n${alerts.join('\n').slice(0, 1_000)}`.trimEnd(),
      )
    }
    await sleep(clock, RELOAD_POLL_MS, signal)
  }
}

/** A worker from before a reload, which keeps running until its last connection closes. */
export interface OldWorker {
  readonly pid: number
  /** Number of open connections. */
  readonly sessions: number
  readonly ageMs: number
}

/**
 * Stops the old workers that `chooseSurplusWorkers` chooses. They get SIGTERM, which closes their
 * connections.
 * @returns the remaining workers (oldest last), and the workers that were stopped
 * @throws RuntimeSocketError
 */
export async function limitOldWorkers(
  masterSocket: string,
  max: number,
  clock: Clock,
): Promise<{ readonly remaining: readonly OldWorker[]; readonly ended: readonly OldWorker[] }> {
  const { masterPid, workerPid = 0, oldWorkerPids } = await queryProcesses(masterSocket, clock)
  const describe = async (pid: number): Promise<OldWorker> => {
    const reply = askMaster(masterSocket, `@!${pid} show info`, { timeoutMs: 2_000, clock })
    const info = await reply.catch(() => '') // the worker may have just exited
    const ageMs = (parseInfoNumber(info, 'Uptime_sec') ?? 0) * 1_000
    return { pid, sessions: parseInfoNumber(info, 'CurrConns') ?? 0, ageMs }
  }
  const all = (await Promise.all(oldWorkerPids.map(describe))).sort((a, b) => a.ageMs - b.ageMs)
  const surplus =
    all.length > max ? chooseSurplusWorkers(all, (await describe(workerPid)).ageMs, max) : []
  return {
    remaining: all.filter(worker => !surplus.includes(worker)),
    ended: surplus.filter(({ pid }) => terminateWorker(pid, masterPid)),
  }
}

/**
 * How long a replaced worker is given to finish its ordinary requests and close its idle connections.
 */
const SETTLING_MS = 120_000

/**
 * Chooses which old workers to stop in order to limit memory use, starting with those that have the
 * fewest connections. The limit `max` applies separately to recently replaced workers and to older
 * ones. Otherwise, a series of reloads could stop an older worker that still has WebSockets, just to
 * make room for workers that will soon exit by themselves.
 * @param workers sorted with the oldest last
 * @param currentAgeMs the age of the active worker
 */
export function chooseSurplusWorkers(
  workers: readonly OldWorker[],
  currentAgeMs: number,
  max: number,
): OldWorker[] {
  // A worker counts as settled if it was replaced at least `SETTLING_MS` ago. The age of the next newer
  // worker is a lower bound for that time, because the replacement happened no later than that worker's
  // start.
  const isSettled = (index: number) => (workers[index - 1]?.ageMs ?? currentAgeMs) >= SETTLING_MS
  return [true, false].flatMap(settled =>
    workers
      .filter((_, index) => isSettled(index) === settled)
      .sort((a, b) => b.sessions - a.sessions)
      .slice(max),
  )
}

/** Sends SIGTERM to an old worker, unless its PID now belongs to another process. */
function terminateWorker(pid: number, masterPid: number): boolean {
  const found = identifyProcess(pid)
  return (
    found !== undefined && readProcessStat(pid)?.parent === masterPid && signalProcess(found, 'SIGTERM')
  )
}

/**
 * Looks up the `haproxy` user and group, which HAProxy's workers run as. Returns undefined if they
 * don't exist, or if this process isn't allowed to switch users and call chroot.
 * @param log receives a warning if HAProxy's workers will run as root
 */
export async function findWorkerUser(log?: Log): Promise<WorkerUser | undefined> {
  // `haproxy -c` doesn't test whether HAProxy can chroot and switch users, so try both with the
  // `chroot` command.
  const test = runAndCaptureOutput('/usr/sbin/chroot', ['--userspec=haproxy:haproxy', '/', 'id'])
  const output = await test.then(({ output }) => output, messageOf)
  const [, uid, gid] = /^uid=(\d+)\(haproxy\) gid=(\d+)/.exec(output) ?? []
  if (uid !== undefined) return { uid: Number(uid), gid: Number(gid) }
  if (process.getuid?.() === 0)
    log?.warn(
      { reason: output },
      'HAProxy is handling requests as root. Create a user and a group named haproxy',
    )
  return undefined
}

/**
 * Returns how many files and sockets HAProxy can open, which is the hard limit that it inherits from
 * the agent.
 */
export async function readDescriptorLimit(): Promise<number> {
  const limits = await readFile('/proc/self/limits', 'utf8').catch(() => '')
  const [, hardLimit = '1024'] = /^Max open files\s+\S+\s+(\d+)/m.exec(limits) ?? []
  return Number(hardLimit)
}

function runAndCaptureOutput(
  path: string,
  args: readonly string[],
): Promise<{ exitCode: number; output: string }> {
  return new Promise((resolve, reject) => {
    execFile(path, args, { timeout: CHECK_TIMEOUT_MS, maxBuffer: 1 << 20 }, (error, stdout, stderr) => {
      const output = `${stdout}${stderr}`.trim()
      if (error === null) resolve({ exitCode: 0, output })
      else if (typeof error.code === 'number') resolve({ exitCode: error.code, output })
      else reject(new Error(`${path}: ${messageOf(error)}`, { cause: error }))
    })
  })
}
