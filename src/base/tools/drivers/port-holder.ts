import { closeSync, openSync, readFileSync, readSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { createServer, isIPv4 } from 'node:net'
import { type Address, canonicalIp, ipFromBytes, isWildcard } from '../address.ts'
import type { Random } from '../random.ts'
import { listProcessTree, listOpenFiles, listProcessIds, tryProcAccess } from './process-identity.ts'

/**
 * Describes the process that listens on a TCP address of this machine, for use in error messages.
 * @returns a string such as `nginx (pid 812)`, or undefined if nothing listens on the address
 */
export function describePortHolder(address: Address): string | undefined {
  const socket = readListeningSockets('/proc/net').find(
    ({ ip, port }) => port === address.port && areBindIpsConflicting(ip, address.ip),
  )
  return (
    socket &&
    describeSocketOwner(
      socket,
      listProcessIds().find(pid => listOpenFiles(pid).includes(socket.name)),
    )
  )
}

/**
 * Describes the process that owns a listening socket.
 * @param pid the owning process, or undefined if it is unknown. Only root can see the sockets of other
 *   users' processes
 */
export function describeSocketOwner({ uid }: ListeningSocket, pid: number | undefined): string {
  return pid === undefined
    ? `a process owned by user ${uid}`
    : `${processName(pid) || 'a process'} (pid ${pid})`
}

/** Explains why listening on a TCP address failed, for example `nginx (pid 812) uses it`. */
export function describeListenFailure(failure: NodeJS.ErrnoException, address: Address): string {
  const { code = '', message } = failure
  if (code === 'EADDRINUSE') return `${describePortHolder(address) ?? 'another process'} uses it`
  if (code === 'EADDRNOTAVAIL') return 'this machine does not have that address'
  return code === 'EACCES' ? 'listening on a port below 1024 needs privileges' : message
}

/**
 * Maps each listening TCP port of this host, on any address, to the process that listens on it. The
 * value is undefined if the process belongs to another user.
 */
export function listPortHolders(
  directory = '/proc/net',
): ReadonlyMap<number, { name: string; pid: number } | undefined> {
  const owners = new Map(
    listProcessIds().flatMap(pid => listOpenFiles(pid).map(file => [file, pid] as const)),
  )
  const holderOf = (socket: string) => {
    const pid = owners.get(socket)
    return pid === undefined ? undefined : { name: processName(pid), pid }
  }
  return new Map(readListeningSockets(directory).map(({ port, name }) => [port, holderOf(name)]))
}

/**
 * Returns the TCP ports on which a process and its descendants listen.
 * @returns undefined if the process has exited or belongs to another user
 */
export function findListeningPorts(pid: number): number[] | undefined {
  const files = new Set(listProcessTree(pid).flatMap(listOpenFiles))
  if (files.size === 0) return undefined
  const sockets = readListeningSockets(`/proc/${pid}/net`).filter(({ name }) => files.has(name))
  return [...new Set(sockets.map(({ port }) => port))].sort((a, b) => a - b)
}

/**
 * Finds out which users could have accepted a TCP connection whose ends are both on this host.
 * @param serverAddress the server's end of the connection
 * @param clientPort the client's port
 * @returns one of the following:
 * - the uids of the users who listen on `serverAddress`
 * - `['unknown']` if the listener has closed in the meantime
 * - an empty list if the kernel forwarded the connection, for example to a container
 */
export async function findListenerUids(
  serverAddress: Address,
  clientPort: number,
): Promise<readonly (number | 'unknown')[]> {
  const ip = canonicalIp(serverAddress.ip.replace(/%.*/, '')) ?? ''
  const onPort = readListeningSockets('/proc/net').filter(({ port }) => port === serverAddress.port)
  // The kernel gives a connection to the listener with the most specific address, so search in that
  // order. Less specific listeners must be ignored, because any user can add one on the same port, such
  // as an IPv6-only listener on [::].
  for (const candidateIp of isIPv4(ip) ? [ip, '0.0.0.0', '::'] : [ip, '::']) {
    const listeners = onPort.filter(socket => socket.ip === candidateIp)
    if (listeners.length > 0) return listeners.map(({ uid }) => uid)
  }
  const [farHex, nearHex] = [serverAddress.port, clientPort].map(port =>
    port.toString(16).padStart(4, '0'),
  )
  const farEnd = new RegExp(`:${farHex} [0-9a-f]+:${nearHex} `, 'i')
  const tables = ['tcp', 'tcp6'].map(table => readFile(`/proc/net/${table}`, 'latin1').catch(() => ''))
  return (await Promise.all(tables)).some(table => farEnd.test(table)) ? ['unknown'] : []
}

/** The port range for `port: auto`. It is below the system's ephemeral ports, which begin at 32768. */
const AUTO_PORTS = { first: 20_000, count: 10_000 }

let lastAutoPort: number | undefined

/**
 * Returns a port from 20000 to 29999 that no process on this host is using. The first port is random,
 * and each later call returns the next free port, so that tags can list the ports as a range.
 *
 * A port is only reused after the whole range has been used, because a port can look free when it
 * isn't: a new service may not be listening on it yet, or load balancers may still be sending requests
 * to it.
 */
export function allocateFreePort(random: Random): number {
  const taken = { has: isPortInUse }
  lastAutoPort = findNextFreePort(
    lastAutoPort ?? AUTO_PORTS.first + random.below(AUTO_PORTS.count),
    taken,
  )
  return lastAutoPort
}

/**
 * Tests whether a port is in use by binding to it on all addresses. Reading /proc isn't enough, because
 * it omits sockets that are bound but not listening yet.
 */
function isPortInUse(port: number): boolean {
  const server = createServer().on('error', () => undefined)
  const { listening } = server.listen({ port, exclusive: true }) // without a host, Node binds synchronously
  server.close()
  return !listening
}

/** Returns the first port after `last` that isn't taken, wrapping around from 29999 to 20000. */
export function findNextFreePort(last: number, taken: Pick<ReadonlySet<number>, 'has'>): number {
  const { first, count } = AUTO_PORTS
  let port = last
  // If every port is taken, return one anyway. The service then fails to start, and the error names the
  // process that holds the port.
  for (let tries = 0; tries < count; tries++) {
    port = first + ((port + 1 - first) % count)
    if (!taken.has(port)) break
  }
  return port
}

export interface ListeningSocket {
  readonly ip: string
  readonly port: number
  readonly uid: number
  /** The name of the socket in `/proc/PID/fd`: `socket:[4711]`. */
  readonly name: string
}

/**
 * The state code of a listening socket in `/proc/net`. A UDP socket counts as listening if it hasn't
 * called `connect`.
 */
const LISTENING = { tcp: '0A', udp: '07' }
/**
 * The maximum number of UDP sockets to read. The kernel takes quadratic time to list them, and any user
 * can open a large number.
 */
const UDP_ROWS_MAX = 4_096

/**
 * Lists the listening TCP sockets.
 * @param directory `/proc/net`, or `/proc/PID/net` for the network namespace of a process
 */
export function readListeningSockets(directory: string): ListeningSocket[] {
  const rows: string[][] = []
  for (const table of ['tcp', 'tcp6'])
    for (const columns of readRows(`${directory}/${table}`)) {
      // The kernel lists listeners first. Reading all connections of a busy host would block the agent.
      if (columns[3] !== LISTENING.tcp) break
      rows.push(columns)
    }
  return rows.map(toSocket)
}

/**
 * Lists this host's listening UDP sockets. If there are too many to read, it returns `previous` without
 * the sockets of the user who has the most, so that this user can't hide the others' sockets.
 */
export function readUdpSockets(previous: readonly ListeningSocket[]): ListeningSocket[] {
  const rows = ['udp', 'udp6'].flatMap(table => [...readRows(`/proc/net/${table}`).take(UDP_ROWS_MAX)])
  if (rows.length < UDP_ROWS_MAX)
    return rows.filter(columns => columns[3] === LISTENING.udp).map(toSocket)
  const byUser = Map.groupBy(rows, columns => Number(columns[7]))
  const [[most] = []] = [...byUser].sort(([, a], [, b]) => b.length - a.length)
  return previous.filter(({ uid }) => uid !== most)
}

function toSocket(columns: readonly string[]): ListeningSocket {
  const [hexIp = '', port = ''] = columns[1]?.split(':') ?? []
  return {
    ip: ipFromBytes(Buffer.from(hexIp, 'hex').swap32()) ?? '', // each group of four bytes is reversed
    port: Number.parseInt(port, 16),
    uid: Number(columns[7]),
    name: `socket:[${columns[9]}]`,
  }
}

/** Reads the rows of a table such as `/proc/net/tcp` as they are needed. */
function* readRows(path: string): Generator<string[]> {
  const file = tryProcAccess(undefined, () => openSync(path, 'r'))
  if (file === undefined) return
  const buffer = Buffer.alloc(4_096)
  let rest = ''
  try {
    for (let size = readSync(file, buffer); size > 0; size = readSync(file, buffer)) {
      const lines = (rest + buffer.toString('latin1', 0, size)).split('\n')
      rest = lines.pop() ?? ''
      yield* lines.map(line => line.trim().split(/\s+/)).filter(([first]) => first !== 'sl') // the header
    }
  } finally {
    closeSync(file)
  }
}

/** Returns true if listeners on these two IP addresses can't share a port. */
export function areBindIpsConflicting(a: string, b: string): boolean {
  return isWildcard(a) || isWildcard(b) || a === canonicalIp(b)
}

/**
 * Returns the name of a process. Node renames its processes to `node-MainThread`, or to `MainThread` in
 * Node 24. Both are reported as `node`.
 */
export function processName(pid: number): string {
  const name = readText(`/proc/${pid}/comm`).trim()
  return name === 'node-MainThread' || name === 'MainThread' ? 'node' : name
}

function readText(path: string): string {
  return tryProcAccess('', () => readFileSync(path, 'utf8'))
}
