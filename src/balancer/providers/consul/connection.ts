/**
 * Builds the connection to Consul from `providers.consul` and from the environment variables of Consul's
 * CLI.
 */
import {
  hasTlsSettings,
  type Connection,
  readBooleanEnv,
  readToken,
  parseRemoteAddress,
} from '../../../base/outbound/index.ts'
import { basicAuthHeader, readConsulOrNomadTls } from '../drivers/hashicorp.ts'
import type { RegistryAccess } from '../provider.ts'

const PORT = 8500

/**
 * Returns the connection settings for Consul. The token and the certificates are read again on every
 * call.
 * @throws An error whose message is meant for the operator.
 */
export async function readConsulConnection({ settings, env }: RegistryAccess): Promise<Connection> {
  const consulSettings = settings.consul ?? {}
  const needsTls = readBooleanEnv(env, 'CONSUL_HTTP_SSL') === true
  // As in Consul's own CLI, `CONSUL_HTTP_SSL` takes precedence over an `http://` prefix.
  const fromEnv = env['CONSUL_HTTP_ADDR']?.replace(/^http:/, needsTls ? 'https:' : 'http:')
  const endpoints = (consulSettings.address ?? [fromEnv ?? '127.0.0.1']).map(address =>
    parseRemoteAddress(address, PORT, needsTls || hasTlsSettings(consulSettings)),
  )
  const tls = endpoints.some(({ usesTls }) => usesTls)
    ? await readConsulOrNomadTls('CONSUL', consulSettings, env)
    : {}
  const tokenFile = consulSettings.token_file ?? env['CONSUL_HTTP_TOKEN_FILE']
  const token = await readToken(tokenFile, env['CONSUL_HTTP_TOKEN'])
  const hasSecret = (token ?? env['CONSUL_HTTP_AUTH']) !== undefined
  return {
    endpoints,
    secret: hasSecret ? { users: ['consul'], file: tokenFile } : undefined,
    tls: { ...tls, skipsVerify: readBooleanEnv(env, 'CONSUL_HTTP_SSL_VERIFY') === false },
    headers: {
      ...basicAuthHeader(env['CONSUL_HTTP_AUTH']),
      ...(token !== undefined && { 'x-consul-token': token }),
      ...buildHeaderFromEnv(env, 'CONSUL_NAMESPACE', 'x-consul-namespace'),
      ...buildHeaderFromEnv(env, 'CONSUL_PARTITION', 'x-consul-partition'),
    },
  }
}

function buildHeaderFromEnv(env: RegistryAccess['env'], variable: string, header: string) {
  const name = env[variable]
  if (name === undefined) return {}
  if (!/^[\w-]+$/.test(name)) throw new Error(`${variable} must be a single name, such as default`)
  return { [header]: name }
}
