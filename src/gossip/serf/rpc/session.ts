import { createHash, timingSafeEqual } from 'node:crypto'
import { ValueScanner } from '../../../base/codec/index.ts'
import { decodeRecord, encodeRecord, type Fields, type Seq, seq, text } from './records.ts'
import {
  AUTH_FAILED,
  AUTH_REQUIRED,
  COMMANDS_WITHOUT_BODY,
  REQUEST_BODIES,
  RPC_VERSION,
  type RpcRequest,
} from './requests.ts'

/**
 * The maximum size of a request, which bounds memory use. For comparison, Serf's largest event is 9
 * KiB.
 */
export const REQUEST_BYTES_MAX = 256 * 1024

/** What the driver of an `RpcSession` should do next. */
export type SessionStep =
  /** Wait for more bytes. */
  | { readonly kind: 'wait' }
  /** Write the bytes, then call `next` again. */
  | { readonly kind: 'response'; readonly bytes: Uint8Array }
  /** Write the bytes, if there are any, then close the connection. */
  | { readonly kind: 'close'; readonly bytes?: Uint8Array; readonly reason: string }
  /** Perform the request, write the response, then call `next` again. */
  | { readonly kind: 'perform'; readonly request: RpcRequest }

/**
 * The agent's side of an RPC connection, without I/O. Turns bytes into steps for the driver.
 */
export class RpcSession {
  readonly #scanner = new ValueScanner(REQUEST_BYTES_MAX)
  readonly #authKey: string
  #hasHandshake = false
  #isAuthenticated: boolean
  /**
   * The command and sequence number of the latest header. If a header omits either field, the field
   * keeps its previous value (serf-rpc §1.2).
   */
  #command = ''
  #seq: Seq = 0
  /** True if the header of a request has arrived, but not its body. */
  #isBodyNext = false
  #closeReason: string | undefined

  /**
   * @param authKey the key that clients must send, or an empty string if no authentication is required
   */
  constructor(authKey: string) {
    this.#authKey = authKey
    this.#isAuthenticated = authKey === ''
  }

  get pendingBytes(): number {
    return this.#scanner.pendingBytes
  }

  get isLoggedIn(): boolean {
    return this.#hasHandshake && this.#isAuthenticated
  }

  receive(chunk: Uint8Array): void {
    if (this.#closeReason === undefined) this.#scanner.push(chunk)
  }

  next(): SessionStep {
    if (this.#closeReason !== undefined) return { kind: 'close', reason: this.#closeReason }
    try {
      return this.#next()
    } catch (malformed) {
      return this.#close(malformed instanceof Error ? malformed.message : 'malformed input')
    }
  }

  #next(): SessionStep {
    const bytes = this.#scanner.takeNextValue()
    if (bytes === undefined) return { kind: 'wait' }
    const fields = decodeRecord(bytes)
    if (this.#isBodyNext) return this.#handleBody(fields)
    if (fields.has('Command')) this.#command = text.decode(fields.get('Command'))
    if (fields.has('Seq')) this.#seq = seq.decode(fields.get('Seq'))
    return this.#handleHeader()
  }

  /**
   * Handles the header of a request. Only some errors close the connection, as in Serf (serf-rpc §3).
   */
  #handleHeader(): SessionStep {
    const command = this.#command
    if (command !== 'handshake' && !this.#hasHandshake)
      return this.#respondAndClose('Handshake required')
    if (command !== 'handshake' && command !== 'auth' && !this.#isAuthenticated)
      return this.#respond(AUTH_REQUIRED)
    if (COMMANDS_WITHOUT_BODY.some(name => name === command))
      return { kind: 'perform', request: { seq: this.#seq, command } as RpcRequest }
    if (!Object.hasOwn(REQUEST_BODIES, command)) return this.#respondAndClose('Unsupported command')
    this.#isBodyNext = true
    return this.#next() // the body may have arrived with the header
  }

  #handleBody(fields: Fields): SessionStep {
    this.#isBodyNext = false
    const command = this.#command as keyof typeof REQUEST_BODIES
    if (command === 'handshake') return this.#handshake(REQUEST_BODIES.handshake.decode(fields).version)
    if (command === 'auth') return this.#authenticate(REQUEST_BODIES.auth.decode(fields).authKey)
    const request = { seq: this.#seq, command, ...REQUEST_BODIES[command].decode(fields) } as RpcRequest
    return { kind: 'perform', request }
  }

  #handshake(version: number): SessionStep {
    if (version !== RPC_VERSION) return this.#respond('Unsupported IPC version')
    if (this.#hasHandshake) return this.#respond('Handshake already performed')
    this.#hasHandshake = true
    return this.#respond('')
  }

  #authenticate(key: string): SessionStep {
    if (!isSameSecret(key, this.#authKey)) return this.#respond(AUTH_FAILED)
    this.#isAuthenticated = true
    return this.#respond('')
  }

  #respond(error: string): SessionStep {
    return { kind: 'response', bytes: encodeResponseHeader(this.#seq, error) }
  }

  #respondAndClose(error: string): SessionStep {
    return { ...this.#close(error), bytes: encodeResponseHeader(this.#seq, error) }
  }

  #close(reason: string): { kind: 'close'; reason: string } {
    this.#closeReason = reason
    return { kind: 'close', reason }
  }
}

export function encodeResponseHeader(seq: Seq, error: string): Uint8Array {
  return encodeRecord({ Error: error, Seq: seq })
}

/** Compares two secrets in constant time, so that an attacker can't guess the key from the timing. */
function isSameSecret(a: string, b: string): boolean {
  const digest = (text: string) => createHash('sha256').update(text).digest()
  return timingSafeEqual(digest(a), digest(b))
}
