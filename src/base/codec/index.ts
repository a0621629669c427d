/**
 * Encodes and decodes bytes.
 *
 * - msgpack in the two dialects of Serf. RPC responses use the new one. Cluster messages use
 *   the old one, without the formats str8 and bin.
 * - LZW, with the same bytes as Go's compress/lzw.
 *
 * Decoders throw a `CodecError` for invalid bytes. Depth, length and number of values are limited.
 */
export { CodecError, ifValid, NeedMoreError } from './codec-error.ts'
export { lzwCompress, lzwDecompress } from './lzw.ts'
export { decodeMsgpack } from './msgpack-reader.ts'
export { encodeMsgpack } from './msgpack-writer.ts'
export { concat, textFromBytes, textToBytes } from './text.ts'
export * from './values.ts'
export { ValueScanner } from './value-scanner.ts'
export * as wire from './wire-types.ts'
