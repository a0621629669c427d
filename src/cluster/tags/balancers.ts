/** Finds the balancers of the cluster, and sends them Serf queries. */
import type { Engine, SerfEvent } from '../../serf/index.ts'
import { BALANCER_ROLE, isBalancer } from './tags.ts'

/** Muster's own queries. They are hidden from event handlers and from `GET /v1/events`. */
const OWN_QUERIES = ['muster-drain', 'muster-drains', 'muster-why', 'muster-harm'] as const
type OwnQuery = (typeof OWN_QUERIES)[number]

export function isOwnQuery(event: { readonly kind: string; readonly name?: string }): boolean {
  return event.kind === 'query' && OWN_QUERIES.some(name => name === event.name)
}

/** Returns the names of all alive balancers. This node can be one of them. */
export function balancersIn(serf: Pick<Engine, 'members'>): string[] {
  return serf
    .members()
    .filter(member => member.status === 'alive' && isBalancer(member.tags))
    .map(member => member.name)
}

export function otherBalancers(serf: Pick<Engine, 'members' | 'local'>): string[] {
  const self = serf.local().name
  return balancersIn(serf).filter(name => name !== self)
}

/**
 * Sends a query to every balancer.
 * @param decode returns undefined if an answer is invalid. Then the result does not contain it
 * @returns the answers that arrived within `timeoutMs`. Resolves earlier if all have arrived
 */
export async function askBalancers<T>(
  serf: Engine,
  query: { readonly name: OwnQuery; readonly payload: Uint8Array; readonly timeoutMs: number },
  decode: (payload: Uint8Array) => T | undefined,
): Promise<Map<string, T>> {
  const filters = { tags: { role: `^${BALANCER_ROLE}$` } }
  const responders = new Set<string>()
  const answers = new Map<string, T>()
  const directTo = otherBalancers(serf)
  for await (const answer of await serf.query({ ...query, filters, directTo })) {
    if (answer.kind === 'ack') continue
    responders.add(answer.from)
    const value = decode(answer.payload)
    if (value !== undefined) answers.set(answer.from, value)
    if (balancersIn(serf).every(name => responders.has(name))) break
  }
  return answers
}

/**
 * Answers one of Muster's queries. Sends nothing after an error, because the sender asks again.
 * @param answer returns undefined if the query is invalid
 * @returns a function that stops answering
 */
export function answerQuery(
  serf: Engine,
  name: OwnQuery,
  answer: (payload: Uint8Array) => Promise<Uint8Array> | undefined,
): () => void {
  return serf.onEvent((event: SerfEvent) => {
    if (event.kind !== 'query' || event.name !== name) return
    answer(event.payload)
      ?.then(payload => event.respond(payload))
      .catch(() => undefined)
  })
}
