/** The settings that are common to connections to registries and to log servers. */
import type * as z from 'zod'
import { conflict, line, path, secret } from '../tools/schema.ts'

export const tlsFiles = {
  ca_file: path
    .optional()
    .describe(
      "A file with the certificate of the CA that signed the server's certificate. Default: the CAs that Node trusts.",
    ),
  cert_file: secret(path).optional().describe('A file with a TLS client certificate.'),
  key_file: secret(path).optional().describe('A file with the private key of the client certificate.'),
  server_name: line
    .min(1, 'must not be empty')
    .optional()
    .describe("The name to expect in the server's certificate. Default: the host name in the address."),
}

export type TlsFiles = Readonly<z.output<z.ZodObject<typeof tlsFiles>>>

export const login = {
  user: line
    .min(1, 'must not be empty')
    .optional()
    .describe('The user name with which Muster logs in.'),
  password_file: secret(path)
    .optional()
    .describe(
      "A file that contains the user's password. Muster rereads it every time it sends the password.",
    ),
}

export const tokenFile = secret(path)
  .optional()
  .describe('A file that contains the access token. Muster rereads it for every request.')

/** Maps a setting to the other setting that it requires. */
const REQUIRED_COMPANIONS = {
  user: 'password_file',
  password_file: 'user',
  cert_file: 'key_file',
  key_file: 'cert_file',
  token_header: 'token_file',
}

/**
 * Returns a validation issue for each setting that requires another setting that is missing, such as
 * `user` without `password_file`.
 */
export function findMissingCompanionSettings(settings: Readonly<Record<string, unknown>>) {
  return Object.entries(REQUIRED_COMPANIONS)
    .filter(([key, other]) => settings[key] !== undefined && settings[other] === undefined)
    .map(([key, other]) => conflict([key], `needs ${other}`))
}
