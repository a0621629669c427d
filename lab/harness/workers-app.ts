/**
 * An application with worker slots, like gunicorn or PHP-FPM. A request holds a worker for a fixed
 * time, as if it waited for a database. So a replica can be full while it needs almost no processor.
 *
 * Environment: `HOST`, `PORT`, `SERVER_NAME` (the host's name), `WORKERS`, `WORK_MS`, and two files
 * that replicas can share: `SERVER_LEDGER` gets the id of each POST, `SERVER_STARTS` each `AppStart`.
 */
import { appendFileSync } from 'node:fs'
import { createServer } from 'node:http'

/** The start of one replica. The times are milliseconds since 1970. */
export interface AppStart {
  /** The value of the header `x-backend-name` in the replica's answers: `HOSTNAME:PORT`. */
  readonly name: string
  readonly startedAtMs: number
  readonly listeningAtMs: number
}

const { HOST, PORT, SERVER_NAME, SERVER_LEDGER, SERVER_STARTS, WORKERS, WORK_MS } = process.env
const name = `${SERVER_NAME}:${PORT}`
const waiting: (() => void)[] = []
let idleWorkers = Number(WORKERS)

// Idle connections are the balancer's to close: one closed here could meet a request on its way.
const server = createServer({ keepAliveTimeout: 75_000 }, (request, response) => {
  if (request.url === '/health') return void response.end()
  const id = String(request.headers['x-request-id'] ?? '')
  waiting.push(() => {
    if (request.method === 'POST' && SERVER_LEDGER) appendFileSync(SERVER_LEDGER, `${id}\n`)
    response.setHeader('x-backend-name', name).end(`${JSON.stringify({ replica: name, id })}\n`)
  })
  work()
})

server.listen(Number(PORT), HOST, () => {
  const startedAtMs = performance.timeOrigin
  const start: AppStart = { name, startedAtMs, listeningAtMs: startedAtMs + performance.now() }
  if (SERVER_STARTS) appendFileSync(SERVER_STARTS, `${JSON.stringify(start)}\n`)
})
for (const signal of ['SIGTERM', 'SIGINT']) process.once(signal, () => server.close())

/** Gives the oldest waiting request to an idle worker, if there are both. */
function work(): void {
  const answer = idleWorkers > 0 ? waiting.shift() : undefined
  if (answer === undefined) return
  idleWorkers--
  setTimeout(() => {
    answer()
    idleWorkers++
    work()
  }, Number(WORK_MS))
}
