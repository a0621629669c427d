// node servers.mjs CERTIFICATE
//
// Runs web servers on all of this host's addresses. Each response contains the server's address, and
// the request as the server received it.
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { createServer as createTlsServer } from 'node:https'

const PORTS = [80, 3000, 3128, 5432, 6379, 6443, 8000, 8001, 8008, 8080, 8888, 9000]
const TLS_PORTS = [443, 8443]
const pem = readFileSync(process.argv[2])

function answer(request, response) {
  const { localAddress, localPort } = request.socket
  const headers = Object.entries(request.headers).filter(([name]) => /^(host|x-|cookie)/.test(name))
  const lines = [
    `${localAddress}:${localPort} ${request.method} ${request.url}`,
    ...headers.map(String),
  ]
  response.setHeader('content-type', request.url.endsWith('.css') ? 'text/css' : 'text/plain')
  response.end(`${lines.join('\n')}\n`)
}

const servers = [
  ...PORTS.map(port => createServer(answer).listen(port, '0.0.0.0')),
  ...TLS_PORTS.map(port => createTlsServer({ key: pem, cert: pem }, answer).listen(port, '0.0.0.0')),
]
await Promise.all(servers.map(server => once(server, 'listening')))
console.log('all listen')
