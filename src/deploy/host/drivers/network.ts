/**
 * Inspects this host's addresses and configures its WireGuard tunnel, on behalf of `muster receive`.
 * This code runs as root.
 */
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
  readScript,
  shell,
  listStableIpv6Addresses,
  commandSucceeds,
  writeFileAtomic,
} from '../../../base/tools/index.ts'
import { GOSSIP_PORT, listLocalIps } from '../../../init/index.ts'
import type { Survey } from '../../protocol/survey.ts'
import { choosePeerEndpoint, toSubnet, TUNNEL_INTERFACE, Tunnel } from '../../protocol/tunnel.ts'
import { removeRecursively } from './disk.ts'

const WIREGUARD_DIRECTORY = '/etc/wireguard'
const PATHS = {
  key: `${WIREGUARD_DIRECTORY}/${TUNNEL_INTERFACE}.key`,
  config: `${WIREGUARD_DIRECTORY}/${TUNNEL_INTERFACE}.conf`,
  /**
   * Everything that the next deploy needs to know about the tunnel. It is a separate file because
   * WireGuard's configuration has no fields for this data.
   */
  state: '/etc/muster/tunnel.json',
}
const UNIT = `wg-quick@${TUNNEL_INTERFACE}`
const FIRST_PORT = 51_820
/**
 * A conservative MTU, because a network path can silently drop large packets regardless of what the
 * interfaces report. Tailscale uses the same value.
 */
const MTU = 1_280
/**
 * How long to wait for handshakes. WireGuard retries a handshake every 5 seconds, so this allows for
 * three retries.
 */
const HANDSHAKE_TIMEOUT_MS = 16_000
const DIAL_TIMEOUT_MS = 3_000

/** Describes this host's network. Changes nothing. */
export async function observeNetwork(): Promise<Survey['network']> {
  const all = networkInterfaces()
  // Exclude the addresses on `lo`, because that is where a load balancer keeps its virtual IPs.
  const isOwn = (ip: string) => !all['lo']?.some(({ address }) => address === ip)
  const tunnel = readTunnel()
  return {
    ips: [...(await listLocalIps()), ...listStableIpv6Addresses()].filter(isOwn),
    routes: listRoutedNetworks(),
    tunnelKey: tunnel?.self ?? (await readTunnelKey()),
    tunnel,
  }
}

/**
 * Listens for TCP connections and responds to each with `token`, until the signal aborts. It uses the
 * gossip port if that is free, and a random port otherwise.
 */
export async function listenForNetworkProbe(
  token: string,
  signal: AbortSignal,
): Promise<{ port: number }> {
  const server = createServer(socket => socket.on('error', () => undefined).end(token)).unref()
  await once(server.listen({ port: GOSSIP_PORT, signal }), 'listening').catch(() =>
    once(server.listen({ port: 0, signal }), 'listening'),
  )
  return { port: (server.address() as AddressInfo).port }
}

/**
 * Connects to each of `ips`, to find one at which the other host responds with `token` (see
 * `listenForNetworkProbe`).
 * @returns The first such address as `ip`, and this host's address on that connection as `from`.
 *   Undefined if no address responds.
 */
export async function findReachableIp(ips: readonly string[], port: number, token: string) {
  const ask = async (ip: string) => {
    const socket = connect({ host: ip, port, signal: AbortSignal.timeout(DIAL_TIMEOUT_MS) })
    await once(socket, 'connect')
    const from = socket.localAddress ?? ''
    return (await text(socket)) === token ? [{ ip, from }] : []
  }
  return (await Promise.all(ips.map(ip => ask(ip).catch(() => [])))).flat()[0]
}

/**
 * Generates this host's private WireGuard key, unless it already exists. The key never leaves the host.
 */
export async function makeTunnelKey(): Promise<void> {
  mkdirSync(WIREGUARD_DIRECTORY, { recursive: true, mode: 0o700 })
  if (!existsSync(PATHS.key)) await writeFileAtomic(PATHS.key, await run(['wg', 'genkey']), 0o600)
}

function readTunnel(): Tunnel | undefined {
  return existsSync(PATHS.state)
    ? Tunnel.parse(JSON.parse(readFileSync(PATHS.state, 'utf8')))
    : undefined
}

/**
 * Returns this host's public key and a free UDP port, for setting up its first tunnel. Returns
 * undefined if there is no key or WireGuard isn't installed.
 */
async function readTunnelKey(): Promise<Survey['network']['tunnelKey']> {
  if (!existsSync(PATHS.key) || !hasProgram('wg')) return undefined
  const publicKey = await run(['wg', 'pubkey'], { input: readFileSync(PATHS.key, 'utf8') })
  let port = FIRST_PORT
  while (!(await isUdpPortFree(port))) port++
  return { publicKey: publicKey.trim(), port }
}

/**
 * Starts the tunnel and enables it at boot, or updates the peers of a running tunnel without disturbing
 * the unchanged ones.
 * @throws ProgramError
 */
