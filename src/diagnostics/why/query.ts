import { localFacts } from './local-facts.ts'
import { EVERYTHING, PROBE_MS, WHY_CALL } from './messages.ts'
import type { Sources } from './sources.ts'

/** Maximum number of queries answered at the same time, because each one probes servers. */
const CONCURRENT_ANSWERS_MAX = 4

/** Answers the queries of other agents. */
export function answerWhy(sources: Sources): () => void {
  let activeCount = 0
  return sources.peers.answer(WHY_CALL, searchTerm => {
    if (activeCount >= CONCURRENT_ANSWERS_MAX) return undefined
    activeCount++
    const facts = localFacts(sources, PROBE_MS, searchTerm === EVERYTHING ? undefined : searchTerm)
    return facts.finally(() => activeCount--)
  })
}
