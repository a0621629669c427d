import { type EntryOf, OwnRecord, type Section } from '../../src/cluster/tags/index.ts'
import { emptyLocalReplicas, type LocalReplicas } from '../../src/cluster/tags/local-replicas.ts'
import { RECORD_TAG, type Tags } from '../../src/cluster/tags/tags.ts'

export type Entries = {
  readonly [S in Section]?: Readonly<
    Record<string, S extends 'replicas' ? Partial<LocalReplicas> : EntryOf<S>>
  >
}

/** Returns a record with these entries. */
export function recordWith({ replicas = {}, ...others }: Entries): OwnRecord {
  const record = new OwnRecord()
  for (const [section, entries] of Object.entries(others))
    record.set(section as Section, new Map(Object.entries(entries)))
  const locals = Object.entries(replicas).map(([name, own]) => [name, emptyLocalReplicas(own)] as const)
  record.set('replicas', new Map(locals))
  return record
}

/**
 * Returns the record tag for these entries. The tag includes all of the entries, unless they need more
 * than 400 bytes.
 */
export function recordTags(entries: Entries): Tags {
  return { [RECORD_TAG]: recordWith(entries).buildTagValue(400) }
}
