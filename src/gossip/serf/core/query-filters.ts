import {
  asArray,
  asText,
  CodecError,
  decodeMsgpack,
  encodeMsgpack,
  wire,
} from '../../../base/codec/index.ts'
import type { QueryFilters } from '../serf-types.ts'
import { ExpressionRefusedError, LinearRegex, PROGRAM_SIZE_MAX } from './linear-regex.ts'
import { type Tags, tagValue } from '../tags.ts'

const FilterType = { node: 0, tag: 1 } as const
const tagFilter = wire.record({ tag: ['Tag', wire.text], expression: ['Expr', wire.text] })

/** Encodes one filter with all node names, then one for each tag, as Serf does. */
export function encodeFilters({ nodes = [], tags = {} }: QueryFilters): Uint8Array[] {
  const nodeFilters = nodes.length === 0 ? [] : [encodeMsgpack(nodes, 'old', FilterType.node)]
  const tagFilters = Object.entries(tags).map(([tag, expression]) =>
    encodeMsgpack(tagFilter.encode({ tag, expression }), 'old', FilterType.tag),
  )
  return [...nodeFilters, ...tagFilters]
}

/**
 * The maximum number of filters in a query. It limits the CPU time for a hostile query. No real agent
 * sends so many filters.
 */
const FILTERS_MAX = 128

/**
 * Tells whether all filters match a member. A malformed filter matches no member. This
 * includes a filter of zero bytes, which crashes Serf.
 */
export function filtersMatch(filters: readonly Uint8Array[], name: string, tags: Tags): boolean {
  const budget = { size: PROGRAM_SIZE_MAX }
  return filters.length <= FILTERS_MAX && filters.every(filter => matches(filter, name, tags, budget))
}

/**
 * True if one filter matches the member.
 * @param budget the remaining total size for compiled expressions. It limits the CPU time
 */
function matches(filter: Uint8Array, name: string, tags: Tags, budget: { size: number }): boolean {
  try {
    const { value } = decodeMsgpack(filter, 1) // the first byte is the type
    if (filter[0] === FilterType.node) return asArray(value).map(asText).includes(name)
    if (filter[0] !== FilterType.tag) return false
    const { tag, expression } = tagFilter.decode(value)
    const regex = new LinearRegex(expression)
    budget.size -= regex.size
    return budget.size >= 0 && regex.test(tagValue(tags, tag))
  } catch (failure) {
    if (failure instanceof CodecError || failure instanceof ExpressionRefusedError) return false
    throw failure
  }
}
