/** Real programs as processes of a test or benchmark. */
import { type ChildProcess, spawn } from 'node:child_process'
import { closeSync, openSync, readFileSync, statSync } from 'node:fs'
import { identify, type ProcessIdentity } from '../../src/base/tools/index.ts'
import { programPath } from './programs.ts'
import { eventually, PermanentError } from './wait.ts'

/** Without a log file, this many characters of output are kept. */
const OUTPUT_MAX = 100_000
/** An error shows this many of the last characters. */
const SHOWN_MAX = 4_000

/** One process. It ends with the process that started it, even if that one is killed. */
export class TestProcess {
  readonly child: ChildProcess
  /** The program's process. In a namespace, it is the process that entered the namespace. */
  readonly identity: ProcessIdentity
  readonly exited: Promise<number | null>
  /**
   * The log file that gets the output, and its size at the start. Undefined: this process reads
   * the output.
   */
  readonly #log: { readonly path: string; readonly from: number } | undefined
  #heard = ''
  #hasEnded = false

  /**
   * @param env variables in addition to those of this process. Variables that configure an agent
   * are not inherited
   * @param log a file to append the output to
   */
  constructor(command: readonly string[], env: Readonly<Record<string, string>> = {}, log?: string) {
    const file = log === undefined ? undefined : openSync(log, 'a', 0o600)
    this.#log = log === undefined ? undefined : { path: log, from: statSync(log).size }
    const output = file ?? 'pipe'
    this.child = spawn(programPath('setpriv'), ['--pdeathsig', 'KILL', ...command], {
      env: { ...plainEnvironment(), ...env },
      stdio: ['ignore', output, output],
    })
    if (file !== undefined) closeSync(file)
    const { pid } = this.child
    if (pid === undefined) throw new Error(`${command.join(' ')} could not be started`)
    // A short command may have ended already. No process has the identity that it gets then.
    this.identity = identify(pid) ?? { pid, startTime: '', bootId: '' }
    for (const stream of [this.child.stdout, this.child.stderr])
      stream?.on('data', (text: Buffer) => this.#hear(text))
    // At `exit`, the last output may still be in the pipe. The event loop reads it in its next
    // turn.
    this.exited = new Promise(done =>
      this.child.once('exit', code => setImmediate(() => setImmediate(done, code))),
    )
    void this.exited.then(() => (this.#hasEnded = true))
  }

  /** The output so far. Without a log file, only the end of a long output is kept. */
  get output(): string {
    return this.#log === undefined
      ? this.#heard
      : readFileSync(this.#log.path).toString('utf8', this.#log.from)
  }

  /** Waits until the output has this text. @returns the output. @throws at once if the process ends without it */
  async untilOutput(wanted: string | RegExp): Promise<string> {
    const isIn = (output: string) =>
      typeof wanted === 'string' ? output.includes(wanted) : wanted.test(output)
    const output = await eventually(
      () => this.output,
      text => isIn(text) || this.#hasEnded,
      20,
    )
    if (!isIn(output))
      throw new PermanentError(
        `the process has ended without "${wanted}":\n${output.slice(-SHOWN_MAX)}`,
      )
    return output
  }

  /** @throws PermanentError if the process has ended with an error of its own. A signal is the work of a test */
  assertNotFailed(name: string): void {
    const status = this.child.exitCode ?? 0
    if (this.#hasEnded && status > 0 && status < 128)
      throw new PermanentError(
        `${name} has ended with status ${status}:\n${this.output.slice(-SHOWN_MAX)}`,
      )
  }

  /** Sends a signal and waits for the end. */
  async end(signal: NodeJS.Signals): Promise<number | null> {
    if (this.child.exitCode === null && this.child.signalCode === null) this.child.kill(signal)
    return await this.exited
  }

  #hear(text: Buffer): void {
    this.#heard = (this.#heard + text.toString()).slice(-OUTPUT_MAX)
  }
}

/**
 * The environment without the variables of agents, and without `NODE_EXTRA_CA_CERTS`, which
 * nearly doubles the time of each start of Node 20.
 */
function plainEnvironment(): NodeJS.ProcessEnv {
  const isDropped = (name: string) => /^(MUSTER|SERF)_|^NODE_EXTRA_CA_CERTS$/.test(name)
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !isDropped(name)))
}
