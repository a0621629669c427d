import { KeyObject } from 'node:crypto'
import 'reflect-metadata' // @peculiar/x509 fails to load without it
import { X509CertificateGenerator } from '@peculiar/x509'

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' }

/**
 * Creates a self-signed certificate and its private key, in PEM format. HAProxy needs a certificate in
 * order to start, and serves this one for every domain that has no certificate. It contains no host
 * name, so it never takes precedence over a real certificate.
 */
export async function createPlaceholderCertificate(): Promise<string> {
  const keys = await crypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify'])
  const certificate = await X509CertificateGenerator.createSelfSigned(
    { name: 'CN=Muster has no certificate yet', keys, signingAlgorithm: ALGORITHM },
    crypto,
  )
  const key = KeyObject.from(keys.privateKey).export({ format: 'pem', type: 'pkcs8' })
  return `${certificate.toString('pem')}\n${key.toString()}`
}
