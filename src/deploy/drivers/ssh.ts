/** Reaches a host with the user's own `ssh`. So `~/.ssh/config`, agents and bastions work, and host keys are checked. */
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

/** With these, `ssh` ends about 17 s after a silent cut. The master ends soon after this process, however that ends. */
const MASTER_OPTIONS = [
  'ServerAliveInterval=5',
  'ControlPersist=5',
  'RemoteCommand=none',
  'ClearAllForwardings=yes',
  // With the user's agent, one host could log in to all others.
  'ForwardAgent=no',
  'ForwardX11=no',
]
const SSH_FAILED = 255

/** The connection to a host has failed or ended. */
export class ConnectionError extends Error {}

/** One master connection. All commands run as root. */
export class Connection implements Disposable {
  readonly destination: string
  /** The command for a session in the master connection. It never opens another connection. */
  readonly #ssh: readonly string[]
  readonly #ended = new AbortController()
  #sudo: readonly string[] = []
  /** One `muster receive` for each application. */
  readonly #sessions = new Map<string, Receiver>()

  private constructor(destination: string, socket: string) {
    this.destination = destination
    this.#ssh = ['ssh', '-F', '/dev/null', '-S', socket, '-o', 'ProxyCommand=false']
  }

  /**
   * @param socket a path of at most 80 bytes, in a folder that only this user can enter
   * @param mayAsk true lets `ssh` ask on the terminal, for example about an unknown host key
   * @throws ConnectionError
   */
  static async open(
    destination: string,
    socket: string,
    mayAsk: boolean,
    connectSeconds = 15,
  ): Promise<Connection> {
    const options = [
      ...MASTER_OPTIONS,
      `ConnectTimeout=${connectSeconds}`,
      ...(mayAsk ? [] : ['BatchMode=yes']),
    ].flatMap(option => ['-o', option])
    const master = spawn('ssh', ['-M', '-N', '-f', '-S', socket, ...options, '--', destination], {
      stdio: ['ignore', 'ignore', 'pipe'],
      detached: !mayAsk,
    })
    let words = ''
    master.stderr.on('data', chunk => (words = `${words}${chunk}`.slice(-2_000)))
    // A bastion's `ssh` keeps this pipe open for as long as the connection lasts.
    const [status] = (await once(master, 'exit').catch(() => [undefined])) as [number | undefined]
    if (status === undefined) throw new ConnectionError('ssh is not installed on your machine')
    if (status !== 0) await Promise.race([once(master, 'close'), setTimeout(200)])
    ;(master.stderr as Socket).unref()
    if (status !== 0) throw new ConnectionError(explained(destination, words.trim()))
    const connection = new Connection(destination, socket)
    // This session keeps the master alive while nothing else runs, for example during `docker build`.
    void connection
      .run(['cat'], { keepsInput: true, signal: connection.#ended.signal })
      .catch(() => undefined)
    try {
      await connection.#becomeRoot()
    } catch (failure) {
      connection[Symbol.dispose]()
      throw failure
    }
    return connection
  }

  /** @returns the standard output, unless `onLine` is given. @throws ProgramError, ConnectionError */
  async run(command: readonly string[], options: RunOptions = {}): Promise<string> {
    const failure = options.failure ?? `${command[0]} failed:`
    const whole = [...this.#ssh, 'host', this.#lineOf(command)]
    return await run(whole, { ...options, failure }).catch(rethrow)
  }

  /** Runs one operation of `muster receive`. @throws the errors of `Receiver.ask`, ConnectionError, InvalidResponseError */
  async call<Name extends Operation>(
    application: string,
    name: Name,
    request: RequestFor<Name>,
    options: CallOptions = {},
  ): Promise<ResponseFor<Name>> {
    let session = this.#sessions.get(application)
    if (session?.hasEnded !== false)
      session = new Receiver([...this.#ssh, 'host', this.#lineOf(['muster', 'receive', application])])
    this.#sessions.set(application, session)
    const response = await session.ask(name, request, options).catch(rethrow)
    return parseResponse(OPERATIONS[name].response, response) as ResponseFor<Name>
  }

  /** Ends `muster receive`, by default for all applications. The next operation starts it again, as it must after an upgrade. */
  endReceiver(application?: string): void {
    for (const [name, session] of this.#sessions) if (name === (application ?? name)) session.end()
  }

  /**
   * Runs a command with this process's input and output, and with a terminal if there is one.
   * @returns its exit status
   */
  async interact(command: readonly string[]): Promise<number> {
    const terminal = process.stdin.isTTY && process.stdout.isTTY ? ['-t', '-o', 'LogLevel=QUIET'] : []
    const [ssh, ...args] = [...this.#ssh, ...terminal, 'host', this.#lineOf(command)]
    const [status] = (await once(spawn(ssh, args, { stdio: 'inherit' }), 'exit')) as [number | null]
    return status ?? 1
  }

  /** Lets a local port lead to an address of the host, until this connection ends. @throws ProgramError */
  async forward(localPort: number, target: string): Promise<void> {
    await run([...this.#ssh, '-O', 'forward', '-L', `127.0.0.1:${localPort}:${target}`, 'host'])
  }

  [Symbol.dispose](): void {
    this.#ended.abort()
    this.endReceiver()
  }

  async #becomeRoot(): Promise<void> {
    if (/^0$/m.test(await this.run(['id', '-u']))) return
    this.#sudo = ['sudo', '-n']
    await this.run(['true'], { failure: 'the SSH user is not root, so it needs passwordless sudo:' })
  }

  #lineOf(command: readonly string[]): string {
    return [...this.#sudo, ...command].map(shellQuote).join(' ')
  }
}

/** Returns the name or the address that `ssh` connects to. Undefined if it does not say. */
export async function hostnameOf(destination: string): Promise<string | undefined> {
  const config = await run(['ssh', '-G', '--', destination]).catch(() => '')
  return /^hostname (.*)/m.exec(config)?.[1]
}

function rethrow(thrown: unknown): never {
  const isLost = thrown instanceof ProgramError && thrown.status === SSH_FAILED
  throw isLost ? new ConnectionError('the SSH connection was lost', { cause: thrown }) : thrown
}

function explained(destination: string, words: string): string {
  const login = shell`ssh ${destination}`
  if (!/Host key verification failed/.test(words) || /CHANGED/.test(words))
    return `${words}\nTo try it yourself: ${login}`
  return `the host key is not known. Check and accept it once with ${login}. In CI, add it to ~/.ssh/known_hosts`
}
