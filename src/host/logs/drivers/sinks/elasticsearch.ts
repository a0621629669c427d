/**
 * Sends records to Elasticsearch or OpenSearch. The record's id is the document's `_id`, so a record
 * that is sent twice is stored only once.
 */
import * as z from 'zod'
import { type Clock, type Deps, type Log, quoteLine } from '../../../../base/tools/index.ts'
import { StatusError } from '../../../../base/outbound/index.ts'
import { toEcs } from '../../ecs.ts'
import { formatIndexName, buildIndexTemplate, matchesIndex } from '../../index-template.ts'
import type { LogRecord } from '../../record.ts'
import type { ShipSettings } from '../../schema.ts'
import type { LogSink, RejectedLines } from '../../sink.ts'
import { HttpTarget, hasStatus } from './http-target.ts'

type Settings = NonNullable<ShipSettings['elasticsearch']>

const DAY_MS = 86_400_000
const RESPONSE_FIELDS = 'items.*.status,items.*.error.type,items.*.error.reason'
const MAPPING_ERRORS = [
  'mapper_parsing_exception',
  'document_parsing_exception',
  'strict_dynamic_mapping_exception',
]
/**
 * Matches the reasons for an `illegal_argument_exception` that are caused by the record itself. Any
 * other reason indicates a problem with the index.
 */
