/** Converts stored log lines and entries of the event log to `LogRecord`s. */
import type { EventLogRecord } from '../../../base/event-log/index.ts'
import { ACCESS_LOG, toServiceName } from '../drivers/logs.ts'
import type { LogRecord } from '../record.ts'
import type { ParsedLineFields, HostLogs, AgentLogLine } from './host-logs.ts'
import { AGENT_LOG, HISTORY } from './positions.ts'

const WARNING = 4
/**
 * The maximum length of a line in the agent's own log. Even at three bytes per character, the line fits
 * into `LINE_BYTES_MAX`.
 */
const OWN_CHARACTERS_MAX = 5_000

/**
 * Creates the `LogRecord`s for one log. The log's `generation` is a random ID that changes when the log
 * starts over, for example after it is truncated. Each generation needs its own factory.
 */
export class RecordFactory {
  /** True if this is the log of a service. Only those logs are searched for stack traces. */
  readonly isServiceLog: boolean
  readonly #host: HostLogs
  readonly #log: string
  readonly #idPrefix: string
  readonly #origin: Pick<LogRecord, 'dataset' | 'service' | 'instance'>

  constructor(host: HostLogs, log: string, generation: string) {
    this.#host = host
    this.#log = log
    this.#idPrefix = `${host.node}/${log}/${generation}/`
    this.#origin = resolveOrigin(log)
    this.isServiceLog = this.#origin.dataset === 'service'
  }

  /**
   * Converts a stored line to a record. Returns undefined if the line shouldn't be shipped, for example
   * because it is empty.
   */
  createLineRecord(offset: number, storedAtMs: number, stored: string): LogRecord | undefined {
    const content = stored === '' ? undefined : this.#parseLine(stored)
    if (content === undefined) return undefined
    const { dataset, service, instance } = this.#origin
    const { atMs = storedAtMs, text, severity, request } = content
    const id = `${this.#idPrefix}${offset}`
    const record = {
      id,
      host: this.#host.node,
      dataset,
      service,
      instance,
      offset,
      atMs,
      text,
      request,
    }
    return severity === undefined ? record : { ...record, severity }
  }

  createEventRecord(event: EventLogRecord): LogRecord {
    const shown = { ...event, at: new Date(event.at).toISOString() }
    return {
      ...this.#origin,
      id: `${this.#idPrefix}${event.index}`,
      host: this.#host.node,
      offset: event.index,
      atMs: event.at,
      text: this.#host.describeEvent(event),
      event: { kind: event.kind, json: JSON.stringify(shown) },
    }
  }

  /** Returns a `gap` record, which reports that the bytes between two offsets were deleted. */
  createGapRecord(from: number, to: number, atMs: number): LogRecord {
    const lostBytes = to - from
    const text = `${lostBytes} bytes of the log ${this.#log} were deleted before they were shipped`
    return { ...this.#buildGapRecord(`gap-${from}-${to}`, from, atMs, text), lostBytes }
  }

  /** Returns a `gap` record without a size, which reports that lines before `offset` may be missing. */
  createUnknownGapRecord(offset: number, atMs: number): LogRecord {
    const text = `the log ${this.#log} was emptied or truncated; any lines that had not been shipped yet are lost`
    return this.#buildGapRecord(`gap-${offset}`, offset, atMs, text)
  }

  #buildGapRecord(name: string, offset: number, atMs: number, text: string): LogRecord {
    const id = `${this.#idPrefix}${name}`
    const host = this.#host.node
    return { ...this.#origin, dataset: 'gap', id, host, offset, atMs, text, severity: WARNING }
  }

  #parseLine(text: string): ParsedLineFields | undefined {
    return this.#log === AGENT_LOG ? parseAgentLogLine(text) : this.#host.parseLine(this.#log, text)
  }
}

function resolveOrigin(log: string): Pick<LogRecord, 'dataset' | 'service' | 'instance'> {
  if (log === ACCESS_LOG) return { dataset: 'access', service: 'haproxy' }
  if (log === AGENT_LOG) return { dataset: 'agent', service: 'muster' }
  if (log === HISTORY) return { dataset: 'history', service: 'muster' }
  const instance = toServiceName(log)
  const [service = instance] = instance.split('.')
  return { dataset: 'service', service, instance: instance === service ? undefined : instance }
}

/** Formats a line of the agent's own log for storage, as `TIME SEVERITY TEXT`. */
export function formatAgentLogLine({ atMs, severity, text }: AgentLogLine): string {
  return `${Math.round(atMs)} ${severity} ${text.slice(0, OWN_CHARACTERS_MAX).replaceAll('\n', ' ')}\n`
}

function parseAgentLogLine(line: string): ParsedLineFields {
  const [, atMs, severity, text] = /^(\d{1,15}) ([0-7]) (.*)$/s.exec(line) ?? []
  return text === undefined ? { text: line } : { atMs: Number(atMs), severity: Number(severity), text }
}
