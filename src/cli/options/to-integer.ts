import { UsageError } from '../../base/tools/index.ts'

/**
 * Parses an option's value as an integer. Returns undefined if the option wasn't given.
 * @throws UsageError if `text` isn't a whole number from `min` to `max`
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
