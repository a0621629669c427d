const { createServer } = require('node:http')
const { hostname } = require('node:os')

// A request takes 200 ms, as if it waited for a database.
createServer((_, response) => {
  setTimeout(() => response.end(`hello from ${hostname()}\n`), 200)
}).listen(process.env.PORT)
