/**
 * The HTTP client that the `elasticsearch` and `otlp` sinks share. It handles authentication, gzip,
 * request size limits and `Retry-After`.
 */
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import type * as z from 'zod'
import type { Clock } from '../../../../base/tools/index.ts'
import {
  type Connection,
  HttpClient,
  type HttpRequest,
  readLogin,
  readTlsFiles,
  readToken,
  StatusError,
  parseRemoteAddress,
} from '../../../../base/outbound/index.ts'
import type { LogRecord } from '../../record.ts'
import type { ShipSettings } from '../../schema.ts'
import type { RejectedLines } from '../../sink.ts'

/**
 * The maximum number of records in one request. A single read from a log can return thousands of short
 * lines, and since each line becomes a record with extra fields, the request could otherwise be far
 * larger than the lines themselves.
 */
const BATCH_RECORDS_MAX = 2_000
/**
 * Records whose text is at most this long are never dropped for being too large. If the target responds
 * with 413 to such a short record, its size limit must be misconfigured, so the record is retried.
 */
const SHORT_TEXT_LENGTH = 1_024
const RETRY_AFTER_MS_MAX = 300_000
/**
 * The request timeout. It is only a fallback, because `copyLog`, which calls the sink, normally aborts
 * the request sooner.
 */
const RESPONSE_MS_MAX = 60_000
/** The maximum size of a response: 2 KiB for each record of a batch. */
const RESPONSE_BYTES_MAX = 4 * 2 ** 20
/**
 * The system users that usually run log servers. If one of these users listens on a local port, the
 * password or token may be sent to that port without TLS.
 */
const SERVER_USERS = ['elasticsearch', 'opensearch', 'otelcol', 'otelcol-contrib', 'loki', 'alloy']

type Settings = Partial<
  NonNullable<ShipSettings['elasticsearch']> & NonNullable<ShipSettings['otlp']>
> & {
  readonly url: string
}

/**
 * Sends records in one request.
 * @returns how many records the target rejected permanently and why, or undefined if it accepted all of
 *   them. For two or more records, `split` means that they have to be sent in smaller batches
 * @throws in the same cases as `LogSink.write`
 */
export type SendBatch = (records: readonly LogRecord[]) => Promise<RejectedLines | undefined | 'split'>

const compress = promisify(gzip)

export class HttpTarget {
  readonly #clock: Clock
  readonly #client: HttpClient
  /**
   * The ids of the records in the current page that the target has confirmed. A retry of the page skips
   * them.
   */
  #confirmed = new Set<string>()
  #rejected: RejectedLines | undefined
  #pause: { readonly untilMs: number; readonly failure: StatusError } | undefined

  constructor(settings: Settings, clock: Clock) {
    this.#clock = clock
    this.#client = new HttpClient(clock, () => readConnectionOptions(settings))
  }

  /**
   * Sends a page in batches, in order. When a failed page is retried, the batches that were already
   * confirmed are skipped. Otherwise a target that accepts one request per second would get the first
   * batch again and again.
   */
  async writePage(page: readonly LogRecord[], send: SendBatch): Promise<RejectedLines | undefined> {
    const confirmed = this.#confirmed
    const records = page.filter(({ id }) => !confirmed.has(id))
    this.#confirmed = new Set(page.filter(({ id }) => confirmed.has(id)).map(({ id }) => id))
    for (let begin = 0; begin < records.length; begin += BATCH_RECORDS_MAX)
      await this.#writeBatch(records.slice(begin, begin + BATCH_RECORDS_MAX), send)
    const rejected = this.#rejected
    this.#rejected = undefined
    this.#confirmed.clear()
    return rejected
  }

  /**
   * Sends `text` as the gzip-compressed body of a POST request, and validates the response against
   * `schema`.
   */
  async post<T>(request: HttpRequest, contentType: string, text: string, schema: z.ZodType<T>) {
    const body = await compress(text, { level: 1 })
    const headers = { 'content-type': contentType, 'content-encoding': 'gzip' }
    return await this.requestJson({ ...request, method: 'POST', body, headers }, schema)
  }

