/** The parts that all scenes of the pictures share. */
import { Agent, request } from 'node:http'
import { join } from 'node:path'
import type { Page } from '../harness/browser.ts'
import type { TierAgent } from '../harness/tier.ts'

export const APP = join(import.meta.dirname, 'app.mjs')

/** Real agents and HAProxy under a small load. All is well, until `hurt` is called. */
export interface Scene {
  readonly balancer: TierAgent
  hurt(): Promise<void>
  /** More pictures of the fault, by name. Each step goes on from the page that the last one has left. */
  readonly steps: Readonly<Record<string, (page: Page) => Promise<void>>>
}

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

/** Sends the requests of visitors, who come at random. It ends when it is disposed. */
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
