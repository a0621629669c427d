import { findExplainingLine, extractErrorExcerpt } from './explaining-line.ts'
import type { ServiceReason } from './reason.ts'

/** An unexpected exit of a service. */
export interface ServiceFailure {
  readonly reason: ServiceReason
  /**
   * The lines of output around the line that explains the failure, or the last lines if no line
   * explains it.
   */
  readonly lines: readonly string[]
  /** How long the instance ran before it failed. Only set if the service will be restarted. */
  readonly ranMs?: number
}

const LINE_LENGTH_MAX = 200
const LINES_MAX = 20
/**
 * How many lines of output are searched for an error. This is enough for one error with a long stack
 * trace.
 */
const SEARCHED_LINES_MAX = 150
/** How many lines of context are shown before the line that explains the failure. */
const LINES_BEFORE = 4
/**
 * Matches the error that `env`, Bash and Dash print about a word that ends with a carriage return. That
 * error means that a script has Windows line endings.
 */
const CARRIAGE_RETURN = /(?:\\r['’]|\^M|\r)+: /

/**
 * Adds the line of output that explains a failure to `reason`, and returns it together with the
 * surrounding lines.
 * @param output the most recent output of the instance that failed
 */
export function describeFailure(reason: ServiceReason, output: readonly string[]): ServiceFailure {
  const index = findExplainingLine(output, reason)
  const lines = selectLinesAround(output, index)
  if (index === undefined) return { reason, lines }
  const line = extractErrorExcerpt(output[index] ?? '', LINE_LENGTH_MAX)
  return { reason: { ...reason, line, ...(CARRIAGE_RETURN.test(line) && { hasCrlf: true }) }, lines }
}

/**
 * Returns the most informative of the errors that a running instance recently logged, or undefined if
 * it logged none.
 */
export function findLoggedError(output: readonly string[]): string | undefined {
  // Pass exit status 0 so that only explicit errors match, rather than every line that mentions a
  // failure.
  return describeFailure({ code: 'exited', status: 0 }, output.slice(-SEARCHED_LINES_MAX)).reason.line
}

/** Returns up to 20 consecutive lines that include the line at `index`, preferring the last 20. */
export function selectLinesAround(lines: readonly string[], index = lines.length): readonly string[] {
  const first = Math.max(0, Math.min(index - LINES_BEFORE, lines.length - LINES_MAX))
  return lines.slice(first, first + LINES_MAX)
}
