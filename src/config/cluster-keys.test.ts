import { readdirSync, readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { schemaDocument } from '../../schema/document.ts'
import { fakeWorld } from '../../test/support/fake-world.ts'
import { type AgentConfig, type ConfigInput, loadConfig } from './load.ts'

const KEY = Buffer.alloc(32, 7).toString('base64')

/** A non-default value for each setting of `cluster`. */
const SAMPLES: Readonly<Record<string, unknown>> = {
  bind: '10.0.0.1:7000',
  advertise: '10.0.0.2:7000',
  interface: 'eth0',
  join: ['10.0.0.3'],
  retry_join: ['10.0.0.4'],
  retry_interval: '7s',
  retry_max: 3,
  replay: true,
  profile: 'wan',
  encrypt: KEY,
  balancer_key: Buffer.alloc(32, 99).toString('base64'),
  allow_commands_from: '10.0.0.1',
  keyring: '/keyring.json',
  snapshot: '/elsewhere',
  rejoin_after_leave: true,
  tags_file: '/tags.json',
  compress: false,
  protocol: 4,
  rpc: '127.0.0.1:7000',
  rpc_auth: 'secret',
  broadcast_timeout: '7s',
  reconnect_interval: '7s',
  reconnect_timeout: '7s',
  tombstone_timeout: '7s',
  user_event_size_limit: 700,
  query_size_limit: 700,
  query_response_size_limit: 700,
  disable_name_resolution: true,
  skip_leave_on_interrupt: true,
}

function load(cluster: Record<string, unknown>): Omit<AgentConfig, 'origin'> {
  const world = fakeWorld({
    '/muster.yaml': JSON.stringify({ cluster }),
    '/keyring.json': JSON.stringify([KEY]),
    '/tags.json': '{"kept": "yes"}',
  })
  const { origin: _, ...config } = loadConfig(
    { files: [{ kind: 'file', path: '/muster.yaml' }] },
    world,
  )
  return config
}

const schema = JSON.parse(schemaDocument()) as {
  properties: { cluster: { properties: Record<string, unknown> } }
}

test('this test has a sample for every setting of `cluster`', () => {
  expect([...Object.keys(SAMPLES), 'discover'].sort()).toEqual(
    Object.keys(schema.properties.cluster.properties).sort(),
  )
})

test.each(Object.entries(SAMPLES))(
  'the setting cluster.%s changes the configuration or causes a warning',
  (key, sample) => {
    expect(load({ [key]: sample })).not.toEqual(load({}))
  },
)

test('the agent uses every setting of `cluster`', () => {
  const src = fileURLToPath(new URL('../', import.meta.url))
  const texts = readdirSync(src, { recursive: true, encoding: 'utf8' })
    .filter(name => name.endsWith('.ts') && !name.endsWith('.test.ts') && !name.startsWith('config/'))
    .map(name => readFileSync(`${src}${name}`, 'utf8'))
  const told = Object.keys(
    load(Object.fromEntries(Object.entries(SAMPLES).filter(([key]) => key !== 'encrypt'))).cluster,
  )
  const isRead = (key: string) => {
    const reading = new RegExp(
      `\\bcluster\\??\\.${key}\\b|\\{[^{}]*\\b${key}\\b[^{}]*\\} = [\\w.]*\\bcluster\\b`,
    )
    return texts.some(text => reading.test(text))
  }
  // The values of `retry_join` are merged into `join`.
  expect(told.filter(key => !isRead(key))).toEqual(['retry_join', 'retry_max'])
})

test('the agent reads the tags file at startup, and refuses a file that is not a map of strings', () => {
  expect(load({ tags_file: '/tags.json' }).node.tags).toEqual({ kept: 'yes' })
  expect(load({ tags_file: '/not-there-yet.json' }).node.tags).toEqual({})
  const list = 'cluster.tags_file: /keyring.json: is not a JSON map of strings to strings'
  expect(() => load({ tags_file: '/keyring.json' })).toThrow(list)
})

test.each<[string, ConfigInput]>([
  ['muster.yaml', { files: [{ kind: 'file', path: '/muster.yaml' }] }],
  ['serf.json', { files: [{ kind: 'file', path: '/serf.json' }] }],
  ['-discover', { flags: { discover: ['shop'] } }],
  ['MUSTER_CLUSTER_DISCOVER', { env: { MUSTER_CLUSTER_DISCOVER: 'shop' } }],
])('the agent refuses discover from %s, and suggests join instead', (where, input) => {
  const world = fakeWorld({
    '/muster.yaml': 'cluster: { discover: shop }',
    '/serf.json': '{"discover": "shop"}',
  })
  expect(() => loadConfig(input, world)).toThrow(new RegExp(`${where}.*not support.*mDNS.*join`))
})

test("the agent refuses protocol versions that don't support queries", () => {
  expect(() => load({ protocol: 3 })).toThrow('cluster.protocol: must be 4 or 5')
})

test('an advertised address without a port gets the port of `bind`', () => {
  const advertised = (advertise: string, bind = '127.0.0.1:21700') =>
    load({ advertise, bind }).cluster.advertise
  expect(advertised('10.0.0.2')).toEqual({ ip: '10.0.0.2', port: 21_700 })
  expect(advertised('10.0.0.2:7000')).toEqual({ ip: '10.0.0.2', port: 7000 })
  expect(advertised('10.0.0.2', '10.0.0.1')).toEqual({ ip: '10.0.0.2', port: 7946 })
})
