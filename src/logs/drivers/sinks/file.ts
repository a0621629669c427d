import { appendFile } from 'node:fs/promises'
import type { LogLine, LogSink } from '../../sink.ts'

/** The group may read, as it may read the logs of other web servers. */
const FILE_MODE = 0o640

/** Appends lines to a file, each after its time. Opens the file each time, so that logrotate can move it. */
export function fileSink(path: string): LogSink {
  return {
    name: path,
    write: lines => appendFile(path, lines.map(textOf).join(''), { mode: FILE_MODE }),
  }
}

function textOf({ atMs, text }: LogLine): string {
  return `${new Date(atMs).toISOString()} ${text}\n`
}
