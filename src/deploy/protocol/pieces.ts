/** Splits an archive into the pieces that `readArchive` and `writeArchive` transfer. */
import { promisify } from 'node:util'
import { deflateRaw, inflateRaw } from 'node:zlib'
import { PIECE_BYTES_MAX, type ResponseFor } from './operations.ts'

export type ArchiveChunk = ResponseFor<'readArchive'>

export const LAST_PIECE: ArchiveChunk = { size: 0 }

/**
 * Groups chunks into compressed pieces. It doesn't yield the final `LAST_PIECE`.
 * @param chunks the archive's data. Each chunk must be at most half of `PIECE_BYTES_MAX`.
 */
export async function* toPieces(chunks: AsyncIterable<Buffer>): AsyncGenerator<ArchiveChunk> {
  let pending: Buffer[] = []
  let size = 0
  const flush = async () => {
    const piece = { payload: await promisify(deflateRaw)(Buffer.concat(pending), { level: 1 }), size }
    pending = []
    size = 0
    return piece
  }
  for await (const chunk of chunks) {
    pending.push(chunk)
    if ((size += chunk.length) >= PIECE_BYTES_MAX / 2) yield await flush()
  }
  if (size > 0) yield await flush()
}

/**
 * Decompresses a piece's payload.
 * @throws if the payload is damaged, or expands to more than `PIECE_BYTES_MAX`
 */
export function decompressPiece(payload: Buffer): Promise<Buffer> {
  return promisify(inflateRaw)(payload, { maxOutputLength: PIECE_BYTES_MAX })
}
