/**
 * Tests the `elasticsearch` and `otlp` sinks against fake servers that misbehave. The tests against
 * real servers are in `test/slow`.
 */
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingHttpHeaders } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { gunzipSync } from 'node:zlib'
import { expect, onTestFinished, test } from 'vitest'
import { numberedRecords, REQUEST_RECORD } from '../../../../../test/support/log-record.ts'
import { silentLog, systemClock, systemRandom } from '../../../../base/tools/index.ts'
import { toEcs } from '../../ecs.ts'
import { buildIndexTemplate, matchesIndex } from '../../index-template.ts'
import { ship } from '../../schema.ts'
import { elasticsearchSink } from './elasticsearch.ts'
import { otlpSink } from './otlp.ts'

interface Asked {
  readonly path: string
  readonly headers: IncomingHttpHeaders
  readonly body: string
}
type Response = [status: number, body?: object | string, headers?: Record<string, string>]

const { signal } = new AbortController()
const deps = { clock: systemClock, random: systemRandom, log: silentLog }
const TAKEN: Response = [200, { partialSuccess: {} }]

async function serve(answer: (asked: Asked) => Response) {
  const requests: Asked[] = []
  const server = createServer((request, response) => {
    void buffer(request).then(bytes => {
      const { url = '', headers } = request
      const body = (headers['content-encoding'] === 'gzip' ? gunzipSync(bytes) : bytes).toString()
      const asked = { path: url.replace(/\?.*/, ''), headers, body }
      requests.push(asked)
      const [status, content = '', more] = answer(asked)
      response
        .writeHead(status, more)
        .end(typeof content === 'string' ? content : JSON.stringify(content))
    })
  }).listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, requests }
}

function sinkOf(settings: object, clock = systemClock) {
  const { elasticsearch, otlp } = ship.parse(settings)
  if (elasticsearch !== undefined) return elasticsearchSink(elasticsearch, { ...deps, clock })
  return otlpSink(otlp as NonNullable<typeof otlp>, { ...deps, clock })
}

