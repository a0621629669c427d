import { createECDH, createHash, createPrivateKey, hkdfSync } from 'node:crypto'

/** An account at the certificate authority. */
export interface AcmeAccount {
  /** The private key, as PEM. */
  readonly key: string
  /** The hash of the public key (RFC 7638). The response to each challenge ends with it. */
  readonly thumbprint: string
}

/**
 * Derives an ACME account from a secret. Load balancers with the same secret get the same account, so
 * any of them can respond to a challenge or complete an order that another one started.
 */
export function deriveAcmeAccount(secret: string): AcmeAccount {
  const scalar = Buffer.from(hkdfSync('sha256', secret, '', 'muster acme: account key', 32))
  scalar.writeUInt8(scalar.readUInt8(0) & 0x7f, 0) // a key must be less than the order of the curve
  const curve = createECDH('prime256v1')
  curve.setPrivateKey(scalar)
  const point = curve.getPublicKey() // the byte 4, then x and y
  const x = point.toString('base64url', 1, 33)
  const y = point.toString('base64url', 33)
  const publicKey = { crv: 'P-256', kty: 'EC', x, y } // RFC 7638 requires the fields in this order
  const key = createPrivateKey({
    format: 'jwk',
    key: { ...publicKey, d: scalar.toString('base64url') },
  })
  return {
    key: key.export({ format: 'pem', type: 'pkcs8' }).toString(),
    thumbprint: createHash('sha256').update(JSON.stringify(publicKey)).digest('base64url'),
  }
}
