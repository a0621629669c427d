/** Creates TLS certificates for a service registry that requires a client certificate. */
import { appendFileSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Tier } from './tier.ts'

/** The property names match the settings in the `providers` section. */
export interface CertificateFiles {
  readonly ca_file: string
  readonly cert_file: string
  readonly key_file: string
}

/**
 * Creates a certificate authority, and issues one certificate that both a server and a client can use.
 * @param subject The certificate's subject, such as `/CN=muster`.
 */
export async function makeCertificate(
  tier: Tier,
  ips: readonly string[],
  subject = '/O=muster',
): Promise<CertificateFiles> {
  const path = (name: string) => join(tier.directory, `${subject.replaceAll(/\W/g, '')}-${name}.pem`)
  const files = { ca_file: path('ca'), cert_file: path('cert'), key_file: path('key') }
  const make = 'openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1'.split(' ')
  await tier.exec(...make, '-subj', '/CN=authority', '-keyout', path('ca-key'), '-out', files.ca_file)
  const own = ['-subj', subject, '-keyout', files.key_file, '-out', files.cert_file]
  const signer = ['-CA', files.ca_file, '-CAkey', path('ca-key')]
  const extensions = ['basicConstraints=CA:FALSE', `subjectAltName=${ips.map(ip => `IP:${ip}`).join()}`]
  await tier.exec(...make, ...own, ...signer, ...extensions.flatMap(text => ['-addext', text]))
  return files
}

/** Creates a file with a certificate and its key, as `tls.certificates` expects, and returns its path. */
export async function makeSitePem(tier: Tier, ip: string): Promise<string> {
  const { cert_file, key_file } = await makeCertificate(tier, [ip], '/CN=site')
  appendFileSync(cert_file, readFileSync(key_file))
  return cert_file
}
