import { closeSync, openSync, readFileSync, readSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { isIPv4 } from 'node:net'
import { type Address, canonicalIp, ipFromBytes } from '../address.ts'
import type { Random } from '../random.ts'
import { groupMembers, openFiles, processIds, readProc } from './process-identity.ts'

/**
 * Names the process that listens on a TCP address of this machine, for error messages.
 * @returns for example `nginx (pid 812)`; undefined if the process has ended or belongs
 * to another user
 */
export function portHolder(address: Address): string | undefined {
  const conflicting = listeningSockets('/proc/net').filter(
    ({ hexIp, port }) => port === address.port && isConflicting(hexIp, address.ip),
  )
  const sockets = new Set(conflicting.map(({ name }) => name))
  if (sockets.size === 0) return undefined
  const pid = processIds().find(candidate => openFiles(candidate).some(file => sockets.has(file)))
  return pid === undefined ? undefined : `${nameOf(pid) || 'a process'} (pid ${pid})`
}

/** Says why a program cannot listen on a TCP address, for example `nginx (pid 812) uses it`. */
export function listenProblem(failure: NodeJS.ErrnoException, address: Address): string {
  const { code = '', message } = failure
  if (code === 'EADDRINUSE') return `${portHolder(address) ?? 'another process'} uses it`
  if (code === 'EADDRNOTAVAIL') return 'this machine does not have that address'
  return code === 'EACCES' ? 'a port below 1024 needs privileges' : message
}

/**
 * Maps each listening TCP port of this host, on any address, to the process that listens on it. The
 * value is undefined if the process belongs to another user.
 */
export function portHolders(
  directory = '/proc/net',
): ReadonlyMap<number, { name: string; pid: number } | undefined> {
  const owners = new Map(processIds().flatMap(pid => openFiles(pid).map(file => [file, pid] as const)))
  const holderOf = (socket: string) => {
    const pid = owners.get(socket)
    return pid === undefined ? undefined : { name: nameOf(pid), pid }
  }
  return new Map(listeningSockets(directory).map(({ port, name }) => [port, holderOf(name)]))
}

/**
 * Returns the TCP ports on which a process and its process group listen.
 * @returns undefined if the process has ended or belongs to another user
 */
export function listeningPorts(pid: number): number[] | undefined {
  const pids = [pid, ...groupMembers(pid).map(member => member.pid)]
  const files = new Set(pids.flatMap(openFiles))
  if (files.size === 0) return undefined
  const sockets = listeningSockets(`/proc/${pid}/net`).filter(({ name }) => files.has(name))
  return [...new Set(sockets.map(({ port }) => port))].sort((a, b) => a - b)
}

/**
 * Finds out who has accepted a connection within this host.
 * @param far the server's end of the connection
 * @returns one of these:
 * - the uids of the users who listen on `far`
 * - `['unknown']` if the listener has closed in the meantime
 * - an empty list if the kernel has forwarded the connection, for example to a container
 */
export async function listenersBehind(
  far: Address,
  nearPort: number,
): Promise<readonly (number | 'unknown')[]> {
  const ip = canonicalIp(far.ip.replace(/%.*/, '')) ?? ''
  const onPort = listeningSockets('/proc/net').filter(({ port }) => port === far.port)
  // The kernel takes the most exact listener. Each user can add a less exact one, such as [::] for IPv6 only.
  for (const fitting of isIPv4(ip) ? [ip, '0.0.0.0', '::'] : [ip, '::']) {
    const listeners = onPort.filter(
      ({ hexIp }) => ipFromBytes(Buffer.from(hexIp, 'hex').swap32()) === fitting,
    )
    if (listeners.length > 0) return listeners.map(({ uid }) => uid)
  }
  const [farHex, nearHex] = [far.port, nearPort].map(port => port.toString(16).padStart(4, '0'))
  const farEnd = new RegExp(`:${farHex} [0-9a-f]+:${nearHex} `, 'i')
  const tables = ['tcp', 'tcp6'].map(table => readFile(`/proc/net/${table}`, 'latin1').catch(() => ''))
  return (await Promise.all(tables)).some(table => farEnd.test(table)) ? ['unknown'] : []
}

/** The port range for `port: auto`. It is below the system's ephemeral ports, which begin at 32768. */
const AUTO_PORTS = { first: 20_000, count: 10_000 }

let lastAutoPort: number | undefined

/**
 * Returns a port from 20000 to 29999 on which no process of this host listens. The first port is random.
 * Each later call returns the next free port, so that tags can list the ports as a range.
 *
 * A port is reused only after the whole range was used, because it can look free too early. A new
 * service may not listen on it yet, or balancers may still send requests to it.
 */
export function freePort(random: Random): number {
  const taken = new Set(listeningSockets('/proc/net').map(({ port }) => port))
  lastAutoPort = portAfter(lastAutoPort ?? AUTO_PORTS.first + random.below(AUTO_PORTS.count), taken)
  return lastAutoPort
}

/** Returns the next port that is not taken. 20000 follows 29999. */
export function portAfter(last: number, taken: ReadonlySet<number>): number {
  const { first, count } = AUTO_PORTS
  let port = last
  // If all are taken, the service does not start, and says who has its port.
  for (let tries = 0; tries < count; tries++) {
    port = first + ((port + 1 - first) % count)
    if (!taken.has(port)) break
  }
  return port
}

interface ListeningSocket {
  /** The IP address as the kernel prints it: each group of four bytes is reversed. */
  readonly hexIp: string
  readonly port: number
  readonly uid: number
  /** The name of the socket in `/proc/PID/fd`: `socket:[4711]`. */
  readonly name: string
}

const LISTENING = '0A'

/**
 * Lists the listening TCP sockets.
 * @param directory `/proc/net`, or `/proc/PID/net` for the network namespace of a process
 */
function listeningSockets(directory: string): ListeningSocket[] {
  const rows = ['tcp', 'tcp6'].flatMap(table =>
    readProc([], () => listeningRows(`${directory}/${table}`)),
  )
  return rows.map(columns => {
    const [hexIp = '', port = ''] = columns[1]?.split(':') ?? []
    return {
      hexIp,
      port: Number.parseInt(port, 16),
      uid: Number(columns[7]),
      name: `socket:[${columns[9]}]`,
    }
  })
}

/**
 * Reads the rows of listening sockets from a table such as `/proc/net/tcp`. The kernel lists these rows
 * first, so reading stops at the first connection. Reading all connections of a busy host would block
 * the agent.
 */
function listeningRows(path: string): string[][] {
  const file = openSync(path, 'r')
  const buffer = Buffer.alloc(4_096)
  const rows: string[][] = []
  let rest = ''
  try {
    for (let size = readSync(file, buffer); size > 0; size = readSync(file, buffer)) {
      const lines = (rest + buffer.toString('latin1', 0, size)).split('\n')
      rest = lines.pop() ?? ''
      for (const columns of lines.map(line => line.trim().split(/\s+/))) {
        if (columns[3] === LISTENING) rows.push(columns)
        else if (columns[0] !== 'sl') return rows // `sl` begins the heading
      }
    }
    return rows
  } finally {
    closeSync(file)
  }
}

/** True if a listener on `hexIp` prevents another listener on `ip` with the same port. */
function isConflicting(hexIp: string, ip: string): boolean {
  if (/^0+$/.test(hexIp) || ip === '0.0.0.0' || ip === '::') return true
  if (!isIPv4(ip)) return hexIp.length > 8 // any two IPv6 addresses are taken as equal
  const reversed = ip.split('.').map(Number).reverse()
  return hexIp === Buffer.from(reversed).toString('hex').toUpperCase()
}

/** Returns the name of a process. Node 24 gives it the name of its first thread, which tells nobody anything. */
function nameOf(pid: number): string {
  const name = readText(`/proc/${pid}/comm`).trim()
  return name === 'MainThread' ? 'node' : name
}

function readText(path: string): string {
  return readProc('', () => readFileSync(path, 'utf8'))
}
