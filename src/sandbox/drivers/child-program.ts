import { type ChildProcess, spawn } from 'node:child_process'
import { closeSync, existsSync, openSync } from 'node:fs'
import { join } from 'node:path'
import { identify, type ProcessIdentity } from '../../base/tools/index.ts'

/** A child process that the kernel kills when this process exits, even after a `kill -9`. */
export class ChildProgram {
  readonly child: ChildProcess
  /** If the command enters a namespace, this is the process that entered the namespace. */
  readonly identity: ProcessIdentity
  /** Resolves with the exit code, or with null if a signal killed the process. */
  readonly exited: Promise<number | null>

  /**
   * @param env environment variables in addition to those of this process. Variables that configure an agent are not
   * inherited.
   * @param log a file to append the output to. Without it, the caller must read `child.stdout` and `child.stderr`.
   * @throws if `setpriv` from util-linux is not installed
   */
  constructor(command: readonly string[], env: Readonly<Record<string, string>> = {}, log?: string) {
    const file = log === undefined ? undefined : openSync(log, 'a', 0o600)
    const output = file ?? 'pipe'
    this.child = spawn(findProgram('setpriv'), ['--pdeathsig', 'KILL', ...command], {
      env: { ...plainEnvironment(), ...env },
      stdio: ['ignore', output, output],
    })
    if (file !== undefined) closeSync(file)
    const { pid } = this.child
    if (pid === undefined) throw new Error(`${command.join(' ')} could not be started`)
    // A short command may have exited already. It then gets an identity that matches no process.
    this.identity = identify(pid) ?? { pid, startTime: '', bootId: '' }
    // At `exit`, the last output may still be in the pipe, and the event loop reads it in its next turn.
    this.exited = new Promise(done =>
      this.child.once('exit', code => setImmediate(() => setImmediate(done, code))),
    )
  }

  /** Sends a signal, and waits until the process has exited. */
  async end(signal: NodeJS.Signals): Promise<number | null> {
    if (this.child.exitCode === null && this.child.signalCode === null) this.child.kill(signal)
    return await this.exited
  }
}

/** Searches `PATH`, and the directories that Debian leaves out of an ordinary user's `PATH`. @throws if it is missing */
export function findProgram(name: string): string {
  const directories = [...(process.env['PATH'] ?? '').split(':'), '/usr/sbin', '/sbin']
  const found = directories.map(directory => join(directory, name)).find(existsSync)
  if (found === undefined) throw new Error(`${name} is not installed`)
  return found
}

/** Leaves out the agents' settings, and `NODE_EXTRA_CA_CERTS` because it nearly doubles the start time of Node 20. */
function plainEnvironment(): NodeJS.ProcessEnv {
  const isDropped = (name: string) => /^(MUSTER|SERF)_|^NODE_EXTRA_CA_CERTS$/.test(name)
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !isDropped(name)))
}
