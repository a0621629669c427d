/**
 * Starts the sample application. It reads these environment variables:
 * - `PORT`: the port to listen on. Default: 3000.
 * - `HOST`: the address to listen on. Default: all addresses.
 * - `SERVER_IP`: the IP address to report. Default: this machine's first address.
 * - `SERVER_NAME`: the name to report. Default: the host name.
 * - `SERVER_TAG`: the tag to report. Default: empty.
 * - `SERVER_LEDGER`: the file for the IDs of executed POST requests. Default: keep them in memory.
 * - `SERVER_DIES_AT_ONCE`: if `1`, SIGTERM kills the process immediately, like a program without
 *   graceful shutdown.
 */
import { createServer } from 'node:http'
import { hostname, networkInterfaces } from 'node:os'
import { createApp } from './app.ts'
import { addWebSocketEcho } from './echo.ts'

const env = process.env
const port = Number(env['PORT'] ?? 3000)
const identity = {
  ip: env['SERVER_IP'] ?? findFirstInterfaceIp(),
  host: env['SERVER_NAME'] ?? hostname(),
  tag: env['SERVER_TAG'] ?? '',
}
const app = createApp({
  ...identity,
  ...(env['SERVER_LEDGER'] ? { ledgerPath: env['SERVER_LEDGER'] } : {}),
})

// Use a long keep-alive timeout so that the load balancer closes idle connections first. Closing one
// here could race with a new request.
const server = createServer({ keepAliveTimeout: 75_000 }, app)
addWebSocketEcho(server, identity)
server.on('error', failure => {
  console.error(`cannot listen on port ${port}: ${failure.message}`)
  process.exit(1)
})
server.listen(port, env['HOST'], () => console.log(`listening on ${env['HOST'] ?? '*'}:${port}`))

// Shut down gracefully: stop accepting connections, and exit once the open requests have finished.
if (env['SERVER_DIES_AT_ONCE'] !== '1')
  for (const signal of ['SIGTERM', 'SIGINT'] as const) process.once(signal, () => server.close())

function findFirstInterfaceIp(): string {
  const addresses = Object.values(networkInterfaces()).flatMap(list => list ?? [])
  return (
    addresses.find(address => !address.internal && address.family === 'IPv4')?.address ?? '127.0.0.1'
  )
}
