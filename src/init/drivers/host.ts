import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { existsSync, readFileSync, realpathSync } from 'node:fs'
import { isIPv6 } from 'node:net'
import { hostname, networkInterfaces } from 'node:os'
import { isAbsolute, join } from 'node:path'
import { promisify } from 'node:util'
import { isPrivate, parseHostPort, listPortHolders } from '../../base/tools/index.ts'
import type { InitHostFacts, PortHolder } from '../facts.ts'
import type { InitOptions } from '../options.ts'
import { observeCluster } from './cluster.ts'

const HAPROXY_CONFIG = '/etc/haproxy/haproxy.cfg'

const run = promisify(execFile)

/**
 * Collects the facts about this host that `muster init` needs.
 * @param root the root of the file system. It is `/`, except in tests
 */
export async function observeHost(options: InitOptions, root = '/'): Promise<InitHostFacts> {
  const programDirectories = `${process.env['PATH']}:/usr/sbin`.split(':')
  return {
    name: hostname(),
    ips: await listLocalIps(options.join[0]),
    interfaces: interfacesByIp(),
    ports: observePorts(root),
    hasHaproxy: programDirectories.some(directory => existsSync(join(root, directory, 'haproxy'))),
    hasOwnHaproxyConfig: await isHaproxyConfigChanged(root),
    cluster: await observeCluster(options),
  }
}

/**
 * Matches the network interfaces of containers and virtual machines, and the tunnel that
 * `muster deploy` sets up. These can't be reached from outside.
 */
const INTERNAL_INTERFACE = /^(docker|br-|veth|virbr|lxc|cni|podman|muster$)/
/** An address that is reserved for documentation (RFC 5737). It is used to find the default route. */
const ANYWHERE = '192.0.2.1'

/**
 * Returns this host's IP addresses in order of preference. The first is the source address of the route
 * to `peer`. Without a `peer`, private addresses come first, because they can't be reached from the
 * internet.
 */
export async function listLocalIps(peer?: string): Promise<string[]> {
  const peerHost = peer === undefined ? undefined : parseHostPort(peer, 0)?.host
  const routed = [await findSourceIp(peerHost ?? ANYWHERE)].filter(ip => ip !== undefined)
  const ips = Object.entries(networkInterfaces())
    .filter(([name]) => !INTERNAL_INTERFACE.test(name))
    .flatMap(([, addresses = []]) => addresses)
    .filter(({ internal, family }) => !internal && family === 'IPv4')
    .map(({ address }) => address)
  const all = [...new Set([...routed, ...ips])]
  return peerHost === undefined ? all.sort((a, b) => Number(isPrivate(b)) - Number(isPrivate(a))) : all
}

function interfacesByIp(): Map<string, string> {
  const firsts = Object.entries(networkInterfaces()).flatMap(([name, addresses = []]) => {
    const first = addresses.find(({ family }) => family === 'IPv4')
    return first === undefined ? [] : [[first.address, name] as const]
  })
  return new Map(firsts)
}

/** Returns the source address that the kernel would use for packets to `host`. Sends nothing. */
function findSourceIp(host: string): Promise<string | undefined> {
  return new Promise(resolve => {
    const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4')
    const finish = (ip: string | undefined) => {
      socket.close()
      resolve(ip)
    }
    socket.once('error', () => finish(undefined))
    socket.once('connect', () => finish(socket.address().address))
    socket.connect(9, host)
  })
}

function observePorts(root: string): Map<number, PortHolder> {
  const ports = new Map<number, PortHolder>()
  for (const [port, holder] of listPortHolders(join(root, 'proc/net'))) {
    const process = holder === undefined ? 'a process' : `${holder.name} (pid ${holder.pid})`
    const unit = holder && /([^/\n]+\.service)$/m.exec(readText(`/proc/${holder.pid}/cgroup`))?.[1]
    ports.set(port, { process, unit })
  }
  return ports
}

/**
 * Returns true if haproxy.cfg was edited since it was installed, according to the checksum that dpkg
 * stored. Always false on systems without dpkg.
 */
async function isHaproxyConfigChanged(root: string): Promise<boolean> {
  const database = join(root, 'var/lib/dpkg')
  const query = ['--admindir', database, '-W', '-f', '${Conffiles}', 'haproxy']
  const { stdout } = await run('dpkg-query', query).catch(() => ({ stdout: '' }))
  const original = new RegExp(`${HAPROXY_CONFIG} (\\w+)`).exec(stdout)?.[1]
  const text = readText(join(root, HAPROXY_CONFIG))
  return original !== undefined && text !== '' && md5(text) !== original
}

function md5(text: string): string {
  return createHash('md5').update(text).digest('hex')
}

function readText(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}

/**
 * Returns the working directory as the shell shows it, without resolving symlinks. Symlinks are kept
 * because a later deploy may point a link such as `current` at a different directory.
 */
export function readLogicalWorkingDirectory(): string {
  const named = process.env['PWD'] ?? ''
  return isAbsolute(named) && existsSync(named) && realpathSync(named) === process.cwd()
    ? named
    : process.cwd()
}
