import { expect, test } from 'vitest'
import * as z from 'zod'
import { silentLog } from '../../base/tools/index.ts'
import type { Serf, ReceivedResponse } from '../../gossip/serf/index.ts'
import { type QueryDefinition, isInternalQuery, createPeerQueries } from './queries.ts'

const CALL: QueryDefinition<{ pool: string }, number> = {
  name: 'count',
  request: z.object({ pool: z.string() }),
  response: z.int(),
  timeoutMs: 1_000,
}

type Query = Parameters<Serf['query']>[0]

/**
 * Returns the peers of a node whose queries receive `responses`, keyed by sender. A query throws
 * instead of timing out if it waits for more responses.
 */
function clusterWith(responses: Record<string, string>) {
  const sent: Query[] = []
  async function* respond(): AsyncGenerator<ReceivedResponse> {
    for (const [from, text] of Object.entries(responses))
      yield { kind: 'response', from, payload: Buffer.from(text) }
    throw new Error('the node has waited although all have answered')
  }
  const query = async (given: Query) => {
    sent.push(given)
    return respond()
  }
  const members = () => ['a', 'b'].map(name => ({ name, status: 'alive', tags: { role: 'balancer' } }))
  const serf = { query, members, local: () => ({ name: 'self' }) } as unknown as Serf
  return { sent, peers: createPeerQueries({ serf, log: silentLog }) }
}

test('a query to the load balancers finishes once all have responded, even if a response is invalid', async () => {
  const { peers } = clusterWith({ a: '"many"', b: '2' })
  expect([...(await peers.askBalancers(CALL, { pool: 'web' }))]).toEqual([['b', 2]])
})

test('only valid responses from the queried nodes count', async () => {
  const { peers } = clusterWith({ other: '1', a: '{', b: `2${' '.repeat(1_024)}`, c: '3' })
  expect([...(await peers.askNodes(CALL, ['a', 'b', 'c'], { pool: 'web' }))]).toEqual([['c', 3]])
})

test('asking 200 nodes takes one query that lists no names and is sent directly to each node', async () => {
  const nodes = Array.from({ length: 200 }, (_, index) => `web-${index}`)
  const { peers, sent } = clusterWith(Object.fromEntries(nodes.map(node => [node, '1'])))
  expect((await peers.askNodes(CALL, nodes, { pool: 'web' })).size).toBe(200)
  await peers.askNodes(CALL, ['web-0'], { pool: 'web' })
  expect(sent.map(({ filters, directTo }) => ({ filters, directTo }))).toEqual([
    { filters: {}, directTo: nodes },
    { filters: { nodes: ['web-0'] }, directTo: ['web-0'] },
  ])
})

test('a query only contains the fields in its schema', async () => {
  const { peers, sent } = clusterWith({ a: '1' })
  const request = { pool: 'web', command: 'a long text' }
  await peers.askNodes(CALL, ['a'], request)
  expect(Buffer.from(sent[0]?.payload ?? []).toString()).toBe('{"pool":"web"}')
})

test("Muster's own queries are recognized, so that they can be hidden from event handlers", () => {
  const named = (name: string) => isInternalQuery({ kind: 'query', name })
  expect(['_muster_why', 'muster-deploy', 'load'].map(named)).toEqual([true, false, false])
})
