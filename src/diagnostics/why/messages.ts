/** The question of `muster why` to other agents, and its answer. */
import { INVALID, type JsonField, type RowOf, validated, valuesThatFit } from '../../codec/index.ts'
import { type AgentFacts, isWell, POOL, SERVER, SERVICE } from '../findings/facts.ts'
import type { Call, PeerQueries } from '../../cluster/index.ts'

const SEARCH_TERM_BYTES_MAX = 256
/** Time limit for the probes that an agent makes before it answers. */
export const PROBE_MS = 600

/** This search term asks an agent for everything that it knows. */
export const EVERYTHING = '*'

/** The facts of one agent, without its name. Nobody can answer in the name of another agent. */
interface WhyAnswer {
  readonly services: readonly RowOf<typeof SERVICE>[]
  readonly pools: readonly RowOf<typeof POOL>[]
  readonly servers: readonly RowOf<typeof SERVER>[]
}

/** Asks for the facts about a search term. */
export const WHY_CALL: Call<string, WhyAnswer> = {
  name: 'why',
  request: validated(isSearchTerm),
  answer: { write: writeAnswer, read: readAnswer },
  timeoutMs: 2_000, // short, because a person waits
  retryMs: PROBE_MS + 200,
}

/** Asks the agents of the first eight `nodes`. `silent` has those that sent nothing. Never throws. */
export async function askAgents(peers: PeerQueries, nodes: readonly string[], searchTerm: string) {
  const { answers, silent } = await peers.askNodes(WHY_CALL, nodes, searchTerm)
  const facts = [...answers].map(([node, answer]) => [node, factsFrom(node, answer)] as const)
  return { answers: new Map(facts), silent }
}

/** Adds the name of the agent that has answered. */
export function factsFrom(node: string, { services, pools, servers }: WhyAnswer): AgentFacts {
  return {
    services: services.map(service => ({ node, ...service })),
    pools: pools.map(pool => ({ balancer: node, ...pool })),
    servers: servers.map(server => ({ balancer: node, ...server })),
  }
}

function isSearchTerm(json: unknown): json is string {
  return typeof json === 'string' && json !== '' && Buffer.byteLength(json) <= SEARCH_TERM_BYTES_MAX
}

/** Services that are well and servers in traffic come last, because the last rows are left out if not all rows fit. */
function writeAnswer({ services, servers, pools }: WhyAnswer): unknown[] {
  const worstFirst = servers.toSorted(
    (a, b) => Number(a.state === 'ready') - Number(b.state === 'ready'),
  )
  const toRows = <T>(kind: string, { write }: JsonField<T>, records: readonly T[]) =>
    records.map(record => [kind, ...(write(record) as unknown[])])
  const rows = [
    ...toRows(
      's',
      SERVICE,
      services.toSorted((a, b) => Number(isWell(a)) - Number(isWell(b))),
    ),
    ...toRows('p', POOL, pools),
    ...toRows('b', SERVER, worstFirst), // `b`: reported by a balancer
  ]
  return valuesThatFit(rows, 2) // 2 bytes for `[]`
}

/** Skips invalid rows. */
function readAnswer(value: unknown): WhyAnswer | typeof INVALID {
  if (!Array.isArray(value)) return INVALID
  const rows = (value as unknown[]).filter(row => Array.isArray(row)) as unknown[][]
  const readRows = <T extends object>(kind: string, { read }: JsonField<T>): T[] => {
    const records = rows.filter(row => row[0] === kind).map(row => read(row.slice(1)))
    return records.filter(record => record !== INVALID)
  }
  return {
    services: readRows('s', SERVICE),
    pools: readRows('p', POOL),
    servers: readRows('b', SERVER),
  }
}
