/** What Elasticsearch and OpenSearch have in common: how a single node is started and killed, and the REST API. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { TestProcess } from './test-process.ts'
import type { Tier } from './tier.ts'
import { BROKEN_MS, eventually } from './wait.ts'

const HOST = 100
const PORT = 9200
const PAGE_SIZE = 10_000
const JAVA_OPTIONS = '-Xms384m -Xmx384m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xverify:none'
/**
 * Both servers refuse to run as root. In a user namespace they get another user ID, but can still
 * access the test's files.
 */
const NOT_AS_ROOT = ['unshare', '--user', '--map-user=65534', '--map-group=65534']

export interface Hit<T> {
  readonly _index: string
  readonly _id: string
  readonly _source: T
}

export abstract class SearchServer {
  readonly url: string
  protected readonly tier: Tier
  /** The directory into which a subclass installs the server. */
  protected readonly home: string
  /** Further headers for each request. */
  protected readonly headers: Readonly<Record<string, string>> = {}
  readonly #program: string
  #process: TestProcess | undefined

  /** @param program The name of the server's executable in `bin/`. */
  protected constructor(tier: Tier, program: string) {
    this.tier = tier
    this.home = join(tier.directory, program)
    this.url = `http://${tier.ip(HOST)}:${PORT}`
    this.#program = program
  }

  /** Starts the server, keeping any existing data. */
  async startAgain(): Promise<void> {
    const options = join(this.home, 'config/jvm.options')
    writeFileSync(options, readFileSync(options, 'utf8').replaceAll(/^.*(gc\.log|G1).*$/gm, ''))
    const settings = [
      'discovery.type=single-node',
      `network.host=${this.tier.ip(HOST)}`,
      `http.port=${PORT}`,
      'cluster.routing.allocation.disk.threshold_enabled=false',
    ]
    const program = [join(this.home, 'bin', this.#program), '--pidfile', this.#pidFile]
    const command = [...NOT_AS_ROOT, ...program, ...settings.map(setting => `-E${setting}`)]
    const started = this.tier.run(this.#program, command, this.env(JAVA_OPTIONS), HOST)
    this.#process = started
    const health = () => this.api('GET', '_cluster/health?wait_for_status=yellow&timeout=5s')
    await eventually(health, () => true, undefined, 2 * BROKEN_MS).catch((cause: Error) => {
      throw new Error(`${this.#program} did not start: ${cause.message}\n${started.output}`, { cause })
    })
  }

  /** Sends SIGKILL to the server itself, which in Elasticsearch is a child of the process that was started. */
  async kill(): Promise<void> {
    await this.tier.signal(Number(readFileSync(this.#pidFile, 'utf8')), 'KILL', HOST)
    await this.#process?.exited
  }

  /**
   * Calls the REST API.
   * @param path The path without its leading slash.
   * @throws If the status is not 2xx.
   */
  async api<T = unknown>(method: string, path: string, body?: object): Promise<T> {
    const response = await fetch(`${this.url}/${path}`, {
      method,
      headers: { 'content-type': 'application/json', connection: 'close', ...this.headers },
      ...(body !== undefined && { body: JSON.stringify(body) }),
    })
    const text = await response.text()
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${text}`)
    return JSON.parse(text) as T
  }

  async count(index: string, query: object = { match_all: {} }): Promise<number> {
    await this.api('POST', `${index}/_refresh`)
    return (await this.api<{ count: number }>('POST', `${index}/_count`, { query })).count
  }

  /** Returns all matching documents, in no particular order. */
  async search<T = { message: string }>(
    index: string,
    query: object = { match_all: {} },
  ): Promise<Hit<T>[]> {
    type Page = { _scroll_id?: string; hits: { hits: Hit<T>[] } }
    await this.api('POST', `${index}/_refresh`)
    let page = await this.api<Page>('POST', `${index}/_search?scroll=2m`, {
      query,
      size: PAGE_SIZE,
      sort: '_doc',
    })
    const hits = page.hits.hits
    for (let size = hits.length; size === PAGE_SIZE; size = page.hits.hits.length) {
      page = await this.api<Page>('POST', '_search/scroll', {
        scroll: '2m',
        scroll_id: page._scroll_id,
      })
      hits.push(...page.hits.hits)
    }
    if (page._scroll_id !== undefined)
      await this.api('DELETE', '_search/scroll', { scroll_id: page._scroll_id })
    return hits
  }

  /** Returns the server's environment variables. */
  protected abstract env(javaOptions: string): Record<string, string>

  get #pidFile(): string {
    return join(this.home, 'tmp/server.pid')
  }
}
