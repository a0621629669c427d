import { JobQueue, writeFileAtomic } from '../../../base/tools/index.ts'

/**
 * The equivalent of Serf's `-tags-file`. It saves the tags that were set at run time, so that they
 * survive a restart of the agent.
 */
export class TagsFile {
  readonly #path: string
  readonly #writes = new JobQueue()

  constructor(path: string) {
    this.#path = path
  }

  /**
   * Atomically replaces the file's contents with these tags.
   * @throws the system's error if writing fails, in which case the file is unchanged
   */
  write(tags: Readonly<Record<string, string>>): Promise<void> {
    return this.#writes.run(() => writeFileAtomic(this.#path, encodeTagsFile(tags)))
  }
}

/**
 * Formats the tags exactly as Serf does. Serf uses Go's JSON encoder, which sorts the keys and escapes
 * HTML characters.
 */
export function encodeTagsFile(tags: Readonly<Record<string, string>>): string {
  const entries = Object.entries(tags).sort(([a], [b]) =>
    Buffer.compare(Buffer.from(a), Buffer.from(b)),
  )
  const escape = (char: string) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`
  return JSON.stringify(Object.fromEntries(entries), undefined, 2).replace(/[<>&\u2028\u2029]/g, escape)
}
