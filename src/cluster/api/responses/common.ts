import * as z from 'zod'

/** The type of the data that a schema describes. Nobody changes a response, so all of it is read-only. */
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
    code: text.describe('For example `ejected-flapping`. Programs compare it, not the sentence.'),
    get also() {
      return Why.optional().describe('A second reason, or advice.')
    },
  })
  .catchall(z.any()) // with `unknown`, TypeScript would accept no interface as a reason
  .describe('A reason as data: its code, and a map of the values in its sentence, such as `pool`.')
export type Why = Infer<typeof Why>

export const ErrorResponse = z
  .object({ error: text.describe('A sentence for a person.') })
  .describe('Each response whose status is not 200.')
export type ErrorResponse = Infer<typeof ErrorResponse>
