/**
 * Tests the `elasticsearch` sink against a real OpenSearch, without an agent. It covers templates and
 * each way in which a write can be refused.
 */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { OpenSearch } from '../harness/opensearch.ts'
import { Tier } from '../harness/tier.ts'
import { silentLog, systemClock, systemRandom } from '../../src/base/tools/index.ts'
import { elasticsearchSink } from '../../src/host/logs/drivers/sinks/elasticsearch.ts'
import { formatIndexName } from '../../src/host/logs/index-template.ts'
import type { LogRecord } from '../../src/host/logs/index.ts'
import { numberedRecords, REQUEST_RECORD } from '../support/log-record.ts'

const { signal } = new AbortController()
let tier: Tier
let server: OpenSearch

beforeAll(async () => {
  tier = await Tier.open()
  server = await OpenSearch.start(tier)
})
afterAll(() => tier[Symbol.asyncDispose]())

/** Writes the records through a new sink, as an agent would that has just started. */
async function write(index: string, records: readonly LogRecord[]) {
  const warnings: string[] = []
  const log = { ...silentLog, warn: (_: object, sentence: string) => void warnings.push(sentence) }
  const sink = elasticsearchSink(
    { url: server.url, index },
    { clock: systemClock, random: systemRandom, log },
  )
  return { rejected: await sink.write(records, signal), warnings }
}

const ALL_IS_WELL = { rejected: undefined, warnings: [] }

test('a batch that is sent twice is stored once, and each line goes into the index for its own day', async () => {
  const page = numberedRecords(2).map(record => ({ ...record, atMs: record.atMs + record.offset }))
  expect(await write('days-%Y.%m.%d', page)).toEqual(ALL_IS_WELL)
  expect(await write('days-%Y.%m.%d', page)).toEqual(ALL_IS_WELL)
  const hits = await server.search('days-*')
  expect(hits.map(hit => `${hit._index} ${hit._id} ${hit._source.message}`).sort()).toEqual([
    'days-2026.11.21 n1/web/g/0 line 0',
    'days-2026.11.22 n1/web/g/1 line 1',
  ])
})

test("with the template, a request can be found by its ID and its client's network, and unusual text is stored", async () => {
  const texts = ['', '\0\0\x1b[31m', '\ud800', '{"host":1}\n\tat a', 'x'.repeat(65_536)]
  const odd = numberedRecords(texts.length).map(record => ({
    ...record,
    text: texts[record.offset] ?? '',
  }))
  const request = { client: 'unix', method: 'GET', path: '/'.repeat(40_000), ms: 0, pool: 'web' }
  const page = [...odd, REQUEST_RECORD, { ...REQUEST_RECORD, id: 'odd', request }]
  expect(await write('muster-%Y.%m.%d', page)).toEqual(ALL_IS_WELL)
  expect(await server.count('muster-*')).toBe(page.length)
  expect(await server.count('muster-*', { term: { 'client.ip': '10.0.0.0/24' } })).toBe(1)
  expect(await server.count('muster-*', { term: { 'http.request.id': 'request-7' } })).toBe(1)
})

const OWN = { mappings: { _meta: { owner: 'operator' } } }

test.each([
  ['the same name', 'a', '_index_template/a', { template: OWN }],
  ['the same priority', 'b', '_index_template/own-b', { template: OWN }],
  ['a higher priority', 'c', '_index_template/own-c', { template: OWN, priority: 5 }],
  ['the legacy format', 'e', '_template/own-e', OWN],
])("an operator's own template with %s stays in effect", async (_, name, path, body) => {
  await server.api('PUT', path, { index_patterns: [`${name}-*`], ...body })
  expect(await write(`${name}-%Y`, numberedRecords(1))).toEqual(ALL_IS_WELL)
  expect(await server.api('GET', `${name}-2026/_mapping`)).toMatchObject({ [`${name}-2026`]: OWN })
})

test('lines can be written to a data stream', async () => {
  await server.api('PUT', '_index_template/streams', {
    index_patterns: ['logs-*-*'],
    data_stream: {},
    priority: 100,
  })
  expect(await write('logs-muster-default', numberedRecords(3))).toEqual(ALL_IS_WELL)
  expect(await write('logs-muster-default', numberedRecords(3))).toEqual(ALL_IS_WELL)
  const hits = await server.search('logs-muster-default')
  expect(hits.map(hit => hit._index)).toEqual(Array(3).fill('.ds-logs-muster-default-000001'))
})

test('if an index is read-only or closed, the write fails despite status 200, and the lines are stored once it accepts them', async () => {
  await server.api('PUT', 'blocked', { settings: { 'index.blocks.read_only_allow_delete': true } })
  await expect(write('blocked', numberedRecords(3))).rejects.toThrow(
    /index blocked returned 429: "cluster_block/,
  )
  await server.api('PUT', 'blocked/_settings', { 'index.blocks.read_only_allow_delete': null })
  await server.api('POST', 'blocked/_close')
  await expect(write('blocked', numberedRecords(3))).rejects.toThrow(
    /returned 400: "index_closed_exception/,
  )
  await server.api('POST', 'blocked/_open')
  expect(await write('blocked', numberedRecords(3))).toEqual(ALL_IS_WELL)
  expect(await server.count('blocked')).toBe(3)
})

test("the write fails, so that the lines are kept, while the index's pipeline is missing", async () => {
  await server.api('PUT', 'piped', { settings: { 'index.default_pipeline': 'none' } })
  await expect(write('piped', numberedRecords(1))).rejects.toThrow(/pipeline with id \[none\]/)
})

const timeAndText = { '@timestamp': { type: 'date' }, message: { type: 'text' } }

test.each([
  ['typed', { mappings: { properties: { host: { type: 'keyword' } } } }],
  ['strict', { mappings: { dynamic: 'strict', properties: timeAndText } }],
  [
    'full',
    { settings: { 'index.mapping.total_fields.limit': 2 }, mappings: { properties: timeAndText } },
  ],
])(
  'a line whose fields don\'t fit the "%s" index is stored with only its time and text',
  async (index, body) => {
    await server.api('PUT', index, body)
    const outcome = await write(index, numberedRecords(1))
    expect(outcome).toEqual({
      rejected: undefined,
      warnings: [expect.stringContaining('only their time and text')],
    })
    expect((await server.search(index)).map(hit => hit._source)).toEqual([
      { '@timestamp': '2026-11-21T23:59:59.999Z', message: 'line 0' },
    ])
  },
)

test("a line whose text can't be indexed is counted as rejected, and the lines around it are stored", async () => {
  await server.api('PUT', 'terms', { mappings: { properties: { message: { type: 'keyword' } } } })
  const page = numberedRecords(3).map(record =>
    record.offset === 1 ? { ...record, text: 'x'.repeat(40_000) } : record,
  )
  const { rejected } = await write('terms', page)
  expect(rejected).toEqual({ count: 1, reason: expect.stringContaining('immense term') })
  expect(await server.count('terms')).toBe(2)
})

test("lines for an old index that is read-only or closed go into today's index", async () => {
  const [record] = numberedRecords(1)
  const old = formatIndexName('late-%Y.%m.%d', record?.atMs ?? 0)
  await server.api('PUT', old, { settings: { 'index.blocks.write': true } })
  expect(await write('late-%Y.%m.%d', numberedRecords(2))).toEqual(ALL_IS_WELL)
  await server.api('POST', `${old}/_close`)
  expect(await write('late-%Y.%m.%d', numberedRecords(3))).toEqual(ALL_IS_WELL)
  expect(await server.count(formatIndexName('late-%Y.%m.%d', Date.now()))).toBe(3)
})
