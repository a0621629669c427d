/**
 * Connects to hosts with the user's own `ssh`, so that `~/.ssh/config`, SSH agents and bastion hosts
 * work, and host keys are verified.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { setTimeout } from 'node:timers/promises'
import { ProgramError, run, type RunOptions, shell, shellQuote } from '../../base/tools/index.ts'
import {
  type Operation,
  OPERATIONS,
  type RequestFor,
  type ResponseFor,
} from '../protocol/operations.ts'
import { parseResponse } from '../protocol/survey.ts'
import { type CallOptions, Receiver } from './receiver.ts'

/**
 * The options for the SSH master connection. They make `ssh` exit about 17 seconds after the network
 * silently fails, and shortly after this process exits for any reason.
 */
const MASTER_OPTIONS = [
  'ServerAliveInterval=5',
  'ControlPersist=5',
  'RemoteCommand=none',
  'ClearAllForwardings=yes',
  // Never forward the user's SSH agent, because a compromised host could use it to log in to all the
  // others.
  'ForwardAgent=no',
  'ForwardX11=no',
]
const SSH_FAILED = 255

/** Thrown when the SSH connection to a host can't be established or is lost. */
export class ConnectionError extends Error {}

/** An SSH master connection to one host. All commands on it run as root. */
export class Connection implements Disposable {
  readonly destination: string
  /**
   * The `ssh` command that opens a session over the master connection. It never falls back to opening a
   * new connection.
   */
  readonly #ssh: readonly string[]
  readonly #closed = new AbortController()
  #sudo: readonly string[] = []
  /** The running `muster receive` processes, keyed by application name. */
  readonly #receivers = new Map<string, Receiver>()

  private constructor(destination: string, socket: string) {
    this.destination = destination
    this.#ssh = ['ssh', '-F', '/dev/null', '-S', socket, '-o', 'ProxyCommand=false']
  }

