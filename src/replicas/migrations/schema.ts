/** The files in which a host records its format, and a migration that can still be undone. */
import * as z from 'zod'
import { DirectorySnapshot } from '../../host/volumes/schema.ts'

/**
 * The contents of `format.json`. `since` is the first version of Muster that can read the format, so
 * that an older agent can name it. This shape never changes.
 */
export const FormatFile = z.object({ number: z.int(), since: z.string() })
export type FormatFile = z.output<typeof FormatFile>

/** A directory that becomes a snapshot. */
export const Adoption = z.object({
  from: z.string(),
  /** The snapshot's entry in the directory `snapshots`. */
  listed: z.string(),
  /** The snapshot's directory. If it differs from `listed`, then `listed` is a symlink to it. */
  directory: z.string(),
  /** True if the files are copied, because they may be hard links to the files of a volume. */
  isCopied: z.boolean(),
  snapshot: DirectorySnapshot,
})
export type Adoption = z.output<typeof Adoption>

/** The contents of `migration.json`, which is written before a migration changes anything. */
export const Journal = z.object({
  /**
   * The files that are written. `original` is absent if the file didn't exist, and `digest` is the
   * SHA-256 of its new contents.
   */
  files: z.array(z.object({ path: z.string(), original: z.string().optional(), digest: z.string() })),
  adoptions: z.array(Adoption).readonly(),
  /** The directories that are deleted when the migration is committed. */
  obsolete: z.array(z.string()).readonly(),
})
export type Journal = z.output<typeof Journal>

export function formatPath(stateDir: string): string {
  return `${stateDir}/format.json`
}

export function journalPath(stateDir: string): string {
  return `${stateDir}/migration.json`
}
