import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { fakeWorld } from '../../test/support/fake-world.ts'
import { loadConfig } from './load.ts'
import { SERF_KEYS_WITHOUT_EFFECT, SETTINGS } from './settings.ts'

const KEY = Buffer.alloc(32, 7).toString('base64')

/**
 * A valid value for every key in the configuration files of Serf up to 0.10.2, except for `discover`,
 * which Muster refuses.
 */
const SAMPLES: Readonly<Record<string, unknown>> = {
  node_name: 'web-1',
  role: 'web',
  tags: { dc: 'east' },
  tags_file: '/tags.json',
  bind: '10.0.0.1:7946',
  advertise: '10.0.0.1',
  interface: 'eth0',
  encrypt_key: KEY,
  keyring_file: '/keyring.json',
  log_level: 'DEBUG',
  rpc_addr: '127.0.0.1:7000',
  rpc_auth: 'secret',
  protocol: 4,
  replay_on_join: true,
  start_join: ['10.0.0.2'],
  retry_join: ['10.0.0.3'],
  retry_interval: '10s',
  retry_max_attempts: 3,
  event_handlers: ['user:x=/bin/true'],
  profile: 'wan',
  snapshot_path: '/snapshot',
  rejoin_after_leave: true,
  leave_on_terminate: true,
  skip_leave_on_interrupt: true,
  mdns: { interface: 'eth0', disable_ipv4: false, disable_ipv6: true },
  reconnect_interval: '10s',
  reconnect_timeout: '10s',
  tombstone_timeout: '10s',
  disable_name_resolution: true,
  enable_syslog: true,
  syslog_facility: 'LOCAL3',
  query_response_size_limit: 2048,
  query_size_limit: 2048,
  user_event_size_limit: 1024,
  broadcast_timeout: '7s',
  statsite_addr: '127.0.0.1:8125',
  statsd_addr: '127.0.0.1:8125',
  enable_compression: true,
  disable_coordinates: true,
  validate_node_names: true,
}

function load(serf: Record<string, unknown>) {
  const world = fakeWorld({
    '/etc/serf/serf.json': JSON.stringify(serf),
    '/keyring.json': JSON.stringify([KEY]),
    '/tags.json': '{"kept": "yes"}',
  })
  const {
    origin: _,
    texts: _texts,
    ...config
  } = loadConfig({ files: [{ kind: 'file', path: '/etc/serf/serf.json' }] }, world)
  return config
}

const WITHOUT_EFFECT = Object.keys(SERF_KEYS_WITHOUT_EFFECT)

test("this test has a sample for every key of Serf's configuration files", () => {
  const known = [
    ...new Set(SETTINGS.flatMap(({ serfKey }) => (serfKey === '' ? [] : serfKey))),
    ...WITHOUT_EFFECT,
  ]
  expect([...Object.keys(SAMPLES), 'discover'].sort()).toEqual(known.sort())
})

test.each(Object.entries(SAMPLES))(
  'the key %s in a Serf file changes the configuration or is listed as a key without effect',
  (key, sample) => {
    const plain = load({})
    const given = load({ [key]: sample })
    if (WITHOUT_EFFECT.includes(key)) expect({ ...given, warnings: [] }).toEqual(plain)
    else if (key === 'syslog_facility')
      expect(load({ [key]: sample, enable_syslog: true })).toMatchObject({
        log: { syslog_facility: 'LOCAL3' },
      })
    else expect(given).not.toEqual(plain)
  },
)

test('docs/guides/coming-from-serf.md lists all keys of Serf that have no effect', () => {
  const page = readFileSync(
    fileURLToPath(new URL('../../docs/guides/coming-from-serf.md', import.meta.url)),
    'utf8',
  )
  expect(WITHOUT_EFFECT.filter(key => !page.includes(`\`${key}\``))).toEqual([])
})

test('keys in a Serf file can be in upper or lower case', () => {
  const written = load({ Node_Name: 'shop' })
  expect(written).toEqual(load({ node_name: 'shop' }))
})

test('an empty value in a Serf file has no effect', () => {
  expect(load({ enable_syslog: false, discover: '' })).toEqual(load({}))
})
