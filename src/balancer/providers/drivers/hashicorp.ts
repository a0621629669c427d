/**
 * Reads the environment variables that Consul and Nomad have in common. Every error thrown here has a
 * message that is meant for the operator.
 */
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { messageOf } from '../../../base/tools/index.ts'
import { readSmallFile, readTlsFiles, type Tls } from '../../../base/outbound/index.ts'

const CA_FILES_MAX = 1_000

type Env = Readonly<Record<string, string | undefined>>

/**
 * Reads the TLS files for Consul or Nomad. A setting in `settings` overrides its environment variable.
 */
export async function readConsulOrNomadTls(
  tool: 'CONSUL' | 'NOMAD',
  settings: Parameters<typeof readTlsFiles>[0],
  env: Env,
): Promise<Tls> {
  const {
    ca_file = env[`${tool}_CACERT`],
    cert_file = env[`${tool}_CLIENT_CERT`],
    key_file = env[`${tool}_CLIENT_KEY`],
    server_name = env[`${tool}_TLS_SERVER_NAME`],
  } = settings
  if ((cert_file === undefined) !== (key_file === undefined))
    throw new Error(`${tool}_CLIENT_CERT and ${tool}_CLIENT_KEY must be set together`)
  const tls = await readTlsFiles({ ca_file, cert_file, key_file, server_name })
  const directory = env[`${tool}_CAPATH`]
  if (tls.ca !== undefined || directory === undefined) return tls
  return { ...tls, ca: await readCaCertificates(directory, `${tool}_CAPATH`) }
}

/**
 * Builds the header for HTTP basic authentication.
 * @param account `user` or `user:password`
 */
export function basicAuthHeader(account: string | undefined): Record<string, string> {
  if (account === undefined) return {}
  const whole = account.includes(':') ? account : `${account}:`
  return { authorization: `Basic ${Buffer.from(whole).toString('base64')}` }
}

async function readCaCertificates(directory: string, variable: string): Promise<string> {
  const found = await readdir(directory, { withFileTypes: true }).catch((cause: unknown) => {
    throw new Error(`${variable} cannot be read: ${messageOf(cause)}`, { cause })
  })
  // Skip names that begin with a dot, because a mounted Kubernetes secret uses such names for symlinks
  // to directories.
  const files = found.filter(file => !file.isDirectory() && !file.name.startsWith('.'))
  if (files.length === 0 || files.length > CA_FILES_MAX)
    throw new Error(`${variable} must name a directory with 1 to ${CA_FILES_MAX} certificates`)
  const certificates: string[] = []
  for (const { name } of files) certificates.push(await readSmallFile(join(directory, name)))
  return certificates.join('\n')
}
