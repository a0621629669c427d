import {
  apiRequest,
  formatRecordColumns,
  type HistoryRecord,
  type RequestOf,
} from '../../cluster/api/index.ts'
import { type SandboxAgent } from '../../sandbox/index.ts'

export type HistoryKinds = NonNullable<RequestOf<'GET /v1/history'>['kind']>

/**
 * Prints the demo's own messages and records from the agents' event logs, each prefixed with the time
 * since the demo began.
 */
export class Narrator {
  readonly #print: (line: string) => void
  #beganAtMs = Date.now()
  #recordsSinceMs = this.#beganAtMs
  /** The index of the last record read from each agent, keyed by agent name. */
  readonly #lastIndex = new Map<string, number>()

  constructor(print: (line: string) => void) {
    this.#print = print
  }

  /** Resets the displayed time to 0:00. Records from before this moment won't be printed. */
  resetElapsedTime(): void {
    this.#beganAtMs = Date.now()
    this.skipEarlierRecords()
  }

  skipEarlierRecords(): void {
    this.#recordsSinceMs = Date.now()
  }

  say(who: string, sentence: string, atMs = Date.now()): void {
    const seconds = Math.max(0, Math.floor((atMs - this.#beganAtMs) / 1000))
    const time = `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, '0')}`
    this.#print(`${time}  ${who.padEnd(8)}  ${sentence}`)
  }

  /**
   * Prints new event log records of the given kinds, worded as in `muster history`. Every agent records
   * a change in the replica count, so only the load balancer's copy of such a record is printed.
   */
  async printNewRecords(
    balancer: SandboxAgent,
    hosts: readonly SandboxAgent[],
    kind: HistoryKinds,
  ): Promise<void> {
    const news = await Promise.all(
      [balancer, ...hosts].map(async agent =>
        (await this.#readNewRecords(agent, kind))
          .filter(record => (agent === balancer) === isAboutAllHosts(record))
          .map(record => ({
            who: agent.name,
            atMs: Date.parse(record.at),
            sentence: describeRecord(record),
          })),
      ),
    )
    for (const { who, atMs, sentence } of news.flat().sort((a, b) => a.atMs - b.atMs))
      if (atMs >= this.#recordsSinceMs) this.say(who, sentence, atMs)
  }

  async #readNewRecords(
    { name, socket }: SandboxAgent,
    kind: HistoryKinds,
  ): Promise<readonly HistoryRecord[]> {
    const after = this.#lastIndex.get(name)
    const page = await apiRequest(socket, 'GET /v1/history', { kind, after })
    const records = 'records' in page ? page.records : []
    for (const { index } of records) this.#lastIndex.set(name, index)
    return records
  }
}

/**
 * Returns true if the record is about a change in the replica count or in HAProxy, rather than about a
 * single host.
 */
function isAboutAllHosts(record: HistoryRecord): boolean {
  return record.kind === 'receipt' || (record.kind === 'scale' && 'after' in record)
}

function describeRecord(record: HistoryRecord): string {
  const { what, why } = formatRecordColumns(record)
  return why === '' ? what : `${what}. ${why}`
}
