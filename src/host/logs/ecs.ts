import type { LogRecord, RequestFields } from './record.ts'

/** The names of the syslog severities, indexed by number. */
const LEVELS = ['emergency', 'alert', 'critical', 'error', 'warning', 'notice', 'info', 'debug']

/**
 * Converts a record to the Elastic Common Schema, for `JSON.stringify`. The set of fields is fixed. If a
 * service logs JSON, that JSON stays a string in `message`, because its fields could collide with those
 * of other services.
 */
export function toEcs(record: LogRecord) {
  const { request, event, instance, severity, lostBytes } = record
  return {
    '@timestamp': new Date(record.atMs).toISOString(),
    message: record.text,
    host: { name: record.host },
    service: { name: record.service, node: instance === undefined ? undefined : { name: instance } },
    log: { offset: record.offset, level: severity === undefined ? undefined : LEVELS[severity] },
    event: {
      id: record.id,
      dataset: `muster.${record.dataset}`,
      duration: request && Math.round(request.ms * 1e6), // nanoseconds
      action: event?.kind,
      sequence: event && record.offset,
      original: event?.json,
    },
    ...(request && toEcsRequestFields(request)),
    ...(lostBytes !== undefined && { muster: { lost_bytes: lostBytes } }),
  }
}

function toEcsRequestFields(request: RequestFields) {
  const { id, method, status, pool, server, address, ending } = request
  return {
    client: { ip: request.client },
    http: {
      request: { id, method },
      response: status === undefined ? undefined : { status_code: status },
    },
    url: { domain: request.host, path: request.path },
    muster: { pool, server, address, ending },
  }
}
