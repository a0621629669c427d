import { readFileSync } from 'node:fs'
import { constants } from 'node:os'
import {
  listProcessGroup,
  type ProcessIdentity,
  type ProcessStat,
  tryProcAccess,
  signalGroup,
  signalProcess,
} from '../../../../base/tools/index.ts'
import type { ServiceReason } from '../../reason.ts'

const SHELL = /^([^\0]*\/)?(a|ba|da|k|mk|z)?sh\0/

/**
 * Delivers a stop signal to a service's program, even if the program was started by a shell or
 * `npm start`. This class never signals a process twice. Worker processes aren't signaled while their
 * master process is alive, because the master stops them in its own way.
 */
export class StopSignal {
  readonly #main: ProcessIdentity
  readonly #signal: NodeJS.Signals
  readonly #isForAll: boolean
  readonly #isBehindShell: boolean
  readonly #signalled = new Set<number>()

  constructor(main: ProcessIdentity, signal: NodeJS.Signals, to: 'main' | 'all') {
    this.#main = main
    this.#signal = signal
    this.#isForAll = to === 'all'
    this.#isBehindShell = isShell(main.pid)
  }

  /** Sends the signal. Returns false if the service isn't running. */
  send(): boolean {
    if (this.#isForAll) return signalGroup(this.#main, this.#signal)
    const members = this.#isBehindShell ? listProcessGroup(this.#main.pid) : []
    const programs = this.#listShellChildren(this.#main.pid, members)
    // Signal the shell first, because it would otherwise continue with its next command.
    if (!signalProcess(this.#main, this.#signal)) return false
    for (const program of programs) this.#sendOnce(program)
    return true
  }

  /**
   * Sends the stop signal to the processes that have lost their parent. Call it after the main process
   * has exited.
   * @returns true if some processes remain and should get more time to exit
   */
  signalOrphans(exitReason: ServiceReason): boolean {
    const hasHandledIt =
      exitReason.code === 'exited' && exitReason.status !== undefined && exitReason.status < 128
    if (this.#signal === 'SIGKILL' || (hasHandledIt && !this.#isBehindShell && !this.#isForAll))
      return false
    const members = listProcessGroup(this.#main.pid)
    // The main process has exited. If a process with its pid exists anyway, the pid has been reused,
    // and this process group belongs to another program.
    if (members.some(({ pid }) => pid === this.#main.pid)) return false
    const orphans = members.filter(({ parent }) => !members.some(({ pid }) => pid === parent))
    for (const orphan of this.#isForAll ? [] : orphans)
      for (const member of [orphan, ...this.#listShellChildren(orphan.pid, members)])
        this.#sendOnce(member)
    return members.length > 0
  }

  /**
   * If `pid` is a shell that will not forward the signal, returns its children, and recursively those of
   * nested shells. Otherwise returns an empty list.
   */
  #listShellChildren(pid: number, members: readonly ProcessStat[]): ProcessStat[] {
    // A shell catches SIGINT even without a `trap`, but doesn't forward it, because it assumes that the
    // terminal also sent the signal to its child.
    if (!isShell(pid) || (this.#signal !== 'SIGINT' && catchesSignal(pid, this.#signal))) return []
    const children = members.filter(({ parent }) => parent === pid)
    return children.flatMap(child => [child, ...this.#listShellChildren(child.pid, members)])
  }

  #sendOnce({ pid, startTime }: ProcessStat): void {
    if (this.#signalled.has(pid)) return
    this.#signalled.add(pid)
    signalProcess({ pid, startTime, bootId: this.#main.bootId }, this.#signal)
  }
}

function isShell(pid: number): boolean {
  return SHELL.test(tryProcAccess('', () => readFileSync(`/proc/${pid}/cmdline`, 'utf8')))
}

function catchesSignal(pid: number, signal: NodeJS.Signals): boolean {
  const status = tryProcAccess('', () => readFileSync(`/proc/${pid}/status`, 'utf8'))
  const mask = BigInt(`0x${/^SigCgt:\s*(\w+)/m.exec(status)?.[1] ?? 0}`)
  return ((mask >> BigInt(constants.signals[signal] - 1)) & 1n) === 1n
}
