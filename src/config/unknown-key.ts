import { findClosestMatch } from '../base/tools/index.ts'

const SUGGESTIONS_MAX = 3
/**
 * The allowed keys are only listed if there are at most this many, because a longer list would bury the
 * error.
 */
const LISTED_KEYS_MAX = 12
const WORD_CHARS_MIN = 3

/**
 * Returns advice for the error message about an unknown key.
 * @param known The keys that are allowed.
 * @returns `hint` is a suggestion such as `; did you mean "port"?`, or an empty string. `detail` is a
 *   line to add to the error's details.
 */
export function adviseOnKey(key: string, known: readonly string[]): { hint: string; detail: string } {
  const distinct = [...new Set(known)]
  const names = findSimilarKeys(key, distinct).map(name => `"${name}"`)
  return {
    hint: names.length === 0 ? '' : `; did you mean ${names.join(' or ')}?`,
    detail:
      distinct.length <= LISTED_KEYS_MAX
        ? `  allowed: ${distinct.join(', ')}`
        : "  All keys are listed in Muster's manual, in docs/reference/configuration.md",
  }
}

/**
 * Returns the known key that `key` is probably a misspelling of. If there is none, returns the known
 * keys that have the most words in common with `key`.
 */
function findSimilarKeys(key: string, known: readonly string[]): string[] {
  const misspelled = findClosestMatch(key, known)
  if (misspelled !== undefined) return [misspelled]
  const words = splitIntoWords(key)
  const isShared = (other: string) =>
    words.some(word => word.startsWith(other) || other.startsWith(word))
  const scores = known.map(name => splitIntoWords(name).filter(isShared).length)
  const best = Math.max(1, ...scores)
  return known.filter((_, index) => scores[index] === best).slice(0, SUGGESTIONS_MAX)
}

function splitIntoWords(key: string): string[] {
  return key
    .toLowerCase()
    .split(/[_.-]/)
    .filter(word => word.length >= WORD_CHARS_MIN)
}
