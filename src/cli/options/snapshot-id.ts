import { printable, UsageError } from '../../base/tools/index.ts'

/**
 * Validates the value of `--snapshot`, which must be a snapshot ID or a prefix of at least 4 hex
 * digits.
 * @throws UsageError if the value is invalid
 */
export function toSnapshotId(text: string): string {
  if (/^[0-9a-f]{4,64}$/.test(text)) return text
  throw new UsageError(
    `--snapshot: "${printable(text)}" is not a snapshot ID or a prefix of one, such as 3f9a. To list the snapshots: muster backup --list`,
  )
}
