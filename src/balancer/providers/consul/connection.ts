/**
 * Builds the connection to Consul from `providers.consul` and from the environment variables of Consul's
 * CLI.
 */
import {
  asksForTls,
  type Connection,
  readFlag,
  readToken,
  toEndpoint,
} from '../../../base/outbound/index.ts'
import { basicAuthHeader, readToolTls } from '../drivers/hashicorp.ts'
import type { RegistryAccess } from '../provider.ts'

const PORT = 8500

/**
 * Returns the connection settings for Consul. The token and the certificates are read again on every
 * call.
 * @throws An error whose message is meant for the operator.
 */
export async function connectToConsul({ settings, env }: RegistryAccess): Promise<Connection> {
  const given = settings.consul ?? {}
  const needsTls = readFlag(env, 'CONSUL_HTTP_SSL') === true
  // As in Consul's own CLI, `CONSUL_HTTP_SSL` takes precedence over an `http://` prefix.
  const fromEnv = env['CONSUL_HTTP_ADDR']?.replace(/^http:/, needsTls ? 'https:' : 'http:')
  const endpoints = (given.address ?? [fromEnv ?? '127.0.0.1']).map(address =>
    toEndpoint(address, PORT, needsTls || asksForTls(given)),
  )
  const tls = endpoints.some(({ usesTls }) => usesTls) ? await readToolTls('CONSUL', given, env) : {}
  const tokenFile = given.token_file ?? env['CONSUL_HTTP_TOKEN_FILE']
  const token = await readToken(tokenFile, env['CONSUL_HTTP_TOKEN'])
  const hasSecret = (token ?? env['CONSUL_HTTP_AUTH']) !== undefined
  return {
    endpoints,
    secret: hasSecret ? { users: ['consul'], file: tokenFile } : undefined,
    tls: { ...tls, skipsVerify: readFlag(env, 'CONSUL_HTTP_SSL_VERIFY') === false },
    headers: {
      ...basicAuthHeader(env['CONSUL_HTTP_AUTH']),
      ...(token !== undefined && { 'x-consul-token': token }),
      ...headerFrom(env, 'CONSUL_NAMESPACE', 'x-consul-namespace'),
      ...headerFrom(env, 'CONSUL_PARTITION', 'x-consul-partition'),
    },
  }
}

function headerFrom(env: RegistryAccess['env'], variable: string, header: string) {
  const name = env[variable]
  if (name === undefined) return {}
  if (!/^[\w-]+$/.test(name)) throw new Error(`${variable} must be a single name, such as default`)
  return { [header]: name }
}
