import { AgentUnreachableError, apiRequest, NotFoundError } from '../../cluster/api/index.ts'
import { printableLines, sleep, systemClock } from '../../base/tools/index.ts'
import type { LogPrinter } from './log-printer.ts'
import type { HostLogSource } from './log-source.ts'
import { printMessage } from '../output/output.ts'

/** How long an agent may wait for a new log line before it responds (long polling). */
const WAIT_MS = 5_000
/** The pause between two requests to a host. It grows with the number of hosts. */
const PAUSE_MS_MIN = 100
const PAUSE_MS_PER_HOST = 5
const RETRY_MS = 500
/**
 * The delay before retrying a host that doesn't have the service, since the service may start there
 * later.
 */
const NOT_FOUND_RETRY_MS = 10_000
/** How often to look for new hosts. */
const MEMBER_POLL_MS = 1_000

/**
 * The key in `#unresponsiveNodes` that represents the local agent, which forwards the requests to all other
 * hosts.
 */
const LOCAL = ''

/** Follows the logs of one or more hosts, and prints their new lines until `signal` is aborted. */
export class LogFollower {
  readonly #printer: LogPrinter
  readonly #sinceMs: number
  readonly #signal: AbortSignal
  readonly #following = new Map<string | undefined, Promise<void>>()
  readonly #unresponsiveNodes = new Set<string>()

  /**
   * Creates a follower. Hosts are added with `add`.
   * @param sinceMs the time at which reading a host's log starts. Once a host has responded, reading
   *   continues from the last line that it returned
   */
  constructor(printer: LogPrinter, sinceMs: number, signal: AbortSignal) {
    this.#printer = printer
    this.#sinceMs = sinceMs
    this.#signal = signal
  }

  add(source: HostLogSource): void {
    this.#reportOutage(source)
    this.#following.set(source.node, this.#follow(source))
  }

  /**
   * Watches for hosts that join the cluster, and follows their logs too. Runs until `signal` is
   * aborted.
   */
  async addNewHosts(socket: string, createSource: (node: string) => HostLogSource): Promise<void> {
    while (!this.#signal.aborted) {
      await sleep(systemClock, MEMBER_POLL_MS, this.#signal).catch(() => undefined)
      const nodes = await listAliveNodes(socket).catch(() => []) // the outage is reported elsewhere
      for (const node of nodes) if (!this.#following.has(node)) this.add(createSource(node))
    }
  }

  /** Resolves when `signal` is aborted and all lines are printed. */
  async end(): Promise<void> {
    await Promise.all(this.#following.values())
    this.#printer.flush()
  }

  async #follow(source: HostLogSource): Promise<void> {
    while (!this.#signal.aborted) {
      await source.read({ sinceMs: this.#sinceMs }, this.#signal, WAIT_MS)
      if (this.#signal.aborted) return
      this.#printer.add(source.lines.splice(0))
      this.#reportOutage(source)
      if (source.hasMore) continue
      await sleep(systemClock, this.#pauseMs(source), this.#signal).catch(() => undefined)
    }
  }

  #pauseMs({ failure }: HostLogSource): number {
    if (failure instanceof NotFoundError) return NOT_FOUND_RETRY_MS
    if (failure !== undefined) return RETRY_MS
    return Math.max(PAUSE_MS_MIN, this.#following.size * PAUSE_MS_PER_HOST)
  }

  /** Prints a message if an agent doesn't respond, but only once per outage. */
  #reportOutage({ node = '', failure }: HostLogSource): void {
    if (failure === undefined) {
      this.#unresponsiveNodes.delete(node)
      this.#unresponsiveNodes.delete(LOCAL)
      return
    }
    const isLocal = failure instanceof AgentUnreachableError
    const silent = isLocal ? LOCAL : node
    if (failure instanceof NotFoundError || this.#unresponsiveNodes.has(silent)) return
    this.#unresponsiveNodes.add(silent)
    const problem = isLocal ? 'the agent on this host is not responding' : failure.message
    printMessage(printableLines(`${problem}; its log lines will appear once it responds again`))
  }
}

/** Returns the names of all live members. */
export async function listAliveNodes(socket: string): Promise<string[]> {
  const { members } = await apiRequest(socket, 'GET /v1/members')
  return members.filter(({ status }) => status === 'alive').map(({ name }) => name)
}
