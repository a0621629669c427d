import * as z from 'zod'

/**
 * The type of the data that a schema describes. It is deeply read-only, because responses are never
 * modified.
 */
export type Infer<S extends z.ZodType> = DeepReadonly<z.output<S>>

type DeepReadonly<T> = unknown extends T
  ? T
  : T extends readonly (infer Item)[]
    ? readonly DeepReadonly<Item>[]
    : T extends object
      ? { readonly [K in keyof T]: DeepReadonly<T[K]> }
      : T

export const text = z.string()
export const texts = z.array(text)
export const number = z.number()
export const integer = z.int()
export const boolean = z.boolean()
export const isoTime = z.iso.datetime()

export const Why = z
  .object({
    code: text.describe(
      'A code such as `ejected-flapping`. Programs should compare this code rather than the message.',
    ),
    get also() {
      return Why.optional().describe('A second reason, or advice.')
    },
  })
  .catchall(z.any()) // with `z.unknown()`, TypeScript wouldn't accept an interface type as a `Why`
  .describe(
    'A machine-readable reason. It has a code, and a field for each value in the corresponding message, such as `pool`.',
  )
export type Why = Infer<typeof Why>

export const ErrorResponse = z
  .object({ error: text.describe('A human-readable error message.') })
  .describe('The body of every response whose status is not 200.')
export type ErrorResponse = Infer<typeof ErrorResponse>
