import { connect } from 'node:net'
import type { Address } from '../address.ts'

/**
 * The result of probing a TCP port.
 * - `answers`: the program sent data or closed the connection.
 * - `open`: the kernel accepted the connection, which it does even if the program hangs.
 * - `closed`: the connection couldn't be established.
 */
export type PortState = 'answers' | 'open' | 'closed'

/**
 * The HTTP/2 connection preface, to which HAProxy responds with its settings (RFC 9113, section 3.4).
 * The probe sends the preface because HAProxy would count a real request, or a connection without any
 * data, as client traffic.
 */
const HTTP2_PREFACE = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0'

/**
 * Probes a TCP port by connecting to it. Never rejects.
 * @param isHttp if true, also sends the HTTP/2 preface and waits for a response
 */
export function probePort(
  { ip, port }: Address,
  isHttp: boolean,
  timeoutMs: number,
): Promise<PortState> {
  return new Promise(resolve => {
    let state: PortState = 'closed'
    const socket = connect({ host: ip, port })
    const end = (last: PortState) => {
      clearTimeout(timer)
      socket.destroy()
      resolve(last)
    }
    // After this process stalls, Node runs timers before socket events. `setImmediate` lets pending
    // socket events be handled before the timeout.
    const timer = setTimeout(() => setImmediate(() => end(state)), timeoutMs)
    socket.on('connect', () => {
      state = 'open'
      if (isHttp) socket.write(HTTP2_PREFACE)
      else end(state)
    })
    socket.on('data', () => end('answers')).on('end', () => end('answers'))
    // With `accept_proxy`, HAProxy expects a PROXY protocol header, so it resets the probe's
    // connection, possibly before the `connect` event fires. A reset therefore counts as a response.
    socket.on('error', ({ code }: NodeJS.ErrnoException) => {
      end(state === 'open' || code === 'ECONNRESET' ? 'answers' : 'closed')
    })
  })
}
