/**
 * Builds the connection to Nomad from `providers.nomad` and the environment variables of Nomad's CLI.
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

const PORT = 4646

/**
 * Returns the connection settings for Nomad. Each call reads the token and the certificates again.
 * @throws an error with a message for the operator
 */
export async function connectToNomad({ settings, env }: RegistryAccess): Promise<Connection> {
  const given = settings.nomad ?? {}
  const endpoints = (given.address ?? [env['NOMAD_ADDR'] ?? '127.0.0.1']).map(address =>
    toEndpoint(address, PORT, asksForTls(given)),
  )
  const tls = endpoints.some(({ usesTls }) => usesTls) ? await readToolTls('NOMAD', given, env) : {}
  const token = await readToken(given.token_file, env['NOMAD_TOKEN'])
  const hasSecret = (token ?? env['NOMAD_HTTP_AUTH']) !== undefined
  return {
    endpoints,
    secret: hasSecret ? { users: ['nomad'], file: given.token_file } : undefined,
    tls: { ...tls, skipsVerify: readFlag(env, 'NOMAD_SKIP_VERIFY') },
    headers: {
      ...basicAuthHeader(env['NOMAD_HTTP_AUTH']),
      ...(token !== undefined && { 'x-nomad-token': token }),
    },
  }
}
