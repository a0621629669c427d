/**
 * Provides the hosts of a test: their IP addresses, and PID namespaces that are destroyed when the test
 * ends.
 */
import { type ChildProcess, execFile, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { promisify } from 'node:util'
import { systemClock, tryProcAccess } from '../../src/base/tools/index.ts'
import { killMarkedProcesses, DEMO_MARKER_ENV } from '../../src/sandbox/drivers/leftovers.ts'
import { programPath } from './programs.ts'

const run = promisify(execFile)
/**
 * The init process of a namespace, which reaps orphans. It exits when its standard input is closed, and
 * the kernel then kills all other processes in the namespace.
 */
const INIT = 'exec 3<&0; cat <&3 >/dev/null & echo up; wait $!'

/** The hosts that a tier runs on. */
export interface TierHosts extends AsyncDisposable {
  ip(host: number): string
  /**
   * The IP address at which clients in the test process reach host 1. It stays reachable while the
   * links between hosts are cut, except on a LAN, where clients use the same link.
   */
  readonly siteIp: string
  /** Returns the prefix that makes a command run on a host. */
  enter(host: number): readonly string[]
  /** Environment variables for every process that runs on these hosts. */
  readonly env?: Readonly<Record<string, string>>
}

/** Parallel test processes use different networks. */
const worker = Number(process.env['VITEST_POOL_ID'] ?? 0) % 4
let used = 0
let mayUnshare: boolean | undefined

/**
 * Returns the first three octets of a range of loopback addresses that no other test uses, such as
 * `127.111.7`.
 */
export function freshNet(): string {
  return `127.${110 + worker}.${used++ % 256}`
}

/** Returns a number from 0 to 255 for a `Network`, which no other test uses. */
export function freshNumber(): number {
  return worker * 64 + (used++ % 64)
}

/** A process in a namespace. The PIDs are those seen inside the namespace. */
export interface Listed {
  readonly pid: number
  readonly parent: number
  /** Empty for a zombie process. */
  readonly argv: readonly string[]
}

interface NamespaceOptions {
  /** Also creates an empty network namespace. */
  readonly ownNetwork?: boolean
  /** The file of an existing network namespace to join. Requires root. */
  readonly networkFile?: string
}

/**
 * A PID namespace. No process in it outlives the test, not even the services that an agent deliberately
 * leaves running.
 */
export class Namespace implements AsyncDisposable {
  /** The prefix that makes a command run in the namespace. */
  readonly enter: readonly string[]
  readonly #init: ChildProcess

  private constructor({ ownNetwork = false, networkFile }: NamespaceOptions) {
    const isRoot = process.getuid?.() === 0
    const flags = [
      '-pf',
      '--kill-child',
      '--mount-proc',
      ...(ownNetwork ? ['-n'] : []),
      ...(isRoot ? [] : ['-Ur']),
    ]
    const within = networkFile === undefined ? [] : [programPath('nsenter'), `--net=${networkFile}`]
    const [program, ...argv] = [...within, programPath('unshare'), ...flags, 'sh', '-c', INIT]
    this.#init = spawn(program as string, argv, { stdio: ['pipe', 'pipe', 'inherit'] })
    const spaces = `/proc/${this.pid}/ns`
    const user = isRoot ? [] : [`--user=${spaces}/user`, '--preserve-credentials']
    const net = ownNetwork || networkFile !== undefined ? [`--net=${spaces}/net`] : []
    const others = [`--pid=${spaces}/pid_for_children`, `--mount=${spaces}/mnt`]
    // nsenter starts the command as its child. Without setpriv, the command would outlive a
    // killed nsenter.
    const child = [programPath('setpriv'), '--pdeathsig', 'KILL', '--']
    this.enter = [programPath('nsenter'), ...user, ...others, ...net, '--', ...child]
  }

  static async open(options: NamespaceOptions): Promise<Namespace> {
    const namespace = new Namespace(options)
    if (namespace.#init.stdout !== null) await once(namespace.#init.stdout, 'data')
    return namespace
  }

  /** The PID of the `unshare` process that created the namespace, as seen from outside. */
  get pid(): number {
    return this.#init.pid as number
  }

  /** Runs a command in the namespace. @returns its output */
  async exec(...command: string[]): Promise<string> {
    const [program, ...argv] = [...this.enter, ...command]
    return (await run(program as string, argv)).stdout
  }

  /**
   * Suspends all processes with SIGSTOP. The `cat` in `INIT` (PID 2) is resumed, so that the namespace
   * is still destroyed when the test ends.
   */
  async freeze(): Promise<void> {
    await this.exec('sh', '-c', 'kill -STOP -1; kill -CONT 2')
  }

  async thaw(): Promise<void> {
    await this.exec('sh', '-c', 'kill -CONT -1')
  }

  /** Returns the PIDs of the namespace's processes, as seen from outside. */
  outerPids(): string[] {
    const own = readlinkSync(`/proc/${this.pid}/ns/pid_for_children`)
    return readdirSync('/proc').filter(name => {
      try {
        return /^\d+$/.test(name) && readlinkSync(`/proc/${name}/ns/pid`) === own
      } catch {
        return false // The process has exited.
      }
    })
  }

  /**
   * Translates a PID inside the namespace to the same process's PID outside it.
   * @throws if the namespace has no such process
   */
  outerPid(innerPid: number): number {
    const pattern = new RegExp(`^NSpid:.*\\s${innerPid}$`, 'm')
    const pid = this.outerPids().find(candidate =>
      pattern.test(tryProcAccess('', () => readFileSync(`/proc/${candidate}/status`, 'utf8'))),
    )
    if (pid === undefined) throw new Error(`the namespace has no process with PID ${innerPid}`)
    return Number(pid)
  }

  /** Lists all processes, including those in containers. */
  list(): Listed[] {
    const proc = `/proc/${this.pid}/root/proc`
    return readdirSync(proc)
      .filter(name => /^\d+$/.test(name))
      .flatMap(pid => {
        try {
          const status = readFileSync(`${proc}/${pid}/status`, 'utf8')
          const argv = readFileSync(`${proc}/${pid}/cmdline`, 'utf8').split('\0').slice(0, -1)
          return [{ pid: Number(pid), parent: Number(/^PPid:\s*(\d+)/m.exec(status)?.[1]), argv }]
        } catch {
          return [] // The process has exited.
        }
      })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#init.exitCode !== null || this.#init.signalCode !== null) return
    const ended = once(this.#init, 'exit')
    this.#init.stdin?.end()
    await ended
  }
}

/**
 * Returns hosts that are just loopback addresses, without a namespace. This lets a test signal a
 * process directly and inspect it in `/proc`, but the services of a killed agent would be left running.
 * @param before The number of addresses to skip.
 */
export function bareLoopback(net = freshNet(), before = 0): TierHosts {
  const ip = (host: number) => `${net}.${before + host}`
  return { ip, siteIp: ip(1), enter: () => [], [Symbol.asyncDispose]: () => Promise.resolve() }
}

/**
 * Opens hosts that are loopback addresses and share one PID namespace. Unprivileged users can't create
 * that namespace, so for them an environment variable marks the processes instead, which still lets
 * them be killed when the test ends.
 * @param net The first three octets of the addresses.
 */
export async function openLoopback(net = freshNet()): Promise<TierHosts> {
  mayUnshare ??= spawnSync(programPath('unshare'), ['-pf', '--mount-proc', 'true']).status === 0
  if (mayUnshare) {
    const namespace = await Namespace.open({})
    return {
      ...bareLoopback(net),
      enter: () => namespace.enter,
      [Symbol.asyncDispose]: () => namespace[Symbol.asyncDispose](),
    }
  }
  const run = `${process.pid}/${net}`
  return {
    ...bareLoopback(net),
    env: { [DEMO_MARKER_ENV]: run },
    [Symbol.asyncDispose]: () => killMarkedProcesses(run, systemClock),
  }
}
