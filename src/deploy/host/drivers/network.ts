/** The addresses and the WireGuard tunnel of this host, as `muster receive` sees and changes them. It runs as root. */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { existsSync, mkdirSync, readFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { networkInterfaces } from 'node:os'
import { text } from 'node:stream/consumers'
import {
  formatAddress,
  hasProgram,
  ipFromBytes,
  poll,
  run,
  scriptText,
  shell,
  stableIpv6s,
  succeeds,
  writeFileAtomic,
} from '../../../base/tools/index.ts'
import { GOSSIP_PORT, ownIps } from '../../../init/index.ts'
import type { Survey } from '../../protocol/survey.ts'
import { endpointOf, subnetOf, TUNNEL, Tunnel } from '../../protocol/tunnel.ts'

const FOLDER = '/etc/wireguard'
const PATHS = {
  key: `${FOLDER}/${TUNNEL}.key`,
  config: `${FOLDER}/${TUNNEL}.conf`,
  /** All that the next deploy must know. WireGuard's own file has no room for it. */
  state: '/etc/muster/tunnel.json',
}
const UNIT = `wg-quick@${TUNNEL}`
const FIRST_PORT = 51_820
/** A path can drop large packets without a word, whatever the interfaces say. Tailscale takes this size, too. */
const MTU = 1_280
/** WireGuard repeats a handshake each 5 s. */
const HANDSHAKE_MS = 16_000
const DIAL_MS = 3_000

/** Describes this host's network. Changes nothing. */
export async function observeNetwork(): Promise<Survey['network']> {
  const all = networkInterfaces()
  // A balancer keeps its shared addresses on `lo`.
  const isOwn = (ip: string) => !all['lo']?.some(({ address }) => address === ip)
  const tunnel = readTunnel()
  return {
    ips: [...(await ownIps()), ...stableIpv6s()].filter(isOwn),
    routes: routes(),
    tunnelKey: tunnel?.self ?? (await readTunnelKey()),
    tunnel,
  }
}

/** Answers each connection with `word`, until the signal aborts. Its port is that of gossip, if that is free. */
export async function listenForDial(word: string, signal: AbortSignal): Promise<{ port: number }> {
  const server = createServer(socket => socket.on('error', () => undefined).end(word)).unref()
  await once(server.listen({ port: GOSSIP_PORT, signal }), 'listening').catch(() =>
    once(server.listen({ port: 0, signal }), 'listening'),
  )
  return { port: (server.address() as AddressInfo).port }
}

/** Finds the first address at which a host answers with `word`. @returns it, and this host's address on that way */
export async function dial(ips: readonly string[], port: number, word: string) {
  const ask = async (ip: string) => {
    const socket = connect({ host: ip, port, signal: AbortSignal.timeout(DIAL_MS) })
    await once(socket, 'connect')
    const from = socket.localAddress ?? ''
    return (await text(socket)) === word ? [{ ip, from }] : []
  }
  return (await Promise.all(ips.map(ip => ask(ip).catch(() => [])))).flat()[0]
}

/** Makes this host's key, which never leaves it. */
export async function makeTunnelKey(): Promise<void> {
  mkdirSync(FOLDER, { recursive: true, mode: 0o700 })
  if (!existsSync(PATHS.key)) await writeFileAtomic(PATHS.key, await run(['wg', 'genkey']), 0o600)
}

function readTunnel(): Tunnel | undefined {
  return existsSync(PATHS.state)
    ? Tunnel.parse(JSON.parse(readFileSync(PATHS.state, 'utf8')))
    : undefined
}

/** Returns the public key and a free port, for a host that has no tunnel yet. */
async function readTunnelKey(): Promise<Survey['network']['tunnelKey']> {
  if (!existsSync(PATHS.key) || !hasProgram('wg')) return undefined
  const publicKey = await run(['wg', 'pubkey'], { input: readFileSync(PATHS.key, 'utf8') })
  let port = FIRST_PORT
  while (!(await isFree(port))) port++
  return { publicKey: publicKey.trim(), port }
}

/** Starts the tunnel, now and at each boot, or changes its peers. The other peers notice nothing. @throws ProgramError */
export async function configureTunnel(tunnel: Tunnel): Promise<void> {
  const before = readTunnel()
  await writeFileAtomic(PATHS.config, configOf(tunnel), 0o600)
  const failure = shell`WireGuard failed to start. To see why, run this on the host: journalctl -u ${UNIT}`
  // A reload changes no address.
  const isUp = before?.self.ip === tunnel.self.ip && (await succeeds(['wg', 'show', TUNNEL]))
  const overrides = `/etc/systemd/system/${UNIT}.service.d`
  mkdirSync(overrides, { recursive: true })
  await writeFileAtomic(`${overrides}/restart.conf`, scriptText('wireguard-restart.conf'), 0o644)
  await run(['systemctl', 'daemon-reload'])
  await run(['systemctl', isUp ? 'reload-or-restart' : 'restart', UNIT], { failure })
  await run(['systemctl', 'enable', UNIT])
  // A reload neither adds nor removes a route.
  for (const { ip } of before?.peers ?? [])
    if (!tunnel.peers.some(peer => peer.ip === ip))
      await succeeds(['ip', 'route', 'del', ip, 'dev', TUNNEL])
  for (const { ip } of tunnel.peers.filter(peer => !(peer.isInside && tunnel.self.isInside)))
    await run(['ip', 'route', 'replace', ip, 'dev', TUNNEL])
  mkdirSync('/etc/muster', { recursive: true })
  await writeFileAtomic(PATHS.state, JSON.stringify(tunnel, undefined, 2))
}

/** Waits for a handshake with these peers. @returns the public keys of those without one */
export async function awaitHandshakes(keys: readonly string[], signal: AbortSignal): Promise<string[]> {
  let silent = [...keys]
  const haveAll = async () => {
    const lines = (await run(['wg', 'show', TUNNEL, 'latest-handshakes'])).split('\n')
    silent = keys.filter(key => !lines.some(line => line.startsWith(key) && !line.endsWith('\t0')))
    return silent.length === 0
  }
  await poll(haveAll, { pauseMs: 200, timeoutMs: HANDSHAKE_MS, signal })
  return silent
}

function configOf({ self, peers }: Tunnel): string {
  const own = [
    '# muster deploy writes this file.',
    '[Interface]',
    `PrivateKey = ${readFileSync(PATHS.key, 'utf8').trim()}`,
    `ListenPort = ${self.port}`,
    `Address = ${self.ip}/${self.isInside ? 24 : 32}`,
    `MTU = ${MTU}`,
    // While the tunnel is down, its packets must not take the default route.
    ...[self, ...peers]
      .filter(({ isInside }) => isInside)
      .slice(0, 1)
      .map(({ ip }) => shell`PostUp = ip route replace unreachable ${subnetOf(ip)} metric 4096`),
  ]
  const others = peers.map(peer => {
    const ip = endpointOf(peer, self)
    return [
      '[Peer]',
      `PublicKey = ${peer.publicKey}`,
      `AllowedIPs = ${peer.ip}/32`,
      ...(ip === undefined ? [] : [`Endpoint = ${formatAddress({ ip, port: peer.port })}`]),
      'PersistentKeepalive = 25', // keeps the way open through NAT
    ]
  })
  return [own, ...others].map(lines => `${lines.join('\n')}\n`).join('\n')
}

/** Returns the IPv4 networks that this host has a route to, such as `10.0.0.0/8`. The default route is none. */
function routes(): string[] {
  const rows = readFileSync('/proc/net/route', 'utf8').trim().split('\n').slice(1)
  return rows.flatMap(row => {
    const [name, destination = '', , , , , , mask = ''] = row.split('\t')
    const bits = Number.parseInt(mask, 16).toString(2).replaceAll('0', '').length
    const isOwn = name === TUNNEL || name === '*'
    return isOwn || bits < 8 ? [] : `${ipFromBytes(Buffer.from(destination, 'hex').reverse())}/${bits}`
  })
}

async function isFree(port: number): Promise<boolean> {
  const socket = createSocket('udp4')
  return await once(socket.bind(port), 'listening')
    .then(
      () => true,
      () => false,
    )
    .finally(() => socket.close())
}
