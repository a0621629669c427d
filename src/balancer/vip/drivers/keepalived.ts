/**
 * Runs keepalived under the supervisor. keepalived keeps running when the agent exits, and the next
 * agent adopts it.
 */
import { constants, existsSync, openSync, readFileSync, readlinkSync, rmSync, statSync } from 'node:fs'
import { Socket } from 'node:net'
import { userInfo } from 'node:os'
import { join } from 'node:path'
import * as z from 'zod'
import {
  type Clock,
  listProcessGroup,
  identifyProcess,
  listProcessIds,
  readRegularFile,
  runProgram,
  signalGroup,
  signalProcess,
  findSystemProgram,
} from '../../../base/tools/index.ts'
import { makeServiceSpec, type ServiceStatus, type Supervisor } from '../../../host/supervisor/index.ts'
import {
  type VrrpInstance,
  processCheckScriptText,
  keepalivedText,
  toVrrpInstanceName,
  priorityFileText,
} from '../config-text.ts'
import type { AddressFacts } from '../view.ts'
import { replaceRunFileSync } from './write-now.ts'

export const OWNER = 'vip'
const CHECK_FILE = 'check-haproxy.sh'

export interface KeepalivedDeps {
  readonly clock: Clock
  readonly supervisor: Supervisor
}

/**
 * The state of keepalived that is saved for the next agent, because the next agent cannot query
 * keepalived for it.
 */
export const keepalivedMemory = z.object({
  pid: z.int().optional(),
  /** The contents of the `keepalived.conf` that is currently in effect. */
  text: z.string(),
  /** Maps the name of each network interface to the kernel index that the running keepalived uses. */
  interfaces: z.record(z.string(), z.int()),
  /** The state of each VRRP instance, keyed by the instance's name. */
  instances: z.record(
    z.string(),
    z.object({ isArmed: z.boolean(), state: z.enum(['MASTER', 'BACKUP', 'FAULT']).optional() }),
  ),
})
export type KeepalivedMemory = z.output<typeof keepalivedMemory>

/**
 * The supervisor's restart delays for keepalived, in milliseconds. The delay gives the agent time to
 * write a standby's priority to the priority file before keepalived starts again.
 */
const RESTART = { min: 200, max: 5_000, stable: 5_000, quarantine_after: 0 }
const STATE_LINE = /^INSTANCE "(\w+)" (MASTER|BACKUP|FAULT) /

export class Keepalived {
  readonly memory: KeepalivedMemory
  readonly #directory: string
  readonly #deps: KeepalivedDeps
  readonly #onChange: () => void
  readonly #priorities = new Map<string, number>()
  /** When each VRRP instance last changed its state or configuration, keyed by the instance's name. */
  readonly #changedAtMs = new Map<string, number>()
  readonly #instanceJson = new Map<string, string>()
  readonly #startedAtMs: number
  readonly #haproxyCheck: string | undefined
  /** The PID of the HAProxy process that the script in `CHECK_FILE` checks. */
  #checkedPid: number | undefined
  #fifo: Socket | undefined
  #isSupervised = false

  constructor(
    directory: string,
    saved: KeepalivedMemory | undefined,
    deps: KeepalivedDeps,
    onChange: () => void,
  ) {
    this.#directory = directory
    this.memory = saved ?? { text: '', interfaces: {}, instances: {} }
    this.#deps = deps
    this.#onChange = onChange
    this.#haproxyCheck = buildScriptCommand(this.#path(CHECK_FILE))
    this.#startedAtMs = deps.clock.nowMs()
  }

