/**
 * An application with long requests. Like most applications, it exits at once on SIGTERM.
 *
 *   POST /upload    responds with the number of bytes that it has received
 *   GET /download   sends 10 kB every 100 ms, for `?seconds=N`
 *   GET /events     is an event stream that only sends heartbeats
 */
const { readFileSync } = require('node:fs')
const { createServer } = require('node:http')

const version = readFileSync(`${__dirname}/version`, 'utf8').trim()

createServer((request, response) => {
  const { pathname, searchParams } = new URL(request.url, 'http://localhost')
  response.setHeader('x-backend-name', version)
  if (pathname === '/download') {
    let left = 10 * Number(searchParams.get('seconds'))
    const timer = setInterval(
      () => (left-- > 0 ? response.write(Buffer.alloc(10_000)) : response.end()),
      100,
    )
    response.on('close', () => clearInterval(timer))
  } else if (pathname === '/events') {
    const timer = setInterval(() => response.write(':\n\n'), 500)
    response.on('close', () => clearInterval(timer))
  } else {
    let bytes = 0
    request.on('data', chunk => (bytes += chunk.length))
    request.on('end', () => response.end(String(bytes)))
  }
}).listen(Number(process.env.PORT))
