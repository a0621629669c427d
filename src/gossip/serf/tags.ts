import { MusterError } from '../../base/tools/index.ts'
import { asMap, asText, decodeMsgpack, encodeMsgpack, tryDecode } from '../../base/codec/index.ts'

export type Tags = Readonly<Record<string, string>>

/** The size limit of memberlist's Meta field, which contains the encoded tags. */
export const TAGS_BYTES_MAX = 512

/** The encoded tags are longer than 512 bytes. No tags were changed. */
export class TagsTooLargeError extends MusterError {
  readonly code = 'SERF_TAGS_TOO_LARGE'
  readonly bytes: number

  constructor(bytes: number, advice?: string) {
    super(
      `Encoded length of tags exceeds limit of ${TAGS_BYTES_MAX} bytes${advice ? `. ${advice}` : ''}`,
    )
    this.bytes = bytes
  }
}

/**
 * The first byte of encoded tags. If a member's Meta field starts with any other byte, the whole field
 * is the value of the `role` tag, as in Serf before protocol version 3.
 */
const TAGS_MAGIC = 0xff

/**
 * Returns the value of a tag, or '' if the tag is missing. `hasOwn` excludes inherited names such as
 * `constructor`.
 */
export function tagValue(tags: Tags, name: string): string {
  return Object.hasOwn(tags, name) ? (tags[name] ?? '') : ''
}

/**
 * Encodes tags for memberlist's Meta field.
 * @throws TagsTooLargeError if the result is longer than 512 bytes
 */
export function encodeTags(tags: Tags): Uint8Array {
  const meta = toMemberlistMeta(tags)
  if (meta.length > TAGS_BYTES_MAX) throw new TagsTooLargeError(meta.length)
  return meta
}

/**
 * Returns the size of the encoded tags in bytes. Unlike `encodeTags`, it doesn't throw if they exceed
 * the limit.
 */
export function countTagsBytes(tags: Tags): number {
  return toMemberlistMeta(tags).length
}

function toMemberlistMeta(tags: Tags): Uint8Array {
  return encodeMsgpack(new Map(Object.entries(tags)), 'old', TAGS_MAGIC)
}

/**
 * Decodes the tags in a member's Meta field. If the field is malformed, the result has no tags at all.
 * HashiCorp's Serf keeps the tags that precede the error, but Muster doesn't, because an incomplete set
 * of tags could describe the wrong endpoint.
 */
export function decodeTags(meta: Uint8Array): { readonly tags: Tags; readonly isValid: boolean } {
  if (meta[0] !== TAGS_MAGIC) return { tags: { role: Buffer.from(meta).toString() }, isValid: true }
  const tags = tryDecode(() =>
    Array.from(asMap(decodeMsgpack(meta, 1).value), ([name, value]) => [name, asText(value)]),
  )
  return { tags: Object.fromEntries(tags ?? []) as Tags, isValid: tags !== undefined }
}
