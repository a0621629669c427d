import { parseHostPort } from '../../base/tools/index.ts'

export interface SyslogServer {
  readonly host: string
  readonly port: number
  readonly usesRelp: boolean
  readonly usesTls: boolean
}

const SCHEMES = new Map([
  ['relp', { port: 2514, usesRelp: true, usesTls: false }],
  ['relp+tls', { port: 2514, usesRelp: true, usesTls: true }],
  ['tcp', { port: 514, usesRelp: false, usesTls: false }],
  ['tls', { port: 6514, usesRelp: false, usesTls: true }],
])

/** Parses the URL in `log.ship.syslog`. Returns undefined if the URL is invalid. */
export function parseSyslogUrl(url: string): SyslogServer | undefined {
  const [, name = '', authority = ''] = /^([a-z+]+):\/\/([^/?#]+)\/?$/.exec(url) ?? []
  const scheme = SCHEMES.get(name)
  const address = scheme && parseHostPort(authority, scheme.port)
  return scheme && address && address.port !== 0 ? { ...scheme, ...address } : undefined
}

/**
 * Validates the `log.ship.syslog` setting. All of its keys except `url` are TLS settings.
 * @returns an error message such as "cannot use udp://…", which the caller prefixes with the setting's
 *   name, or undefined if the setting is valid
 */
export function findSyslogProblem({ url, ...tls }: { readonly url: string }): string | undefined {
  if (url.startsWith('udp://'))
    return 'cannot use udp://, because UDP can lose lines silently; use relp:// or tcp://'
  const server = parseSyslogUrl(url)
  if (server === undefined)
    return 'must start with relp://, relp+tls://, tcp:// or tls://, followed by a host and a port'
  const [key] = Object.keys(tls)
  if (key !== undefined && !server.usesTls)
    return `sets ${key}, but its URL does not use TLS; use relp+tls:// or tls://`
  return undefined
}
