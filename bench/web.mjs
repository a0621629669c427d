// The servers behind the load balancers. One listens on each of the comma-separated addresses in
// `HOST`, and answers every request with its own address.
import { createServer } from 'node:http'

for (const ip of process.env.HOST.split(','))
  createServer((_, response) => response.end(ip)).listen(3000, ip)
