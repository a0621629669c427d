// The sample application for the dashboard screenshots. Its responses take about $TAKES_MS
// milliseconds. It crashes at startup if its `version` file mentions coupons. It also crashes with a
// database error while the directory $FAULTS contains a file that is named after one of its host's IP
// addresses.
import { existsSync, readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { networkInterfaces } from 'node:os'

const { FAULTS, PORT, TAKES_MS } = process.env
const addresses = Object.values(networkInterfaces()).flat()

function crashIf(isBroken, error) {
  if (!isBroken) return
  console.error(error)
  process.exit(1)
}
const checkDatabase = () =>
  crashIf(
    FAULTS && addresses.some(({ address }) => existsSync(`${FAULTS}/${address}`)),
    'Error: connect ECONNREFUSED 10.0.0.31:5432',
  )

crashIf(readFileSync('version', 'utf8').includes('coupons'), 'Error: COUPON_KEY is not set')
checkDatabase()
setInterval(checkDatabase, 1_000)
createServer(({ url }, response) => {
  const takesMs = url === '/' ? 0 : Number(TAKES_MS) * (0.5 - 0.7 * Math.log(1 - Math.random()))
  const status = url !== '/' && Math.random() < 0.02 ? 404 : 200
  setTimeout(() => response.writeHead(status).end('ok\n'), takesMs)
}).listen(Number(PORT), () => console.log(`listening on ${PORT}`))
process.on('SIGTERM', () => process.exit(0))
