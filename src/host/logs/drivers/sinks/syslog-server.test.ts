// @module-tag system
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { type AddressInfo, createServer, type Server } from 'node:net'
import { createServer as createTlsServer } from 'node:tls'
import { expect, onTestFinished, test } from 'vitest'
import { makeCertificate } from '../../../../../test/harness/certificates.ts'
import { Rsyslog } from '../../../../../test/harness/rsyslog.ts'
import { Tier } from '../../../../../test/harness/tier.ts'
import { eventually, until } from '../../../../../test/harness/wait.ts'
import { logRecord, numberedRecords } from '../../../../../test/support/log-record.ts'
import { type Clock, systemClock } from '../../../../base/tools/index.ts'
import { syslogServerSink } from './syslog-server.ts'

const { signal } = new AbortController()

function openSink(settings: Parameters<typeof syslogServerSink>[0], clock = systemClock) {
  const sink = syslogServerSink(settings, { clock })
  onTestFinished(() => sink.close?.())
  return sink
}

function untilLast(rsyslog: Rsyslog) {
  return eventually(
    () => rsyslog.messages(),
    all => all.some(({ text }) => text === 'last'),
    20,
  )
}

async function listen(server: Server): Promise<string> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

test.each(['relp', 'tcp'] as const)(
  'rsyslog receives fields, stack traces, NUL bytes and long lines intact over %s',
  async scheme => {
    await using rsyslog = await new Rsyslog().start()
    const request = {
      id: 'r1',
      client: '10.0.0.9',
      method: 'GET',
      path: '/"] \\\n',
      ms: 4,
      pool: 'web',
    }
    const long = ['é😀x'.repeat(9_000), '\0'.repeat(16_000), '\n\tat main'.repeat(3_000)]
    const records = [
      logRecord('GET /', { dataset: 'access', service: 'haproxy', request }),
      logRecord('<0>Error\n\tat main\0\x1b', { host: '../a b', instance: 'web-2', severity: 3 }),
      ...long.map((text, i) => logRecord(text, { service: `long-${i}` })),
      logRecord('last'),
    ]
    await openSink({ url: rsyslog.url(scheme) }).write(records, signal)

    const [access, trace, ...others] = await untilLast(rsyslog)
    expect(access).toEqual({
      priority: 'local0.info',
      time: '2026-12-26T10:00:00.123Z',
      host: 'n1',
      service: 'haproxy',
      instance: '-',
      dataset: 'access',
      fields: String.raw`[muster@32473 id="n1/web/g/0" request_id="r1" client="10.0.0.9" method="GET" path="/\"\] \\#012" ms="4" pool="web"]`,
      text: 'GET /',
    })
    expect(trace).toMatchObject({
      priority: 'local0.err',
      host: '_._a_b',
      instance: 'web-2',
      text: '<0>Error#012#011at main#000#033',
    })
    const joined = (name: string) =>
      others.flatMap(({ service, text }) => (service === name ? [text] : [])).join('')
    expect([0, 1, 2].map(i => joined(`long-${i}`))).toEqual([
      long[0],
      '#000'.repeat(16_000),
      '#012#011at main'.repeat(3_000),
    ])
    expect(others[0]?.fields).toContain('part="1/8"')
  },
)

test('over RELP, a batch fails while rsyslog is frozen or down, and is delivered once rsyslog is back', async () => {
  await using rsyslog = await new Rsyslog().start()
  const sink = openSink({ url: rsyslog.url('relp') })
  await sink.write([logRecord('first')], signal)
  const page = [...numberedRecords(3_000), logRecord('last', { id: 'n1/web/g/3000' })]

  await rsyslog.freeze()
  await expect(sink.write(page, AbortSignal.timeout(200))).rejects.toThrow(
    'did not accept the log lines in time',
  )
  await rsyslog.end('SIGKILL')
  await expect(sink.write(page, signal)).rejects.toThrow(`${rsyslog.ip}:2514 refused the connection`)
  await rsyslog.start()
  await sink.write(page, signal)

  const texts = (await untilLast(rsyslog)).map(({ text }) => text)
  expect(texts.filter(text => text !== 'first').sort()).toEqual(page.map(({ text }) => text).sort())
})

test('RELP works over TLS, and a server with an unknown certificate gets nothing', async () => {
  await using tier = Tier.ofAgents()
  const files = await makeCertificate(tier, [tier.ip(1)])
  const own = `tls.caCert="${files.ca_file}" tls.myCert="${files.cert_file}" tls.myPrivKey="${files.key_file}"`
  await using rsyslog = await new Rsyslog(
    tier.ip(1),
    `tls="on" tls.authMode="certvalid" ${own}`,
  ).start()
  const url = rsyslog.url('relp+tls')
  await expect(openSink({ url }).write([logRecord('secret')], signal)).rejects.toThrow('see ca_file')
  await openSink({ url, ...files }).write([logRecord('last')], signal)
  expect(await untilLast(rsyslog)).toHaveLength(1)
})

/**
 * A clock on which every timeout lasts a minute, so that the sink keeps waiting for the server's
 * refusal even on a busy machine.
 */
const longTimeouts: Clock = { ...systemClock, after: (_, run) => systemClock.after(60_000, run) }

test('over TLS, a batch fails if the server refuses the client after the handshake', async () => {
  await using tier = Tier.ofAgents()
  const files = await makeCertificate(tier, ['127.0.0.1'])
  const [ca, cert, key] = [files.ca_file, files.cert_file, files.key_file].map(path =>
    readFileSync(path),
  )
  let received = ''
  const server = createTlsServer({ ca, cert, key, requestCert: true }, socket =>
    socket.on('data', bytes => {
      received += String(bytes)
    }),
  )
  const url = `tls://${await listen(server)}`
  const refused = openSink({ url, ca_file: files.ca_file }, longTimeouts).write(
    [logRecord('refused')],
    signal,
  )
  await expect(refused).rejects.toThrow(/client certificate|closed the connection/)

  await openSink({ url, ...files }).write([logRecord('é')], signal)
  await until(() => received.endsWith('é'))
  expect(received).toBe(
    '82 <134>1 2026-12-26T10:00:00.123Z n1 web - service [muster@32473 id="n1/web/g/0"] é',
  )
})

test('over TCP, a batch fails if a proxy accepts the connection and then closes it', async () => {
  const address = await listen(createServer(socket => socket.once('data', () => socket.destroy())))
  const written = openSink({ url: `tcp://${address}` }, longTimeouts).write([logRecord('x')], signal)
  await expect(written).rejects.toThrow('closed the connection')
})
