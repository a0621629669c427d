/**
 * The application of the soak: `node app.cjs APPLICATION web|jobs|tick`. The file `version` says how it behaves.
 * After SIGUSR2 it hangs, as if its database did: it takes requests, and answers only its health check.
 */
const { openSync, readFileSync, writeSync } = require('node:fs')
const { createServer } = require('node:http')
const { hostname } = require('node:os')

const WORK_MS = 100
const version = readFileSync('version', 'utf8')
if (version.endsWith('crash')) throw new Error('this version does not start')

if (process.argv[3] === 'jobs') setInterval(() => console.log('a job is done'), 5_000)
else if (process.argv[3] === 'tick') {
  // All hosts have the soak's monotonic clock, also while their wall clock jumps.
  const run = {
    id: 'tick',
    host: hostname(),
    pid: process.pid,
    version,
    monotonicMs: Number(process.hrtime.bigint() / 1_000_000n),
  }
  writeSync(openSync('/mnt/ledger', 'a'), `${JSON.stringify(run)}\n`)
  setTimeout(() => console.log('a run is done'), 10_000)
} else {
  const ledger = openSync('/mnt/ledger', 'a')
  let hangs = false
  process.on('SIGUSR2', () => (hangs = true))
  const respond = (request, response) => {
    const id = request.url.slice(1)
    // Most of the soak's visitors have one address, which alone fails no release. So Muster's own request must get the error, too.
    const isDeploy = request.headers['user-agent'] === 'muster-deploy'
    if (version.endsWith('errors') && (isDeploy || id !== '')) response.statusCode = 500
    if (id === '') return void response.end()
    // A deploy repeats failed GETs. The ledger is about the requests of visitors.
    if (!isDeploy)
      writeSync(ledger, `${JSON.stringify({ id, host: hostname(), pid: process.pid, version })}\n`)
    console.log(`working on /${id}`)
    if (!hangs) setTimeout(() => response.end(id), WORK_MS)
  }
  const server = createServer({ keepAliveTimeout: 75_000 }, (request, response) =>
    request.resume().on('end', () => respond(request, response)),
  )
  server.listen(Number(process.env.PORT))
  process.once('SIGTERM', () => server.close())
}
