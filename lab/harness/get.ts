import { request } from 'node:http'

export interface SiteAnswer {
  readonly status: number | undefined
  readonly headers: Readonly<Record<string, string | string[] | undefined>>
  readonly body: string
}

const ANSWER_MS_MAX = 30_000

/**
 * Sends one GET on a new connection. A connection that is kept would keep an old HAProxy worker
 * alive.
 */
export function get(url: string, signal?: AbortSignal): Promise<SiteAnswer> {
  return new Promise((resolve, reject) => {
    const ending = signal === undefined ? {} : { signal }
    const outgoing = request(url, { agent: false, timeout: ANSWER_MS_MAX, ...ending }, answer => {
      let body = ''
      answer.setEncoding('utf8')
      answer.on('data', (text: string) => {
        body += text
      })
      answer.on('error', reject)
      answer.on('end', () => resolve({ status: answer.statusCode, headers: answer.headers, body }))
    })
    outgoing.on('timeout', () => outgoing.destroy(new Error('no answer in time')))
    outgoing.on('error', reject)
    outgoing.end()
  })
}
