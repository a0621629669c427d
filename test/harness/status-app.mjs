// The application for status-site.ts. The file at `FAULT` contains the fault to simulate, if any. The
// fallback server also acts as the pager, and appends the messages from `notify` to the file at
// `PAGER`.
import { appendFileSync, readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { json } from 'node:stream/consumers'

const { HOST, PORT, SERVER_NAME, FAULT, PAGER } = process.env
const LOOK_MS = 100

const read = () => readFileSync(FAULT, 'utf8')
let fault = read()
setInterval(() => (fault = read()), LOOK_MS).unref()

const server = createServer({ keepAliveTimeout: 75_000 }, (request, response) => {
  if (request.url === '/pager')
    return void json(request).then(message => {
      appendFileSync(PAGER, `${JSON.stringify({ atMs: Date.now(), ...message })}\n`)
      response.end()
    })
  const id = request.headers['x-ledger-id']
  const isCheck = id === undefined
  const fails = fault === 'errors' && !isCheck
  response.writeHead(fails ? 502 : 200, { 'x-backend-name': SERVER_NAME }).end(String(id))
})
server.listen(Number(PORT), HOST)
process.once('SIGTERM', () => process.exit())
