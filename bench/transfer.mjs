// The server of the `distance` benchmark. A GET returns `BYTES` bytes, and a POST returns the number of
// bytes that it received.
import { createServer } from 'node:http'

const download = Buffer.alloc(Number(process.env.BYTES), 'download ')

createServer((request, response) => {
  let bytes = 0
  request.on('data', chunk => (bytes += chunk.length))
  request.on('end', () => response.end(request.method === 'GET' ? download : String(bytes)))
}).listen(3000, process.env.HOST)
