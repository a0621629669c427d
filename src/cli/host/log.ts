import pino from 'pino'
import type { AgentConfig } from '../../config/index.ts'
import {
  CONTROL_CHARACTERS,
  hideSecretsInJson,
  type Log,
  Quota,
  systemClock,
} from '../../base/tools/index.ts'
import type { LogLine } from '../../host/logs/index.ts'
import { formatLocalIso } from '../output/local-time.ts'

type Level = AgentConfig['log']['level']

interface LogOutput {
  write(line: string): unknown
  on(event: 'error', listener: () => void): unknown
}

export interface ProcessLog extends Log {
  readonly lines: LogLines
  /** Sets the level of this log and all its children. */
  setLevel(level: Level): void
  /**
   * Registers a listener for each line that the agent itself logs and prints, which excludes the output
   * of services. There is only one listener at a time. The first listener also receives up to
   * `FIRST_LINES_MAX` lines that were logged before it was registered.
   * @returns a function that removes the listener
   */
  readonly onOwnLine: (listener: (line: Required<LogLine>) => void) => () => void
}

/** Maps pino's levels to the severities of RFC 5424. */
const SEVERITIES: Readonly<Record<number, number>> = { 10: 7, 20: 7, 30: 6, 40: 4, 50: 3, 60: 2 }
/**
 * Matches a log record that is a copy of a service's output. The agent's own records about a service do
 * not match, because they also have a field for the component.
 */
const SERVICE_OUTPUT = /^\{"level":[23]0,"time":\d+,"service":"[^"]*","msg":/
const FIRST_LINES_MAX = 16
/**
 * The rate limit for the agent's own log lines, which applies to each level separately. Without it, a
 * malicious member could fill the disk by sending packets that get logged.
 */
const LEVEL_QUOTA = { bytes: 4 * 2 ** 20, perMs: 6 * 3_600_000 }
const RATE_LIMIT_WARNING = 'the agent exceeded its log rate limit, so some lines were dropped'

/**
 * Creates the logger for this process. The logger writes one line per record to standard error, either
 * as JSON or in Serf's text format. If standard error no longer has a reader, the lines are lost and
 * the agent keeps running.
 * @param writeToSyslog is called with every record that is printed, and with its level
 */
export function createLog(
  config: Pick<AgentConfig['log'], 'level' | 'format'>,
  output: LogOutput,
  writeToSyslog?: (level: number, record: string) => void,
): ProcessLog {
  output.on('error', () => undefined) // drop lines if the reader has gone away
  const lines = new LogLines()
  let minimumLevel = pino.levels.values[config.level] ?? 0
  const firstRecords: string[] = []
  let onOwnRecord: ((record: string) => void) | undefined = record => {
    if (firstRecords.push(record) === FIRST_LINES_MAX) onOwnRecord = undefined
  }
  const quota = new Quota(systemClock, LEVEL_QUOTA, (level, count) =>
    logger.warn({ of: level, count }, RATE_LIMIT_WARNING),
  )
  const isAllowed = (level: number, record: string) =>
    level < 30 || // debug and trace lines aren't rate limited
    SERVICE_OUTPUT.test(record) ||
    record.endsWith(`"msg":"${RATE_LIMIT_WARNING}"}\n`) ||
    quota.tryConsume(pino.levels.labels[level] ?? '', record.length)
  const destination = {
    [Symbol.for('pino.metadata')]: true, // pino then sets `lastLevel` before each `write`
    lastLevel: 0,
    write(written: string) {
      const record = `${hideSecretsInJson(written.trimEnd())}\n`
      lines.add(record)
      if (this.lastLevel < minimumLevel || !isAllowed(this.lastLevel, record)) return
      output.write(config.format === 'text' ? `${formatRecord(record)}\n` : record)
      writeToSyslog?.(this.lastLevel, record)
      if (onOwnRecord !== undefined && !SERVICE_OUTPUT.test(record)) onOwnRecord(record)
    },
  }
  // Set pino to the lowest level, because `serf monitor` can also show lines below the configured
  // level.
  const options = { level: 'trace', base: null, timestamp: pino.stdTimeFunctions.epochTime }
  const setLevel = (level: Level) => {
    minimumLevel = pino.levels.values[level] ?? 0
  }
  const onOwnLine: ProcessLog['onOwnLine'] = listener => {
    onOwnRecord = record => listener(parseLogLine(record))
    for (const record of firstRecords.splice(0)) onOwnRecord(record)
    return () => void (onOwnRecord = undefined)
  }
  const logger = pino(options, destination) as unknown as Log
  return Object.assign(logger, { lines, setLevel, onOwnLine })
}

