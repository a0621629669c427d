import { explainingLine, quoteOf } from './explaining-line.ts'
import type { ServiceReason } from './reason.ts'

/** An end of a service that nobody asked for. */
export interface ServiceFailure {
  readonly reason: ServiceReason
  /** The lines around the one that explains the failure, or else the last ones. */
  readonly lines: readonly string[]
  /** How long the instance had run, in ms, if it is restarted. */
  readonly ranMs?: number
}

const LINE_LENGTH_MAX = 200
const LINES_MAX = 20
/** Enough for one error with a long stack trace. */
const SEARCHED_LINES_MAX = 150
/** Lines that are shown before the explaining line. */
const LINES_BEFORE = 4
/**
 * Matches an error message about a word that ends with a carriage return, as `env`, Bash and Dash print
 * it. It shows that a script has Windows line endings.
 */
const CARRIAGE_RETURN = /(?:\\r['’]|\^M|\r)+: /

/** @param output the last output of the instance that failed */
export function describeFailure(reason: ServiceReason, output: readonly string[]): ServiceFailure {
  const index = explainingLine(output, reason)
  const lines = linesAround(output, index)
  if (index === undefined) return { reason, lines }
  const line = quoteOf(output[index] ?? '', LINE_LENGTH_MAX)
  return { reason: { ...reason, line, ...(CARRIAGE_RETURN.test(line) && { hasCrlf: true }) }, lines }
}

/** Returns the most telling of the last errors that a running instance has logged, if there is one. */
export function findLoggedError(output: readonly string[]): string | undefined {
  // After a successful exit, only explicit errors count, and not every line that mentions a failure.
  return describeFailure({ code: 'exited', status: 0 }, output.slice(-SEARCHED_LINES_MAX)).reason.line
}

/** Returns 20 lines that include the line at `index`. If possible, they are the last 20. */
export function linesAround(lines: readonly string[], index = lines.length): readonly string[] {
  const first = Math.max(0, Math.min(index - LINES_BEFORE, lines.length - LINES_MAX))
  return lines.slice(first, first + LINES_MAX)
}
