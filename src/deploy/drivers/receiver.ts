/**
 * The client side of a `muster receive` process on a host. A single process serves all requests,
 * because starting Node takes a quarter of a second each time.
 */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process'
import { once } from 'node:events'
import { ProgramError, UsageError } from '../../base/tools/index.ts'
import { RefusedError } from '../../cluster/api/index.ts'
import type { DeployReport } from '../../replicas/rollout/responses.ts'
import { type Message, readMessages, writeMessage } from '../protocol/channel.ts'
import { InvalidResponseError } from '../protocol/survey.ts'

export interface CallOptions {
  readonly signal?: AbortSignal | undefined
  readonly onLine?: (line: string) => void
  readonly onReport?: (report: DeployReport) => void
}

interface PendingRequest extends CallOptions {
  readonly resolve: (value: object) => void
  readonly reject: (failure: unknown) => void
}

export class Receiver {
  isClosed = false
  readonly #child: ChildProcessWithoutNullStreams
  readonly #pending = new Map<number, PendingRequest>()
  #nextId = 0

  constructor([program = '', ...args]: readonly string[]) {
    // Detached, so that Ctrl-C doesn't reach the child process.
    this.#child = spawn(program, args, { detached: true })
    this.#child.stdin.on('error', () => undefined) // the exit status explains a write error
    void this.#readResponses()
  }

  /**
   * Runs an operation on the host and returns its response.
   * @throws RefusedError, UsageError or a plain Error if the operation fails.
   * @throws ProgramError if the process exits.
   * @throws The abort reason if `signal` is aborted.
   */
  async request(operation: string, value: object, options: CallOptions): Promise<object> {
    const { signal } = options
    signal?.throwIfAborted()
    const id = this.#nextId++
    const cancel = () => {
      writeMessage(this.#child.stdin, { id, cancels: true })
      this.#pending.get(id)?.reject(signal?.reason)
    }
    signal?.addEventListener('abort', cancel)
    try {
      return await new Promise((resolve, reject) => {
        this.#pending.set(id, { ...options, resolve, reject })
        writeMessage(this.#child.stdin, { id, operation, value })
      })
    } finally {
      this.#pending.delete(id)
      signal?.removeEventListener('abort', cancel)
    }
  }

  /** Closes the connection. The host then stops all running operations and cleans up. */
  end(): void {
    this.isClosed = true
    this.#child.kill()
  }

  async #readResponses(): Promise<void> {
    let stderrTail = ''
    this.#child.stderr.on('data', chunk => (stderrTail = `${stderrTail}${chunk}`.slice(-2_000)))
    const closed = once(this.#child, 'close').catch(() => [null])
    let failure: unknown
    try {
      for await (const message of readMessages(this.#child.stdout)) this.#deliver(message)
      const [status] = (await closed) as [number | null]
      failure = new ProgramError('muster failed:', status, stderrTail.trim().split('\n'))
    } catch {
      failure = new InvalidResponseError(undefined, [])
    }
    this.end()
    for (const { reject } of this.#pending.values()) reject(failure)
  }

  #deliver({ id, value, line, report, error, reason }: Message): void {
    const waiting = this.#pending.get(id)
    if (line !== undefined) waiting?.onLine?.(line)
    else if (report !== undefined) waiting?.onReport?.(report)
    else if (value !== undefined) waiting?.resolve(value)
    else if (reason === 'refused') waiting?.reject(new RefusedError(String(error)))
    else waiting?.reject(reason === 'usage' ? new UsageError(String(error)) : new Error(String(error)))
  }
}
