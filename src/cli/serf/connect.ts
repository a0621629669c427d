import { existsSync } from 'node:fs'
import { isIPv4, isIPv6 } from 'node:net'
import { rpcSocketOf } from '../../cluster/api/index.ts'
import { formatAddress, messageOf } from '../../base/tools/index.ts'
import { connectRpc, type RpcClient, RpcUnreachableError } from '../../gossip/serf/index.ts'
import { type Console, printError } from './console.ts'
import { defaultSocket } from '../options/standard-dirs.ts'

interface RpcFlags {
  readonly 'rpc-addr'?: string
  readonly 'rpc-auth'?: string
}

export const DEFAULT_RPC_ADDRESS = '127.0.0.1:7373'
const CONNECT_MS_MAX = 10_000
const NO_LIMIT = 0
const NOTHING_SENT =
  "Error connecting to Serf agent: Muster's agent does not answer on its socket, or permission is denied. " +
  `Nothing was sent to ${DEFAULT_RPC_ADDRESS}, because any user can listen there. If that is your agent, name it with -rpc-addr or SERF_RPC_ADDR`

/**
 * Connects to the agent and calls `use`. If the connection fails, prints the error in Go's
 * words. If `use` fails, prints `errorPrefix` and the error message.
 * @returns the exit status
 */
export async function withAgent(
  console: Console,
  flags: RpcFlags,
  errorPrefix: string,
  use: (client: RpcClient) => Promise<number>,
): Promise<number> {
  const defaultAddress = console.env['SERF_RPC_ADDR'] || DEFAULT_RPC_ADDRESS
  const authKey = flags['rpc-auth'] ?? console.env['SERF_RPC_AUTH'] ?? ''
  const target = parseTarget(flags['rpc-addr'] ?? defaultAddress)
  if ('error' in target)
    return printError(console, `Error connecting to Serf agent: dial tcp: ${target.error}`)
  const options = {
    timeoutMs: CONNECT_MS_MAX,
    responseTimeoutMs: NO_LIMIT,
    clock: console.clock,
    authKey,
  }
  let client: RpcClient
  try {
    const hasAddress = flags['rpc-addr'] !== undefined || console.env['SERF_RPC_ADDR']
    const own = hasAddress ? undefined : await connectOwnAgent(console, { ...options, authKey: '' })
    const hasMuster = existsSync(console.env['MUSTER_CONFIG_FILE'] || '/etc/muster/muster.yaml')
    // On a host of Muster the port is usually free. Its listener would get keys and payloads, and could forge responses.
    if (!hasAddress && own === undefined && hasMuster) return printError(console, NOTHING_SENT)
    client = own ?? (await connectRpc({ ip: target.host || 'localhost', port: target.port }, options))
  } catch (failure) {
    return printError(console, `Error connecting to Serf agent: ${dialErrorText(failure, target)}`)
  }
  try {
    return await runOrPrintError(console, errorPrefix, () => use(client))
  } finally {
    client.close()
  }
}

/**
 * Connects to the unix socket of Muster's agent, or returns undefined. That agent has no RPC on TCP by
 * default, but scripts that call `serf` must still reach it.
 */
function connectOwnAgent(
  { env }: Console,
  options: Parameters<typeof connectRpc>[1],
): Promise<RpcClient | undefined> {
  return connectRpc(rpcSocketOf(defaultSocket(env)), options).catch(() => undefined)
}

/**
 * Runs an action. If it fails, prints `errorPrefix` and the error message. Used inside
 * `withAgent` for requests whose errors need another prefix.
 * @returns the exit status
 */
export async function runOrPrintError(
  console: Console,
  errorPrefix: string,
  action: () => Promise<number>,
): Promise<number> {
  try {
    return await action()
  } catch (failure) {
    return printError(console, `${errorPrefix}: ${messageOf(failure)}`)
  }
}

/** Parses `host:port` as Go's dialer does, with Go's error messages. */
export function parseTarget(text: string): { host: string; port: number } | { error: string } {
  if (text === '') return { error: 'missing address' }
  const [, bracketedHost, plainHost = '', portText] =
    /^(?:\[([^[\]]*)\]|([^:[\]]*)):([^:[\]]*)$/.exec(text) ?? []
  if (portText === undefined) return { error: `address ${text}: ${hostPortError(text)}` }
  const port = /^\d*$/.test(portText) ? Number(portText) : NAMED_PORTS[portText.toLowerCase()]
  if (port === undefined) return { error: `address tcp/${portText}: unknown port` }
  if (port > 65535) return { error: `address ${portText}: invalid port` }
  return { host: bracketedHost ?? plainHost, port }
}

/** Returns the error of Go's `SplitHostPort` for an invalid address. */
function hostPortError(text: string): string {
  const hostEnd = text.indexOf(']')
  if (!text.includes(':')) return 'missing port in address'
  if (text.startsWith('[')) {
    if (hostEnd < 0) return "missing ']' in address"
    if (text[hostEnd + 1] !== ':') return 'missing port in address'
    if (text.lastIndexOf(':') !== hostEnd + 1) return 'too many colons in address'
  } else if (text.indexOf(':') !== text.lastIndexOf(':')) return 'too many colons in address'
  const isOpeningMisplaced = text.lastIndexOf('[') > 0
  return `unexpected '${isOpeningMisplaced ? '[' : ']'}' in address`
}

/** The port names that Muster accepts. Go reads the names from /etc/services. */
const NAMED_PORTS: Readonly<Record<string, number>> = { http: 80, https: 443 }

/** Returns Go's error message for a connection that failed. */
function dialErrorText(failure: unknown, { host, port }: { host: string; port: number }): string {
  if (!(failure instanceof RpcUnreachableError)) return messageOf(failure)
  const cause = failure.cause as SocketError & { readonly errors?: readonly SocketError[] }
  if (cause.code === 'ENOTFOUND' || cause.code === 'EAI_AGAIN')
    return `dial tcp: lookup ${host}: no such host`
  const lastAttempt = cause.errors?.at(-1) ?? cause // `errors` has one error per address
  const isName = host !== '' && !isIPv4(host) && !isIPv6(host)
  const ip = isName ? (lastAttempt.address ?? host) : host
  // After CONNECT_MS_MAX, the error has no code.
  const reason = CONNECT_ERRORS[lastAttempt.code ?? ''] ?? 'i/o timeout'
  return `dial tcp ${formatAddress({ ip, port })}: ${reason}`
}

interface SocketError {
  readonly code?: string
  readonly address?: string
}

const CONNECT_ERRORS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connect: connection refused',
  EHOSTUNREACH: 'connect: no route to host',
  ENETUNREACH: 'connect: network is unreachable',
  ECONNRESET: 'connect: connection reset by peer',
  EACCES: 'connect: permission denied',
  EADDRNOTAVAIL: 'connect: cannot assign requested address',
  ETIMEDOUT: 'connect: connection timed out',
}
