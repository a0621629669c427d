import type { Server } from 'node:http'
import { WebSocketServer } from 'ws'

/** The maximum size of a message that is echoed. */
const MESSAGE_BYTES_MAX = 16 * 1024

/**
 * Adds a WebSocket endpoint at `/ws` that echoes every message. The handshake's response headers
 * identify the server.
 */
export function addWebSocketEcho(
  server: Server,
  identity: { readonly ip: string; readonly host: string },
): void {
  const sockets = new WebSocketServer({ noServer: true, maxPayload: MESSAGE_BYTES_MAX })
  sockets.on('headers', headers =>
    headers.push(`x-backend-ip: ${identity.ip}`, `x-backend-name: ${identity.host}`),
  )
  sockets.on('connection', socket => {
    socket.on('message', (data, isBinary) => socket.send(data, { binary: isBinary }))
    socket.on('error', () => socket.terminate()) // The client sent an invalid or oversized message.
  })
  server.on('upgrade', (request, socket, head) => {
    socket.on('error', () => socket.destroy())
    if (request.url?.split('?')[0] === '/ws') {
      sockets.handleUpgrade(request, socket, head, opened =>
        sockets.emit('connection', opened, request),
      )
    } else socket.end('HTTP/1.1 404 Not Found\r\nconnection: close\r\ncontent-length: 0\r\n\r\n')
  })
}
