/** Reads the text files that users supply. */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs'
import { assertSize, decodeText, TEXT_BYTES_MAX } from '../text.ts'
import { readRegularBytes } from './regular-file.ts'

/**
 * Reads a file or a pipe.
 * @throws the system's error, or an error that names the file if it is too large or isn't text
 */
export function readTextFile(path: string, bytesMax = TEXT_BYTES_MAX): string {
  const file = openSync(path, 'r')
  try {
    assertSize(fstatSync(file).size, bytesMax, path)
    // Count the bytes too, because pipes and devices don't report a size.
    const chunks: Buffer[] = []
    for (let size = 0; ;) {
      const chunk = Buffer.allocUnsafe(64 * 1024)
      const read = readSync(file, chunk)
      if (read === 0) return decodeText(Buffer.concat(chunks), path)
      assertSize((size += read), bytesMax, path)
      chunks.push(Buffer.from(chunk.subarray(0, read)))
    }
  } finally {
    closeSync(file)
  }
}

/** Like `readTextFile`, for a running agent. It doesn't block, and refuses pipes and devices. */
export async function readTextFileAsync(path: string, bytesMax = TEXT_BYTES_MAX): Promise<string> {
  return decodeText(await readRegularBytes(path, bytesMax), path)
}
