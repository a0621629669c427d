/**
 * Builds the connection to Nomad from `providers.nomad` and the environment variables of Nomad's CLI.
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

const PORT = 4646

/**
 * Returns the connection settings for Nomad. Each call reads the token and the certificates again.
 * @throws an error with a message for the operator
 */
export async function connectToNomad({ settings, env }: RegistryAccess): Promise<Connection> {
  const nomadSettings = settings.nomad ?? {}
  const endpoints = (nomadSettings.address ?? [env['NOMAD_ADDR'] ?? '127.0.0.1']).map(address =>
    parseRemoteAddress(address, PORT, hasTlsSettings(nomadSettings)),
  )
  const tls = endpoints.some(({ usesTls }) => usesTls)
    ? await readConsulOrNomadTls('NOMAD', nomadSettings, env)
    : {}
  const token = await readToken(nomadSettings.token_file, env['NOMAD_TOKEN'])
  const hasSecret = (token ?? env['NOMAD_HTTP_AUTH']) !== undefined
  return {
    endpoints,
    secret: hasSecret ? { users: ['nomad'], file: nomadSettings.token_file } : undefined,
    tls: { ...tls, skipsVerify: readBooleanEnv(env, 'NOMAD_SKIP_VERIFY') },
    headers: {
      ...basicAuthHeader(env['NOMAD_HTTP_AUTH']),
      ...(token !== undefined && { 'x-nomad-token': token }),
    },
  }
}