const MAPPING_REASON_PATTERN = /immense term|Limit of total fields|^mapper \[/

const Item = z.object({
  status: z.number(),
  error: z.object({ type: z.string().optional(), reason: z.string().nullish() }).optional(),
})
type Item = z.infer<typeof Item>
const Items = z.array(z.object({ create: Item }))
const LegacyTemplates = z.record(z.string(), z.object({ index_patterns: z.array(z.string()) }))

interface MappingConflict {
  readonly record: LogRecord
  readonly reason: string
}

export function elasticsearchSink(settings: Settings, deps: Deps): LogSink<LogRecord> {
  return new ElasticsearchSink(settings, deps)
}

class ElasticsearchSink implements LogSink<LogRecord> {
  readonly name: string
  readonly #index: string
  readonly #target: HttpTarget
  readonly #clock: Clock
  readonly #log: Log
  /**
   * The last index for which the index template was checked. It is cleared after a failure, because the
   * server may come back without its templates.
   */
  #checkedIndex = ''
  readonly #warnings = new Set<string>()

  constructor(settings: Settings, { clock, log }: Deps) {
    this.name = settings.url
    this.#index = settings.index
    this.#target = new HttpTarget(settings, clock)
    this.#clock = clock
    this.#log = log
  }

  async write(records: readonly LogRecord[], signal: AbortSignal): Promise<RejectedLines | undefined> {
    try {
      const index = formatIndexName(this.#index, records.at(-1)?.atMs ?? 0)
      if (index !== this.#checkedIndex) await this.#installTemplate(index, signal)
      this.#checkedIndex = index
      return await this.#target.writePage(records, batch => this.#send(batch, signal))
    } catch (failure) {
      this.#checkedIndex = ''
      throw failure
    }
  }

  /**
   * Sends records. If a record's fields conflict with the index's mapping, the record is sent again
   * with only its timestamp and message.
   */
  async #send(records: readonly LogRecord[], signal: AbortSignal): Promise<RejectedLines | undefined> {
    const conflicts = await this.#bulkCreate(records, toEcs, signal)
    if (conflicts[0] === undefined) return undefined
    this.#warnOnce(
      'the fields of a log line do not match the index mapping; such lines are sent with only their time and text. Change the mapping or log.ship.elasticsearch.index',
      conflicts[0].reason,
    )
    const again = conflicts.map(({ record }) => record)
    const refused = await this.#bulkCreate(again, toMinimalDocument, signal)
    return refused[0] && { count: refused.length, reason: refused[0].reason }
  }

  /**
   * Stores records in their indexes with one bulk request. Lifecycle rules can close old indexes
   * permanently, so records for a closed index go into today's index instead. Otherwise, they would
   * block all later records.
   * @param indexAtMs the time that determines the index. Defaults to the time of each record
   * @returns the records that conflict with the mapping
   * @throws if a record is rejected for another reason, such as a full disk. The HTTP status is still
   *   200 in that case
   */
  async #bulkCreate(
    records: readonly LogRecord[],
    toDocument: (record: LogRecord) => object,
    signal: AbortSignal,
    indexAtMs?: number,
  ): Promise<MappingConflict[]> {
    const request = { path: '/_bulk', query: { filter_path: RESPONSE_FIELDS }, signal }
    const body = buildBulkBody(this.#index, records, toDocument, indexAtMs)
    const Response = z.object({ items: Items.length(records.length) })
    const { value } = await this.#target.post(request, 'application/x-ndjson', body, Response)
    const nowMs = indexAtMs ?? this.#clock.wallMs()
    const conflicts: MappingConflict[] = []
    const late: LogRecord[] = []
    for (const [position, { create: item }] of value.items.entries()) {
      if (isStored(item)) continue
      const record = records[position] as LogRecord
      const index = formatIndexName(this.#index, indexAtMs ?? record.atMs)
      const errorText = quoteLine([item.error?.type, item.error?.reason].filter(Boolean).join(': '))
      const reason = `index ${index} returned ${item.status}: ${errorText ?? 'no reason'}`
      if (isMappingConflict(item)) conflicts.push({ record, reason })
      else if (isIndexClosedOrBlocked(item) && index !== formatIndexName(this.#index, nowMs))
        late.push(record)
      else throw new Error(reason)
    }
    if (late.length === 0) return conflicts
    return [...conflicts, ...(await this.#bulkCreate(late, toDocument, signal, nowMs))]
  }

  /**
   * Installs the index template unless one already exists. If the server rejects the template, this
   * only logs a warning, because lines can be sent without it.
   * @throws only if the server is unreachable or busy, or if authentication fails
   */
  async #installTemplate(index: string, signal: AbortSignal): Promise<void> {
    const { name, body } = buildIndexTemplate(this.#index)
    const path = `/_index_template/${name}`
    try {
      if ((await this.#exists(path, signal)) || (await this.#hasLegacyTemplate(index, signal))) return
      await this.#target.requestJson(
        { method: 'PUT', path, query: { create: 'true' }, body, signal },
        z.unknown(),
      )
    } catch (failure) {
      if (!(failure instanceof StatusError) || [401, 429, 502, 503, 504].includes(failure.status))
        throw failure
      // Another host installed it first, or the operator has a template with the same priority.
      if (failure.status === 400 && failure.findInBody(/already exists|same priority/)) return
      this.#warnOnce(
        'the index template cannot be checked or installed; logs are sent anyway. If the template is missing, install it as described in docs/reference/log-sinks.md',
        failure.message,
      )
    }
  }

  async #exists(path: string, signal: AbortSignal): Promise<boolean> {
    try {
      await this.#target.requestJson({ path, signal }, z.unknown())
      return true
    } catch (failure) {
      if (hasStatus(failure, 404)) return false
      throw failure
    }
  }

  /**
   * True if a legacy template (`/_template`) matches the index. Installing Muster's composable template
   * would make the server ignore the legacy one.
   */
  async #hasLegacyTemplate(index: string, signal: AbortSignal): Promise<boolean> {
    const request = { path: '/_template', query: { filter_path: '*.index_patterns' }, signal }
    const response = await this.#target.requestJson(request, z.unknown()).catch((failure: unknown) => {
      if (!hasStatus(failure, 404, 410)) throw failure // Some servers don't support legacy templates.
    })
    const templates = Object.values(LegacyTemplates.safeParse(response?.value).data ?? {})
    return templates.some(({ index_patterns }) =>
      index_patterns.some(text => matchesIndex(text, index)),
    )
  }

  /**
   * Logs each warning only once. The agent's own log is shipped too, so a warning about every page of
   * lines would itself become a new page, and the cycle would never end.
   */
  #warnOnce(message: string, problem: string): void {
    if (!this.#warnings.has(message)) this.#log.warn({ sink: this.name, problem }, message)
    this.#warnings.add(message)
  }
}

function buildBulkBody(
  index: string,
  records: readonly LogRecord[],
  toDocument: (record: LogRecord) => object,
  indexAtMs: number | undefined,
) {
  let body = ''
  let lastDay = NaN
  let _index = ''
  for (const record of records) {
    const atMs = indexAtMs ?? record.atMs
    const day = Math.floor(atMs / DAY_MS)
    if (day !== lastDay) [lastDay, _index] = [day, formatIndexName(index, atMs)]
    body += `${JSON.stringify({ create: { _index, _id: record.id } })}\n${JSON.stringify(toDocument(record))}\n`
  }
  return body
}

function toMinimalDocument({ atMs, text }: LogRecord): object {
  return { '@timestamp': new Date(atMs).toISOString(), message: text }
}

/** True if the record is stored. The status 409 means that an earlier request has already stored it. */
function isStored({ status }: Item): boolean {
  return status === 200 || status === 201 || status === 409
}

/**
 * Returns true if the index is closed or blocked until an operator intervenes. The block caused by a
 * full disk doesn't count: it has status 429 and is lifted automatically.
 */
function isIndexClosedOrBlocked({ status, error }: Item): boolean {
  return error?.type === (status === 403 ? 'cluster_block_exception' : 'index_closed_exception')
}

function isMappingConflict({ status, error }: Item): boolean {
  if (status !== 400) return false
  if (error?.type === 'illegal_argument_exception')
    return MAPPING_REASON_PATTERN.test(error.reason ?? '')
  return MAPPING_ERRORS.includes(error?.type ?? '')
}
