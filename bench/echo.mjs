// The server for the `prover` benchmark. It answers each request with the request's `id` parameter, and
// echoes each WebSocket message. It listens on port 3000 of the address in `HOST`.
import { createServer } from 'node:http'
import { WebSocketServer } from 'ws'

const sockets = new WebSocketServer({ noServer: true })
sockets.on('headers', headers => headers.push(`x-backend-ip: ${process.env.HOST}`))
sockets.on('connection', socket =>
  socket.on('message', (data, isBinary) => socket.send(data, { binary: isBinary })),
)
createServer((request, response) => {
  request.resume()
  response
    .setHeader('x-backend-ip', process.env.HOST)
    .end(new URL(request.url, 'http://x').searchParams.get('id'))
})
  .on('upgrade', (request, socket, rest) => {
    sockets.handleUpgrade(request, socket, rest, opened => sockets.emit('connection', opened, request))
  })
  .listen(3000, process.env.HOST)
