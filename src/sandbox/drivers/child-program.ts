import { type ChildProcess, spawn } from 'node:child_process'
import { closeSync, existsSync, openSync } from 'node:fs'
import { join } from 'node:path'
import { identifyProcess, type ProcessIdentity } from '../../base/tools/index.ts'

/** A child process that the kernel kills when this process exits, even after a `kill -9`. */
export class ChildProgram {
  readonly child: ChildProcess
  /** Identifies the child process itself, not any process that the command starts in turn. */
  readonly identity: ProcessIdentity
  /** Resolves with the exit code, or with null if a signal killed the process. */
  readonly exited: Promise<number | null>

  /**
   * Starts the command.
   * @param env Environment variables to set in addition to those of this process. Those that configure
   *   an agent aren't inherited.
   * @param log A file to append the output to. Without it, the caller must read `child.stdout` and
   *   `child.stderr`.
   * @throws If `setpriv` from util-linux isn't installed.
   */
  constructor(command: readonly string[], env: Readonly<Record<string, string>> = {}, log?: string) {
    const file = log === undefined ? undefined : openSync(log, 'a', 0o600)
    const output = file ?? 'pipe'
    this.child = spawn(findProgram('setpriv'), ['--pdeathsig', 'KILL', ...command], {
      env: { ...buildChildEnvironment(), ...env },
      stdio: ['ignore', output, output],
    })
    if (file !== undefined) closeSync(file)
    const { pid } = this.child
    if (pid === undefined) throw new Error(`${command.join(' ')} could not be started`)
    // A short command may have exited already. It then gets an identity that matches no process.
    this.identity = identifyProcess(pid) ?? { pid, startTime: '', bootId: '' }
    // Wait for another turn of the event loop, because the last output may still be in the pipe when
    // `exit` fires.
    this.exited = new Promise(done =>
      this.child.once('exit', code => setImmediate(() => setImmediate(done, code))),
    )
  }

  /** Sends a signal, and waits until the process has exited. */
  async killAndWait(signal: NodeJS.Signals): Promise<number | null> {
    if (this.child.exitCode === null && this.child.signalCode === null) this.child.kill(signal)
    return await this.exited
  }
}

/**
 * Returns the path of a program. Searches `PATH`, and the `sbin` directories that Debian omits from an
 * ordinary user's `PATH`.
 * @throws If the program isn't installed.
 */
export function findProgram(name: string): string {
  const directories = [...(process.env['PATH'] ?? '').split(':'), '/usr/sbin', '/sbin']
  const found = directories.map(directory => join(directory, name)).find(existsSync)
  if (found === undefined) throw new Error(`${name} is not installed`)
  return found
}

/** Returns this process's environment without the variables that configure an agent. */
function buildChildEnvironment(): NodeJS.ProcessEnv {
  const isDropped = (name: string) => /^(MUSTER|SERF)_/.test(name)
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !isDropped(name)))
}
