const { createServer } = require('node:http')
const { hostname } = require('node:os')

// Each request takes 100 ms, as with a database. The balancer closes idle connections before the server does.
const server = createServer({ keepAliveTimeout: 75_000 }, (_, response) => {
  setTimeout(() => response.end(`${process.env.GREETING} from ${hostname()}\n`), 100)
}).listen(3000)

process.once('SIGTERM', () => server.close()) // open requests get their responses
