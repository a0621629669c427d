/** Values that are well-formed, but extreme. */
import * as z from 'zod'
import type { Random } from '../../../src/base/tools/index.ts'
import { chosen } from '../mutate-bytes.ts'

const CENTURY_MS = 100 * 365 * 86_400_000
const WORDS = ['web', 'lb', 'web-2', 'web-3', 'thief', 'haproxy', 'access', '127.0.0.1:3000']
const TEXTS = [
  '',
  ' ',
  '-x',
  '$(touch x)',
  '../..',
  'a\nb',
  '\u001b[2J',
  '__proto__',
  '{{x}}',
  '\u{1F4A5}',
]

/**
 * Returns a number at the boundary of a data type, or of one of the counter limits that rise with the
 * wall clock (docs/decisions/0051).
 */
export function extremeNumber(random: Random, min = 0, max = Number.MAX_SAFE_INTEGER): number {
  const ms = Date.now()
  const seconds = Math.floor(Date.now() / 1_000)
  const moving = [ms, seconds, ms + CENTURY_MS, seconds + CENTURY_MS / 1_000, 2 ** 30 + seconds - 1]
  const numbers = [min, 0, 1, 2, 200, 2 ** 31, 2 ** 32 - 1, max - 1, max, ...moving]
  return Math.max(min, Math.min(max, chosen(numbers, random)))
}

/** Returns a name that is used in the test cluster, a made-up name, or a malicious string. */
export function extremeText(random: Random, lengthMax = 5_000): string {
  const invented = [`x${random.below(1e6)}`, 'x'.repeat(lengthMax), chosen(TEXTS, random)]
  return chosen(random.below(2) === 0 ? WORDS : invented, random).slice(0, lengthMax)
}

type Schema = z.core.JSONSchema.JSONSchema

/**
 * Returns a function that generates extreme values for a schema. It ignores patterns and refinements,
 * so some values are invalid.
 * @param bytesMax lists stop growing when the JSON approaches this size
 */
export function extremesOf(schema: z.ZodType, bytesMax: number): (random: Random) => unknown {
  const root = z.toJSONSchema(schema, { unrepresentable: 'any' })
  return random => {
    let bytesLeft = bytesMax * chosen([0.01, 0.1, 0.8], random)
    const several = <T>(countMax: number, make: () => T): T[] => {
      const count = Math.min(countMax, chosen([0, 1, 3, 100, 100_000], random))
      const items: T[] = []
      while (items.length < count && bytesLeft > 0) items.push(make())
      return items
    }
    const counted = <T>(value: T): T => {
      bytesLeft -= JSON.stringify(value).length + 1
      return value
    }
    const objectOf = ({ properties = {}, required = [], additionalProperties: other }: Schema) => {
      const names = Object.keys(properties).filter(
        name => required.includes(name) || random.below(2) === 0,
      )
      const key = () => counted(extremeText(random, 50))
      const more = other ? several(Infinity, () => [key(), valueOf(other)]) : []
      return Object.fromEntries([
        ...names.map(name => [counted(name), valueOf(properties[name])]),
        ...more,
      ])
    }
    const valueOf = (given: unknown): unknown => {
      const part = (typeof given === 'object' ? given : {}) as Schema
      const choices = part.anyOf ?? part.oneOf
      if (part.$ref !== undefined) return valueOf(root.$defs?.[part.$ref.replace('#/$defs/', '')])
      if (choices !== undefined) return valueOf(chosen(choices, random))
      if (part.const !== undefined || part.enum)
        return counted(part.const ?? chosen(part.enum ?? [], random))
      if (part.prefixItems !== undefined) return part.prefixItems.map(valueOf)
      bytesLeft -= 2
      if (part.type === 'array') return several(part.maxItems ?? Infinity, () => valueOf(part.items))
      if (part.type === 'object') return objectOf(part)
      if (part.type === 'boolean') return counted(random.below(2) === 0)
      if (part.type === 'integer' || part.type === 'number')
        return counted(extremeNumber(random, part.minimum ?? -1, part.maximum))
      return counted(extremeText(random, Math.min(part.maxLength ?? 5_000, Math.max(10, bytesLeft))))
    }
    return valueOf(root)
  }
}
