/**
 * A version of the sample application without Express or sessions. Tests use it because Express takes
 * three times as much CPU time, both at startup and for each request. It uses the same environment
 * variables as src/sandbox/drivers/apps/webapp/main.ts.
 */
import { openSync, writeSync } from 'node:fs'
import { createServer } from 'node:http'
import { createRequire } from 'node:module'

const { HOST, PORT, SERVER_IP, SERVER_NAME, SERVER_LEDGER } = process.env
const identity = { 'x-backend-ip': SERVER_IP, 'x-backend-name': SERVER_NAME }
const ledger = openSync(SERVER_LEDGER, 'a')

// The long timeout leaves it to the load balancer to close idle connections. If the server closed one,
// a request might already be on its way over that connection.
const server = createServer({ keepAliveTimeout: 75_000 }, (request, response) =>
  request.resume().on('end', () => respond(request, response)),
)

function respond(request, response) {
  const id = request.headers['x-ledger-id']
  if (request.method === 'POST' && id !== undefined) writeSync(ledger, `${String(id)}\n`)
  response.statusCode = request.url.split('?')[0] === '/' ? 200 : 404
  for (const [name, value] of Object.entries(identity)) response.setHeader(name, value)
  response.end(JSON.stringify({ host: SERVER_NAME, id }))
}

let echo
server.on('upgrade', (request, socket, head) => {
  echo ??= newEcho()
  echo.handleUpgrade(request, socket, head, opened => {
    opened.on('message', (data, binary) => opened.send(data, { binary }))
    opened.on('error', () => opened.terminate())
  })
})

server.on('error', failure => {
  console.error(`cannot listen on port ${PORT}: ${failure.message}`)
  process.exit(1)
})
server.listen(Number(PORT), HOST, () => console.log(`listening on ${HOST}:${PORT}`))
for (const signal of ['SIGTERM', 'SIGINT']) process.once(signal, () => server.close())

/** Loads `ws` lazily, because most tests don't open a WebSocket. */
function newEcho() {
  const { WebSocketServer } = createRequire(import.meta.url)('ws')
  return new WebSocketServer({ noServer: true }).on('headers', headers =>
    headers.push(...Object.entries(identity).map(pair => pair.join(': '))),
  )
}
