import { type Account, MusterError } from '../../base/tools/index.ts'
import type { ImportDifference } from './differences.ts'

export interface SourceFile {
  readonly path: string
  readonly text: string
}

/** The host on which the other programs run. */
export interface ImportHost {
  readonly name: string
  /** @returns undefined if it is missing. @throws ImportError if it cannot be read */
  readFile(path: string): string | undefined
  /** @returns undefined if it is missing. @throws ImportError if it cannot be read */
  listDirectory(path: string): readonly string[] | undefined
  /** @param user a name or a number */
  findAccount(user: string): Pick<Account, 'name' | 'home'> | undefined
  /**
   * Lists the users besides root who can change a path or its parent directories, the nearest first. An
   * entry is `undefined` for a group, for all users, or for a user ID without an account. The list is
   * empty if the import does not run as root.
   */
  writersOf(path: string): readonly (string | undefined)[]
}

/** Settings of one pool or service, as they are written in `muster.yaml`. */
export type ImportedSettings = Readonly<Record<string, unknown>>

/** The result of an import: what files of other programs become in Muster. */
export interface Imported {
  /** The template for HAProxy's file. Undefined without a haproxy.cfg. */
  readonly template?: string
  /**
   * Returns a difference for each line that HAProxy refuses.
   * @param output the output of `haproxy -c`. For that check, render the template with one member in
   *   each pool
   * @param name the name by which `output` refers to the rendered file
   */
  readonly explain?: (output: string, name: string) => ImportDifference[]
  readonly pools?: ReadonlyMap<string, ImportedSettings>
  readonly services?: ReadonlyMap<string, ImportedSettings>
  /** The values of variables that the import has inserted into commands. They are never printed. */
  readonly secrets?: readonly string[]
  /** The commands that end the old program before the agent starts. */
  readonly stopCommands?: readonly string[]
  /** The lines that are not carried over with the same meaning. */
  readonly differences?: readonly ImportDifference[]
}

/** Muster cannot take over a file. The message names the line. Nothing was written. */
export class ImportError extends MusterError {
  readonly code = 'IMPORT'
}
