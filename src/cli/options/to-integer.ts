import { UsageError } from '../../base/tools/index.ts'

/**
 * Parses the value of an option. Returns undefined if the option is not given.
 * @throws UsageError if the text is not a number from `min` to `max`
 */
export function toInteger(flag: string, text: string, min: number, max: number): number
export function toInteger(
  flag: string,
  text: string | undefined,
  min: number,
  max: number,
): number | undefined
export function toInteger(flag: string, text: string | undefined, min: number, max: number) {
  if (text === undefined) return undefined
  const number = Number(text)
  if (/^\d+$/.test(text) && number >= min && number <= max) return number
  throw new UsageError(`--${flag}: "${text}" is not a whole number from ${min} to ${max}`)
}
