import type { X509Certificate } from 'node:crypto'

/** The DER encoding of 2.5.29.35, the object identifier of the Authority Key Identifier extension. */
const AUTHORITY_KEY_OID = Buffer.from('0603551d23', 'hex')
/** The tags of the nested values that follow it: OCTET STRING, SEQUENCE, and `keyIdentifier`. */
const KEY_IDENTIFIER_TAGS = [0x04, 0x30, 0x80]

/**
 * Returns the ID by which a certificate authority finds a certificate's renewal information (RFC 9773,
 * section 4.1), or undefined if the certificate doesn't identify its issuer's key.
 */
export function readRenewalId({ raw, serialNumber }: X509Certificate): string | undefined {
  const keyIdentifier = readAuthorityKeyIdentifier(raw)
  if (keyIdentifier === undefined) return undefined
  const digits = serialNumber.length % 2 === 0 ? serialNumber : `0${serialNumber}`
  // DER puts a zero byte before a positive number whose first bit is set.
  const serial = Buffer.from(/^[0-7]/.test(digits) ? digits : `00${digits}`, 'hex')
  return `${keyIdentifier.toString('base64url')}.${serial.toString('base64url')}`
}

/**
 * Node doesn't expose this extension. @peculiar/x509 does, but it is large, and would stay in the
 * memory of every load balancer that has a certificate.
 */
function readAuthorityKeyIdentifier(der: Buffer): Buffer | undefined {
  const start = der.indexOf(AUTHORITY_KEY_OID)
  if (start < 0) return undefined
  let value = der.subarray(start + AUTHORITY_KEY_OID.length)
  for (const tag of KEY_IDENTIFIER_TAGS) {
    const [foundTag, first = 0] = value
    // From 128 bytes on, the first byte only says how many bytes the length has.
    const lengthBytes = first < 0x80 ? 0 : first - 0x80
    if (foundTag !== tag || lengthBytes > 2 || value.length < 2 + lengthBytes) return undefined
    const length = lengthBytes === 0 ? first : value.readUIntBE(2, lengthBytes)
    value = value.subarray(2 + lengthBytes, 2 + lengthBytes + length)
  }
  return value
}
