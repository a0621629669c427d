/**
 * Builds the address, TLS options and credentials for connecting to an external server. They come from
 * Muster's settings, and from the environment variables that the server's own client uses, such as
 * Consul's.
 */
import { isIP } from 'node:net'
import { hasCode, messageOf, parseHostPort, quoteLine, readTextFileAsync } from '../../tools/index.ts'
import type { SecretRecipients } from './local-port.ts'
import type { TlsFiles } from '../schema.ts'

/** One address of a server. */
export interface RemoteAddress {
  /** The address as it is shown in messages, such as `10.0.0.8:8500`. */
  readonly name: string
  readonly socket: { readonly host: string; readonly port: number } | { readonly socketPath: string }
  readonly usesTls: boolean
  /**
   * The prefix that is added to each request's path if the server is behind a proxy, for example
   * `/consul`. Empty if there is none.
   */
  readonly prefix: string
}

/** TLS settings. Certificates and keys are in PEM format. */
export interface Tls {
  readonly ca?: string | undefined
  readonly cert?: string | undefined
  readonly key?: string | undefined
  readonly serverName?: string | undefined
  /** True if the server's certificate is not verified, for example because of `NOMAD_SKIP_VERIFY`. */
  readonly skipsVerify?: boolean | undefined
}

export interface Connection {
  /** The addresses of the server. There is at least one. */
  readonly endpoints: readonly RemoteAddress[]
  readonly tls: Tls
  /** The headers for every request, with names in lower case. */
  readonly headers: Readonly<Record<string, string>>
  /**
   * Restricts which local users may receive the credentials. Set this if requests carry a token or a
   * password.
   */
  readonly secret?: SecretRecipients | undefined
}

/**
 * Parses an address of the form `host`, `host:port`, `tcp://…`, `http://…`, `https://…` or
 * `unix:///path`.
 * @param port the port to use if the address has none. For `http://` and `https://`, the defaults are
 *   80 and 443 instead
 * @param usesTls whether to use TLS if the address doesn't start with `http://` or `https://`
 * @throws an error with a message for the operator if the address is invalid
 */
export function parseRemoteAddress(address: string, port: number, usesTls: boolean): RemoteAddress {
  const [, scheme = 'tcp', authority = '', path = ''] =
    /^(?:(\w+):\/\/)?([^/]*)(\/[!-~]*)?$/.exec(address.trim()) ?? []
  if (scheme === 'unix' && authority === '' && path !== '')
    return { name: path, socket: { socketPath: path }, usesTls: false, prefix: '' }
  const defaultPort = new Map([
    ['tcp', port],
    ['http', 80],
    ['https', 443],
  ]).get(scheme)
  const isValid = defaultPort !== undefined && !/[@,]/.test(authority)
  const socket = isValid ? parseHostPort(authority, defaultPort) : undefined
  if (socket === undefined)
    throw new Error(
      `${quoteLine(address.replace(/[^/]*@/, '***@'))} is not an address such as 10.0.0.8:${port} or https://example.org:${port}`,
    )
  const name = `${isIP(socket.host) === 6 ? `[${socket.host}]` : socket.host}:${socket.port}`
  const prefix = path.replace(/\/+$/, '')
  return { name, socket, usesTls: scheme === 'tcp' ? usesTls : scheme === 'https', prefix }
}

/** Returns true if any TLS setting is present, in which case addresses without a scheme use TLS. */
export function hasTlsSettings({ ca_file, cert_file, server_name }: TlsFiles): boolean {
  return [ca_file, cert_file, server_name].some(value => value !== undefined)
}

/**
 * Reads the certificate and key files that the TLS settings name.
 * @throws an error with a message for the operator if a file cannot be read
 */
export async function readTlsFiles({
  ca_file,
  cert_file,
  key_file,
  server_name,
}: TlsFiles): Promise<Tls> {
  const read = (path: string | undefined) => (path === undefined ? undefined : readSmallFile(path))
  return {
    ca: await read(ca_file),
    cert: await read(cert_file),
    key: await read(key_file),
    serverName: server_name,
  }
}

