/** Compares two JSON schemas, to find out whether the new one can read everything that the old one wrote. */
import { isDeepStrictEqual } from 'node:util'

export interface JsonSchema {
  readonly [keyword: string]: unknown
  readonly type?: string
  readonly anyOf?: readonly JsonSchema[]
  readonly oneOf?: readonly JsonSchema[]
  readonly enum?: readonly unknown[]
  readonly properties?: Readonly<Record<string, JsonSchema>>
  readonly required?: readonly string[]
}

const LOWER_BOUNDS = ['minimum', 'exclusiveMinimum', 'minLength', 'minItems']
const UPPER_BOUNDS = ['maximum', 'exclusiveMaximum', 'maxLength', 'maxItems']
const SUBSCHEMAS = ['items', 'additionalProperties', 'propertyNames']
const COMPARED = [
  ...LOWER_BOUNDS,
  ...UPPER_BOUNDS,
  ...SUBSCHEMAS,
  'type',
  'enum',
  'const',
  'properties',
  'required',
  'default',
]

/**
 * Lists the ways in which `next` would reject, drop or reinterpret a value that `old` describes. If it
 * can't tell, as with two different patterns, it assumes the worst.
 */
export function findBreaks(old: JsonSchema, next: JsonSchema, path: string): string[] {
  const oldBranches = old.anyOf ?? old.oneOf
  const nextBranches = next.anyOf ?? next.oneOf
  const lostDefault = 'default' in old && !isDeepStrictEqual(old['default'], next['default'])
  if (lostDefault) return [`${path}: the default has changed`]
  if (oldBranches) return oldBranches.flatMap(branch => findBreaks(branch, next, path))
  if (nextBranches) {
    const results = nextBranches.map(branch =>
      findBreaks({ ...old, default: branch['default'] }, branch, path),
    )
    const sameType = results.filter((_, index) => nextBranches[index]?.type === old.type)
    return results.find(breaks => breaks.length === 0) ?? sameType[0] ?? results[0] ?? []
  }
  const isWider = next.type === undefined || (old.type === 'integer' && next.type === 'number')
  if (!isWider && !isDeepStrictEqual(old.type, next.type)) return [`${path}: the type has changed`]
  return [
    ...findNarrowedValues(old, next).map(problem => `${path}: ${problem}`),
    ...findPropertyBreaks(old, next, path),
    ...SUBSCHEMAS.flatMap(keyword => {
      const [before, after] = [old[keyword], next[keyword]]
      if (typeof after !== 'object' || before === false) return []
      return findBreaks(
        typeof before === 'object' ? (before as JsonSchema) : {},
        after as JsonSchema,
        `${path}.*`,
      )
    }),
  ]
}

function findNarrowedValues(old: JsonSchema, next: JsonSchema): string[] {
  const valuesOf = (schema: JsonSchema) =>
    schema.enum ?? ('const' in schema ? [schema['const']] : undefined)
  const allowed = valuesOf(next)
  const gone = allowed ? (valuesOf(old) ?? ['any other']).filter(value => !allowed.includes(value)) : []
  const raised = LOWER_BOUNDS.filter(
    key => Number(next[key] ?? -Infinity) > Number(old[key] ?? -Infinity),
  )
  const lowered = UPPER_BOUNDS.filter(
    key => Number(next[key] ?? Infinity) < Number(old[key] ?? Infinity),
  )
  const changed = Object.keys(next).filter(
    key => !COMPARED.includes(key) && !isDeepStrictEqual(old[key], next[key]),
  )
  return [
    ...gone.map(value => `${JSON.stringify(value)} is no longer allowed`),
    ...[...raised, ...lowered, ...changed].map(keyword => `${keyword} has changed`),
  ]
}

function findPropertyBreaks(old: JsonSchema, next: JsonSchema, path: string): string[] {
  const required = (next.required ?? []).filter(name => !old.required?.includes(name))
  return [
    ...required.map(name => `${path}.${name}: is now required`),
    ...Object.entries(old.properties ?? {}).flatMap(([name, before]) => {
      const after = next.properties?.[name]
      return after ? findBreaks(before, after, `${path}.${name}`) : `${path}.${name}: is gone`
    }),
  ]
}
