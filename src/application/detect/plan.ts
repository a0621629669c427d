/** The things that a framework's row says about one application. */
import type { Draft, Service } from './draft.ts'
import type { Language } from './languages.ts'
import type { Project } from './project.ts'
import type { Variables } from './variables.ts'

export type DatabaseKind = 'postgres' | 'mysql' | 'file' | 'elsewhere' | 'none'

/** A folder with one application. */
export interface Part {
  /** The name of its framework. */
  readonly name: string
  readonly language: Language
  /** True if it answers under `/api`, if the repository also has a site. */
  readonly isBackend?: true
  /** True if its framework is unknown. */
  readonly isGeneric?: true
  readonly project: Project
  readonly libraries: readonly string[]
  readonly plan: Plan
}

/** How one application is built and started. Paths begin in its folder. */
export interface Plan {
  /** Libraries that the start needs, and that the application may not name. */
  readonly libraries?: readonly string[]
  /** The commands after the libraries are installed. A workspace's own build replaces only `build`. */
  readonly generate?: string | false
  readonly build?: readonly (string | false | undefined)[]
  /** True if `build` covers the `package.json` of its folder. */
  readonly buildsPages?: true
  /** `command`, `static` or `php`, with `assets` and `ready`. */
  readonly web: Service
  /** True if its own code opens the port, and so may ignore the variable PORT. */
  readonly choosesPort?: boolean
  /** The path in which a static site's pages look for their files. */
  readonly basePath?: string | undefined
  /** The reasons why a setting has no safe default. Each one begins a question. */
  readonly unknown?: Readonly<Partial<Record<'build' | 'command', string | false>>>
  /** The comment above `build`. */
  readonly buildComment?: string | false
  /** Empty if it migrates at its start. Undefined if that is unknown. */
  readonly migration?: string | undefined
  /** The framework's check of its own settings, for an image. */
  readonly check?: string
  readonly env?: Readonly<Record<string, string>>
  /** More variables, which count as if `.env.example` had them. */
  readonly variables?: Variables
  /** A file with a key that cannot be replaced, because other files are encrypted with it. */
  readonly keyFile?: { readonly path: string; readonly variable: string }
  /** The database that the framework's settings declare. */
  readonly database?: DatabaseKind | undefined
  /** True if those settings declare a database in memory. */
  readonly isInMemory?: boolean
  /** Returns the variables by which it finds a database, with examples of their values. */
  readonly databaseVariables?: (kind: DatabaseKind) => Record<string, string>
  /** Returns the paths in which the framework keeps data. */
  readonly data?: (kind: DatabaseKind) => readonly string[]
  readonly publicData?: readonly string[]
  readonly executableData?: readonly string[] | undefined
  /** The commands of its workers, by their names. */
  readonly workers?: Readonly<Record<string, string | false | undefined>>
  /** `static` and `assets` of a folder that the application cannot serve itself, and its path in the domain. */
  readonly files?: (Service & { readonly path: string }) | undefined
  /** A thing that the user must change in the code. It does not hold for a Dockerfile, which may have solved it. */
  readonly problem?: string | false
  /** Completes a process, when its needs are known. */
  readonly finish?: (service: Service, needs: Needs, draft: Draft) => Promise<void>
}

export interface Needs {
  readonly database: DatabaseKind
  readonly env: Record<string, string>
  /** The declared paths with data. Undefined if there are none, and empty if all data is in DATA_DIR. */
  readonly data: readonly string[] | undefined
  /** The declared variable that takes its port. */
  readonly portVariable: string | undefined
}
