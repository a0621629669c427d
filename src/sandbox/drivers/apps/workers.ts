/**
 * An application with worker slots, like gunicorn or PHP-FPM. A request for `/work` holds a worker
 * for a fixed time, as if it waited for a database. So a replica can be full while it needs almost no
 * CPU. Other paths need no worker, and answer with an `AppStart`.
 *
 * Environment: `HOST`, `PORT`, `SERVER_NAME` and `SERVER_LEDGER` as for src/sandbox/drivers/apps/webapp/main.ts, and
 * `WORKERS` and `WORK_MS`.
 */
import { appendFileSync } from 'node:fs'
import { createServer } from 'node:http'

/** The start of one replica. The times are milliseconds since 1970. */
export interface AppStart {
  /** `SERVER_NAME`, a slash, and a text that no other replica has. Also in the header `x-backend-name`. */
  readonly name: string
  readonly startedAtMs: number
  readonly listeningAtMs: number
}

const { HOST, PORT, SERVER_NAME, SERVER_LEDGER, WORKERS, WORK_MS } = process.env
const startedAtMs = performance.timeOrigin
const name = `${SERVER_NAME}/${startedAtMs}`
const waiting: (() => void)[] = []
let idleWorkers = Number(WORKERS)
let listeningAtMs = startedAtMs

// Idle connections are the balancer's to close: one closed here could meet a request on its way.
const server = createServer({ keepAliveTimeout: 75_000 }, (request, response) => {
  response.setHeader('x-backend-name', name)
  if (!request.url?.startsWith('/work'))
    return void response.end(JSON.stringify({ name, startedAtMs, listeningAtMs } satisfies AppStart))
  const line = `${String(request.headers['x-ledger-id'] ?? 'done')}\n`
  waiting.push(() => {
    if (request.method === 'POST' && SERVER_LEDGER) appendFileSync(SERVER_LEDGER, line)
    response.end(line)
  })
  work()
})

server.listen(Number(PORT), HOST, () => (listeningAtMs = startedAtMs + performance.now()))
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