  /**
   * Sends a request and validates the response against `schema`. While the target's `Retry-After` delay
   * is in effect, nothing is sent and the earlier error is thrown again.
   */
  async requestJson<T>(request: HttpRequest, schema: z.ZodType<T>) {
    if (this.#pause !== undefined && this.#clock.nowMs() < this.#pause.untilMs)
      throw this.#pause.failure
    try {
      return await this.#client.requestJson(
        {
          timeoutMs: RESPONSE_MS_MAX,
          responseBytesMax: RESPONSE_BYTES_MAX,
          hidesSecrets: true,
          ...request,
        },
        schema,
      )
    } catch (failure) {
      if (failure instanceof StatusError && [429, 503].includes(failure.status))
        this.#pause = { untilMs: this.#clock.nowMs() + this.#parseRetryAfterMs(failure), failure }
      throw failure
    }
  }

  /**
   * Writes a batch. If the target responds with 413 (too large), or if `send` asks for it, splits the
   * batch and writes each half separately.
   */
  async #writeBatch(records: readonly LogRecord[], send: SendBatch): Promise<void> {
    const result = await send(records).catch((failure: unknown) => {
      if (!hasStatus(failure, 413)) throw failure
      if (records.length > 1) return 'split' as const
      if (records.some(({ text }) => text.length <= SHORT_TEXT_LENGTH)) throw failure
      return { count: 1, reason: failure.message }
    })
    if (result !== 'split') return this.#markConfirmed(records, result)
    const half = Math.ceil(records.length / 2)
    await this.#writeBatch(records.slice(0, half), send)
    await this.#writeBatch(records.slice(half), send)
  }

  #markConfirmed(records: readonly LogRecord[], rejected: RejectedLines | undefined): void {
    for (const { id } of records) this.#confirmed.add(id)
    if (rejected === undefined) return
    this.#rejected = { count: rejected.count + (this.#rejected?.count ?? 0), reason: rejected.reason }
  }

  /**
   * Returns the delay that the `Retry-After` header requests, capped at `RETRY_AFTER_MS_MAX`. The
   * header contains either seconds or a date. A date is compared with the target's own clock, taken
   * from the `Date` header.
   */
  #parseRetryAfterMs({ headers }: StatusError): number {
    const { 'retry-after': after = '', date = '' } = headers
    const ms = /^\d+$/.test(after)
      ? Number(after) * 1_000
      : Date.parse(after) - (Date.parse(date) || this.#clock.wallMs())
    return Math.min(ms || 0, RETRY_AFTER_MS_MAX)
  }
}

export function hasStatus(failure: unknown, ...statuses: number[]): failure is StatusError {
  return failure instanceof StatusError && statuses.includes(failure.status)
}

async function readConnectionOptions(settings: Settings): Promise<Connection> {
  const customHeaders = Object.entries(settings.headers ?? {}).map(([name, value]) => [
    name.toLowerCase(),
    value,
  ])
  const file = settings.password_file ?? settings.api_key_file ?? settings.token_file
  return {
    secret: file === undefined ? undefined : { users: SERVER_USERS, file },
    endpoints: [parseRemoteAddress(settings.url, 80, false)],
    tls: await readTlsFiles(settings),
    headers: { ...Object.fromEntries(customHeaders), ...(await readAuthHeader(settings)) },
  }
}

async function readAuthHeader(settings: Settings): Promise<Record<string, string>> {
  const login = await readLogin(settings)
  if (login !== undefined)
    return { authorization: `Basic ${base64(`${login.user}:${login.password}`)}` }
  const key = await readToken(settings.api_key_file)
  // Kibana shows an API key either as `id:key` or already encoded in base64.
  if (key !== undefined) return { authorization: `ApiKey ${key.includes(':') ? base64(key) : key}` }
  const token = await readToken(settings.token_file)
  if (token === undefined) return {}
  const header = settings.token_header?.toLowerCase()
  return header === undefined ? { authorization: `Bearer ${token}` } : { [header]: token }
}

function base64(text: string): string {
  return Buffer.from(text).toString('base64')
}
