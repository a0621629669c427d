import { constants, type FileHandle, open } from 'node:fs/promises'
import { assertSize } from '../text.ts'

const UNSIZED_BYTES_MAX = 2 ** 20

/**
 * Reads a text file that a program wrote. For a user's file, use `readTextFile`.
 * @throws if the file is not a regular file, is larger than `bytesMax`, or can't be read
 */
export async function readRegularFile(path: string, bytesMax: number): Promise<string> {
  return (await readRegularBytes(path, bytesMax)).toString()
}

export async function readRegularBytes(path: string, bytesMax: number): Promise<Buffer> {
  // Without O_NONBLOCK, opening a pipe could block for ever.
  const file = await open(path, constants.O_RDONLY | constants.O_NONBLOCK)
  try {
    const stats = await file.stat()
    if (!stats.isFile()) throw new Error(`${path} is not a regular file`)
    assertSize(stats.size, bytesMax, path)
    if (stats.size > 0) return await readFirstBytes(file, stats.size)
    // Files in /proc report a size of 0 and can be endless, so limit how much is read.
    const bytes = await readFirstBytes(file, Math.min(bytesMax, UNSIZED_BYTES_MAX) + 1)
    if (bytes.length > Math.min(bytesMax, UNSIZED_BYTES_MAX)) throw new Error(`${path} is too long`)
    return bytes
  } finally {
    await file.close()
  }
}

async function readFirstBytes(file: FileHandle, bytesMax: number): Promise<Buffer> {
  const buffer = Buffer.allocUnsafe(bytesMax)
  let length = 0
  while (length < bytesMax) {
    const { bytesRead } = await file.read(buffer, length, bytesMax - length)
    if (bytesRead === 0) break
    length += bytesRead
  }
  return buffer.subarray(0, length)
}
