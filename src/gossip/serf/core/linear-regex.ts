import { RE2JS } from 're2js'
import { MusterError, messageOf } from '../../../base/tools/index.ts'

/** Thrown if an expression is malformed or too large. */
export class ExpressionRefusedError extends MusterError {
  readonly code = 'SERF_EXPRESSION_REFUSED'
}

/** Serf limits a query to 1024 bytes, so no query has a longer expression. */
const EXPRESSION_CHARS_MAX = 1024
/** Limits the size of a compiled expression: `a{500}` is compiled to 500 copies of `a`. */
export const PROGRAM_SIZE_MAX = 4000

/**
 * A regular expression in RE2 syntax, as used by Serf. Matching takes time linear in the length of the
 * input. JavaScript's `RegExp` has no such guarantee: an expression like `^(a+)+$` could block the
 * agent for years.
 */
export class LinearRegex {
  readonly #compiled: RE2JS
  /** The size of the compiled expression. Larger expressions take longer to match. */
  readonly size: number

  /**
   * Compiles the expression.
   * @throws ExpressionRefusedError if the expression is malformed or too large
   */
  constructor(expression: string) {
    if (expression.length > EXPRESSION_CHARS_MAX)
      throw new ExpressionRefusedError('the expression is too long')
    if (estimateSize(expression) > ESTIMATED_SIZE_MAX)
      throw new ExpressionRefusedError('the expression is too large')
    try {
      this.#compiled = RE2JS.compile(expression)
    } catch (thrown) {
      throw new ExpressionRefusedError(messageOf(thrown), { cause: thrown })
    }
    this.size = this.#compiled.programSize()
    if (this.size > PROGRAM_SIZE_MAX) throw new ExpressionRefusedError('the expression is too large')
  }

  test(text: string): boolean {
    return this.#compiled.test(text)
  }
}

/**
 * The limit for the result of `estimateSize`. A larger expression is refused, because compiling it
 * could take most of a second.
 */
const ESTIMATED_SIZE_MAX = 4 * PROGRAM_SIZE_MAX
/**
 * Matches one token of a regular expression: a character class, an escaped character, a repetition
 * `{n,m}` or a single character.
 */
const TOKEN_PATTERN = /\[\^?\]?(?:\[:\w*:\]|\\.|[^\]\\])*\]|\\.|\{(\d+)(?:,(\d*))?\}|./gs

/**
 * Estimates the size of the compiled expression without compiling it. The counts of nested repetitions
 * are multiplied.
 */
function estimateSize(expression: string): number {
  /** For each open group, the size of everything that precedes the group. */
  const sizesBeforeGroup: number[] = []
  let size = 0
  /**
   * The size of the latest token or group. It isn't added to `size` yet, because a repetition may
   * follow and multiply it.
   */
  let lastSize = 0
  for (const [token, min, max] of expression.matchAll(TOKEN_PATTERN)) {
    if (min !== undefined) {
      lastSize *= Math.max(1, Number(max || min)) // `{3,}` has no maximum
    } else if (token === '(') {
      sizesBeforeGroup.push(size + lastSize)
      size = 0
      lastSize = 0
    } else if (token === ')') {
      lastSize += size + 1
      size = sizesBeforeGroup.pop() ?? 0
    } else {
      size += lastSize
      lastSize = 1
    }
  }
  // A malformed expression can have groups that are still open.
  return sizesBeforeGroup.reduce((sum, sizeBefore) => sum + sizeBefore, size + lastSize)
}
