/**
 * The sample application without Express and without sessions, for tests. Express needs three times the CPU time, for
 * the start and for each request. The environment is that of src/sandbox/drivers/apps/webapp/main.ts.
 */
import { openSync, writeSync } from 'node:fs'
import { createServer } from 'node:http'
import { createRequire } from 'node:module'

const { HOST, PORT, SERVER_IP, SERVER_NAME, SERVER_LEDGER } = process.env
const identity = { 'x-backend-ip': SERVER_IP, 'x-backend-name': SERVER_NAME }
const ledger = openSync(SERVER_LEDGER, 'a')

// Idle connections are the balancer's to close: one closed here could meet a request on its way.
const server = createServer({ keepAliveTimeout: 75_000 }, (request, response) => {
  const id = request.headers['x-ledger-id']
  if (request.method === 'POST' && id !== undefined) writeSync(ledger, `${String(id)}\n`)
  response.statusCode = request.url.split('?')[0] === '/' ? 200 : 404
  for (const [name, value] of Object.entries(identity)) response.setHeader(name, value)
  response.end(JSON.stringify({ host: SERVER_NAME, id }))
})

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

/** Loads `ws` only now, because most tests open no WebSocket. */
function newEcho() {
  const { WebSocketServer } = createRequire(import.meta.url)('ws')
  return new WebSocketServer({ noServer: true }).on('headers', headers =>
    headers.push(...Object.entries(identity).map(pair => pair.join(': '))),
  )
}
