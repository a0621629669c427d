/** Runs keepalived under the supervisor. It outlives the agent, and the next agent adopts it. */
import { constants, existsSync, openSync, readFileSync, readlinkSync, rmSync, statSync } from 'node:fs'
import { Socket } from 'node:net'
import { userInfo } from 'node:os'
import { join } from 'node:path'
import * as z from 'zod'
import {
  type Clock,
  groupMembers,
  identify,
  processIds,
  readRegularFile,
  runProgram,
  signalGroup,
  signalProcess,
  systemProgram,
} from '../../../base/tools/index.ts'
import { makeServiceSpec, type ServiceStatus, type Supervisor } from '../../../host/supervisor/index.ts'
import { type VrrpInstance, checkText, keepalivedText, nameOf, priorityText } from '../files.ts'
import type { AddressFacts } from '../view.ts'
import { writeNow } from './write-now.ts'

export const OWNER = 'vip'
const CHECK_FILE = 'check-haproxy.sh'

export interface KeepalivedDeps {
  readonly clock: Clock
  readonly supervisor: Supervisor
}

/** The state of keepalived that is saved for the next agent, which cannot get it from keepalived. */
export const keepalivedMemory = z.object({
  pid: z.int().optional(),
  /** The text of the `keepalived.conf` that is active. */
  text: z.string(),
  /** Maps the name of each network interface to the kernel index that the running keepalived uses. */
  interfaces: z.record(z.string(), z.int()),
  /** Maps the name of each instance to its state. */
  instances: z.record(
    z.string(),
    z.object({ isArmed: z.boolean(), state: z.enum(['MASTER', 'BACKUP', 'FAULT']).optional() }),
  ),
})
export type KeepalivedMemory = z.output<typeof keepalivedMemory>

/**
 * The pauses before the supervisor restarts keepalived, in ms. During the pause, the agent writes a
 * backup's priority into the priority file.
 */
const RESTART = { min: 200, max: 5_000, stable: 5_000, quarantine_after: 0 }
const STATE_LINE = /^INSTANCE "(\w+)" (MASTER|BACKUP|FAULT) /

