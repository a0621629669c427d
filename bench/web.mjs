// The servers behind the load balancers. One listens on each of the comma-separated addresses in `HOST`.
// It reads a request's body, and answers `/bytes/N` with N bytes, and anything else with its own address.
import { randomBytes } from 'node:crypto'
import { createServer } from 'node:http'

const bodies = new Map()
function bodyFor(url) {
  const [, bytes] = /^\/bytes\/(\d+)/.exec(url) ?? []
  return bytes && bodies.getOrInsertComputed(Number(bytes), randomBytes)
}

for (const ip of process.env.HOST.split(','))
  createServer((request, response) =>
    request.resume().on('end', () => response.end(bodyFor(request.url) ?? ip)),
  ).listen(3000, ip)
