import { messageOf } from '../../../base/tools/index.ts'
import type { RpcJoinResult } from './backend.ts'

/** Formats the errors of a join as Serf does. Returns an empty string if there are no errors. */
export function formatJoinErrors({ errors }: RpcJoinResult): string {
  if (errors.length === 0) return ''
  const head = errors.length === 1 ? '1 error occurred:' : `${errors.length} errors occurred:`
  return `${head}\n${errors.map(({ address, error }) => `\t* ${formatJoinError(address, error)}\n`).join('')}\n`
}

/**
 * Formats a Node.js error the way Go would, for example `Failed to join 10.0.0.7: dial tcp
 * 10.0.0.7:7946: connect: connection refused`. Errors that have no known equivalent keep their original
 * message.
 */
function formatJoinError(address: string, error: unknown): string {
  const cause = error instanceof Error ? error.cause : undefined
  const { code, syscall, hostname } = (cause ?? {}) as {
    code?: string
    syscall?: string
    hostname?: string
  }
  if (syscall === 'getaddrinfo')
    return `Failed to resolve ${address}: lookup ${hostname ?? address}: no such host`
  // If the DNS lookup succeeded, the error message starts with the peer's address, as in
  // `10.0.0.7:7946: ...`.
  const [, peer, host = '', reason] =
    /^((\[[^\]\s]+\]|[^:\s]+):\d+): (.*)$/s.exec(messageOf(error)) ?? []
  if (peer === undefined)
    return `Failed to ${isUnresolved(error) ? 'resolve' : 'join'} ${address}: ${messageOf(error)}`
  const dialError = syscall === 'connect' ? DIAL_ERRORS[code ?? ''] : undefined
  const detail = dialError === undefined ? reason : `dial tcp ${peer}: ${dialError}`
  const ip = host.replace(/[[\]]/g, '') // remove the brackets around an IPv6 address
  return `Failed to join ${ip}: ${detail}`
}

const DIAL_ERRORS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connect: connection refused',
  EHOSTUNREACH: 'connect: no route to host',
  ENETUNREACH: 'connect: network is unreachable',
  ETIMEDOUT: 'i/o timeout',
}

/** Returns true if the error says that memberlist couldn't resolve the join target to an IP address. */
function isUnresolved(error: unknown): boolean {
  return error instanceof Error && 'code' in error && error.code === 'MEMBERLIST_TARGET'
}
