import { printable, UsageError } from '../../base/tools/index.ts'

/** Checks the value of `--snapshot`, which is the beginning of an ID. @throws UsageError */
export function toSnapshotId(text: string): string {
  if (/^[0-9a-f]{4,64}$/.test(text)) return text
  throw new UsageError(
    `--snapshot: "${printable(text)}" is not a snapshot ID or a prefix of one, such as 3f9a. To list the snapshots: muster backup --list`,
  )
}
