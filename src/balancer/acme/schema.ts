/** The `acme` section of `muster.yaml`. */
import type * as z from 'zod'
import { command, line, path, section } from '../../base/tools/schema.ts'

export const acme = section({
  directory: line
    .regex(/^https:\/\/[!-~]{1,500}$/, 'must be a URL that begins with https://')
    .default('https://acme-v02.api.letsencrypt.org/directory')
    .describe("The ACME directory URL of the certificate authority. The default is Let's Encrypt."),
  email: line
    .regex(/^[^\s@]+@[^\s@]+$/, 'must be an email address such as ops@example.org')
    .optional()
    .describe('An email address for notices from the certificate authority.'),
  ca: path
    .optional()
    .describe(
      'For a private certificate authority, a PEM file that contains both the CA certificate for the `directory` URL and the root of the certificates that it issues.',
    ),
  dns_hook: command
    .optional()
    .describe(
      'A command that adds and removes DNS TXT records. It is required for wildcard domains such as `*.example.org`.',
    ),
})

export type AcmeSettings = z.output<typeof acme>