export async function configureTunnel(tunnel: Tunnel): Promise<void> {
  const before = readTunnel()
  await writeFileAtomic(PATHS.config, formatWireGuardConfig(tunnel), 0o600)
  const failure = shell`WireGuard failed to start. To see why, run this on the host: journalctl -u ${UNIT}`
  // Restart the tunnel if its address changed, because a reload doesn't apply a new address.
  const isUp =
    before?.self.ip === tunnel.self.ip && (await commandSucceeds(['wg', 'show', TUNNEL_INTERFACE]))
  const overrides = `/etc/systemd/system/${UNIT}.service.d`
  mkdirSync(overrides, { recursive: true })
  await writeFileAtomic(`${overrides}/restart.conf`, readScript('wireguard-restart.conf'), 0o644)
  await run(['systemctl', 'daemon-reload'])
  await run(['systemctl', isUp ? 'reload-or-restart' : 'restart', UNIT], { failure })
  await run(['systemctl', 'enable', UNIT])
  // Update the routes by hand, because a reload neither adds nor removes them.
  for (const { ip } of before?.peers ?? [])
    if (!tunnel.peers.some(peer => peer.ip === ip))
      await commandSucceeds(['ip', 'route', 'del', ip, 'dev', TUNNEL_INTERFACE])
  for (const { ip } of tunnel.peers.filter(peer => !(peer.isInside && tunnel.self.isInside)))
    await run(['ip', 'route', 'replace', ip, 'dev', TUNNEL_INTERFACE])
  mkdirSync('/etc/muster', { recursive: true })
  await writeFileAtomic(PATHS.state, JSON.stringify(tunnel, undefined, 2))
}

/** Stops the tunnel, if there is one, and deletes its key. */
export async function removeTunnel(): Promise<void> {
  if (existsSync(PATHS.config)) await run(['systemctl', 'disable', '--now', UNIT])
  await removeRecursively(...Object.values(PATHS))
}

/**
 * Waits up to `HANDSHAKE_TIMEOUT_MS` for a WireGuard handshake with each of the given peers.
 * @returns The public keys of the peers that didn't complete a handshake.
 */
export async function awaitHandshakes(keys: readonly string[], signal: AbortSignal): Promise<string[]> {
  let silent = [...keys]
  const haveAll = async () => {
    const lines = (await run(['wg', 'show', TUNNEL_INTERFACE, 'latest-handshakes'])).split('\n')
    silent = keys.filter(key => !lines.some(line => line.startsWith(key) && !line.endsWith('\t0')))
    return silent.length === 0
  }
  await poll(haveAll, { pauseMs: 200, timeoutMs: HANDSHAKE_TIMEOUT_MS, signal })
  return silent
}

function formatWireGuardConfig({ self, peers }: Tunnel): string {
  const interfaceLines = [
    '# muster deploy writes this file.',
    '[Interface]',
    `PrivateKey = ${readFileSync(PATHS.key, 'utf8').trim()}`,
    `ListenPort = ${self.port}`,
    `Address = ${self.ip}/${self.isInside ? 24 : 32}`,
    `MTU = ${MTU}`,
    // Add an `unreachable` route, so that packets for the tunnel's subnet don't take the default route
    // while the tunnel is down.
    ...[self, ...peers]
      .filter(({ isInside }) => isInside)
      .slice(0, 1)
      .map(({ ip }) => shell`PostUp = ip route replace unreachable ${toSubnet(ip)} metric 4096`),
  ]
  const peerSections = peers.map(peer => {
    const ip = choosePeerEndpoint(peer, self)
    return [
      '[Peer]',
      `PublicKey = ${peer.publicKey}`,
      `AllowedIPs = ${peer.ip}/32`,
      ...(ip === undefined ? [] : [`Endpoint = ${formatAddress({ ip, port: peer.port })}`]),
      'PersistentKeepalive = 25', // keeps NAT mappings open
    ]
  })
  return [interfaceLines, ...peerSections].map(lines => `${lines.join('\n')}\n`).join('\n')
}

/**
 * Returns the IPv4 networks that this host has a route to, such as `10.0.0.0/8`. The tunnel's own routes
 * are excluded, as are the default route and other networks larger than a /8.
 */
function listRoutedNetworks(): string[] {
  const rows = readFileSync('/proc/net/route', 'utf8').trim().split('\n').slice(1)
  return rows.flatMap(row => {
    const [name, destination = '', , , , , , mask = ''] = row.split('\t')
    const bits = Number.parseInt(mask, 16).toString(2).replaceAll('0', '').length
    const isOwn = name === TUNNEL_INTERFACE || name === '*'
    return isOwn || bits < 8 ? [] : `${ipFromBytes(Buffer.from(destination, 'hex').reverse())}/${bits}`
  })
}

async function isUdpPortFree(port: number): Promise<boolean> {
  const socket = createSocket('udp4')
  return await once(socket.bind(port), 'listening')
    .then(
      () => true,
      () => false,
    )
    .finally(() => socket.close())
}
