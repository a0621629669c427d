import { request } from 'node:http'

export interface SiteResponse {
  readonly status: number | undefined
  readonly headers: Readonly<Record<string, string | string[] | undefined>>
  readonly body: string
}

const RESPONSE_MS_MAX = 30_000

/**
 * Sends a GET request on a new connection. Connections aren't reused, because a kept-alive connection
 * would keep an old HAProxy worker running.
 */
export function get(url: string, signal?: AbortSignal): Promise<SiteResponse> {
  return new Promise((resolve, reject) => {
    const ending = signal === undefined ? {} : { signal }
    const outgoing = request(url, { agent: false, timeout: RESPONSE_MS_MAX, ...ending }, response => {
      let body = ''
      response.setEncoding('utf8')
      response.on('data', (text: string) => {
        body += text
      })
      response.on('error', reject)
      response.on('end', () =>
        resolve({ status: response.statusCode, headers: response.headers, body }),
      )
    })
    outgoing.on('timeout', () => outgoing.destroy(new Error('no response in time')))
    outgoing.on('error', reject)
    outgoing.end()
  })
}
