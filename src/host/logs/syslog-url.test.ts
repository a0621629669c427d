import { expect, test } from 'vitest'
import { ship } from './schema.ts'
import { parseSyslogUrl } from './syslog-url.ts'

test('a URL without a port gets the default port of its protocol', () => {
  expect(['relp://logs', 'tcp://[::1]/', 'tls://10.0.0.9'].map(parseSyslogUrl)).toMatchObject([
    { host: 'logs', port: 2514, usesRelp: true },
    { host: '::1', port: 514, usesTls: false },
    { host: '10.0.0.9', port: 6514, usesTls: true },
  ])
})

test.each([
  ['udp://logs:514', 'UDP can lose lines'],
  ['logs:514', 'must start with relp://'],
  ['relp://logs:0', 'must start with relp://'],
  [{ url: 'tcp://logs', ca_file: '/ca.pem' }, 'sets ca_file, but its URL does not use TLS'],
])('log.ship.syslog: %j is refused with the reason', (syslog, reason) => {
  expect(ship.safeParse({ syslog }).error?.issues).toMatchObject([
    { message: expect.stringContaining(reason) },
  ])
})
