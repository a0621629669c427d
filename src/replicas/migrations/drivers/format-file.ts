/** Reads and writes the number of the format that a host's state has. */
import { readFileSync } from 'node:fs'
import { FORMAT, hasCode, MusterError, VERSION, writeFileAtomic } from '../../../base/tools/index.ts'
import { FormatFile, formatPath } from '../schema.ts'

export class FormatError extends MusterError {
  readonly code = 'STATE_FORMAT'
}

/**
 * Returns the format of a state directory. Returns undefined if none is recorded, because the directory
 * is new or has format 0 or 1.
 * @throws FormatError if the file is damaged
 */
export function readFormat(stateDir: string): FormatFile | undefined {
  const path = formatPath(stateDir)
  try {
    return FormatFile.parse(JSON.parse(readFileSync(path, 'utf8')))
  } catch (cause) {
    // The agent reports a state directory that it can't use when it first needs it.
    if (['ENOENT', 'ENOTDIR', 'EACCES'].some(code => hasCode(cause, code))) return undefined
    throw new FormatError(
      `cannot read ${path}, so nothing was changed. If no version newer than Muster ${VERSION} has run on this host, delete that file`,
      { cause },
    )
  }
}

/**
 * Returns the format of a state directory, like `readFormat`.
 * @throws FormatError if the format is newer than this version knows
 */
export function assertKnownFormat(stateDir: string): FormatFile | undefined {
  const format = readFormat(stateDir)
  if (format === undefined || format.number <= FORMAT.number) return format
  throw new FormatError(
    `${stateDir} has format ${format.number}, which needs Muster ${format.since} or newer, but this is Muster ${VERSION}. Nothing was changed, and any services that are running keep running. Install Muster ${format.since} or newer`,
  )
}

/** Records that a state directory has today's format. @throws the system's error */
export async function recordFormat(stateDir: string): Promise<void> {
  await writeFileAtomic(formatPath(stateDir), JSON.stringify(FORMAT))
}
