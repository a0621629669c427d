import { UsageError } from '../../base/tools/index.ts'

/**
 * Returns `text` if it is one of `choices`.
 * @param what the option or argument to mention in the error message, such as `--template`
 * @throws UsageError if `text` isn't one of the choices
 */
export function toChoice<T extends string>(what: string, text: string, choices: readonly T[]): T {
  const found = choices.find(choice => choice === text)
  if (found === undefined)
    throw new UsageError(`${what}: "${text}" is not one of ${choices.join(', ')}`)
  return found
}
