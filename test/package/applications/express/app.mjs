import { appendFileSync, readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import express from 'express'
import { WebSocketServer } from 'ws'

const version = readFileSync('version', 'utf8')
const app = express()
app.use((request, response, next) => {
  appendFileSync('executed', `${new URL(request.url, 'http://host').searchParams.get('id')}\n`)
  next()
})
app.all('/', (request, response) => response.send(version))
app.get('/slow', (request, response) => setTimeout(() => response.send('slow'), 6000))
app.post('/upload', express.raw({ type: '*/*', limit: '10mb' }), (request, response) =>
  response.send(String(request.body.length)),
)
app.get('/events', async (request, response) => {
  response.type('text/event-stream')
  for (let number = 0; number < 6; number++) {
    response.write(`data: ${number}\n\n`)
    await sleep(1000)
  }
  response.end()
})

new WebSocketServer({ server: app.listen(process.env.PORT) }).on('connection', socket =>
  socket.on('message', (message, binary) => socket.send(message, { binary })),
)
