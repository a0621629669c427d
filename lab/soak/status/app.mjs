// The application of the status check. The file `FAULT` names the fault that it has at the moment.
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'

const { HOST, PORT, SERVER_NAME, FAULT } = process.env
const LOOK_MS = 100

const read = () => readFileSync(FAULT, 'utf8')
let fault = read()
setInterval(() => (fault = read()), LOOK_MS).unref()

const server = createServer({ keepAliveTimeout: 75_000 }, (request, response) => {
  const id = request.headers['x-ledger-id']
  const isCheck = id === undefined
  if (fault === 'hangs' && !isCheck) return
  const fails = fault === 'is-sick' || (fault === 'errors' && !isCheck)
  response.writeHead(fails ? 502 : 200, { 'x-backend-name': SERVER_NAME }).end(String(id))
})
server.listen(Number(PORT), HOST)
process.once('SIGTERM', () => process.exit())
