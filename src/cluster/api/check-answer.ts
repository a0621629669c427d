import * as z from 'zod'
import type { RawAnswer } from './endpoints.ts'
import { errorOfStatus, InvalidAnswerError } from './errors.ts'
import type { ApiRoute } from './route.ts'

const ERROR_CHARACTERS_MAX = 1_000

/** Loads the schemas of all answers. They are large, so an agent starts without them. */
export const loadAnswerSchemas = () => import('./answers/index.ts')

/**
 * Validates another agent's answer against the route's schema, and returns its data without unknown
 * fields.
 * @throws InvalidAnswerError, or the error that the other agent has sent, as one line
 */
export async function checkAnswer(route: ApiRoute, answer: RawAnswer, node: string): Promise<unknown> {
  if (answer.status !== 200) throw errorIn(answer, node)
  const schema: z.ZodType = (await loadAnswerSchemas())[route.answer]
  // `validate` stops at the first wrong item. `parse` would list them all, with 150 times the answer's memory.
  if (!z.validate(schema, answer.body)) throw new InvalidAnswerError(node, 'its content is wrong')
  return schema.parse(answer.body)
}

function errorIn({ status, body }: RawAnswer, node: string): Error {
  const text = (body as { readonly error?: unknown } | null)?.error
  if (typeof text !== 'string' || status < 400 || status > 599)
    return new InvalidAnswerError(node, `its status is ${status}`)
  return errorOfStatus(status, text.slice(0, ERROR_CHARACTERS_MAX).replaceAll(/\p{Cc}+/gu, ' '))
}
