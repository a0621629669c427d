/** The application of the journey. SIGTERM ends it at once, so only Muster's drain saves its requests. */
const { appendFileSync, readFileSync } = require('node:fs')
const { createServer } = require('node:http')
const { hostname } = require('node:os')

/** Long enough that each replica always has open requests. */
const WORK_MS = 500
const { PORT, SECRET } = process.env
const version = readFileSync('version', 'utf8')
if (version === 'bad') {
  console.error(`cannot log in with ${SECRET}`)
  process.exit(1)
}

createServer({ keepAliveTimeout: 75_000 }, (request, response) => {
  const id = request.headers['x-ledger-id']
  if (request.method === 'POST') appendFileSync('/mnt/ledger', `${String(id)}\n`)
  response.setHeader('x-replica', JSON.stringify({ host: hostname(), version, secret: SECRET }))
  setTimeout(() => response.end(id), id === undefined ? 0 : WORK_MS)
}).listen(Number(PORT))
