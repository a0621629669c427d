/**
 * Sends records to an OpenTelemetry receiver, using OTLP over HTTP with JSON encoding. A record may be
 * delivered twice.
 */
import * as z from 'zod'
import { StatusError } from '../../../../base/outbound/index.ts'
import { type Deps, quoteLine } from '../../../../base/tools/index.ts'
import { toOtlp } from '../../otlp.ts'
import type { LogRecord } from '../../record.ts'
import type { ShipSettings } from '../../schema.ts'
import type { LogSink, RejectedLines } from '../../sink.ts'
import { HttpTarget, type SendBatch } from './http-target.ts'

const PATH = '/v1/logs'
/** The statuses after which the same request may succeed (OTLP specification, "Retryable Response Codes"). */
const RETRYABLE_STATUSES = [429, 502, 503, 504]
/**
 * How many more times a single record is sent before it counts as rejected. Two requests in a row get
 * past a load balancer that alternates between a working and a broken receiver.
 */
const CONFIRMATIONS = 2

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
   * Returns the function that sends the batches of one page.
   *
   * A status that isn't retryable can mean that one record is bad, but also that the token is wrong or
   * that the receiver's storage is down. A record is therefore only given up if it fails by itself while
   * the receiver accepts a test record. An empty request wouldn't do as a test, because the Collector
   * confirms it without running its pipeline.
   */
  function createSender(testRecord: LogRecord, signal: AbortSignal): SendBatch {
    let hasTested = false
    const tryPost = (records: readonly LogRecord[]) =>
      post(records, signal).catch((failure: unknown) => {
        if (isPermanent(failure)) return failure
        throw failure
      })
    return async records => {
      let result = await tryPost(records)
      if (!(result instanceof StatusError)) return result
      // Only a 400 says that the data is at fault. Any other failure may be an outage that has just begun.
      const needsConfirmation = records.length === 1 && result.status !== 400
      if (!hasTested || needsConfirmation) {
        const rejected = await post([testRecord], signal)
        if (rejected !== undefined) throw result
        hasTested = true
      }
      if (records.length > 1) return 'split'
      for (let left = needsConfirmation ? CONFIRMATIONS : 0; left > 0; left--) {
        result = await tryPost(records)
        if (!(result instanceof StatusError)) return result
      }
      return { count: 1, reason: result.message }
    }
  }

  return {
    name: settings.url,
    write(records, signal) {
      const testRecord = createTestRecord(records[0]?.host ?? '', clock.wallMs())
      return target.writePage(records, createSender(testRecord, signal))
    },
  }
}

/** Returns true if a request must not be repeated as it is. `HttpTarget` itself handles a 413. */
function isPermanent(failure: unknown): failure is StatusError {
  return failure instanceof StatusError && ![413, ...RETRYABLE_STATUSES].includes(failure.status)
}

/**
 * The record has its own `instance`, because in the stream of the agent's log, its current time would
 * make Loki reject older lines that are still waiting.
 */
function createTestRecord(host: string, atMs: number): LogRecord {
  return {
    id: `${host}/otlp-test/${atMs}/0`,
    host,
    dataset: 'agent',
    service: 'muster',
    instance: 'otlp-test',
    offset: 0,
    atMs,
    text: 'the receiver refused some log records; this record tests whether it accepts others',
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
