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

/**
 * Encodes a query's filters as Serf does: one filter that lists all the node names, followed by one
 * filter for each tag.
 */
export function encodeFilters({ nodes = [], tags = {} }: QueryFilters): Uint8Array[] {
  const nodeFilters = nodes.length === 0 ? [] : [encodeMsgpack(nodes, 'old', FilterType.node)]
  const tagFilters = Object.entries(tags).map(([tag, expression]) =>
    encodeMsgpack(tagFilter.encode({ tag, expression }), 'old', FilterType.tag),
  )
  return [...nodeFilters, ...tagFilters]
}

/**
 * The maximum number of filters in a query, which bounds the CPU time that a hostile query can use. No
 * real agent sends this many.
 */
const FILTERS_MAX = 128

/**
 * Returns true if all filters match the member with this name and these tags. A malformed filter never
 * matches. That includes an empty filter, which crashes HashiCorp's Serf.
 */
export function filtersMatch(filters: readonly Uint8Array[], name: string, tags: Tags): boolean {
  const budget = { size: PROGRAM_SIZE_MAX }
  return (
    filters.length <= FILTERS_MAX &&
    filters.every(filter => matchesEncodedFilter(filter, name, tags, budget))
  )
}

/**
 * Returns true if a single filter matches the member.
 * @param budget limits the CPU time that one query can use. Each tag filter subtracts the size of its
 *   compiled expression from `budget.size`, which all of the query's filters share.
 */
function matchesEncodedFilter(
  filter: Uint8Array,
  name: string,
  tags: Tags,
  budget: { size: number },
): boolean {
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
