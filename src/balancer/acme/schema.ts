/** The `acme` section of `muster.yaml`. */
import * as z from 'zod'
import { command, line, path, section } from '../../base/tools/schema.ts'

export const acme = section({
  directory: line
    .regex(/^https:\/\/[!-~]{1,500}$/, 'must be a URL that begins with https://')
    .default('https://acme-v02.api.letsencrypt.org/directory')
    .describe("The ACME directory URL of the certificate authority. The default is Let's Encrypt."),
  email: line
    .regex(/^[^\s@]+@[^\s@]+$/, 'must be an email address such as ops@example.org')
    .optional()
    .describe(
      "The contact address of the account at the certificate authority. Let's Encrypt sends no warning before a certificate expires, so use `notify` to hear about a failing renewal.",
    ),
  key_type: z
    .enum(['p256', 'p384'], 'must be p256 or p384')
    .default('p256')
    .describe(
      "The ECDSA curve of the private keys of new certificates. Let's Encrypt recommends `p384`, but it makes each new TLS connection cost more CPU time.",
    ),
  profile: line
    .regex(/^[!-~]{1,100}$/, 'must be the name of a profile, such as shortlived')
    .optional()
    .describe(
      "The certificate profile to order, such as Let's Encrypt's `tlsserver` or `shortlived`. By default, the certificate authority chooses.",
    ),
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
