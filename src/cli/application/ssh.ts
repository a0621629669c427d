/** Reaches a host with the user's own `ssh`. So `~/.ssh/config`, agents and bastions work, and host keys are checked. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { setTimeout } from 'node:timers/promises'
import { shell, shellQuote } from '../../base/tools/index.ts'
import { RefusedError } from '../../cluster/api/index.ts'
import type { DeployReport } from '../../replicas/deploy/responses.ts'
import { labelOf } from '../../config/application.ts'
import { EXIT } from '../output/exit.ts'
import { UsageError } from '../output/usage-error.ts'
import { ProgramError, RECORD, run, type RunOptions } from './programs.ts'
import type { Operations } from './stage.ts'

/** With these, `ssh` ends about 17 s after a silent cut. The master ends soon after this process, however that ends. */
const MASTER_OPTIONS = [
  'ServerAliveInterval=5',
  'ConnectTimeout=15',
  'ControlPersist=5',
  'RemoteCommand=none',
  'ClearAllForwardings=yes',
  // With the user's agent, one host could log in to all others.
  'ForwardAgent=no',
  'ForwardX11=no',
]
const MIRROR = ['-rlpz', '--checksum', '--delete', '--stats', '--partial-dir=.muster-part']
const SSH_FAILED = 255

/** The connection to a host has failed or ended. */
export class ConnectionError extends Error {}

interface StageOptions extends Pick<RunOptions, 'onLine' | 'signal'> {
  readonly onReport?: (report: DeployReport) => void
}

type Message = { result?: unknown; report?: DeployReport; error?: string; status?: number }

/** One master connection. All commands run as root. */
export class Connection implements Disposable {
  readonly destination: string
  readonly label: string
  /** The command for a session in the master connection. It never opens another connection. */
  readonly #ssh: readonly string[]
  readonly #ended = new AbortController()
  #sudo: readonly string[] = []

  private constructor(destination: string, socket: string) {
    this.destination = destination
    this.label = labelOf(destination)
    this.#ssh = ['ssh', '-F', '/dev/null', '-S', socket, '-o', 'ProxyCommand=false']
  }

  /**
   * @param socket a path of at most 80 bytes, in a folder that only this user can enter
   * @param mayAsk true lets `ssh` ask on the terminal, for example about an unknown host key
   * @throws ConnectionError
   */
  static async open(destination: string, socket: string, mayAsk: boolean): Promise<Connection> {
    const options = [...MASTER_OPTIONS, ...(mayAsk ? [] : ['BatchMode=yes'])].flatMap(option => [
      '-o',
      option,
    ])
    const master = spawn('ssh', ['-M', '-N', '-f', '-S', socket, ...options, '--', destination], {
      stdio: ['ignore', 'ignore', 'pipe'],
      detached: !mayAsk,
    })
    let words = ''
    master.stderr.on('data', chunk => (words = `${words}${chunk}`.slice(-2_000)))
    // A bastion's `ssh` keeps this pipe open for as long as the connection lasts.
    const [status] = (await once(master, 'exit').catch(() => [undefined])) as [number | undefined]
    if (status === undefined) throw new ConnectionError('ssh is not installed on this computer')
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
    const failure = options.failure ?? `${command[0]} has failed:`
    return await run([...this.#ssh, 'host', this.#lineOf(command)], { ...options, failure }).catch(
      thrown => {
        const isLost = thrown instanceof ProgramError && thrown.status === SSH_FAILED
        throw isLost ? new ConnectionError('the SSH connection is lost', { cause: thrown }) : thrown
      },
    )
  }

  /** Runs one operation of `muster stage`. @throws its error, RefusedError, ConnectionError */
  async stage<Name extends keyof Operations>(
    application: string,
    name: Name,
    request: Parameters<Operations[Name]>[0],
    { onReport, onLine, signal }: StageOptions = {},
  ): Promise<Awaited<ReturnType<Operations[Name]>>> {
    let last: Message = {}
    await this.run(['muster', 'stage', application, name], {
      input: `${JSON.stringify(request)}\n`,
      keepsInput: true,
      signal,
      onLine: line => {
        if (!line.startsWith(RECORD)) return onLine?.(line)
        last = parsed(line.slice(1))
        if (last.report !== undefined) onReport?.(last.report)
        return false
      },
    })
    if (last.result !== undefined) return last.result as never
    const message = String(last.error ?? 'muster gave no response')
    if (last.status === EXIT.refused) throw new RefusedError(message)
    throw last.status === EXIT.usage ? new UsageError(message) : new Error(message)
  }

  /**
   * Makes a folder of the host equal to a local one. It compares contents, because a fresh checkout has
   * new times, and an edit can keep size and time.
   * @param previous a folder of the host. Files that it has are linked, and not sent
   * @returns the bytes that were sent
   */
  async send(
    from: string,
    to: string,
    previous: string | undefined,
    signal: AbortSignal,
  ): Promise<number> {
    const link = previous === undefined ? [] : [`--link-dest=${plainPath(previous)}`]
    const output = await this.#rsync(
      [],
      [...MIRROR, ...link, `${from}/`, `host:${plainPath(to)}/`],
      signal,
    )
    return Number(/sent ([\d,]+) bytes/.exec(output)?.[1]?.replaceAll(',', '') ?? 0)
  }

  /**
   * Adds the files of a folder to a folder of another host, unless it has them. Links are left out.
   * @param user who reads and writes. He owns both folders, so root must not work there
   * @param through a folder of this computer
   */
  async addFiles(
    from: string,
    [other, to]: readonly [Connection, string],
    { user, through, signal }: { user: string; through: string; signal: AbortSignal },
  ): Promise<void> {
    const asUser = ['runuser', '-u', user, '--']
    await this.#rsync(asUser, ['-rtz', `host:${plainPath(from)}/`, `${through}/`], signal)
    await other.#rsync(
      asUser,
      ['-rtz', '--ignore-existing', `${through}/`, `host:${plainPath(to)}/`],
      signal,
    )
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
  }

  #rsync(asUser: readonly string[], args: readonly string[], signal: AbortSignal): Promise<string> {
    const remote = ['-e', this.#ssh.join(' '), `--rsync-path=${this.#lineOf([...asUser, 'rsync'])}`]
    return run(['rsync', ...remote, ...args], { signal, env: { ...process.env, LC_ALL: 'C' } })
  }

  async #becomeRoot(): Promise<void> {
    if (/^0$/m.test(await this.run(['id', '-u']))) return
    this.#sudo = ['sudo', '-n']
    await this.run(['true'], { failure: 'this user is not root, and needs sudo without a password:' })
  }

  #lineOf(command: readonly string[]): string {
    return [...this.#sudo, ...command].map(shellQuote).join(' ')
  }
}

/** Old versions of rsync give a path to the host's shell without quotes. */
function plainPath(path: string): string {
  if (/^\/[\w./-]+$/.test(path)) return path
  throw new Error('the paths of state_dir and assets may have only letters, digits and _ . / -')
}

function parsed(json: string): Message {
  try {
    return { ...(JSON.parse(json) as Message) }
  } catch {
    return { error: 'muster gave a response that is not JSON' }
  }
}

function explained(destination: string, words: string): string {
  const login = shell`ssh ${destination}`
  if (!/Host key verification failed/.test(words) || /CHANGED/.test(words))
    return `${words}\nTo try it yourself: ${login}`
  return `the host key is not known. Check and accept it once with ${login}. In CI, put it into ~/.ssh/known_hosts`
}
