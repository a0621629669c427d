/**
 * An application for long connections. `/download?id=…&blocks=…` sends the blocks of `blocks.mjs`
 * slowly. `/upload` with the same parameters answers 200 if it gets them, and 422 otherwise. Other
 * paths answer with the id. WebSockets echo.
 *
 * Environment: `HOST`, `PORT`, `SERVER_NAME` and `SERVER_LEDGER` as for src/sandbox/drivers/apps/webapp/main.ts.
 */
import { openSync, writeSync } from 'node:fs'
import { createServer } from 'node:http'
import { buffer } from 'node:stream/consumers'
import { WebSocketServer } from 'ws'
import { BLOCK_BYTES, contentOf, sendSlowly } from './blocks.mjs'

const { HOST, PORT, SERVER_NAME, SERVER_LEDGER } = process.env
const ledger = openSync(SERVER_LEDGER, 'a')

// Idle connections are the balancer's to close: one closed here could meet a request on its way.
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
