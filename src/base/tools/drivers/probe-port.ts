import { connect } from 'node:net'
import type { Address } from '../address.ts'

/**
 * - `answers`: the program has sent something, or has ended the connection.
 * - `open`: the kernel has accepted the connection. It does that also for a program that hangs.
 */
export type PortState = 'answers' | 'open' | 'closed'

/** HAProxy answers this with its settings (RFC 9113, section 3.4). A request, or an empty connection, would count as a visitor's. */
const HTTP2_PREFACE = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0'

/** Connects to a TCP port. Never rejects. @param isHttp if true, it also waits for a response */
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
    // After a stall of this process, timers run before the events of sockets.
    const timer = setTimeout(() => setImmediate(() => end(state)), timeoutMs)
    socket.on('connect', () => {
      state = 'open'
      if (isHttp) socket.write(HTTP2_PREFACE)
      else end(state)
    })
    socket.on('data', () => end('answers')).on('end', () => end('answers'))
    // With `accept_proxy`, HAProxy resets the connection, perhaps before this process has seen it open.
    socket.on('error', ({ code }: NodeJS.ErrnoException) => {
      end(state === 'open' || code === 'ECONNRESET' ? 'answers' : 'closed')
    })
  })
}
