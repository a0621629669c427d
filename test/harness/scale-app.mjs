/**
 * An application that has a limited number of workers, and can be made to hang. Unless it is hung, it
 * exits immediately on SIGTERM.
 *
 * Every request, including a health check, occupies a worker for the time given by `?work=MS`. After
 * SIGUSR2, the process never responds again, as in a deadlock. It still reads requests, so that it can
 * write their IDs to the ledger.
 *
 * Environment variables: `HOST`, `PORT`, `SERVER_NAME` and `SERVER_LEDGER`, as for
 * src/sandbox/drivers/apps/webapp/main.ts, and those in `SCALE_APP_ENV` (scale-tier.ts).
 */
import { openSync, writeSync } from 'node:fs'
import { createServer } from 'node:http'
import { WebSocketServer } from 'ws'

const { HOST, PORT, SERVER_NAME, SERVER_LEDGER, WORKERS, HELD, HUNG_TITLE } = process.env
const ledger = openSync(SERVER_LEDGER, 'a')
/** The requests that are waiting for a response, and the upgrade requests of open WebSockets. */
const open = new Set()
const waiting = []
let idleWorkers = Number(WORKERS)
let isHung = false

// The long timeout leaves it to the load balancer to close idle connections. If the server closed one,
// a request might already be on its way over that connection.
const server = createServer({ keepAliveTimeout: 75_000 }, (request, response) => {
  if (isHung) return recordHeld(request)
  open.add(request)
  withWorker(Number(parameterOf(request, 'work')), () => {
    const id = parameterOf(request, 'id')
    if (request.method === 'POST') writeSync(ledger, `${id}\n`)
    response.setHeader('x-backend-name', SERVER_NAME).end(id)
    open.delete(request)
  })
})

const echo = new WebSocketServer({ noServer: true })
echo.on('headers', headers => headers.push(`x-backend-name: ${SERVER_NAME}`))
server.on('upgrade', (request, socket, head) => {
  socket.on('error', () => socket.destroy())
  if (isHung) return recordHeld(request)
  echo.handleUpgrade(request, socket, head, opened => {
    open.add(request)
    opened.on('message', (data, binary) => isHung || opened.send(data, { binary }))
    opened.on('error', () => opened.terminate())
    opened.on('close', () => open.delete(request))
  })
})

server.listen(Number(PORT), HOST)
process.on('SIGUSR2', () => {
  isHung = true
  for (const request of open) recordHeld(request)
  process.title = HUNG_TITLE
  process.on('SIGTERM', () => {}) // Only SIGKILL can stop a hung process.
})

function withWorker(workMs, answer) {
  if (idleWorkers === 0) return void waiting.push(() => withWorker(workMs, answer))
  idleWorkers--
  setTimeout(() => {
    if (isHung) return
    answer()
    idleWorkers++
    waiting.shift()?.()
  }, workMs)
}

function recordHeld(request) {
  const id = parameterOf(request, 'id')
  if (id !== '') writeSync(ledger, `${HELD}${id}\n`)
}

function parameterOf({ url }, name) {
  return new URLSearchParams(url.split('?')[1]).get(name) ?? ''
}
