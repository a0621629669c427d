/**
 * Schemas for the query parameters of a URL. Each schema parses a string into a typed value, which is
 * the type that clients pass and handlers receive. The error messages are worded to follow the
 * parameter's name, as in `force: must be 1 or 0`.
 */
import * as z from 'zod'
import { RANGES } from './responses/constants.ts'
import { findReasonProblem } from './reason.ts'

/**
 * The longest time that a request may wait for a drain, which is 30 days. Without a limit, the deadline
 * could be a date that JavaScript can't format.
 */
export const DRAIN_WAIT_MS_MAX = 30 * 24 * 3_600_000
const SUBJECT_CHARACTERS_MAX = 256
const SHORT_TEXT_CHARACTERS_MAX = 200
const MISSING = 'the parameter is missing'
/** ISO 8601 with a time zone. */
const TIME = /^\d{4}-\d\d-\d\dT[\d:.]{5,20}(?:Z|[+-]\d\d:?\d\d)$/

export const text = z.preprocess(emptyToUndefined, z.string(MISSING))

/** An optional string. An empty string is treated as absent. */
export const optionalText = z.preprocess(emptyToUndefined, z.string().optional()).optional()

/** A string that is truncated if it is too long. */
export const shortText = text.overwrite(given => given.slice(0, SHORT_TEXT_CHARACTERS_MAX))
export const optionalShortText = optionalText.overwrite(given =>
  given?.slice(0, SHORT_TEXT_CHARACTERS_MAX),
)

/**
 * An optional parameter that narrows the scope of a change, such as `pool`. An empty value is rejected,
 * because it may come from an unset shell variable, and without the filter the request would change
 * more than intended.
 */
export const filter = z.string().min(1, 'is empty; give it a value, or leave it out').optional()

/** A name or an address. */
export const subject = z
  .preprocess(
    emptyToUndefined,
    z
      .string()
      .max(SUBJECT_CHARACTERS_MAX, `must have at most ${SUBJECT_CHARACTERS_MAX} characters`)
      .optional(),
  )
  .optional()

export const reason = z
  .string()
  .refine(given => findReasonProblem(given) === undefined, {
    error: ({ input }) => findReasonProblem(String(input)),
  })
  .optional()

export const range = z.enum(RANGES, `must be one of ${RANGES.join(', ')}`).default('1h')

/**
 * An optional boolean parameter. Unknown values are rejected instead of being read as false, so that
 * `dry-run=yes` doesn't apply a change.
 */
export const flag = z
  .stringbool({ truthy: ['1', 'true'], falsy: ['0', 'false'], error: 'must be 1 or 0' })
  .optional()

/**
 * Returns the schema for a parameter that is a whole number.
 * @param range the constraints on the number, for example `z.int().max(10)`
 */
export function wholeNumber(range = z.int().min(0)) {
  return z
    .string(MISSING)
    .refine(isWholeNumber, { error: ({ input }) => `"${String(input)}" is not a whole number` })
    .transform(Number)
    .pipe(range)
}

/**
 * Returns the schema for an optional wait time in milliseconds. Larger values are reduced to `msMax`.
 */
export function waitTimeSchema(msMax: number) {
  const shortened = z
    .int()
    .min(0)
    .overwrite(ms => Math.min(ms, msMax))
  return wholeNumber(shortened).optional()
}

/**
 * An optional timestamp, which is parsed to a Unix time in milliseconds. In the URL, it can be given
 * either in milliseconds or in ISO 8601 format.
 */
export const time = z
  .string()
  .refine(given => given === '' || !Number.isNaN(parseUnixMs(given)), {
    error: ({ input }) =>
      `"${String(input)}" is not a time; use the form 2026-11-21T12:03:07Z, or a Unix time in milliseconds`,
  })
  .transform(given => (given === '' ? undefined : parseUnixMs(given)))
  .pipe(z.int().min(0).optional())
  .optional()

/** Returns the schema for an optional comma-separated list, whose items must all be in `words`. */
export function commaSeparatedList<const Word extends string>(words: readonly Word[]) {
  const word = z.enum(words, {
    error: ({ input }) => `"${String(input)}" is not one of ${words.join(', ')}`,
  })
  return z
    .preprocess((given: string) => emptyToUndefined(given)?.split(','), z.array(word).optional())
    .optional()
}

function emptyToUndefined(given: string | undefined): string | undefined {
  return given || undefined
}

function isWholeNumber(given: string): boolean {
  return /^\d{1,16}$/.test(given) && Number.isSafeInteger(Number(given))
}

function parseUnixMs(given: string): number {
  if (isWholeNumber(given)) return Number(given)
  return TIME.test(given) ? Math.max(0, Date.parse(given)) : Number.NaN
}