/**
 * Reads a token from the file at `path`, or uses `fallbackToken` if there is no path. Surrounding whitespace is
 * trimmed. Returns undefined if there is no token.
 * @throws an error with a message for the operator if the file is unreadable or empty, or if the token
 *   isn't one line of ASCII. The message never contains the token
 */
export async function readToken(
  path: string | undefined,
  fallbackToken?: string,
): Promise<string | undefined> {
  const token = (path === undefined ? fallbackToken : await readSmallFile(path))?.trim()
  if (path !== undefined && token === '') throw new Error(`${path} is empty`)
  if (token !== undefined && /[^ -~]/.test(token))
    throw new Error(`the token${path === undefined ? '' : ` in ${path}`} is not one line of ASCII`)
  return token || undefined
}

/**
 * Parses a boolean environment variable in the same way as Go.
 * @returns undefined if the environment variable is not set
 * @throws if the value is not a boolean
 */
export function readBooleanEnv(
  env: Readonly<Record<string, string | undefined>>,
  name: string,
): boolean | undefined {
  const value = env[name]
  if (value === undefined) return undefined
  if (/^(?:1|t|true)$/i.test(value)) return true
  if (/^(?:0|f|false)$/i.test(value)) return false
  throw new Error(`${name} must be true or false`)
}

export interface Credentials {
  readonly user: string
  readonly password: string
}

/**
 * Returns the user name, together with the password from `password_file`. Returns undefined unless both
 * settings are present. Only the file's final newline is removed, because a password can contain
 * spaces.
 * @throws an error with a message for the operator if the file is unreadable or empty
 */
export async function readLogin(
  settings: { readonly user?: string | undefined; readonly password_file?: string | undefined } = {},
): Promise<Credentials | undefined> {
  const { user, password_file } = settings
  if (user === undefined || password_file === undefined) return undefined
  const password = (await readSmallFile(password_file)).replace(/\n$/, '')
  if (password === '') throw new Error(`${password_file} is empty`)
  return { user, password }
}

/**
 * Reads a file of up to 1 MiB.
 * @throws an error with a message for the operator if the file cannot be read
 */
export async function readSmallFile(path: string): Promise<string> {
  try {
    return await readTextFileAsync(path)
  } catch (failure) {
    const problem = hasCode(failure, 'ENOENT') ? `${path} does not exist` : messageOf(failure)
    throw new Error(problem, { cause: failure })
  }
}

/** Converts a connection's TLS settings to options for `node:tls` and `node:https`. */
export function toTlsOptions({ tls }: Pick<Connection, 'tls'>) {
  const { ca, cert, key, serverName: servername, skipsVerify } = tls
  return { ca, cert, key, ...(servername && { servername }), rejectUnauthorized: skipsVerify !== true }
}

const NETWORK_PROBLEMS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'refused the connection',
  ECONNRESET: 'closed the connection',
  EPIPE: 'closed the connection',
  ETIMEDOUT: 'does not answer',
  EHOSTUNREACH: 'cannot be reached',
  ENETUNREACH: 'cannot be reached',
  ENOTFOUND: 'does not resolve in DNS',
  EAI_AGAIN: 'cannot be resolved, because DNS is not responding',
  ENOENT: 'does not exist',
  EACCES: 'denies access to the user that runs the agent',
  EPROTO: 'does not speak TLS, or refuses the client certificate',
}

/**
 * Describes a socket error with a phrase such as `refused the connection`. The caller puts the server's
 * address in front of the phrase.
 */
export function describeNetworkError(failure: unknown): string {
  const { code = '' } = failure as NodeJS.ErrnoException
  if (code.startsWith('HPE_'))
    return 'did not send an HTTP response; try an address that starts with https://'
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID')
    return `has a certificate for a different name (see server_name): ${quoteLine(messageOf(failure))}`
  if (/SELF_SIGNED|UNABLE_TO_(VERIFY|GET_ISSUER)/.test(code))
    return 'has a certificate from an unknown certificate authority (see ca_file)'
  if (/ALERT_(CERTIFICATE|BAD_CERT|UNKNOWN_CA)/.test(code))
    return 'requires a client certificate that it trusts (see cert_file)'
  return NETWORK_PROBLEMS[code] ?? `failed with ${quoteLine(messageOf(failure))}`
}
