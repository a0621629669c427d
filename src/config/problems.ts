import { MusterError } from '../base/tools/index.ts'

export interface ConfigProblem {
  /** The setting, such as `services.web.port`. Empty: the whole file. */
  readonly path: string
  /** The place, such as `muster.yaml:6:5`, `-bind` or `MUSTER_CLUSTER_BIND`. */
  readonly where?: string
  readonly message: string
  /** More lines: the wrong line with a caret under the error, and the allowed keys. */
  readonly details?: readonly string[]
}

/** Collects problems and warnings that depend on this machine. The schema cannot find them. */
export interface ProblemReporter {
  problem(path: string, sentence: string): void
  warn(sentence: string): void
}

/** The configuration is invalid. Nothing starts. A running agent keeps its configuration. */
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

/** @throws ConfigError if there are problems */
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
