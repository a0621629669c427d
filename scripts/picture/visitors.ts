/** Generates the traffic for the screenshots. */
import { Agent, request } from 'node:http'

export interface Visits {
  readonly url: string
  readonly host: string
  readonly perSecond: number
}

const TICK_MS = 50
const OPEN_MAX = 200
const REQUESTS = [
  'GET /home',
  'GET /products',
  'GET /products/4711',
  'GET /search?q=tea',
  'GET /static/app.js',
  'GET /checkout/cart',
  'POST /checkout/pay',
]

/** Sends requests at random times, at each site's average rate, until the result is disposed. */
export function visit(all: readonly Visits[]): Disposable {
  const agent = new Agent({ keepAlive: true })
  let open = 0
  const timer = setInterval(() => {
    for (const { url, host, perSecond } of all) {
      const count = Math.floor((perSecond * TICK_MS) / 1000 + Math.random())
      for (let sent = 0; sent < count && open < OPEN_MAX; sent++, open++) {
        const [method, path] = String(REQUESTS[Math.floor(Math.random() * REQUESTS.length)]).split(' ')
        request(url, { agent, method, path, headers: { host } }, response => response.resume())
          .on('error', () => undefined)
          .on('close', () => open--)
          .end()
      }
    }
  }, TICK_MS)
  return {
    [Symbol.dispose]() {
      clearInterval(timer)
      agent.destroy()
    },
  }
}
