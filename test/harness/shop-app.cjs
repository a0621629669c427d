/**
 * The application that the tests deploy. Words in the file `version` next to it change its behavior:
 * - `crash`: it doesn't start.
 * - `errors`: it responds with 500 to everything except its readiness check.
 * - `missing`: the same, but with 404.
 * - `bad-cart`: only `/cart` responds with 500. (`/broken` fails in every version.)
 * - `badjobs`, `latejobs`: its worker crashes after 4 s or 8 s, as if it had first loaded a framework.
 *
 *   node app.js build      writes a script with the version in its name
 *   node app.js migrate    notes the version in the file MIGRATIONS
 *   node app.js work       notes the version in DATA_DIR/worker, and runs on
 *   node app.js            serves
 */
const { appendFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } = require('node:fs')
const { createServer } = require('node:http')

const { PORT, DATA_DIR, LEDGER, MIGRATIONS, SECRET = '' } = process.env
const version = readFileSync(`${__dirname}/version`, 'utf8').trim()

const tasks = {
  build() {
    mkdirSync('assets')
    writeFileSync(`assets/${version}.js`, version)
  },
  migrate() {
    console.log(`migrating with ${SECRET}`)
    appendFileSync(MIGRATIONS, `${version}\n`)
  },
  work() {
    writeFileSync(`${DATA_DIR}/worker`, version)
    setInterval(() => undefined, 1_000)
    if (version.includes('badjobs')) setTimeout(() => process.exit(1), 4_000)
    if (version.includes('latejobs')) setTimeout(() => process.exit(1), 8_000 - performance.now())
  },
  serve() {
    if (version.includes('crash')) throw new Error('this version does not start')
    const server = createServer({ keepAliveTimeout: 75_000 }, (request, response) => {
      const id = request.headers['x-ledger-id']
      const [path] = request.url.split('?')
      if (request.method === 'POST' && id !== undefined) appendFileSync(LEDGER, `${String(id)}\n`)
      if (version.includes('errors') && path !== '/up') response.statusCode = 500
      if (version.includes('missing') && path !== '/up') response.statusCode = 404
      if (path === '/broken' || (version.includes('bad-cart') && path === '/cart'))
        response.statusCode = 500
      if (path.startsWith('/assets/') && !existsSync(`${__dirname}${path}`)) response.statusCode = 404
      response.setHeader('x-backend-name', version)
      response.end(JSON.stringify({ version, id, secret: SECRET }))
    })
    server.listen(Number(PORT))
    process.once('SIGTERM', () => server.close())
  },
}
tasks[process.argv[2] ?? 'serve']()
