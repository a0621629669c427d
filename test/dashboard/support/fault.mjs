// Loaded before the sample application, to inject the fault that is named in the file at `$FAULT`.
import { existsSync, readFileSync } from 'node:fs'
import { Server } from 'node:http'

const read = () => (existsSync(process.env.FAULT) ? readFileSync(process.env.FAULT, 'utf8') : '')
let fault = read()

function look() {
  fault = read()
  if (fault === 'exit') process.exit(0)
  if (fault === 'crash') throw new Error('connect ECONNREFUSED 10.0.0.31:5432')
}
look()
setInterval(look, 50).unref()

const emit = Reflect.get(Server.prototype, 'emit')
Server.prototype.emit = function (event, request, response) {
  const pass = () => emit.apply(this, arguments)
  if (event !== 'request') return pass()
  const isCheck = !request.url.includes('id=')
  if (fault === 'check-fails' && isCheck) return response.writeHead(500).end('no database')
  return fault === 'slow' && !isCheck ? setTimeout(pass, 120) : pass()
}