function parseLogLine(json: string): Required<LogLine> {
  const { level, time, ...content } = JSON.parse(json) as Record<string, unknown>
  return {
    atMs: Number(time),
    severity: SEVERITIES[Number(level)] ?? 6,
    text: formatLogMessage(content),
  }
}

/** The number of log lines that are kept for `serf monitor`. Serf keeps the same number. */
const LINES_KEPT = 512
const CHARS_KEPT = 1024 * 1024

/** Stores the most recent log records of all levels, and only formats them when they are read. */
export class LogLines {
  readonly #records: string[] = []
  readonly #listeners = new Set<(line: string) => void>()
  #chars = 0

  add(record: string): void {
    this.#records.push(record)
    this.#chars += record.length
    while (this.#records.length > LINES_KEPT || this.#chars > CHARS_KEPT) {
      this.#chars -= this.#records.shift()?.length ?? 0
    }
    if (this.#listeners.size === 0) return
    const line = formatRecord(record)
    for (const listener of this.#listeners) listener(line)
  }

  /** Returns the lines, oldest first. */
  recent(): string[] {
    return this.#records.map(formatRecord)
  }

  onLine(listener: (line: string) => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }
}

const LEVELS: Readonly<Record<number, string>> = {
  10: 'TRACE',
  20: 'DEBUG',
  30: 'INFO',
  40: 'WARN',
  50: 'ERR',
  60: 'ERR',
}

/**
 * Formats a record like Serf 0.10, in local time:
 * `2026/11/21 09:34:47 [INFO] serf: text a=b`.
 */
export function formatRecord(json: string): string {
  const { level, time, ...content } = JSON.parse(json) as Record<string, unknown>
  const date = formatLocalIso(Number(time)).slice(0, 19).replaceAll('-', '/').replace('T', ' ')
  return `${date} [${LEVELS[Number(level)] ?? 'INFO'}] ${formatLogMessage(content)}`
}

/** Formats a record without date and level, which syslog adds itself: `serf: text a=b`. */
export function formatSyslogMessage(json: string): string {
  const { level: _level, time: _time, ...content } = JSON.parse(json) as Record<string, unknown>
  return formatLogMessage(content)
}

/** Formats a record as `component: message key=value`. */
function formatLogMessage({ msg, component, service, ...fields }: Record<string, unknown>): string {
  const source = service === undefined ? String(component ?? 'agent') : `service ${String(service)}`
  const fieldTexts = Object.entries(fields).map(([key, value]) => ` ${key}=${formatFieldValue(value)}`)
  return escapeControlCharacters(`${source}: ${String(msg ?? '')}${fieldTexts.join('')}`)
}

function formatFieldValue(value: unknown): string {
  if (typeof value === 'string' && /^[^\s"=\p{Cc}]+$/u.test(value)) return value
  return JSON.stringify(value) ?? 'undefined'
}

/**
 * Escapes control characters, so that a service's output cannot fake log lines, move the cursor or
 * reverse the text.
 */
function escapeControlCharacters(text: string): string {
  return text.replace(CONTROL_CHARACTERS, char => {
    if (char === '\t') return ' '
    const code = char.charCodeAt(0).toString(16)
    return code.length > 2 ? `\\u${code.padStart(4, '0')}` : `\\x${code.padStart(2, '0')}`
  })
}