function secretFile(text: string): string {
  const directory = mkdtempSync(join(tmpdir(), 'sink-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  writeFileSync(join(directory, 'secret'), text)
  return join(directory, 'secret')
}

const linesIn = ({ body }: Asked): string[] => body.match(/line \d+/g) ?? []
const stored = (asked: Asked): Response => [
  200,
  { items: linesIn(asked).map(() => ({ create: { status: 201 } })) },
]

test('the template in the docs is the one that the agent installs', () => {
  const path = new URL('../../../../../docs/reference/index-template.json', import.meta.url)
  expect(JSON.parse(readFileSync(path, 'utf8'))).toEqual(buildIndexTemplate('muster-%Y.%m.%d').body)
})

test('the template has a type for each field of a record', () => {
  const leaves = (value: unknown, path: string): string[] =>
    typeof value === 'object' && value !== null
      ? Object.entries(value).flatMap(([key, inner]) => leaves(inner, `${path}.properties.${key}`))
      : [`${path}.type`]
  const record = { ...REQUEST_RECORD, instance: 'web-2', event: { kind: 'k', json: '{}' } }
  const paths = [record, { ...record, lostBytes: 1 }].flatMap(whole => leaves(toEcs(whole), 'mappings'))
  for (const path of paths) expect(buildIndexTemplate('muster').body.template).toHaveProperty(path)
})

test.each([
  ['*', true],
  ['muster-*', true],
  ['m*-2*.27', true],
  ['muster-2026.12.27', true],
  ['muster', false],
  ['logs-*', false],
  ['m*x*', false],
  ['muster-2026.12.27*7', false],
])('whether the template pattern %s matches a daily index: %s', (pattern, matches) => {
  expect(matchesIndex(pattern, 'muster-2026.12.27')).toBe(matches)
})

test.each<[object, string]>([
  [{ otlp: 'collector:4318' }, 'must be an http:// or https:// URL'],
  [{ otlp: { url: 'http://a', user: 'me' } }, 'needs password_file'],
  [{ otlp: { url: 'http://a', ca_file: '/ca' } }, 'needs a url with https://'],
  [{ otlp: { url: 'http://a', headers: { 'Content-Length': '1' } } }, 'a header that Muster sets'],
  [{ elasticsearch: { url: 'http://a', api_key_file: '/k', token_file: '/t' } }, 'together with'],
  [{ elasticsearch: { url: 'http://a', index: 'Logs' } }, 'lowercase letters'],
])('the settings %j are refused', (settings, words) => {
  expect(ship.safeParse(settings).error?.message).toContain(words)
})

test('a user who may not read templates can still ship lines, with a path prefix and a rotated API key', async () => {
  const { url, requests } = await serve(asked => (asked.path === '/es/_bulk' ? stored(asked) : [403]))
  const api_key_file = secretFile('id:key\n')
  const sink = sinkOf({ elasticsearch: { url: `${url}/es/`, api_key_file } })
  await sink.write(numberedRecords(1), signal)
  writeFileSync(api_key_file, 'bmV3')
  await sink.write(numberedRecords(1), signal)
  expect(requests.map(({ path, headers }) => `${path} ${headers.authorization}`)).toEqual([
    '/es/_index_template/muster ApiKey aWQ6a2V5',
    '/es/_bulk ApiKey aWQ6a2V5',
    '/es/_bulk ApiKey bmV3',
  ])
})

test.each<Response>([
  [200, {}],
  [200, '<html>'],
  [200, { items: [{ create: { status: 201 } }] }],
  [200, { items: [{ create: { status: 201 } }, { create: { status: 403 } }] }],
  [400, { error: { reason: 'no' } }],
  [302],
])('writing two lines fails if Elasticsearch responds with %i %j', async (...response: Response) => {
  const { url } = await serve(({ path }) => (path === '/_bulk' ? response : [200, {}]))
  await expect(sinkOf({ elasticsearch: url }).write(numberedRecords(2), signal)).rejects.toThrow(
    /answered|return/,
  )
})

test('after a 413, lines are sent in smaller requests, and only a line that is too large by itself is rejected', async () => {
  const { url, requests } = await serve(asked => (asked.body.length > 3_000 ? [413] : stored(asked)))
  const records = numberedRecords(40)
  const page = records.map(record =>
    record.offset === 7 ? { ...record, text: 'x'.repeat(5_000) } : record,
  )
  const rejected = await sinkOf({ elasticsearch: url }).write(page, signal)
  expect(rejected).toEqual({ count: 1, reason: expect.stringContaining('413') })
  expect(requests.filter(({ body }) => body.length <= 3_000).flatMap(linesIn)).toEqual(
    records.toSpliced(7, 1).map(({ text }) => text),
  )
})

test.each(['/otlp', '/otlp/', '/otlp/v1/logs'])(
  'Loki at %s gets its tenant header, and a token in a custom header',
  async path => {
    const { url, requests } = await serve(() => [204])
    const login = { token_file: secretFile('s3\n'), token_header: 'Api-Key' }
    const sink = sinkOf({ otlp: { url: url + path, headers: { 'X-Scope-OrgID': 'shop' }, ...login } })
    await sink.write(numberedRecords(1), signal)
    expect(requests).toMatchObject([
      { path: '/otlp/v1/logs', headers: { 'x-scope-orgid': 'shop', 'api-key': 's3' } },
    ])
  },
)

test.each<Response>([
  [200, '<html>'],
  [200, { status: 'ok' }],
  [200],
  [400, 'Client sent an HTTP request to an HTTPS server.'],
  [401],
  [404],
  [413],
  [415],
  [429],
  [500],
  [503],
])(
  'the lines are kept for a retry if an OTLP receiver responds to every request with %i %j',
  async (...response: Response) => {
    const { url } = await serve(() => response)
    await expect(sinkOf({ otlp: url }).write(numberedRecords(3), signal)).rejects.toThrow(
      /answered|return/,
    )
  },
)

test.each<[Response, number]>([
  [[200, { partialSuccess: { rejectedLogRecords: '2', errorMessage: 'too old' } }], 2],
  [[400, { message: 'too old' }], 3],
  [[500, 'too old'], 3],
])(
  "lines that a receiver rejects with %j are counted, and the receiver's reason is reported",
  async (response, count) => {
    const { url } = await serve(asked => (linesIn(asked).length > 0 ? response : TAKEN))
    const rejected = await sinkOf({ otlp: url }).write(numberedRecords(3), signal)
    expect(rejected).toEqual({ count, reason: expect.stringContaining('"too old"') })
  },
)

/**
 * Starts an OTLP receiver that responds with the status that `chooseStatus` returns. Like the
 * OpenTelemetry Collector, it accepts a request without records even if its pipeline is broken.
 */
async function serveOtlp(chooseStatus: (lines: string[], requestNumber: number) => number) {
  const accepted: string[] = []
  const { url, requests } = await serve((asked): Response => {
    if (!asked.body.includes('logRecords')) return TAKEN
    const status = chooseStatus(linesIn(asked), requests.length)
    if (status !== 200) return [status, 'no']
    accepted.push(...linesIn(asked))
    return TAKEN
  })
  return { sink: sinkOf({ otlp: url }), accepted, requests }
}

test.each([400, 403, 422, 500])(
  'if an OTLP receiver responds with %i to certain lines, only those lines are rejected (C10)',
  async status => {
    const page = numberedRecords(50)
    const texts = page.map(({ text }) => text)
    const bad = texts.filter((_, index) => [0, 20, 21, 49].includes(index))
    const { sink, accepted } = await serveOtlp(lines =>
      lines.some(line => bad.includes(line)) ? status : 200,
    )

    expect(await sink.write(page, signal)).toMatchObject({ count: 4 })

    expect(accepted).toEqual(texts.filter(text => !bad.includes(text)))
  },
)

test.each([429, 502, 503, 504])(
  'after a %i, the same lines are sent again, even if the OTLP receiver would accept others',
  async status => {
    const { sink, requests } = await serveOtlp(lines => (lines.length > 0 ? status : 200))
    await expect(sink.write(numberedRecords(3), signal)).rejects.toThrow(`answered ${status}`)
    expect(requests).toHaveLength(1)
  },
)

test.each([400, 401, 500])(
  'no line is lost while an OTLP receiver responds with %i to all records (C10)',
  async status => {
    const { sink, requests } = await serveOtlp(() => status)
    await expect(sink.write(numberedRecords(2_000), signal)).rejects.toThrow(`answered ${status}`)
    expect(requests).toHaveLength(2)
  },
)

test.each<[string, (requestNumber: number) => boolean]>([
  ['the first request', number => number === 1],
  ['every other request', number => number % 2 === 1],
  ['the first request, and again from the third to the 20th', number => number !== 2 && number <= 20],
])('no line is lost if an OTLP receiver responds with 500 to %s', async (_, fails) => {
  const page = numberedRecords(8)
  const { sink, accepted } = await serveOtlp((_, number) => (fails(number) ? 500 : 200))

  let result: unknown = 'failed'
  while (result === 'failed') result = await sink.write(page, signal).catch(() => 'failed')

  expect(result).toBeUndefined()
  expect(accepted).toEqual(page.map(({ text }) => text))
})

test.each([
  { 'retry-after': '30' },
  { 'retry-after': 'Mon, 01 Jan 2001 00:00:30 GMT', date: 'Mon, 01 Jan 2001 00:00:00 GMT' },
])(
  'if a receiver responds with %j in the middle of a batch, the sink waits and then sends the rest',
  async headers => {
    let nowMs = 0
    const { url, requests } = await serve(
      (): Response => (requests.length === 2 ? [429, 'slow down', headers] : TAKEN),
    )
    const sink = sinkOf({ otlp: url }, { ...systemClock, nowMs: () => nowMs })
    const page = numberedRecords(3_000)
    await expect(sink.write(page, signal)).rejects.toThrow('slow down')
    nowMs = 29_000
    await expect(sink.write(page, signal)).rejects.toThrow('slow down')
    nowMs = 30_000
    await sink.write(page, signal)
    expect(requests.map(asked => linesIn(asked).length)).toEqual([2_000, 1_000, 1_000])
  },
)

test.each([
  [403, 'cluster_block_exception'],
  [400, 'index_closed_exception'],
])("lines for an old index that responds with %i %s go to today's index", async (status, type) => {
  const open = new Set<string>()
  const indexesIn = ({ body }: Asked) => body.match(/(?<="_index":")[^"]+/g) ?? []
  const { url, requests } = await serve(asked => {
    const items = indexesIn(asked).map(index => ({
      create: open.has(index) ? { status: 201 } : { status, error: { type } },
    }))
    return [200, asked.path === '/_bulk' ? { items } : {}]
  })
  const sink = sinkOf({ elasticsearch: url }, { ...systemClock, wallMs: () => Date.UTC(2040, 0, 2) })
  await expect(sink.write(numberedRecords(2), signal)).rejects.toThrow(type)
  open.add('muster-2040.01.02')
  expect(await sink.write(numberedRecords(2), signal)).toBeUndefined()
  expect(requests.slice(-1).flatMap(indexesIn)).toEqual(['muster-2040.01.02', 'muster-2040.01.02'])
})
