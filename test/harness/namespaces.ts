/** The hosts of a test: process namespaces that end with the test, and the addresses in them. */
import { type ChildProcess, execFile, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { promisify } from 'node:util'
import { systemClock } from '../../src/base/tools/index.ts'
import { killMarkedProcesses, DEMO_MARKER_ENV } from '../../src/sandbox/drivers/leftovers.ts'
import { programPath } from './programs.ts'

const run = promisify(execFile)
/**
 * The first process of a namespace. It reaps orphans. It ends with its standard input, and all
 * others end with it.
 */
const INIT = 'exec 3<&0; cat <&3 >/dev/null & echo up; wait $!'

/** The hosts that a tier runs on. */
export interface TierHosts extends AsyncDisposable {
  ip(host: number): string
  /**
   * The address of host 1 for clients in the test's own process. It works while cables between
   * hosts are cut.
   */
  readonly siteIp: string
  /** The first words of a command that runs on a host. */
  enter(host: number): readonly string[]
  /** Variables of every process that runs there. */
  readonly env?: Readonly<Record<string, string>>
}

/** Parallel test processes use different networks. */
const worker = Number(process.env['VITEST_POOL_ID'] ?? 0) % 4
let used = 0
let mayUnshare: boolean | undefined

/**
 * The first three numbers of loopback addresses that no other test uses, such as `127.111.7`.
 */
export function freshNet(): string {
  return `127.${110 + worker}.${used++ % 256}`
}

/** A number for a `Network` that no other test uses, 0 to 255. */
export function freshNumber(): number {
  return worker * 64 + (used++ % 64)
}

/** A process, with the pids that it has in its namespace. */
export interface Listed {
  readonly pid: number
  readonly parent: number
  /** Empty for a process that has ended, but is not reaped yet. */
  readonly argv: readonly string[]
}

interface NamespaceOptions {
  /** Adds a network namespace, which is empty. */
  readonly ownNetwork?: boolean
  /** The file of a network namespace to use. Needs root. */
  readonly networkFile?: string
}

/**
 * A process namespace. Nothing in it outlives the test, not even services that an agent leaves
 * running on purpose.
 */
export class Namespace implements AsyncDisposable {
  /** The first words of a command that runs in the namespace. */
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

  /** The pid of the namespace's first process, as seen from outside. */
  get pid(): number {
    return this.#init.pid as number
  }

  /** Runs a command in the namespace. @returns its output */
  async exec(...command: string[]): Promise<string> {
    const [program, ...argv] = [...this.enter, ...command]
    return (await run(program as string, argv)).stdout
  }

  /** Stops all processes with SIGSTOP. The `cat` of `INIT` continues, so the namespace still ends with the test. */
  async freeze(): Promise<void> {
    await this.exec('sh', '-c', 'kill -STOP -1; kill -CONT 2')
  }

  async thaw(): Promise<void> {
    await this.exec('sh', '-c', 'kill -CONT -1')
  }

  /** Returns the pids that the namespace's processes have outside it. */
  outerPids(): string[] {
    const own = readlinkSync(`/proc/${this.pid}/ns/pid_for_children`)
    return readdirSync('/proc').filter(name => {
      try {
        return /^\d+$/.test(name) && readlinkSync(`/proc/${name}/ns/pid`) === own
      } catch {
        return false // the process has ended
      }
    })
  }

  /** All processes, also those in containers. */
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
          return [] // the process has ended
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
 * Hosts that are loopback addresses, without a namespace. So a test can signal a process directly
 * and read `/proc` for it. But services of a killed agent would stay.
 * @param before the number of addresses to skip
 */
export function bareLoopback(net = freshNet(), before = 0): TierHosts {
  const ip = (host: number) => `${net}.${before + host}`
  return { ip, siteIp: ip(1), enter: () => [], [Symbol.asyncDispose]: () => Promise.resolve() }
}

/**
 * Opens hosts that are loopback addresses. Most users may not make a process namespace. Then a variable
 * marks the processes, so that they end with the test all the same.
 * @param net the first three numbers of the addresses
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
