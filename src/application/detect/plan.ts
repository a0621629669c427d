/** The types that describe what framework detection found out about an application. */
import type { DraftConfig, Service } from './draft.ts'
import type { Language } from './languages.ts'
import type { Project } from './project.ts'
import type { Variables } from './variables.ts'

export type DatabaseKind = 'postgres' | 'mysql' | 'file' | 'elsewhere' | 'none'

/** One application within a repository, and the directory that contains it. */
export interface DetectedApp {
  /** The name of the application's framework. */
  readonly name: string
  readonly language: Language
  /**
   * True if the application is a backend, which is served under `/api` if the repository also has a
   * frontend.
   */
  readonly isBackend?: true
  /** True if no specific framework was recognized. */
  readonly isGeneric?: true
  readonly project: Project
  readonly libraries: readonly string[]
  readonly plan: Plan
}

/** How one application is built and started. Paths are relative to the application's directory. */
export interface Plan {
  /** Libraries that are needed to run the application but that it may not declare, such as gunicorn. */
  readonly libraries?: readonly string[]
  /**
   * The commands that run after the libraries are installed: first `generate`, then `build`. In a
   * workspace, the workspace's build scripts replace `build`, but `generate` still runs.
   */
  readonly generate?: string | false
  readonly build?: readonly (string | false | undefined)[]
  /** True if `build` already builds the frontend that the directory's `package.json` describes. */
  readonly buildsPages?: true
  /**
   * The web service's settings: one of `command`, `static` or `php`, and optionally `assets` and
   * `ready`.
   */
  readonly web: Service
  /**
   * True if the application's own code opens the port, so it may ignore the `PORT` environment
   * variable.
   */
  readonly choosesPort?: boolean
  /** The URL path under which a static site's pages expect to find their files. */
  readonly basePath?: string | undefined
  /**
   * For each setting that has no safe default, the reason why. The reason becomes the first sentence of
   * the question to the user.
   */
  readonly unknown?: Readonly<Partial<Record<'build' | 'command', string | false>>>
  /** The comment to write above `build` in `muster.yaml`. */
  readonly buildComment?: string | false
  /**
   * The command that migrates the database. Empty if the application migrates at startup, and undefined
   * if the command is unknown.
   */
  readonly migration?: string | undefined
  /**
   * A command that runs the framework's check of its production settings. It is used when deploying
   * from an image.
   */
  readonly check?: string
  readonly env?: Readonly<Record<string, string>>
  /** Additional environment variables, which are treated as if they were in `.env.example`. */
  readonly variables?: Variables
  /**
   * A file that holds an encryption key, and the environment variable that passes the key to the
   * application. The key can't be regenerated, because other files are encrypted with it.
   */
  readonly keyFile?: { readonly path: string; readonly variable: string }
  /** The database that the framework's settings declare. */
  readonly database?: DatabaseKind | undefined
  /** True if the framework's settings declare an in-memory database. */
  readonly isInMemory?: boolean
  /**
   * Returns the environment variables that tell the application where its database is, with example
   * values.
   */
  readonly databaseVariables?: (kind: DatabaseKind) => Record<string, string>
  /** Returns the paths in which the framework keeps data. */
  readonly data?: (kind: DatabaseKind) => readonly string[]
  readonly publicData?: readonly string[]
  readonly executableData?: readonly string[] | undefined
  /** The commands of the application's workers, keyed by worker name. */
  readonly workers?: Readonly<Record<string, string | false | undefined>>
  /**
   * A directory of files that Muster serves because the application can't serve them itself. It is
   * described by the `static` and `assets` settings, plus the URL `path` at which it appears.
   */
  readonly files?: (Service & { readonly path: string }) | undefined
  /**
   * A problem that the user must fix in the code. It isn't reported when deploying from a Dockerfile,
   * which may already work around it.
   */
  readonly problem?: string | false
  /**
   * Makes the final changes to a service that runs as a process, once its database and environment
   * variables are known.
   */
  readonly finish?: (service: Service, needs: AppRequirements, draft: DraftConfig) => Promise<void>
}

export interface AppRequirements {
  readonly database: DatabaseKind
  readonly env: Record<string, string>
  /**
   * The paths in which the application stores data. Undefined if it has no data, and empty if all of
   * its data is in `DATA_DIR`.
   */
  readonly data: readonly string[] | undefined
  /** The declared environment variable from which the application reads its port. */
  readonly portVariable: string | undefined
}
