/** Formats syslog messages, both for the host's syslog and for a remote server. */
import type { LogRecord } from './record.ts'
import type { LogLine } from './sink.ts'

const INFORMATION = 6
const LOCAL0 = 16
/** The maximum size of a message. By default, rsyslog truncates messages at 8,096 bytes. */
const MESSAGE_BYTES_MAX = 8_000
/**
 * The bytes reserved in each message for `FIELDS_NAME`, ` part="100/100"`, and the punctuation around
 * them.
 */
const FRAME_BYTES = 40
/**
 * The size limits of one structured data field and of the record's ID. With these limits, more than
 * 1,000 bytes of each message remain for the text.
 */
const FIELD_BYTES_MAX = 256
const ID_BYTES_MAX = 512
/**
 * The id of the structured data. Muster has no IANA enterprise number, so it uses 32473, which RFC 5612
 * reserves for examples.
 */
const FIELDS_NAME = 'muster@32473'
/**
 * The number of bytes to count for a control character, because rsyslog expands it (a tab becomes
 * `#011`) and would truncate a message that becomes too long as a result.
 */
const ESCAPE_BYTES = 4

/**
 * Returns the priority prefix of a syslog message, such as `<134>`.
 * @param facility the syslog facility, from 0 to 23
 */
export function formatPriority(facility: number, { severity = INFORMATION }: LogLine): string {
  return `<${8 * facility + severity}>`
}

/**
 * Splits a string into pieces of at most `bytesMax` bytes, without splitting a character. Tabs and
 * newlines are preserved, so that a stack trace keeps its layout. Other control characters are escaped
 * as `#000` to `#177`, as in rsyslog, because many servers treat a NUL as the end of the message.
 */
export function splitMessageText(text: string, bytesMax: number): string[] {
  const safe = text.replace(/[^\t\n -~\x80-\uffff]/g, escapeControl)
  if (safe.length * ESCAPE_BYTES <= bytesMax) return [safe]
  const pieces: string[] = []
  let start = 0
  let end = 0
  let bytes = 0
  for (const character of safe) {
    const size = countEncodedBytes(character.codePointAt(0) ?? 0)
    if (bytes + size > bytesMax) {
      // Escape a trailing newline, because the server would drop it.
      pieces.push(safe.slice(start, end).replace(/\n$/, escapeControl))
      start = end
      bytes = 0
    }
    bytes += size
    end += character.length
  }
  return [...pieces, safe.slice(start)]
}

/**
 * Formats records as syslog messages (RFC 5424). A long record is split into several messages, marked
 * with `part="1/3"` and so on.
 */
export function toSyslogMessages(records: readonly LogRecord[]): string[] {
  const messages: string[] = []
  let header = ''
  let previous: LogRecord | undefined
  for (const record of records) {
    if (!hasSameHeader(record, previous)) header = formatHeader(record)
    previous = record
    const fields = formatFields(record)
    const textBytesMax = MESSAGE_BYTES_MAX - FRAME_BYTES - header.length - Buffer.byteLength(fields)
    const pieces = splitMessageText(record.text, textBytesMax)
    for (const [i, piece] of pieces.entries()) {
      const part = pieces.length === 1 ? '' : ` part="${i + 1}/${pieces.length}"`
      messages.push(`${header} [${FIELDS_NAME}${fields}${part}] ${piece}`)
    }
  }
  return messages
}

/**
 * Returns true if two records have the same header, which is common in a burst of lines. The header can
 * then be reused, which matters because rebuilding it doubled the time per message.
 */
function hasSameHeader(a: LogRecord, b: LogRecord | undefined): boolean {
  const isSameLog = a.host === b?.host && a.dataset === b.dataset && a.service === b.service
  return isSameLog && a.instance === b.instance && a.atMs === b.atMs && a.severity === b.severity
}

function formatHeader(record: LogRecord): string {
  const { host, service, instance = '', dataset } = record
  const names = `${sanitizeName(host, 255)} ${sanitizeName(service, 48)} ${sanitizeName(instance, 128)} ${dataset}`
  return `${formatPriority(LOCAL0, record)}1 ${new Date(record.atMs).toISOString()} ${names}`
}

/**
 * Makes a name valid for the syslog header. Slashes are replaced too, because many servers use the name
 * in a file path.
 */
function sanitizeName(name: string, lengthMax: number): string {
  return name.slice(0, lengthMax).replace(/[^\w.:@-]|^\./g, '_') || '-'
}

function formatFields({ id, request, event, lostBytes }: LogRecord): string {
  const baseFields =
    formatField('id', id, ID_BYTES_MAX) +
    formatField('kind', event?.kind) +
    formatField('lost_bytes', lostBytes)
  if (request === undefined) return baseFields
  const { client, host, method, path, status, ms, pool, server, address, ending } = request
  const requestFields = {
    request_id: request.id,
    client,
    host,
    method,
    path,
    status,
    ms,
    pool,
    server,
    address,
    ending,
  }
  return Object.entries(requestFields).reduce(
    (all, [name, value]) => all + formatField(name, value),
    baseFields,
  )
}

function formatField(
  name: string,
  value: string | number | undefined,
  bytesMax = FIELD_BYTES_MAX,
): string {
  if (value === undefined) return ''
  const text = String(value)
  if (text.length <= bytesMax && !/[^ !#-[^-~]/.test(text)) return ` ${name}="${text}"` // nothing to escape
  const [start = ''] = splitMessageText(text.replace(/[\t\n]/g, escapeControl), bytesMax)
  return ` ${name}="${start.replace(/["\\\]]/g, '\\$&')}"`
}

function escapeControl(character: string): string {
  return `#${character.charCodeAt(0).toString(8).padStart(3, '0')}`
}

function countEncodedBytes(codePoint: number): number {
  if (codePoint < 0x20) return ESCAPE_BYTES
  if (codePoint < 0x80) return 1
  if (codePoint < 0x800) return 2
  return codePoint < 0x10000 ? 3 : 4
}
