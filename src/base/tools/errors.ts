/**
 * An error with a cause outside the program: wrong input, the network or the system. The message says
 * what failed, what still works and what to do. Each subclass documents how much of the work was
 * already done.
 */
export abstract class MusterError extends Error {
  abstract readonly code: string

  constructor(message: string, options?: { cause?: unknown }) {
    super(message, options)
    this.name = new.target.name
  }
}

/** The command or its input is wrong, and the user must correct it. Nothing has been changed. */
export class UsageError extends MusterError {
  readonly code = 'CLI_USAGE'
}

/** A bug in Muster. Do not catch it: the state may be inconsistent. */
export class AssertionError extends Error {
  override readonly name = 'AssertionError'
}

/**
 * Throws an `AssertionError` if the condition is false, also in production. Use it only for conditions
 * that are always true unless Muster has a bug.
 */
export function assert(condition: unknown, message: string): asserts condition {
  if (!condition) throw new AssertionError(message)
}

export function hasCode(thrown: unknown, code: string): boolean {
  return thrown instanceof Error && 'code' in thrown && thrown.code === code
}

export function messageOf(thrown: unknown): string {
  return thrown instanceof Error ? thrown.message : String(thrown)
}
