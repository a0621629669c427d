import { MusterError } from '../base/tools/index.ts'

export interface ConfigProblem {
  /**
   * The path of the setting, such as `services.web.port`. Empty if the problem concerns the whole file.
   */
  readonly path: string
  /** Where the setting came from, such as `muster.yaml:6:5`, `-bind` or `MUSTER_CLUSTER_BIND`. */
  readonly where?: string
  readonly message: string
  /**
   * Additional lines to print, such as the offending line with a caret under the error, or the list of
   * allowed keys.
   */
  readonly details?: readonly string[]
}

/** Collects the problems and warnings that the schema can't detect because they depend on this host. */
export interface ProblemReporter {
  problem(path: string, sentence: string): void
  warn(sentence: string): void
}

/**
 * Thrown when the configuration is invalid. A new agent doesn't start, and a running agent keeps its
 * current configuration.
 */
export class ConfigError extends MusterError {
  readonly code = 'CONFIG_INVALID'
  readonly problems: readonly ConfigProblem[]

  constructor(problems: readonly ConfigProblem[], options?: { cause?: unknown }) {
    super(problems.map(formatProblem).join('\n'), options)
    this.problems = problems
  }
}

export const PROBLEMS_SHOWN = 20
/** A placeholder for each problem after the first `PROBLEMS_SHOWN`. It is counted, but not printed. */
export const HIDDEN_PROBLEM: ConfigProblem = { path: '', message: '' }

/**
 * Throws a `ConfigError` if there are any problems. The error lists at most `PROBLEMS_SHOWN` of them,
 * and counts the rest.
 */
export function assertNoProblems(problems: readonly ConfigProblem[]): void {
  if (problems.length === 0) return
  const more = problems.length - PROBLEMS_SHOWN
  if (more <= 0) throw new ConfigError(problems)
  throw new ConfigError([
    ...problems.slice(0, PROBLEMS_SHOWN),
    { path: '', message: `and ${more} more` },
  ])
}

function formatProblem(problem: ConfigProblem): string {
  const where = problem.where === undefined ? '' : `${problem.where}: `
  return [`${where}${problem.message}`, ...(problem.details ?? [])].join('\n')
}
