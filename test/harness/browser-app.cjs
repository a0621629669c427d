/**
 * An application for real browsers, with a page, a form, a file upload and a WebSocket that reports the
 * version. It writes the ID of each POST to the file `LEDGER` as soon as the request arrives.
 */
const { hash } = require('node:crypto')
const { appendFileSync, readFileSync } = require('node:fs')
const { createServer } = require('node:http')
const { buffer } = require('node:stream/consumers')

const { PORT, LEDGER } = process.env
const version = readFileSync(`${__dirname}/version`, 'utf8').trim()

const page = id => `<!doctype html><title>Shop</title><script src="/script.js?${id}"></script>
<form method="post" action="/order?id=${id}"><input name="item" value="1"><button>Order</button></form>
<form method="post" action="/photo?id=${id}" enctype="multipart/form-data">
<input type="file" name="photo"><button>Upload</button></form>`

async function respond(request, response) {
  const { pathname, searchParams } = new URL(request.url, 'http://shop')
  const id = searchParams.get('id')
  response.setHeader('cache-control', 'no-store')
  response.setHeader('content-type', pathname === '/script.js' ? 'text/javascript' : 'text/html')
  if (pathname === '/script.js') return response.end('window.hasScript = true')
  if (request.method !== 'POST') return response.end(page(id))
  appendFileSync(LEDGER, `${id}\n`)
  response.writeEarlyHints({ link: '</script.js>; rel=preload; as=script' })
  const headers = { 'content-type': request.headers['content-type'] }
  const form = await new Response(await buffer(request), { headers }).formData()
  const result = form.has('item')
    ? Number(form.get('item'))
    : hash('sha256', await form.get('photo').bytes())
  return response.end(`<output>${result}</output>`)
}

const server = createServer({ keepAliveTimeout: 75_000 }, (request, response) => {
  respond(request, response).catch(() => response.destroy())
})
const sockets = new Set()
server.on('upgrade', ({ headers }, socket) => {
  const key = `${headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`
  const lines = [
    'Upgrade: websocket',
    'Connection: Upgrade',
    `Sec-WebSocket-Accept: ${hash('sha1', key, 'base64')}`,
  ]
  socket.write(`HTTP/1.1 101 Switching Protocols\r\n${lines.join('\r\n')}\r\n\r\n`)
  const textFrame = Buffer.from([0x81, version.length, ...Buffer.from(version)])
  const ticks = setInterval(() => socket.write(textFrame), 200)
  sockets.add(socket.resume().on('error', () => undefined))
  socket.on('end', () => socket.destroy()).on('close', () => clearInterval(ticks))
})
server.listen(Number(PORT))
process.once('SIGTERM', () => {
  server.close()
  for (const socket of sockets) socket.destroy()
})
