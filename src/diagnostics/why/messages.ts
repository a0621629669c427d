/** The Serf query `muster-why` and its answer as JSON. Serf limits answers to 1024 bytes. */
import { decodeJson, encodeJson, valuesThatFit, INVALID, type JsonField } from '../../codec/index.ts'
import { type AgentFacts, isWell, POOL, SERVER, SERVICE } from '../findings/facts.ts'

const SEARCH_TERM_BYTES_MAX = 256

export function encodeWhyRequest(searchTerm: string): Uint8Array {
  return encodeJson(['look', searchTerm])
}

export function decodeWhyRequest(payload: Uint8Array): string | undefined {
  const value = decodeJson(payload)
  if (!Array.isArray(value) || value[0] !== 'look') return undefined
  const searchTerm: unknown = value[1]
  if (typeof searchTerm !== 'string' || searchTerm === '') return undefined
  return Buffer.byteLength(searchTerm) <= SEARCH_TERM_BYTES_MAX ? searchTerm : undefined
}

/** Services that are well and servers in traffic come last, because the last rows are left out if not all rows fit. */
export function encodeWhyAnswer({ services, servers, pools }: AgentFacts): Uint8Array {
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
  return encodeJson(valuesThatFit(rows, 2)) // 2 bytes for `[]`
}

/** Skips invalid rows. */
export function decodeWhyAnswer(from: string, payload: Uint8Array): AgentFacts | undefined {
  const value = decodeJson(payload)
  if (!Array.isArray(value)) return undefined
  const rows = (value as unknown[]).filter(row => Array.isArray(row)) as unknown[][]
  const readRows = <T extends object>(kind: string, { read }: JsonField<T>): T[] => {
    const records = rows.filter(row => row[0] === kind).map(row => read(row.slice(1)))
    return records.filter(record => record !== INVALID)
  }
  return {
    services: readRows('s', SERVICE).map(service => ({ node: from, ...service })),
    pools: readRows('p', POOL).map(pool => ({ balancer: from, ...pool })),
    servers: readRows('b', SERVER).map(server => ({ balancer: from, ...server })),
  }
}
