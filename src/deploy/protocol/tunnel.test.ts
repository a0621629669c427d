import { expect, test } from 'vitest'
import { choosePeerEndpoint, findFreeTunnelIp, Peer, buildTunnel } from './tunnel.ts'

const peer = (ip: string, more: Partial<Peer> = {}): Peer => ({
  label: ip,
  ip,
  isInside: ip.startsWith('10.213.'),
  publicKey: Buffer.alloc(32, ip).toString('base64'),
  publicIps: ['203.0.113.10'],
  port: 51_820,
  ...more,
})

test('a new tunnel avoids the networks that its hosts use, and a new host gets the next address', () => {
  expect(findFreeTunnelIp([], ['203.0.113.0/24'])).toBe('10.213.213.1')
  expect(findFreeTunnelIp([], ['10.213.213.128/25'])).toBe('10.213.214.1')
  expect(findFreeTunnelIp([], ['10.0.0.0/8', '172.16.0.0/12'])).toBe('192.168.213.1')
  expect(findFreeTunnelIp([peer('172.31.0.5'), peer('10.213.213.1')], ['10.0.0.0/8'])).toBe(
    '10.213.213.2',
  )
})

test('hosts in the same private network have only the hosts outside it as tunnel peers', () => {
  const all = [peer('172.31.0.5'), peer('172.31.0.6'), peer('10.213.213.1')]
  const peersOf = (self: Peer) => buildTunnel(self, all).peers.map(({ ip }) => ip)
  expect(all.map(peersOf)).toEqual([['10.213.213.1'], ['10.213.213.1'], ['172.31.0.5', '172.31.0.6']])
})

test("a reinstalled host's new key replaces its old key", () => {
  const fresh = peer('10.213.213.2', { publicKey: peer('new').publicKey })
  expect(buildTunnel(peer('10.213.213.1'), [fresh, peer('10.213.213.2')]).peers).toEqual([fresh])
})

test('two hosts connect over an IP version that both of them have', () => {
  const [both, six] = [['203.0.113.11', '2001:db8::1'], ['2001:db8::2']].map(publicIps =>
    peer('10.213.213.2', { publicIps }),
  ) as [Peer, Peer]
  const four = peer('10.213.213.1')
  expect([
    choosePeerEndpoint(both, four),
    choosePeerEndpoint(both, six),
    choosePeerEndpoint(six, four),
  ]).toEqual(['203.0.113.11', '2001:db8::1', undefined])
})

test("a host cannot inject a line into another host's WireGuard configuration", () => {
  const line = '\nPostUp = reboot'
  const good = peer('10.213.213.1')
  const lies = [
    { ip: good.ip + line },
    { publicKey: good.publicKey + line },
    { publicIps: [`::1${line}`] },
    { port: `1${line}` },
  ]
  expect([good, ...lies].map(lie => Peer.safeParse({ ...good, ...lie }).success)).toEqual([
    true,
    false,
    false,
    false,
    false,
  ])
})
