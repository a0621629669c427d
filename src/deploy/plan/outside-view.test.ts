import { expect, test } from 'vitest'
import { alertWith } from '../../../test/support/sample-facts.ts'
import { alertText } from '../../base/tools/index.ts'
import type { Alert } from '../../cluster/api/index.ts'
import type { Inspection } from '../protocol/operations.ts'
import { type OutsideFacts, buildOutsideView, type SiteProbe } from './outside-view.ts'
import { choosePublicIps } from './public-ips.ts'

function balancer(
  node: string,
  { number = 2, alerts = [] as Alert[], failed = [] as string[] } = {},
): [string, Inspection] {
  const active = { number, release: `v${number}`, user: 'anna', atMs: 0, outcome: 'complete' } as const
  const summary = { status: 'ok', headline: '' } as const
  const status = {
    name: 'shop',
    domains: [],
    pools: [],
    services: [],
    deploys: [],
    active,
    summary,
    alerts,
  }
  return [node, { node, isBalancer: true, hasHook: true, ips: [], failed, tunnelPort: 51_820, status }]
}

const at = (host: string | undefined, outcome: SiteProbe['outcome']): SiteProbe => ({
  url: 'https://shop.example.org',
  ip: host ?? '192.0.2.1',
  host,
  outcome,
  result: outcome,
  status: 200,
})
const openOn = (...open: string[]) =>
  ['a', 'b'].map(host => ({ host, ip: host, port: 443, isHttps: true, isOpen: open.includes(host) }))
const WELL: OutsideFacts = {
  application: 'shop',
  hosts: new Map([balancer('a'), balancer('b')]),
  silent: [],
  visits: [at('a', 'good')],
  ports: openOn('a', 'b'),
}
const WITHOUT_B = {
  hosts: new Map([balancer('a')]),
  silent: [{ host: 'b', problem: 'timed out' }],
  ports: openOn('a').slice(0, 1),
}
const EMPTY = alertWith('pool', { severity: 'critical' })

test.for<[string, string, Partial<OutsideFacts>, string]>([
  ['all load balancers report their status and the domain works', 'ok', {}, ''],
  [
    'the domain resolves to a load balancer that returns 503',
    'outage',
    { visits: [at('b', 'bad')] },
    'at b: bad',
  ],
  [
    'the domain resolves to a host whose ports are closed',
    'outage',
    { visits: [at('b', 'blocked')], ports: openOn('a') },
    'muster move-address a',
  ],
  [
    'the domain resolves to a dead host',
    'outage',
    { ...WITHOUT_B, visits: [at('b', 'blocked')] },
    'muster move-address a',
  ],
  [
    'a load balancer does not report its status',
    'degraded',
    WITHOUT_B,
    'b is not reporting its status: timed out',
  ],
  [
    "the standby's ports are closed",
    'degraded',
    { ports: openOn('a') },
    'cannot connect to b, port 443',
  ],
  [
    'one of two addresses fails',
    'degraded',
    { visits: [at('a', 'good'), at(undefined, 'blocked')] },
    '192.0.2.1',
  ],
  ['the firewalls only allow a CDN', 'ok', { visits: [at(undefined, 'good')], ports: openOn() }, ''],
  [
    'the firewalls block your machine',
    'unknown',
    { visits: [at('a', 'blocked')], ports: openOn() },
    'Try it in a browser',
  ],
  [
    'only port 80 is open to everyone',
    'unknown',
    {
      visits: [at('a', 'blocked')],
      ports: openOn('a', 'b').map(each => ({ ...each, isHttps: false })),
    },
    '',
  ],
  [
    'no load balancer reports its status',
    'unknown',
    { ...WITHOUT_B, hosts: new Map() },
    'is not reporting',
  ],
  [
    'only a load balancer that gets no traffic lacks servers',
    'degraded',
    { hosts: new Map([balancer('a'), balancer('b', { alerts: [EMPTY] })]) },
    '',
  ],
  [
    'each host reports that the other has failed',
    'degraded',
    { hosts: new Map([balancer('a', { failed: ['b'] }), balancer('b', { failed: ['a'] })]) },
    'their tunnel. Allow UDP traffic on port 51820',
  ],
])('if %s, the status is %s', ([, status, facts, words]) => {
  const { summary, alerts } = buildOutsideView({ ...WELL, ...facts })
  expect(summary.status).toBe(status)
  expect(alerts.map(alertText).join()).toContain(words)
})

test('during a network partition, there is no advice to restore the data of a host that is still serving it', () => {
  const alerts = [alertWith('notes', { code: 'data-host-silent' })]
  const hosts = new Map([balancer('a'), balancer('b', { failed: ['a'], alerts })])
  expect(buildOutsideView({ ...WELL, hosts }).alerts).toMatchObject([{ code: 'hosts-split' }])
})

test('the status shows the newest release, even if the first host missed it', () => {
  const hosts = new Map([balancer('a', { number: 1 }), balancer('b')])
  expect(buildOutsideView({ ...WELL, hosts }).status?.active?.release).toBe('v2')
})

test.for([
  ['a new address', { ips: ['203.0.113.2'] }, undefined, '203.0.113.2'],
  [
    'an address set in its muster.yaml',
    { ips: ['203.0.113.2'], writtenIn: 'blog' },
    'shop',
    '203.0.113.2',
  ],
  ['no public_ip, while another application sets one', { ips: ['203.0.113.2'] }, 'shop', '203.0.113.1'],
  ['public_ip removed from its muster.yaml', { ips: ['203.0.113.2'] }, 'blog', '203.0.113.2'],
  ['your machine on a VPN', { ips: ['10.0.0.2'] }, undefined, '203.0.113.1'],
] as const)(
  'after a deploy of blog with %s, the hook gets the last confirmed address',
  ([, found, writtenIn, ip]) => {
    expect(
      choosePublicIps({ ...found, ips: [...found.ips] }, { ips: ['203.0.113.1'], writtenIn }, 'blog')
        .ips,
    ).toEqual([ip])
  },
)
