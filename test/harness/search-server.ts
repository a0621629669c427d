/** A real OpenSearch with one node, and without its security plugin. It starts in about 11 s, and needs 400 MB. */
import { cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { condaPath } from './conda.ts'
import type { TestProcess } from './test-process.ts'
import type { Tier } from './tier.ts'
import { BROKEN_MS, eventually } from './wait.ts'

const PORT = 9200
const PAGE_SIZE = 10_000
const JAVA_OPTIONS = '-Xms384m -Xmx384m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xverify:none'
/** OpenSearch refuses to run as root. In a user namespace it has another id, and can still use our files. */
const NOT_AS_ROOT = ['unshare', '--user', '--map-user=65534', '--map-group=65534']

export interface Hit<T> {
  readonly _index: string
  readonly _id: string
  readonly _source: T
}

export class OpenSearch {
  readonly url: string
  readonly #tier: Tier
  readonly #host: number
  readonly #home: string
  #process: TestProcess | undefined

  private constructor(tier: Tier, host: number) {
    this.#tier = tier
    this.#host = host
    this.#home = join(tier.directory, 'opensearch')
    this.url = `http://${tier.ip(host)}:${PORT}`
  }

  /** Resolves when the server takes lines. It ends with the tier. */
  static async start(tier: Tier, host = 100): Promise<OpenSearch> {
    const server = new OpenSearch(tier, host)
    server.#install()
    await server.startAgain()
    return server
  }

  /** Starts the server with the data that it has. */
  async startAgain(): Promise<void> {
    const settings = [
      'discovery.type=single-node',
      `network.host=${this.#tier.ip(this.#host)}`,
      `http.port=${PORT}`,
      'cluster.routing.allocation.disk.threshold_enabled=false',
    ]
    const program = join(this.#home, 'bin/opensearch')
    const env = {
      OPENSEARCH_JAVA_HOME: condaPath('lib/jvm'),
      OPENSEARCH_JAVA_OPTS: JAVA_OPTIONS,
      OPENSEARCH_TMPDIR: join(this.#home, 'tmp'),
    }
    const command = [...NOT_AS_ROOT, program, ...settings.map(setting => `-E${setting}`)]
    const started = this.#tier.run('opensearch', command, env, this.#host)
    this.#process = started
    const health = () => this.api('GET', '_cluster/health?wait_for_status=yellow&timeout=5s')
    await eventually(health, () => true, undefined, 2 * BROKEN_MS).catch((cause: Error) => {
      throw new Error(`OpenSearch has not started: ${cause.message}\n${started.output}`, { cause })
    })
  }

  async kill(): Promise<void> {
    await this.#tier.signal('opensearch', 'KILL', this.#host)
    await this.#process?.exited
  }

  /** @param path without the first slash. @throws if the status is not 2xx */
  async api<T = unknown>(method: string, path: string, body?: object): Promise<T> {
    const response = await fetch(`${this.url}/${path}`, {
      method,
      headers: { 'content-type': 'application/json', connection: 'close' },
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

  /** Returns all records that match, in no order. */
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

  /** Only the module for HTTP is needed. */
  #install(): void {
    for (const part of ['bin', 'lib', 'agent', 'config', 'modules/transport-netty4'])
      cpSync(condaPath(`libexec/opensearch/${part}`), join(this.#home, part), { recursive: true })
    for (const part of ['plugins', 'logs', 'tmp']) mkdirSync(join(this.#home, part))
    const options = join(this.#home, 'config/jvm.options')
    writeFileSync(options, readFileSync(options, 'utf8').replaceAll(/^.*(gc\.log|G1).*$/gm, ''))
  }
}
