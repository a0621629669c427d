// node ask.mjs TIMES REQUEST…
//
// Sends each request TIMES times. A request looks like this:
// `http://10.0.0.1/ POST Host: a.example; Cookie: b=c`
// Prints a JSON array that has, for each request, a sorted list of its distinct responses.
import { request } from 'node:http'
import { request as requestTls } from 'node:https'

const [times, ...requests] = process.argv.slice(2)

function send(line) {
  const [, url, method = 'GET', headers = ''] = /^(\S+)(?: ([A-Z]+)(?= |$))?(?: (.*))?$/.exec(line)
  const pairs = headers
    .split('; ')
    .filter(Boolean)
    .map(header => header.split(': '))
  const options = {
    method,
    headers: Object.fromEntries(pairs),
    agent: false,
    rejectUnauthorized: false,
  }
  return new Promise(resolve => {
    const outgoing = (url.startsWith('https') ? requestTls : request)(url, options, response => {
      let body = ''
      response.setEncoding('latin1')
      response.on('data', text => (body += text))
      response.on('error', error => resolve(`${error.code}`))
      response.on('end', () => {
        const { date: _, age: __, ...others } = response.headers
        resolve(`${response.statusCode} ${JSON.stringify(others)}\n${body}`)
      })
    })
    outgoing.setTimeout(10_000, () => outgoing.destroy(new Error('no response in time')))
    outgoing.on('error', error => resolve(`${error.code ?? error.message}`))
    outgoing.end()
  })
}

const responses = []
for (const line of requests) {
  const different = new Set()
  for (let i = 0; i < Number(times); i++) different.add(await send(line))
  responses.push([...different].sort((a, b) => (a < b ? -1 : 1)))
}
console.log(JSON.stringify(responses))
