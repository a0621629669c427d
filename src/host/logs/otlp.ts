/**
 * Converts log records to the JSON form of OpenTelemetry's `ExportLogsServiceRequest`. Attribute names
 * follow OpenTelemetry's semantic conventions.
 */
import type { LogRecord, RequestFields } from './record.ts'

/** OpenTelemetry's number and name for each severity of syslog (Logs Data Model, appendix B). */
const SEVERITIES = [
  [21, 'FATAL'],
  [19, 'ERROR3'],
  [18, 'ERROR2'],
  [17, 'ERROR'],
  [13, 'WARN'],
  [10, 'INFO2'],
  [9, 'INFO'],
  [5, 'DEBUG'],
] as const

type Attributes = Readonly<Record<string, string | number | undefined>>

/** Returns the body of a request, for `JSON.stringify`. The records of each log keep their order. */
export function toOtlp(records: readonly LogRecord[]) {
  const logs = Map.groupBy(records, record => `${buildInstanceId(record)} ${record.service}`)
  return { resourceLogs: [...logs.values()].map(toResourceLogs) }
}

/**
 * Returns a `service.instance.id` that is unique to each log. Logs must not share an ID, because Loki
 * creates one stream per ID and rejects lines that are much older than the newest line in their stream.
 */
function buildInstanceId({ host, dataset, service, instance }: LogRecord): string {
  return `${host}/${instance ?? (dataset === 'service' ? service : dataset)}`
}

function toResourceLogs(records: readonly LogRecord[]) {
  const first = records[0] as LogRecord
  const attributes = toAttributes({
    'service.name': first.service,
    'service.instance.id': buildInstanceId(first),
    'host.name': first.host,
  })
  return {
    resource: { attributes },
    scopeLogs: [{ scope: { name: 'muster' }, logRecords: records.map(toOtlpRecord) }],
  }
}

/** Converts a record to OTLP. Lines that a service wrote get no severity, because it is unknown. */
function toOtlpRecord(record: LogRecord) {
  const [severityNumber, severityText] = SEVERITIES[record.severity ?? -1] ?? []
  const timeUnixNano = `${Math.max(1, Math.floor(record.atMs))}000000`
  return {
    timeUnixNano,
    observedTimeUnixNano: timeUnixNano,
    severityNumber,
    severityText,
    body: { stringValue: record.text },
    attributes: toAttributes({
      'log.record.uid': record.id,
      'log.record.original': record.event?.json,
      'event.name': record.event && `muster.${record.event.kind}`,
      'muster.dataset': record.dataset,
      'muster.offset': record.offset,
      'muster.lost_bytes': record.lostBytes,
      ...(record.request && toRequestAttributes(record.request)),
    }),
  }
}

function toRequestAttributes(request: RequestFields): Attributes {
  return {
    'client.address': request.client,
    'server.address': request.host,
    'http.request.method': request.method,
    'url.path': request.path,
    'http.response.status_code': request.status,
    'muster.request_id': request.id,
    'muster.duration_ms': request.ms,
    'muster.pool': request.pool,
    'muster.server': request.server,
    'muster.address': request.address,
    'muster.ending': request.ending,
  }
}

/** Converts attributes to OTLP, which encodes 64-bit integers as strings. */
function toAttributes(attributes: Attributes) {
  const list = []
  for (const key in attributes) {
    const value = attributes[key]
    if (typeof value === 'string') list.push({ key, value: { stringValue: value } })
    else if (Number.isFinite(value)) list.push({ key, value: { intValue: value?.toFixed(0) } })
  }
  return list
}
