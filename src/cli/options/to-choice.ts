import { UsageError } from '../../base/tools/index.ts'

/**
 * Checks a value that must be in a list.
 * @param what names the value in the error, such as `--template`
 * @throws UsageError
 */
export function toChoice<T extends string>(what: string, text: string, choices: readonly T[]): T {
  const found = choices.find(choice => choice === text)
  if (found === undefined)
    throw new UsageError(`${what}: "${text}" is not one of ${choices.join(', ')}`)
  return found
}
