import { MusterError } from '../../../base/tools/index.ts'

class Base64Error extends MusterError {
  readonly code = 'SERF_BASE64'
}

const VALID_START = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?/

/**
 * Decodes base64 with padding. Line ends are ignored.
 * @throws Base64Error with the message of Go's decoder, which `serf keys` prints
 */
export function decodeBase64(text: string): Uint8Array {
  const characters = text.replace(/[\r\n]/g, '')
  const validLength = VALID_START.exec(characters)?.[0].length ?? 0
  const rest = characters.slice(validLength)
  if (rest === '') return Buffer.from(characters, 'base64')
  // Report the same error position as Go, which is that of the first invalid character. If all
  // characters are valid, it is the start of the incomplete group, or the position after the first "="
  // if only the second "=" is missing.
  const errorIndex = /^[^=]{2}=$/.test(rest) ? 3 : Math.max(0, rest.search(/[^A-Za-z0-9+/]/))
  throw new Base64Error(`illegal base64 data at input byte ${validLength + errorIndex}`)
}