  /**
   * Adopts the keepalived process that the previous agent started, if it is still running. If
   * keepalived has exited, it is not restarted here, because its priority files are outdated.
   */
  async adopt(): Promise<void> {
    if (this.memory.text === '' || !existsSync(this.#path('keepalived.conf'))) return this.stop()
    const isRunning = this.memory.pid !== undefined && isKeepalived(this.memory.pid)
    if (isRunning) await this.#start()
    else await this.stop()
  }

  status(): ServiceStatus | undefined {
    return this.#deps.supervisor.services().find(({ owner }) => owner === OWNER)
  }

  /**
   * Returns the state of the VRRP instance for a virtual IP. Returns undefined if keepalived isn't
   * running or has no such instance.
   */
  findInstanceState(ip: string): AddressFacts['vrrp'] {
    const pid = this.#pid()
    const instance = this.memory.instances[toVrrpInstanceName(ip)]
    if (pid === undefined || instance === undefined) return undefined
    const sinceMs = this.#changedAtMs.get(toVrrpInstanceName(ip)) ?? this.#startedAtMs
    return { state: instance.state, isArmed: instance.isArmed, sinceMs }
  }

  /** Records keepalived's current PID. If keepalived has exited, also clears the saved VRRP states. */
  syncProcessState(): void {
    const pid = this.#pid()
    if (pid === undefined && this.memory.pid !== undefined)
      for (const instance of Object.values(this.memory.instances)) instance.state = undefined
    if (pid !== this.memory.pid) this.memory.interfaces = {}
    this.memory.pid = pid
  }

  /**
   * Restarts keepalived if an interface was deleted and recreated, which changes the interface's index.
   * Without a restart, keepalived would keep using its old sockets, and could neither send nor receive.
   */
  restartIfInterfaceRecreated(name: string, index: number): void {
    const previousIndex = this.memory.interfaces[name]
    this.memory.interfaces[name] = index
    if (typeof previousIndex === 'number' && previousIndex !== index) this.kill()
  }

  /**
   * Writes a virtual IP's priority to its priority file, which keepalived reads immediately.
   * @throws if the file cannot be written
   */
  setPriority(ip: string, priority: number): void {
    if (this.#priorities.get(ip) === priority) return
    replaceRunFileSync(this.#path(`${toVrrpInstanceName(ip)}.priority`), priorityFileText(priority))
    this.#priorities.set(ip, priority)
  }

  /**
   * Starts, reloads or stops keepalived so that it runs the given VRRP instances. A reload doesn't move
   * any virtual IP.
   * @throws if keepalived rejects the new configuration, in which case it keeps running with the old
   *   one
   */
  async configure(instances: readonly VrrpInstance[], intervalMs: number): Promise<void> {
    if (instances.length === 0) return this.#isSupervised ? await this.stop() : undefined
    this.#updateHaproxyCheckScript()
    const text = keepalivedText({
      directory: this.#directory,
      user: userInfo().username,
      intervalMs,
      haproxyCheck: this.#haproxyCheck,
      instances,
    })
    const path = this.#path('keepalived.conf')
    if (text === this.memory.text && existsSync(path)) return
    // Validate the file first, because keepalived exits on an invalid configuration and leaves the
    // virtual IP on the interface.
    replaceRunFileSync(`${path}.next`, text)
    await runProgram('keepalived', '--config-test', '--use-file', `${path}.next`)
    replaceRunFileSync(path, text)
    if (this.#isSupervised && !this.#reload()) return // keepalived is still starting; retry on the next pass
    this.#recordActiveConfig(text, instances)
    if (!this.#isSupervised) await this.#start()
  }

  /** Returns true if one of keepalived's processes was suspended by a signal or a debugger. */
  isFrozen(): boolean {
    const pid = this.#pid()
    return pid !== undefined && listProcessGroup(pid).some(({ state }) => state.toUpperCase() === 'T')
  }

  /** Kills keepalived. The supervisor then restarts it. */
  kill(): void {
    const identity = identifyProcess(this.#pid() ?? 0)
    if (identity !== undefined) signalGroup(identity, 'SIGKILL')
  }

  /** Stops keepalived, which releases its virtual IPs and notifies the other load balancers. */
  async stop(): Promise<void> {
    this.#isSupervised = false
    await this.#deps.supervisor.setServices(OWNER, []) // also finds a process that a previous agent started
    await this.#deps.supervisor.stopServices({ owner: OWNER })
    Object.assign(this.memory, { text: '', instances: {}, pid: undefined })
    this.#instanceJson.clear()
    this.close()
  }

  /** Stops reading keepalived's state changes. New changes wait in the FIFO for the next agent. */
  close(): void {
    this.#fifo?.destroy()
    this.#fifo = undefined
  }

  /**
   * Finds the VRRP router IDs that other keepalived processes in this network namespace use.
   * @returns the path of the configuration file for each router ID
   */
  async findForeignRouterIds(): Promise<Map<number, string>> {
    const ids = new Map<number, string>()
    for (const file of new Set(listProcessIds().flatMap(findKeepalivedConfigFile))) {
      if (file.startsWith(this.#directory)) continue
      const text = await readRegularFile(file, 2 ** 20).catch(() => '')
      for (const [, id] of text.matchAll(/^[ \t]*virtual_router_id[ \t]+(\d+)/gm))
        ids.set(Number(id), file)
    }
    return ids
  }

  #pid(): number | undefined {
    const status = this.status()
    return status?.state === 'ready' || status?.state === 'starting' ? status.pid : undefined
  }

  #path(name: string): string {
    return join(this.#directory, name)
  }

  #updateHaproxyCheckScript(): void {
    const pid = this.#deps.supervisor.services().find(({ owner }) => owner === 'balancer')?.pid
    if (pid === this.#checkedPid && existsSync(this.#path(CHECK_FILE))) return
    const identity = identifyProcess(pid ?? 0)
    if (identity !== undefined)
      replaceRunFileSync(this.#path(CHECK_FILE), processCheckScriptText(identity))
    this.#checkedPid = pid
  }

  #recordActiveConfig(text: string, instances: readonly VrrpInstance[]): void {
    const before = this.memory.instances
    this.memory.text = text
    this.memory.instances = {}
    for (const instance of instances) {
      const name = toVrrpInstanceName(instance.ip)
      const json = JSON.stringify(instance)
      this.memory.instances[name] = { isArmed: instance.isArmed, state: before[name]?.state }
      if (this.#instanceJson.get(name) !== json) this.#changedAtMs.set(name, this.#deps.clock.nowMs())
      this.#instanceJson.set(name, json)
    }
  }

  /**
   * Sends SIGHUP, so that keepalived reloads its configuration.
   * @returns false if keepalived is still starting, because the signal would then terminate it or be
   *   lost
   */
  #reload(): boolean {
    const identity = identifyProcess(this.#pid() ?? 0)
    const hasReportedState = Object.values(this.memory.instances).some(
      ({ state }) => state !== undefined,
    )
    const isOld = this.#deps.clock.wallMs() - (this.status()?.since ?? 0) > 2_000
    if (identity === undefined) return true // not running; keepalived reads the new file when it starts
    return (hasReportedState || isOld) && signalProcess(identity, 'SIGHUP')
  }

  async #start(): Promise<void> {
    await this.#startReadingStateChanges()
    const [file, parent, child] = ['keepalived.conf', 'parent.pid', 'child.pid'].map(name =>
      this.#path(name),
    )
    // Delete the PID files first. After a crash, another process may have reused a PID in these files,
    // and keepalived would then refuse to start.
    //
    // `-R` makes keepalived exit when its child process exits. Without it, a reload while keepalived is
    // waiting to respawn the child would start two children.
    const script = 'rm -f "$2" "$3"; exec "$0" -n -l -G -P -R -f "$1" -p "$2" -r "$3"'
    const command = [
      '/bin/sh',
      '-c',
      script,
      findSystemProgram('keepalived'),
      `${file}`,
      `${parent}`,
      `${child}`,
    ]
    const spec = makeServiceSpec('keepalived', command, {
      stop: { signal: 'SIGTERM', timeout: 3_000, drain: 0, silent: 'proceed' },
      restart: RESTART,
      keepWhenChanged: true, // replacing the process would move the virtual IPs
    })
    await this.#deps.supervisor.setServices(OWNER, [spec])
    this.#isSupervised = true
  }

  /**
   * Starts reading keepalived's state changes from a FIFO. The agent creates the FIFO, because if
   * keepalived created it, keepalived would replace it on every reload.
   */
  async #startReadingStateChanges(): Promise<void> {
    if (this.#fifo !== undefined) return
    const path = this.#path('states.fifo')
    if (this.memory.pid === undefined) rmSync(path, { force: true })
    if (!existsSync(path)) await runProgram('mkfifo', '-m', '600', path)
    const fd = openSync(path, constants.O_RDWR | constants.O_NONBLOCK)
    let rest = ''
    this.#fifo = new Socket({ fd, writable: false }).setEncoding('latin1').on('error', () => undefined)
    this.#fifo.on('data', (text: string) => {
      const lines = (rest + text).split('\n')
      rest = (lines.pop() ?? '').slice(0, 1_000)
      for (const line of lines) this.#handleStateLine(line)
      this.#onChange()
    })
  }

  #handleStateLine(line: string): void {
    const [, name = '', state] = STATE_LINE.exec(line) ?? []
    const instance = Object.hasOwn(this.memory.instances, name)
      ? this.memory.instances[name]
      : undefined
    if (instance === undefined) return
    instance.state = state as 'MASTER' | 'BACKUP' | 'FAULT'
    this.#changedAtMs.set(name, this.#deps.clock.nowMs())
  }
}

/**
 * Returns the command with which keepalived runs a script.
 * @returns undefined if root does not own `/bin/sh`, as in a user namespace, because keepalived would
 *   refuse to run the command
 */
function buildScriptCommand(script: string): string | undefined {
  return statSync('/bin/sh').uid === 0 ? `/bin/sh '${script}'` : undefined
}

/**
 * Returns a one-element list with the path of a process's configuration file, if the process is
 * keepalived and runs as root in this network namespace. Returns an empty list otherwise.
 */
function findKeepalivedConfigFile(pid: number): string[] {
  const read = (name: string) => readOrEmpty(() => readFileSync(`/proc/${pid}/${name}`, 'utf8'))
  const readNetworkNamespace = (process: number | string) =>
    readOrEmpty(() => readlinkSync(`/proc/${process}/ns/net`))
  if (!isKeepalived(pid) || !/^Uid:\s0\s/m.test(read('status'))) return []
  if (readNetworkNamespace(pid) !== readNetworkNamespace('self')) return []
  const file = /\0(?:-f\0?|--use-file[\0=])([^\0]+)/.exec(read('cmdline'))?.[1]
  return [file ?? '/etc/keepalived/keepalived.conf']
}

function isKeepalived(pid: number): boolean {
  return readOrEmpty(() => readFileSync(`/proc/${pid}/comm`, 'utf8')) === 'keepalived\n'
}

function readOrEmpty(read: () => string): string {
  try {
    return read()
  } catch {
    return ''
  }
}