  /**
   * Opens a master connection, and checks that commands can run as root.
   * @param socket The path of the control socket. It must be at most 80 bytes long, and in a directory
   *   that only the current user can access.
   * @param mayPrompt True to let `ssh` prompt on the terminal, for example about an unknown host key.
   * @throws ConnectionError
   */
  static async open(
    destination: string,
    socket: string,
    mayPrompt: boolean,
    connectSeconds = 15,
  ): Promise<Connection> {
    const options = [
      ...MASTER_OPTIONS,
      `ConnectTimeout=${connectSeconds}`,
      ...(mayPrompt ? [] : ['BatchMode=yes']),
    ].flatMap(option => ['-o', option])
    const master = spawn('ssh', ['-M', '-N', '-f', '-S', socket, ...options, '--', destination], {
      stdio: ['ignore', 'ignore', 'pipe'],
      detached: !mayPrompt,
    })
    let stderrTail = ''
    master.stderr.on('data', chunk => (stderrTail = `${stderrTail}${chunk}`.slice(-2_000)))
    // Wait for `exit` rather than `close`, because the `ssh` process for a bastion host keeps stderr
    // open for as long as the connection lasts.
    const [status] = (await once(master, 'exit').catch(() => [undefined])) as [number | undefined]
    if (status === undefined) throw new ConnectionError('ssh is not installed on your machine')
    if (status !== 0) await Promise.race([once(master, 'close'), setTimeout(200)])
    ;(master.stderr as Socket).unref()
    if (status !== 0) throw new ConnectionError(describeConnectFailure(destination, stderrTail.trim()))
    const connection = new Connection(destination, socket)
    // This session keeps the master alive while nothing else runs, for example during `docker build`.
    void connection
      .run(['cat'], { keepsInput: true, signal: connection.#closed.signal })
      .catch(() => undefined)
    try {
      await connection.#becomeRoot()
    } catch (failure) {
      connection[Symbol.dispose]()
      throw failure
    }
    return connection
  }

  /**
   * Runs a command on the host as root.
   * @returns The standard output, unless `onLine` is given.
   * @throws ProgramError if the command fails, or ConnectionError if the connection is lost.
   */
  async run(command: readonly string[], options: RunOptions = {}): Promise<string> {
    const failure = options.failure ?? `${command[0]} failed:`
    const whole = [...this.#ssh, 'host', this.#toShellCommand(command)]
    return await run(whole, { ...options, failure }).catch(rethrowSshFailure)
  }

  /**
   * Runs one operation through `muster receive` on the host, and returns the validated response.
   * @throws ConnectionError, InvalidResponseError, or any error of `Receiver.request`.
   */
  async call<Name extends Operation>(
    application: string,
    name: Name,
    request: RequestFor<Name>,
    options: CallOptions = {},
  ): Promise<ResponseFor<Name>> {
    let receiver = this.#receivers.get(application)
    if (receiver?.isClosed !== false)
      receiver = new Receiver([
        ...this.#ssh,
        'host',
        this.#toShellCommand(['muster', 'receive', application]),
      ])
    this.#receivers.set(application, receiver)
    const response = await receiver.request(name, request, options).catch(rethrowSshFailure)
    return parseResponse(OPERATIONS[name].response, response) as ResponseFor<Name>
  }

  /**
   * Stops the `muster receive` process of one application, or of all applications by default. The next
   * operation starts a new process, which is necessary after Muster is upgraded.
   */
  endReceiver(application?: string): void {
    for (const [name, receiver] of this.#receivers) if (name === (application ?? name)) receiver.end()
  }

  /**
   * Runs a command on the host with this process's standard input and output, allocating a terminal if
   * this process has one.
   * @returns The command's exit status.
   */
  async runInteractively(command: readonly string[]): Promise<number> {
    const terminal = process.stdin.isTTY && process.stdout.isTTY ? ['-t', '-o', 'LogLevel=QUIET'] : []
    const [ssh, ...args] = [...this.#ssh, ...terminal, 'host', this.#toShellCommand(command)]
    const [status] = (await once(spawn(ssh, args, { stdio: 'inherit' }), 'exit')) as [number | null]
    return status ?? 1
  }

  /**
   * Forwards a local port to the address `target` on the host, until this connection is closed.
   * @throws ProgramError
   */
  async forward(localPort: number, target: string): Promise<void> {
    await run([...this.#ssh, '-O', 'forward', '-L', `127.0.0.1:${localPort}:${target}`, 'host'])
  }

  [Symbol.dispose](): void {
    this.#closed.abort()
    this.endReceiver()
  }

  async #becomeRoot(): Promise<void> {
    if (/^0$/m.test(await this.run(['id', '-u']))) return
    this.#sudo = ['sudo', '-n']
    await this.run(['true'], { failure: 'the SSH user is not root, so it needs passwordless sudo:' })
  }

  #toShellCommand(command: readonly string[]): string {
    return [...this.#sudo, ...command].map(shellQuote).join(' ')
  }
}

/**
 * Returns the host name or address that `ssh` would connect to for a destination, or undefined if
 * `ssh -G` doesn't report one.
 */
export async function resolveSshHostname(destination: string): Promise<string | undefined> {
  const config = await run(['ssh', '-G', '--', destination]).catch(() => '')
  return /^hostname (.*)/m.exec(config)?.[1]
}

function rethrowSshFailure(thrown: unknown): never {
  const isLost = thrown instanceof ProgramError && thrown.status === SSH_FAILED
  throw isLost ? new ConnectionError('the SSH connection was lost', { cause: thrown }) : thrown
}

function describeConnectFailure(destination: string, stderr: string): string {
  const login = shell`ssh ${destination}`
  // With a LogLevel of ERROR or QUIET in the user's configuration, `ssh` can fail without any output.
  const reason = stderr || 'the SSH connection failed, and ssh gave no reason'
  if (!/Host key verification failed/.test(stderr) || /CHANGED/.test(stderr))
    return `${reason}\nTo try it yourself: ${login}`
  return `the host key is not known. Check and accept it once with ${login}. In CI, add it to ~/.ssh/known_hosts`
}
