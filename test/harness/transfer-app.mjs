/**
 * An application for testing long-lived connections. `/download?id=…&blocks=…` slowly sends the blocks
 * from `blocks.mjs`. `/upload` takes the same parameters, and responds with 200 if it receives exactly
 * those blocks, or 422 otherwise. All other paths respond with the ID, and WebSocket messages are
 * echoed.
 *
 * Environment variables: `HOST`, `PORT`, `SERVER_NAME` and `SERVER_LEDGER`, as for
 * src/sandbox/drivers/apps/webapp/main.ts.
 */
import { openSync, writeSync } from 'node:fs'
import { createServer } from 'node:http'
import { buffer } from 'node:stream/consumers'
import { WebSocketServer } from 'ws'
import { BLOCK_BYTES, contentOf, sendSlowly } from './blocks.mjs'

const { HOST, PORT, SERVER_NAME, SERVER_LEDGER } = process.env
const ledger = openSync(SERVER_LEDGER, 'a')

// The long timeout leaves it to the load balancer to close idle connections. If the server closed one,
// a request might already be on its way over that connection.
const server = createServer({ keepAliveTimeout: 75_000 }, (request, response) => {
  const { pathname, searchParams } = new URL(request.url ?? '/', 'http://app')
  const id = searchParams.get('id') ?? ''
  const blocks = Number(searchParams.get('blocks'))
  if (request.method === 'POST') writeSync(ledger, `${id}\n`)
  response.setHeader('x-backend-name', SERVER_NAME)
  if (pathname === '/download') {
    response.setHeader('content-length', blocks * BLOCK_BYTES)
    const stop = sendSlowly(
      id,
      blocks,
      block => response.write(block),
      () => response.end(),
    )
    response.on('close', stop)
  } else if (pathname === '/upload')
    buffer(request).then(
      body => response.writeHead(body.equals(contentOf(id, blocks)) ? 200 : 422).end(),
      () => response.destroy(),
    )
  else response.end(id)
})

new WebSocketServer({ server })
  .on('headers', headers => headers.push(`x-backend-name: ${SERVER_NAME}`))
  .on('connection', socket => {
    socket.on('message', (data, binary) => socket.send(data, { binary }))
    socket.on('error', () => socket.terminate())
  })

server.listen(Number(PORT), HOST)
