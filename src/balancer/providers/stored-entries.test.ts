import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { parseStoredEntry } from './stored-entries.ts'

function read(value: string | object, { name = 'a', usesTls = false } = {}) {
  const text = typeof value === 'string' ? value : JSON.stringify(value)
  return parseStoredEntry(name, Buffer.from(text), usesTls)
}

const host = '10.0.0.1'
const CURATOR = {
  name: 'web',
  id: 'a',
  address: host,
  port: 8080,
  sslPort: null,
  payload: null,
  registrationTimeUTC: 1,
  serviceType: 'DYNAMIC',
  uriSpec: null,
}
const SERVERSET = { serviceEndpoint: { host, port: 8080 }, additionalEndpoints: {}, status: 'ALIVE' }

test.each<[string, string | object]>([
  ['host:port', '10.0.0.1:8080\n'],
  ['a JSON string', '"10.0.0.1:8080"'],
  ['a URL', 'http://10.0.0.1:8080/'],
  ['an entry whose port is a string', { ip: host, port: '8080' }],
  ["an entry in gRPC's naming format", { Op: 0, Addr: '10.0.0.1:8080', Metadata: null }],
  ['SkyDNS', { host, port: 8080, ttl: 30 }],
  ['Nerve', { host, port: 8080, name: 'i-1', labels: { az: 'a' } }],
  ['Curator', CURATOR],
  ['a serverset', SERVERSET],
])('%s is parsed as a ready server', (_, value) => {
  expect(read(value)).toEqual({ entry: { name: 'a', host, port: 8080, state: 'ready' }, ignored: [] })
})

test.each(['', '10.9.9.9', '{"weight":2}'])(
  'the entry\'s name is used as the address if its value is "%s"',
  value => {
    expect(read(value, { name: 'eu/[fd00::1]:80' })).toMatchObject({
      entry: { host: 'fd00::1', port: 80 },
    })
  },
)

test.each([
  { ...CURATOR, enabled: false },
  { ...CURATOR, payload: { metadata: { instance_status: 'OUT_OF_SERVICE' } } },
  { ...SERVERSET, status: 'STOPPING' },
  { Op: 1, Addr: '10.0.0.1:8080' },
])('a server is drained if its entry marks it as out of service: %j', value => {
  expect(read(value)).toMatchObject({ entry: { state: 'draining' } })
})

test("an entry's port and scheme must match the pool's server_tls setting", () => {
  const both = { ...CURATOR, sslPort: 8443 }
  expect(read(both)).toMatchObject({ entry: { port: 8080 } })
  expect(read(both, { usesTls: true })).toMatchObject({ entry: { port: 8443 } })
  expect(read('https://10.0.0.1', { usesTls: true })).toMatchObject({ entry: { port: 443 } })
  for (const value of [{ ...both, port: null }, 'https://10.0.0.1'])
    expect(read(value)).toEqual({ refused: expect.stringContaining('server_tls') })
})

test.each([
  'hunter2',
  '10.0.0.1',
  '{"hunter2',
  '{"host":"a","port":"hunter2"}',
  'http://admin:hunter2@10.0.0.1:80',
  'postgres://admin:hunter2@db:5432',
])('the value %s is refused without being quoted in the message', value => {
  expect(read(value)).toEqual({
    refused: expect.stringMatching(/^"a" (has|contains|does not contain|is larger) (?!.*hunter2)/),
  })
})

test('fields that have no effect are reported', async () => {
  expect(read({ url: 'http://10.0.0.1/shop', host: 'other', priority: 10 })).toMatchObject({
    ignored: ['field "priority"', 'the path of a URL', 'the second address of an entry'],
  })
  await fc.assert(
    fc.property(fc.stringMatching(/^x\w{0,9}$/), fc.jsonValue(), (key, value) => {
      expect(read({ host, [key]: value })).toMatchObject({ ignored: [`field "${key}"`] })
    }),
  )
})

test('any value results in either an entry or a short one-line error', async () => {
  const key = fc.constantFrom(...Object.keys({ ...CURATOR, ...SERVERSET }), 'Addr', '__proto__')
  const value = fc.oneof(
    fc.string({ unit: 'binary-ascii' }),
    fc.json(),
    fc.dictionary(key, fc.jsonValue()),
  )
  await fc.assert(
    fc.property(fc.string({ unit: 'binary-ascii' }), value, (name, value) => {
      const reading = read(value, { name })
      if ('refused' in reading) expect(reading.refused).toMatch(/^[^\r\n]{1,400}$/)
      else expect(reading.entry.host).not.toBe('')
    }),
  )
})

test("a newline in a URL's path is treated as part of the path, so it can't make parsing slow", () => {
  expect(read('http://10.0.0.1:8080/a\nb')).toMatchObject({ entry: { host, port: 8080 } })
})
