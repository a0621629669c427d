/**
 * Sends records to an OpenTelemetry receiver, using OTLP over HTTP with JSON encoding. A record may be
 * delivered twice.
 */
import * as z from 'zod'
import { type Deps, quoteLine } from '../../../../base/tools/index.ts'
import { toOtlp } from '../../otlp.ts'
import type { LogRecord } from '../../record.ts'
import type { ShipSettings } from '../../schema.ts'
import type { LogSink, RejectedLines } from '../../sink.ts'
import { HttpTarget, hasStatus } from './http-target.ts'

const PATH = '/v1/logs'

const count = z.union([z.int().min(0), z.string().regex(/^\d+$/).transform(Number)]).nullish()
/**
 * The receiver's report of rejected records. Both spellings are accepted, because some receivers use
 * protobuf's snake_case names.
 */
const PartialSuccess = z
  .object({
    rejectedLogRecords: count,
    rejected_log_records: count,
    errorMessage: z.string().nullish(),
    error_message: z.string().nullish(),
  })
  .nullish()
/**
 * The receiver's response. The schema is strict, so that a `{"status":"ok"}` from some other kind of
 * server is not taken as a confirmation.
 */
const Response = z
  .strictObject({ partialSuccess: PartialSuccess, partial_success: PartialSuccess })
  .optional()

export function otlpSink(
  settings: NonNullable<ShipSettings['otlp']>,
  { clock }: Deps,
): LogSink<LogRecord> {
  const url = settings.url.replace(/(\/v1\/logs)?\/*$/, '')
  const target = new HttpTarget({ ...settings, url }, clock)

  async function post(
    records: readonly LogRecord[],
    signal: AbortSignal,
  ): Promise<RejectedLines | undefined> {
    const request = { path: PATH, signal }
    const body = JSON.stringify(toOtlp(records))
    const { value, status, headers } = await target.post(request, 'application/json', body, Response)
    // Don't take an empty 200 as a confirmation unless it has an OTLP content type, because some web
    // servers send one for every unknown path. Loki's confirmation is empty too, but it is accepted
    // because its status is 204.
    if (value === undefined && status === 200 && !/json|protobuf/.test(headers['content-type'] ?? ''))
      throw new Error(`${url}${PATH} returned 200, but not a valid OTLP response`)
    return extractRejectedLines(value, records.length)
  }

  /**
   * Sends records. Only the status 400 rejects them permanently. Any other error status means that a
   * setting or the receiver is at fault, so the records are kept for a retry.
   */
  async function send(
    records: readonly LogRecord[],
    signal: AbortSignal,
  ): Promise<RejectedLines | undefined> {
    try {
      return await post(records, signal)
    } catch (failure) {
      if (!hasStatus(failure, 400)) throw failure
      // A 400 can also mean that the port expects TLS or protobuf, in which case the records aren't at
      // fault. To find out, send an empty request. If that fails too, the error is thrown and the
      // records are kept.
      await post([], signal).catch((second: unknown) => {
        if (!hasStatus(second, 422)) throw second // Loki rejects an empty request with 422 even when it works
      })
      return { count: records.length, reason: failure.message }
    }
  }

  return {
    name: settings.url,
    write: (records, signal) => target.writePage(records, batch => send(batch, signal)),
  }
}

function extractRejectedLines(
  response: z.infer<typeof Response>,
  sentCount: number,
): RejectedLines | undefined {
  const partial = response?.partialSuccess ?? response?.partial_success
  const rejected = Math.min(
    partial?.rejectedLogRecords ?? partial?.rejected_log_records ?? 0,
    sentCount,
  )
  const errorText = quoteLine(partial?.errorMessage ?? partial?.error_message ?? undefined)
  return rejected === 0 ? undefined : { count: rejected, reason: errorText ?? 'no reason' }
}
