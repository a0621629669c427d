/** Generates a browser's traffic with `h2load`: HTTPS, HTTP/2 and a browser's headers. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'

const BROWSER_HEADERS = [
  'user-agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36',
  'accept: text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,*/*;q=0.8',
  'accept-encoding: gzip, deflate, br, zstd',
  'accept-language: en-US,en;q=0.9',
  'sec-fetch-dest: document',
  'sec-fetch-mode: navigate',
  'sec-fetch-site: same-origin',
  `cookie: session=${'s'.repeat(120)}; theme=dark`,
]

export interface H2Load {
  readonly requests: number
  readonly connections: number
  /** The rate of requests on each connection. By default, a request follows the previous response. */
  readonly perSecond?: number
  /** Opens the connections gradually, instead of all at once. */
  readonly connectionsPerSecond?: number
  /** Makes the requests POSTs. */
  readonly body?: { readonly file: string; readonly type: string }
  readonly host?: string
}

/** @throws unless every request got a successful response */
export async function h2load(url: string, load: H2Load): Promise<void> {
  const { requests, connections, perSecond, connectionsPerSecond, body, host } = load
  const headers = [
    ...BROWSER_HEADERS,
    ...(body ? [`content-type: ${body.type}`] : []),
    ...(host ? [`:authority: ${host}`] : []),
  ]
  const { stdout } = await promisify(execFile)('h2load', [
    `--requests=${requests}`,
    `--clients=${connections}`,
    '--connection-inactivity-timeout=30',
    ...(perSecond ? [`--rps=${perSecond}`] : []),
    ...(connectionsPerSecond ? ['--rate=1', `--rate-period=${1_000 / connectionsPerSecond}ms`] : []),
    ...(body ? [`--data=${body.file}`] : []),
    ...headers.map(header => `--header=${header}`),
    url,
  ])
  if (!stdout.includes(`status codes: ${requests} 2xx`)) throw new Error(`requests failed:\n${stdout}`)
}