export class Keepalived {
  readonly memory: KeepalivedMemory
  readonly #directory: string
  readonly #deps: KeepalivedDeps
  readonly #onChange: () => void
  readonly #priorities = new Map<string, number>()
  /** The time of each instance's last change of state or of configuration. */
  readonly #changedAtMs = new Map<string, number>()
  readonly #instanceJson = new Map<string, string>()
  readonly #startedAtMs: number
  readonly #haproxyCheck: string | undefined
  /** The HAProxy that `CHECK_FILE` names. */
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
    this.#haproxyCheck = commandFor(this.#path(CHECK_FILE))
    this.#startedAtMs = deps.clock.nowMs()
  }

  /**
   * Adopts the keepalived of the previous agent, if it still runs. A keepalived that has ended is not
   * restarted here, because its priorities are outdated.
   */
  async adopt(): Promise<void> {
    if (this.memory.text === '' || !existsSync(this.#path('keepalived.conf'))) return this.stop()
    const isRunning = this.memory.pid !== undefined && isKeepalived(this.memory.pid)
    if (isRunning) await this.#start()
    else await this.stop() // its priorities are outdated
  }

  status(): ServiceStatus | undefined {
    return this.#deps.supervisor.services().find(({ owner }) => owner === OWNER)
  }

  /** Returns undefined unless keepalived runs with an instance for this address. */
  instanceOf(ip: string): AddressFacts['vrrp'] {
    const pid = this.#pid()
    const instance = this.memory.instances[nameOf(ip)]
    if (pid === undefined || instance === undefined) return undefined
    const sinceMs = this.#changedAtMs.get(nameOf(ip)) ?? this.#startedAtMs
    return { state: instance.state, isArmed: instance.isArmed, sinceMs }
  }

  /** Forgets the states of a keepalived that has ended. */
  followProcess(): void {
    const pid = this.#pid()
    if (pid === undefined && this.memory.pid !== undefined)
      for (const instance of Object.values(this.memory.instances)) instance.state = undefined
    if (pid !== this.memory.pid) this.memory.interfaces = {}
    this.memory.pid = pid
  }

  /**
   * Restarts keepalived if an interface was deleted and created again, which changes its index.
   * keepalived would keep its old sockets, and could neither send nor receive.
   */
  followInterface(name: string, index: number): void {
    const known = this.memory.interfaces[name]
    this.memory.interfaces[name] = index
    if (typeof known === 'number' && known !== index) this.kill()
  }

  /** Writes the priority into its file, which keepalived reads at once. @throws the system's error */
  setPriority(ip: string, priority: number): void {
    if (this.#priorities.get(ip) === priority) return
    writeNow(this.#path(`${nameOf(ip)}.priority`), priorityText(priority))
    this.#priorities.set(ip, priority)
  }

  /**
   * Starts, reloads or stops keepalived. A reload moves no address.
   * @throws if keepalived refuses the file. Then it goes on with the old one
   */
  async configure(instances: readonly VrrpInstance[], intervalMs: number): Promise<void> {
    if (instances.length === 0) return this.#isSupervised ? await this.stop() : undefined
    this.#followHaproxy()
    const text = keepalivedText({
      directory: this.#directory,
      user: userInfo().username,
      intervalMs,
      haproxyCheck: this.#haproxyCheck,
      instances,
    })
    const path = this.#path('keepalived.conf')
    if (text === this.memory.text && existsSync(path)) return
    // keepalived ends at a file that it refuses, and leaves the address on the interface.
    writeNow(`${path}.next`, text)
    await runProgram('keepalived', '--config-test', '--use-file', `${path}.next`)
    writeNow(path, text)
    if (this.#isSupervised && !this.#reload()) return // it is starting, so the next pass tries again
    this.#noteActive(text, instances)
    if (!this.#isSupervised) await this.#start()
  }

  /** True if a process of keepalived has been stopped by a signal or a debugger. */
  isFrozen(): boolean {
    const pid = this.#pid()
    return pid !== undefined && groupMembers(pid).some(({ state }) => state.toUpperCase() === 'T')
  }

  /** Kills keepalived. The supervisor starts another one. */
  kill(): void {
    const identity = identify(this.#pid() ?? 0)
    if (identity !== undefined) signalGroup(identity, 'SIGKILL')
  }

  /** Ends keepalived. It gives up its addresses, and tells the other balancers. */
  async stop(): Promise<void> {
    this.#isSupervised = false
    await this.#deps.supervisor.setServices(OWNER, []) // finds the process of an earlier agent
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
   * Finds the router ids that other keepalived processes in this network namespace use. Maps each id to
   * its configuration file.
   */
  async foreignRouterIds(): Promise<Map<number, string>> {
    const ids = new Map<number, string>()
    for (const file of new Set(processIds().flatMap(fileOfKeepalived))) {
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

  #followHaproxy(): void {
    const pid = this.#deps.supervisor.services().find(({ owner }) => owner === 'balancer')?.pid
    if (pid === this.#checkedPid && existsSync(this.#path(CHECK_FILE))) return
    const identity = identify(pid ?? 0)
    if (identity !== undefined) writeNow(this.#path(CHECK_FILE), checkText(identity))
    this.#checkedPid = pid
  }

  #noteActive(text: string, instances: readonly VrrpInstance[]): void {
    const before = this.memory.instances
    this.memory.text = text
    this.memory.instances = {}
    for (const instance of instances) {
      const [name, json] = [nameOf(instance.ip), JSON.stringify(instance)]
      this.memory.instances[name] = { isArmed: instance.isArmed, state: before[name]?.state }
      if (this.#instanceJson.get(name) !== json) this.#changedAtMs.set(name, this.#deps.clock.nowMs())
      this.#instanceJson.set(name, json)
    }
  }

  /**
   * Sends SIGHUP, so that keepalived reloads its configuration.
   * @returns false if keepalived is still starting. The signal would then end it, or get lost
   */
  #reload(): boolean {
    const identity = identify(this.#pid() ?? 0)
    const hasSpoken = Object.values(this.memory.instances).some(({ state }) => state !== undefined)
    const isOld = this.#deps.clock.wallMs() - (this.status()?.since ?? 0) > 2_000
    if (identity === undefined) return true // the next process reads the new file
    return (hasSpoken || isOld) && signalProcess(identity, 'SIGHUP')
  }

  async #start(): Promise<void> {
    await this.#readStates()
    const [file, parent, child] = ['keepalived.conf', 'parent.pid', 'child.pid'].map(name =>
      this.#path(name),
    )
    // After a crash, another process can have the pid in such a file. Then keepalived would not start.
    // With `-R`, keepalived ends with its child. A reload during its own wait for a new child would start two.
    const script = 'rm -f "$2" "$3"; exec "$0" -n -l -G -P -R -f "$1" -p "$2" -r "$3"'
    const command = [
      '/bin/sh',
      '-c',
      script,
      systemProgram('keepalived'),
      `${file}`,
      `${parent}`,
      `${child}`,
    ]
    const spec = makeServiceSpec('keepalived', command, {
      stop: { signal: 'SIGTERM', timeout: 3_000, drain: 0, silent: 'proceed' },
      restart: RESTART,
      keepWhenChanged: true, // a replacement would move the addresses
    })
    await this.#deps.supervisor.setServices(OWNER, [spec])
    this.#isSupervised = true
  }

  /**
   * Starts reading keepalived's state changes from a FIFO. The agent creates the FIFO, because
   * keepalived would replace a FIFO of its own at each reload.
   */
  async #readStates(): Promise<void> {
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
      for (const line of lines) this.#noteState(line)
      this.#onChange()
    })
  }

  #noteState(line: string): void {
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
 * @returns undefined if root does not own `sh`, as in a user namespace. keepalived would refuse to run it
 */
function commandFor(script: string): string | undefined {
  return statSync('/bin/sh').uid === 0 ? `/bin/sh '${script}'` : undefined
}

/**
 * Returns the path of a process's configuration file, if the process is a keepalived that runs as root
 * in this network namespace. Otherwise the list is empty.
 */
function fileOfKeepalived(pid: number): string[] {
  const read = (name: string) => orEmpty(() => readFileSync(`/proc/${pid}/${name}`, 'utf8'))
  const networkOf = (process: number | string) => orEmpty(() => readlinkSync(`/proc/${process}/ns/net`))
  if (!isKeepalived(pid) || !/^Uid:\s0\s/m.test(read('status'))) return []
  if (networkOf(pid) !== networkOf('self')) return []
  const file = /\0(?:-f\0?|--use-file[\0=])([^\0]+)/.exec(read('cmdline'))?.[1]
  return [file ?? '/etc/keepalived/keepalived.conf']
}

function isKeepalived(pid: number): boolean {
  return orEmpty(() => readFileSync(`/proc/${pid}/comm`, 'utf8')) === 'keepalived\n'
}

function orEmpty(read: () => string): string {
  try {
    return read()
  } catch {
    return ''
  }
}
