/**
 * Appends records to a file. The file is reopened for each page, so that logrotate can move it at any
 * time.
 */
import { appendFile, constants, type FileHandle, open, rename } from 'node:fs/promises'
import { dirname } from 'node:path'
import { hasCode, makeDirectory } from '../../../../base/tools/index.ts'
import { toEcs } from '../../ecs.ts'
import type { LogRecord } from '../../record.ts'
import type { ShipSettings } from '../../schema.ts'
import type { LogSink } from '../../sink.ts'

type Settings = NonNullable<ShipSettings['file']>

/** The file's permissions. It is readable by the group, like other log files. */
const FILE_MODE = 0o640
const DIRECTORY_MODE = 0o750
const { O_APPEND, O_CREAT, O_NOFOLLOW, O_NONBLOCK, O_RDWR } = constants
/** The flags for opening the file. Without `O_NONBLOCK`, opening a device could block forever. */
const OPEN_FLAGS = O_RDWR | O_APPEND | O_CREAT | O_NOFOLLOW | O_NONBLOCK
/**
 * The maximum number of bytes to read when looking for the start of the file's last line. Even the
 * longest record is shorter than this when encoded as JSON.
 */
const LINE_BYTES_MAX = 2 ** 20
/**
 * The number of leading bytes that distinguish Muster's lines from other text. Muster's lines begin with
 * `{"@timestamp":"`, or with a date.
 */
const LINE_START_BYTES = 15
/**
 * The paths of the standard streams, to which a container may write its access log. Unlike other
 * symbolic links, these are allowed, because only root can change them.
 */
const STREAMS = ['/dev/stdout', '/dev/stderr']
const NEWLINE = 0x0a

/**
 * Creates a sink that writes one line of JSON for each record, for Filebeat, Logstash or Vector to pick
 * up.
 */
export function jsonFileSink(settings: Settings): LogSink<LogRecord> {
  const formatLine = (record: LogRecord) => `${JSON.stringify(toEcs(record))}\n`
  return { name: settings.path, write: records => append(records.map(formatLine).join(''), settings) }
}

/**
 * Creates a sink that writes each record as a plain text line with a timestamp. The file has no size
 * limit, like the access logs of other web servers.
 */
export function textFileSink(path: string): LogSink<LogRecord> {
  const formatLine = ({ atMs, text }: LogRecord) => `${new Date(atMs).toISOString()} ${text}\n`
  const write = (text: string) =>
    STREAMS.includes(path)
      ? appendFile(path, text)
      : append(text, { path, max_bytes: Number.POSITIVE_INFINITY })
  return { name: path, write: records => write(records.map(formatLine).join('')) }
}

async function append(text: string, settings: Settings): Promise<void> {
  const lines = Buffer.from(text)
  if (await appendIfItFits(lines, settings)) return
  // Rotate by renaming, which log shippers can follow. The suffix isn't `.1`, because logrotate uses
  // that name.
  await rename(settings.path, `${settings.path}.old`)
  await appendIfItFits(lines, { ...settings, max_bytes: Number.POSITIVE_INFINITY })
}

/**
 * Appends the lines unless the file would exceed `max_bytes`. The limit doesn't apply if the file is
 * empty.
 * @returns false if the lines don't fit
 * @throws a file system error, in which case none of the lines are left in the file
 */
async function appendIfItFits(lines: Buffer, { path, max_bytes }: Settings): Promise<boolean> {
  const file = await openLog(path)
  try {
    const stats = await file.stat()
    if (!stats.isFile()) throw new Error(`${path} is not a regular file`)
    if (stats.nlink > 1) throw new Error(`${path} has more than one hard link; remove the extra link`)
    // Refuse a file that belongs to someone else. In a shared directory, a malicious user could create
    // the file first in order to read all the logs.
    if (stats.uid !== process.geteuid?.() && stats.uid !== 0)
      throw new Error(
        `${path} belongs to another user; remove it, or change its owner to the agent's user`,
      )
    const size = await repairPartialLastLine(file, stats.size, lines)
    if (size > 0 && size + lines.length > max_bytes) return false
    await appendAllOrNothing(file, lines, size)
    return true
  } finally {
    await file.close()
  }
}

async function openLog(path: string): Promise<FileHandle> {
  try {
    return await open(path, OPEN_FLAGS, FILE_MODE)
  } catch (failure) {
    // Symbolic links are refused, because another user could use one to make root write to any file.
    if (hasCode(failure, 'ELOOP'))
      throw new Error(`${path} is a symbolic link; use the path of the file itself`, { cause: failure })
    if (!hasCode(failure, 'ENOENT')) throw failure
    await makeDirectory(dirname(path), DIRECTORY_MODE)
    return open(path, OPEN_FLAGS, FILE_MODE)
  }
}

/**
 * Ensures that the file ends with a complete line. A partial line left by a killed agent is removed,
 * because its record will be sent again. A partial line from another program is kept, and a newline is
 * added to it.
 * @returns the file's new size
 */
async function repairPartialLastLine(file: FileHandle, size: number, lines: Buffer): Promise<number> {
  if (size === 0 || (await readLastBytes(file, size, 1))[0] === NEWLINE) return size
  const end = await readLastBytes(file, size, LINE_BYTES_MAX)
  const partialLine = end.subarray(end.lastIndexOf(NEWLINE) + 1)
  if (!normalizeLineStart(lines).startsWith(normalizeLineStart(partialLine))) {
    await file.appendFile('\n')
    return size + 1
  }
  await truncateIfLonger(file, size - partialLine.length)
  return size - partialLine.length
}

/**
 * Returns the first bytes of a line with each digit replaced by 0, so that lines with different dates
 * compare as equal.
 */
function normalizeLineStart(line: Buffer): string {
  return line.toString('latin1', 0, LINE_START_BYTES).replace(/\d/g, '0')
}

async function readLastBytes(file: FileHandle, size: number, bytesMax: number): Promise<Buffer> {
  const length = Math.min(size, bytesMax)
  const { buffer, bytesRead } = await file.read(Buffer.alloc(length), 0, length, size - length)
  return buffer.subarray(0, bytesRead)
}

/**
 * Appends the lines and syncs them to disk, because the caller marks them as shipped afterwards. If the
 * write only partly succeeds, for example on a full disk, the written part is removed.
 */
async function appendAllOrNothing(file: FileHandle, lines: Buffer, sizeBefore: number): Promise<void> {
  try {
    await file.appendFile(lines)
    await file.datasync()
  } catch (failure) {
    // If this fails, the next write removes the partial line.
    await truncateIfLonger(file, sizeBefore).catch(() => undefined)
    throw failure
  }
}

/**
 * Truncates the file to `size`, unless it is already shorter. logrotate's `copytruncate` may have
 * emptied the file, and `truncate` would then make it longer.
 */
async function truncateIfLonger(file: FileHandle, size: number): Promise<void> {
  if ((await file.stat()).size > size) await file.truncate(size)
}
