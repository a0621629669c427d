/** Asks other agents for facts by the Serf query `muster-why`, and answers the same query. */
import { deferred, messageOf } from '../../base/index.ts'
import { answerQuery } from '../../cluster/index.ts'
import type { AgentFacts } from '../findings/facts.ts'
import { localFacts } from './local-facts.ts'
import { decodeWhyAnswer, decodeWhyRequest, encodeWhyAnswer, encodeWhyRequest } from './messages.ts'
import type { Sources } from './sources.ts'

/** Time limit for a query and its retry together. It is short, because a person waits. */
const ANSWER_MS = 2_000
/** Time limit for the probes that an agent makes before it answers. */
const PROBE_MS = 600
/** Agents that do not answer within this time are asked again. Packets can get lost. */
const RETRY_MS = PROBE_MS + 200
/** Maximum number of queries answered at the same time, because each one probes servers. */
const CONCURRENT_ANSWERS_MAX = 4
/** A query contains the names of the agents that it asks. More names would not fit. */
export const AGENTS_MAX = 8
/** This search term asks an agent for everything that it knows. */
export const EVERYTHING = '*'

/**
 * Asks the agents of the first eight `nodes`. If some do not answer, asks them once more.
 * @returns `silent`: agents that sent nothing. Agents of plain Serf at least send an
 * acknowledgement
 */
export async function askAgents(
  { serf, clock, log }: Pick<Sources, 'serf' | 'clock' | 'log'>,
  nodes: readonly string[],
  searchTerm: string,
) {
  const asked = nodes.slice(0, AGENTS_MAX)
  const answers = new Map<string, AgentFacts>()
  const responsive = new Set<string>()
  const unanswered = () => asked.filter(node => !answers.has(node))
  if (asked.length === 0) return { answers, silent: [] }
  const allAnswered = deferred()
  const ask = async (timeoutMs: number) => {
    const query = {
      name: 'muster-why',
      payload: encodeWhyRequest(searchTerm),
      timeoutMs,
      wantAck: true,
      filters: { nodes: unanswered() },
      directTo: unanswered(), // gossip is too slow for the headline
    }
    try {
      for await (const answer of await serf.query(query)) {
        if (!asked.includes(answer.from)) continue
        responsive.add(answer.from)
        const facts =
          answer.kind === 'response' ? decodeWhyAnswer(answer.from, answer.payload) : undefined
        if (facts !== undefined) answers.set(answer.from, facts)
        if (unanswered().length === 0) return allAnswered.resolve()
      }
    } catch (failure) {
      // For example, gossip has stopped. Agents that have not responded count as silent.
      log.debug({ reason: messageOf(failure) }, 'cannot ask other agents')
    }
  }
  const retry = clock.after(RETRY_MS, () => void ask(ANSWER_MS - RETRY_MS))
  await Promise.race([allAnswered.promise, ask(ANSWER_MS)])
  retry.cancel()
  return { answers, silent: unanswered().filter(node => !responsive.has(node)) }
}

/** Answers the queries of other agents. */
export function answerWhy(sources: Sources): () => void {
  let activeCount = 0
  return answerQuery(sources.serf, 'muster-why', payload => {
    const searchTerm = decodeWhyRequest(payload)
    if (searchTerm === undefined || activeCount >= CONCURRENT_ANSWERS_MAX) return undefined
    activeCount++
    return localFacts(sources, PROBE_MS, searchTerm === EVERYTHING ? undefined : searchTerm)
      .then(encodeWhyAnswer)
      .finally(() => activeCount--)
  })
}
