/**
 * Asks the certificate authority when to renew certificates (RFC 9773, section 4). The requests need no
 * account. They don't use `acme-client`, because its single HTTP client may be busy with an order.
 */
import type { IncomingHttpHeaders } from 'node:http'
import * as z from 'zod'
import {
  HttpClient,
  parseRemoteAddress,
  readTlsFiles,
  StatusError,
} from '../../../base/outbound/index.ts'
import { type Clock, messageOf, VERSION } from '../../../base/tools/index.ts'
import type { RenewalCheck } from '../renewal.ts'
import { parseRetryAfterMs } from '../retry-after.ts'
import type { AcmeSettings } from '../schema.ts'

const RESPONSE_BYTES_MAX = 2 ** 20

const Directory = z.object({ renewalInfo: z.url({ protocol: /^https$/ }).optional() })
// RFC 3339 allows `t` and `z` in lower case.
const timeMs = z
  .string()
  .toUpperCase()
  .pipe(z.iso.datetime({ offset: true }))
  .transform(Date.parse)
const RenewalInfo = z.object({
  suggestedWindow: z
    .object({ start: timeMs, end: timeMs })
    .refine(({ start, end }) => start < end)
    .optional()
    .catch(undefined),
  explanationURL: z.url().max(500).optional().catch(undefined),
})

type FailedCheck = Extract<RenewalCheck, { kind: 'failed' }>

/** Reads the renewal information of several certificates, one after another. Use it for one round. */
export class RenewalInfoReader {
  readonly #settings: Pick<AcmeSettings, 'directory' | 'ca'>
  readonly #clock: Clock
  readonly #signal: AbortSignal
  #directory: Promise<{ readonly value: z.output<typeof Directory> }> | undefined
  /** The failure with which the authority asked for a pause. It applies to the rest of the round. */
  #pause: FailedCheck | undefined

  constructor(settings: Pick<AcmeSettings, 'directory' | 'ca'>, clock: Clock, signal: AbortSignal) {
    this.#settings = settings
    this.#clock = clock
    this.#signal = signal
  }

  /** Never rejects. */
  async check(renewalId: string): Promise<RenewalCheck> {
    if (this.#pause !== undefined) return this.#pause
    try {
      this.#directory ??= this.#get(this.#settings.directory, Directory)
      const { renewalInfo } = (await this.#directory).value
      if (renewalInfo === undefined) return { kind: 'unsupported' }
      const url = `${renewalInfo.replace(/\/$/, '')}/${renewalId}`
      const { value, headers } = await this.#get(url, RenewalInfo)
      if (value.suggestedWindow === undefined)
        return { kind: 'failed', reason: 'the response has no valid window', isTemporary: false }
      const window = { startMs: value.suggestedWindow.start, endMs: value.suggestedWindow.end }
      const retryAfterMs = this.#readRetryAfterMs(headers)
      return { kind: 'window', window, explanation: value.explanationURL, retryAfterMs }
    } catch (failure) {
      const failed = this.#toFailedCheck(failure)
      if (failed.retryAfterMs !== undefined) this.#pause = failed
      return failed
    }
  }

  #get<T>(url: string, schema: z.ZodType<T>): Promise<{ value: T; headers: IncomingHttpHeaders }> {
    const { origin, pathname, search } = new URL(url)
    const client = new HttpClient(this.#clock, async () => ({
      endpoints: [parseRemoteAddress(origin, 443, true)],
      tls: await readTlsFiles({ ca_file: this.#settings.ca }),
      headers: { accept: 'application/json', 'user-agent': `muster/${VERSION}` },
    }))
    const request = {
      path: pathname + search,
      responseBytesMax: RESPONSE_BYTES_MAX,
      signal: this.#signal,
    }
    return client.requestJson(request, schema)
  }

  #toFailedCheck(failure: unknown): FailedCheck {
    const reason = messageOf(failure)
    if (!(failure instanceof StatusError)) return { kind: 'failed', reason, isTemporary: true }
    const isTemporary = failure.status >= 500 || failure.status === 429
    const retryAfterMs = isTemporary ? this.#readRetryAfterMs(failure.headers) : undefined
    return { kind: 'failed', reason, isTemporary, retryAfterMs }
  }

  #readRetryAfterMs(headers: IncomingHttpHeaders): number | undefined {
    const authorityMs = Date.parse(String(headers.date)) || this.#clock.wallMs()
    return parseRetryAfterMs(headers['retry-after'], authorityMs)
  }
}
