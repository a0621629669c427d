/**
 * A sample application with a fixed number of workers, like gunicorn or PHP-FPM. A request for `/work`
 * occupies a worker for a fixed time, as if it were waiting for a database. A replica can therefore be
 * saturated while using almost no CPU. Other paths don't need a worker, and respond with an `AppStart`.
 *
 * It reads the environment variables `WORKERS` and `WORK_MS`, as well as `HOST`, `PORT`, `SERVER_NAME`
 * and `SERVER_LEDGER`, which are described in src/sandbox/drivers/apps/webapp/main.ts.
 */
import { appendFileSync } from 'node:fs'
import { createServer } from 'node:http'

/** When a replica started and began listening, in milliseconds since the Unix epoch. */
export interface AppStart {
  /**
   * `SERVER_NAME`, followed by a slash and a string that is unique to this replica. Also sent in the
   * `x-backend-name` header.
   */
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

// Use a long keep-alive timeout so that the load balancer closes idle connections first. Closing one
// here could race with a new request.
const server = createServer({ keepAliveTimeout: 75_000 }, (request, response) => {
  response.setHeader('x-backend-name', name)
  if (!request.url?.startsWith('/work'))
    return void response.end(JSON.stringify({ name, startedAtMs, listeningAtMs } satisfies AppStart))
  const line = `${String(request.headers['x-ledger-id'] ?? 'done')}\n`
  waiting.push(() => {
    if (request.method === 'POST' && SERVER_LEDGER) appendFileSync(SERVER_LEDGER, line)
    response.end(line)
  })
  dispatchNextRequest()
})

server.listen(Number(PORT), HOST, () => (listeningAtMs = startedAtMs + performance.now()))
for (const signal of ['SIGTERM', 'SIGINT']) process.once(signal, () => server.close())

/** Assigns the oldest waiting request to a worker, if a worker is idle. */
function dispatchNextRequest(): void {
  const answer = idleWorkers > 0 ? waiting.shift() : undefined
  if (answer === undefined) return
  idleWorkers--
  setTimeout(() => {
    answer()
    idleWorkers++
    dispatchNextRequest()
  }, Number(WORK_MS))
}
