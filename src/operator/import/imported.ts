import { type Account, MusterError } from '../../base/tools/index.ts'
import type { ImportDifference } from './differences.ts'

export interface SourceFile {
  readonly path: string
  readonly text: string
}

/** The host that runs the programs whose configuration is being imported. */
export interface ImportHost {
  readonly name: string
  /**
   * Reads a file, or returns undefined if it doesn't exist.
   * @throws ImportError if the file can't be read
   */
  readFile(path: string): string | undefined
  /**
   * Lists a directory, or returns undefined if it doesn't exist.
   * @throws ImportError if the directory can't be read
   */
  listDirectory(path: string): readonly string[] | undefined
  /** Looks up an account by user name or numeric user ID. */
  findAccount(user: string): Pick<Account, 'name' | 'home'> | undefined
  /**
   * Lists the users other than root who can modify a path or any of its parent directories, starting at
   * the path itself. An `undefined` entry stands for a group, for all users, or for a user ID without
   * an account. The list is empty if the import isn't running as root.
   */
  listWriters(path: string): readonly (string | undefined)[]
}

/** Settings of one pool or service, as they are written in `muster.yaml`. */
export type ImportedSettings = Readonly<Record<string, unknown>>

/** The result of an import: the Muster settings that were converted from another program's files. */
export interface ImportResult {
  /** The template for HAProxy's configuration file. Undefined unless a `haproxy.cfg` was imported. */
  readonly template?: string
  /**
   * Returns a difference for each line that HAProxy rejects.
   * @param output the output of `haproxy -c` for the template, rendered with exactly one member in each
   *   pool
   * @param name the name by which `output` refers to the rendered file
   */
  readonly explain?: (output: string, name: string) => ImportDifference[]
  readonly pools?: ReadonlyMap<string, ImportedSettings>
  readonly services?: ReadonlyMap<string, ImportedSettings>
  /** The values of variables that the import has inserted into commands. They are never printed. */
  readonly secrets?: readonly string[]
  /** The commands that stop the old program before the agent starts. */
  readonly stopCommands?: readonly string[]
  /** The lines that don't keep their meaning in Muster. */
  readonly differences?: readonly ImportDifference[]
}

/**
 * Thrown when Muster can't import a file, before anything has been written. The message identifies the
 * line.
 */
export class ImportError extends MusterError {
  readonly code = 'IMPORT'
}
