import type * as z from 'zod'
import { RefusedError } from '../api/index.ts'
import type { StateEntry } from './entry.ts'
import type { EntryChange } from './replicated-map.ts'

/** A table entry whose value matches the table's schema. */
export interface Row<T> {
  readonly name: string
  readonly value: T
  /** The node that wrote the value. This isn't verified, so a member can claim any name. */
  readonly writer: string
}

/** Describes a row that was set or deleted. */
export interface RowChange<T> {
  readonly name: string
  readonly before: T | undefined
  readonly after: T | undefined
  /**
   * The node that made the change. Undefined if the row was dropped because the map reached a limit.
   */
  readonly writer: string | undefined
}

/** The part of the shared state that a table needs. */
export interface EntryStore {
  entries(): readonly StateEntry[]
  write(key: string, value: string | undefined): Promise<void>
  onChange(listener: (changes: readonly EntryChange[]) => void): () => void
}

/**
 * A typed view of the shared state's entries whose keys have the same prefix. Values that don't match
 * the schema are ignored.
 */
export class Table<T> {
  readonly #store: EntryStore
  readonly #prefix: string
  readonly #schema: z.ZodType<T>
  /**
   * Caches the valid rows of `#parsedEntries`, because a load balancer looks up the drains for every
   * server in every pass.
   */
  #rows: ReadonlyMap<string, Row<T>> = new Map()
  #parsedEntries: readonly StateEntry[] | undefined

  constructor(store: EntryStore, prefix: string, schema: z.ZodType<T>) {
    this.#store = store
    this.#prefix = `${prefix}/`
    this.#schema = schema
  }

  get(name: string): Row<T> | undefined {
    return this.#currentRows().get(name)
  }

  /** Returns the rows, sorted by name. */
  entries(): Row<T>[] {
    return [...this.#currentRows().values()]
  }

  /**
   * Sets a value on this node immediately, and resolves after writing it to this node's disk. A failed
   * write is only logged. The other nodes receive the value shortly afterwards. If this method throws,
   * nothing was changed.
   * @throws RefusedError if the value is invalid or exceeds a limit.
   * @throws KeyNeededError if this node can't send the value to other members.
   */
  async set(name: string, value: T): Promise<void> {
    const [issue] = this.#schema.safeParse(value).error?.issues ?? []
    if (issue !== undefined)
      throw new RefusedError(`${issue.path.join('.')}: ${issue.message}; nothing was changed`)
    await this.#store.write(this.#prefix + name, JSON.stringify(value))
  }

  /**
   * Deletes a row, even if this node has no value for it. The deletion is saved and replicated like a
   * `set`. Never rejects.
   */
  delete(name: string): Promise<void> {
    return this.#store.write(this.#prefix + name, undefined)
  }

  /**
   * Calls the listener whenever any node changes this table.
   * @returns A function that removes the listener.
   */
  onChange(listener: (changes: readonly RowChange<T>[]) => void): () => void {
    return this.#store.onChange(changes => {
      const rowChanges = changes
        .filter(({ key }) => key.startsWith(this.#prefix))
        .map(({ key, before, after }) => ({
          name: key.slice(this.#prefix.length),
          before: this.#parseValue(before),
          after: this.#parseValue(after),
          writer: after?.writer,
        }))
      if (rowChanges.length > 0) listener(rowChanges)
    })
  }

  #currentRows(): ReadonlyMap<string, Row<T>> {
    const entries = this.#store.entries()
    if (entries === this.#parsedEntries) return this.#rows
    const rows = entries.flatMap(entry => {
      const value = entry.key.startsWith(this.#prefix) ? this.#parseValue(entry) : undefined
      const name = entry.key.slice(this.#prefix.length)
      return value === undefined ? [] : { name, value, writer: entry.writer }
    })
    this.#rows = new Map(rows.sort((a, b) => (a.name < b.name ? -1 : 1)).map(row => [row.name, row]))
    this.#parsedEntries = entries
    return this.#rows
  }

  #parseValue(entry: StateEntry | undefined): T | undefined {
    if (entry?.value === undefined) return undefined
    try {
      return this.#schema.safeParse(JSON.parse(entry.value)).data
    } catch {
      return undefined // another node sent invalid JSON
    }
  }
}
