/**
 * Returns the candidate that is most similar to `word`; undefined if none is similar enough.
 */
export function findClosestMatch(word: string, candidates: readonly string[]): string | undefined {
  const scored = candidates.map(candidate => ({ candidate, edits: editDistance(word, candidate) }))
  const [best] = scored.sort((a, b) => a.edits - b.edits)
  if (best === undefined) return undefined
  const editsMax = Math.max(1, Math.floor(best.candidate.length / 3))
  return best.edits <= editsMax ? best.candidate : undefined
}

/**
 * Returns a spelling suggestion to append to an error message, such as `; did you mean "port"?`, or
 * `''` if no candidate is similar enough.
 */
export function formatSpellingHint(word: string, candidates: readonly string[]): string {
  const candidate = findClosestMatch(word, candidates)
  return candidate === undefined ? '' : `; did you mean "${candidate}"?`
}

/** Longer words get no suggestion, because the comparison would take too long. */
const WORD_CHARS_MAX = 64

/** Counts inserted, deleted, changed and swapped letters (Damerau–Levenshtein distance). */
function editDistance(word: string, other: string): number {
  if (word.length > WORD_CHARS_MAX) return Number.POSITIVE_INFINITY
  let rowBeforeLast: number[] = []
  let lastRow = Array.from({ length: other.length + 1 }, (_, j) => j)
  for (let i = 1; i <= word.length; i++) {
    const row = [i]
    for (let j = 1; j <= other.length; j++) {
      const changeCost = word[i - 1] === other[j - 1] ? 0 : 1
      const isSwapped = i > 1 && j > 1 && word[i - 1] === other[j - 2] && word[i - 2] === other[j - 1]
      const edits = Math.min(
        (lastRow[j] ?? 0) + 1,
        (row[j - 1] ?? 0) + 1,
        (lastRow[j - 1] ?? 0) + changeCost,
      )
      row.push(isSwapped ? Math.min(edits, (rowBeforeLast[j - 2] ?? 0) + 1) : edits)
    }
    rowBeforeLast = lastRow
    lastRow = row
  }
  return lastRow[other.length] ?? 0
}
