/**
 * Encodes and decodes the binary formats that gossip uses.
 *
 * - msgpack, in both of Serf's dialects. RPC responses use the new dialect. Cluster messages use the
 *   old one, which lacks the str8 and bin formats.
 * - LZW, producing the same bytes as Go's compress/lzw.
 *
 * Decoders throw a `CodecError` for invalid input. They limit the nesting depth, the length and the
 * number of values.
 */
export { CodecError, tryDecode, NeedMoreError } from './codec-error.ts'
export { lzwCompress, lzwDecompress } from './lzw.ts'
export { decodeMsgpack } from './msgpack-reader.ts'
export { encodeMsgpack } from './msgpack-writer.ts'
export { concat, textFromBytes, textToBytes } from './text.ts'
export * from './values.ts'
export { ValueScanner } from './value-scanner.ts'
export * as wire from './wire-types.ts'
