import { JobQueue, writeFileAtomic } from '../../../base/tools/index.ts'

/** Serf's `-tags-file`. Keeps tags that were set at run time, for the agent's next start. */
export class TagsFile {
  readonly #path: string
  readonly #writes = new JobQueue()

  constructor(path: string) {
    this.#path = path
  }

  /**
   * Replaces the file with these tags.
   * @throws the system's error. Then the file is unchanged
   */
  write(tags: Readonly<Record<string, string>>): Promise<void> {
    return this.#writes.run(() => writeFileAtomic(this.#path, encodeTagsFile(tags)))
  }
}

/** Writes the same bytes as Serf, which uses Go's JSON: sorted keys and escaped HTML. */
export function encodeTagsFile(tags: Readonly<Record<string, string>>): string {
  const entries = Object.entries(tags).sort(([a], [b]) =>
    Buffer.compare(Buffer.from(a), Buffer.from(b)),
  )
  const escape = (char: string) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`
  return JSON.stringify(Object.fromEntries(entries), undefined, 2).replace(/[<>&\u2028\u2029]/g, escape)
}
