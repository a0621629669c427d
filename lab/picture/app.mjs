// The application of the pictures. Its responses take about $TAKES_MS. The file $FAULT can hold a path: requests for it
// then fail, as without a database. With the word `crash` there, the application ends at its start.
import { existsSync, readFileSync } from 'node:fs'
import { createServer } from 'node:http'

const { FAULT = '', HOST, PORT = 3000, TAKES_MS = 20 } = process.env
const ERROR = 'Error: connect ECONNREFUSED 10.0.0.31:5432'
const fault = () => (existsSync(FAULT) ? readFileSync(FAULT, 'utf8') : undefined)

if (fault() === 'crash') {
  console.error(ERROR)
  process.exit(1)
}
createServer(({ url }, response) => {
  const path = fault()
  const fails = path !== undefined && url !== '/' && url.startsWith(path)
  if (fails) console.error(ERROR)
  const takesMs = url === '/' ? 0 : Number(TAKES_MS) * (0.5 - 0.7 * Math.log(1 - Math.random()))
  setTimeout(() => response.writeHead(fails ? 502 : 200).end('ok\n'), takesMs)
}).listen(Number(PORT), HOST, () => console.log(`listening on ${PORT}`))
process.on('SIGTERM', () => process.exit(0))
