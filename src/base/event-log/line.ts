import { crc32 } from 'node:zlib'
import { type AnyRecord, RECORD_KINDS, type RecordKind } from './records.ts'

/** Maximum size of a record as JSON. */
export const RECORD_BYTES_MAX = 64 * 1024
/** Size of the CRC32 in hexadecimal and the space after it. */
const CHECKSUM_BYTES = 9
/** Maximum size of a line, with the checksum and without the newline. */
export const LINE_BYTES_MAX = RECORD_BYTES_MAX + CHECKSUM_BYTES

/** The first fields of each record. They can be read without parsing the JSON. */
export interface RecordHead {
  readonly index: number
  readonly at: number
  readonly kind: RecordKind | 'snapshot'
}

const KINDS: ReadonlySet<string> = new Set([...RECORD_KINDS, 'snapshot'])
const HEAD = /^[0-9a-f]{8} \{"index":(\d{1,16}),"at":(\d{1,16}),"kind":"([a-z]{1,16})"/
const HEAD_BYTES_MAX = 100

/**
 * The highest valid index. It is far below 2 ** 53, so that adding to an index never loses precision.
 */
export const INDEX_MAX = 2 ** 52

/**
 * Encodes a record as a line, which consists of the JSON's CRC32 in hexadecimal, a space, the JSON and
 * a newline.
 * @param record its first keys must be `index`, `at` and `kind`, in that order
 */
export function encodeLine(record: AnyRecord): Buffer {
  const json = JSON.stringify(record)
  return Buffer.from(`${crc32(json).toString(16).padStart(8, '0')} ${json}\n`)
}

/**
 * Verifies a line's checksum, and reads its first fields without parsing the JSON.
 * @param line the line without its newline
 * @returns undefined if the line is damaged
 */
export function parseRecordHead(line: Buffer): RecordHead | undefined {
  if (line.length > LINE_BYTES_MAX) return undefined
  const match = HEAD.exec(line.toString('latin1', 0, HEAD_BYTES_MAX))
  if (match === null) return undefined
  const index = Number(match[1])
  const at = Number(match[2])
  const kind = match[3] as RecordHead['kind']
  if (index > INDEX_MAX || !Number.isSafeInteger(at) || !KINDS.has(kind)) return undefined
  const checksum = Number.parseInt(line.toString('latin1', 0, CHECKSUM_BYTES - 1), 16)
  return crc32(line.subarray(CHECKSUM_BYTES)) === checksum ? { index, at, kind } : undefined
}

/** Decodes a line that `parseRecordHead` accepts. Returns undefined if its JSON is invalid. */
export function decodeLine(line: Buffer): AnyRecord | undefined {
  try {
    return JSON.parse(line.toString('utf8', CHECKSUM_BYTES)) as AnyRecord
  } catch (failure) {
    if (failure instanceof SyntaxError) return undefined
    throw failure
  }
}

/**
 * Returns false if the record in a line definitely doesn't contain `text`. This is a quick filter that
 * avoids decoding the line.
 */
export function mayContainText(line: Buffer, text: string): boolean {
  return line.includes(JSON.stringify(text).slice(1, -1))
}
