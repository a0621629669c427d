import { createHash } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import type { ServerResponse } from 'node:http'

/** The dashboard as a single HTML file, in each supported content encoding. */
export interface Page {
  readonly bodies: Readonly<Record<'br' | 'gzip' | 'identity', Buffer>>
  readonly etag: string
  readonly policy: string
}

/** The path from this file to `dist`. In a build, this code runs from `dist/chunks`. */
const DIST = import.meta.url.endsWith('.ts') ? '../../../../dist' : '..'
const SCRIPT = /<script[^>]*>(.*?)<\/script>/s
const STYLE = /<style[^>]*>(.*?)<\/style>/s

/**
 * Reads the built dashboard from `dist`, and computes its ETag and content security policy.
 * @throws the system error if the file can't be read
 */
export async function readPage(): Promise<Page> {
  const { brotliDecompressSync, gzipSync } = await import('node:zlib')
  const br = await readFile(new URL(`${DIST}/page.html.br`, import.meta.url))
  const identity = brotliDecompressSync(br)
  const html = identity.toString()
  const policy = [
    "default-src 'none'",
    `script-src 'sha256-${sha256Base64(SCRIPT.exec(html)?.[1])}'`,
    `style-src 'sha256-${sha256Base64(STYLE.exec(html.replace(SCRIPT, ''))?.[1])}'`,
    'img-src data:',
    "connect-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
  ].join('; ')
  return {
    bodies: { br, gzip: gzipSync(identity), identity },
    etag: `W/"${sha256Base64(html)}"`,
    policy,
  }
}

/**
 * Sends the dashboard in an encoding that the browser accepts. Brotli alone isn't enough, because over
 * plain HTTP, Chromium only accepts it from localhost.
 */
export function sendPage(response: ServerResponse, { bodies, etag, policy }: Page): void {
  const { 'accept-encoding': accepted = '', 'if-none-match': cachedEtag } = response.req.headers
  const headers = {
    etag,
    vary: 'accept-encoding',
    'cache-control': 'no-cache',
    'content-security-policy': policy,
    'cross-origin-opener-policy': 'same-origin',
    'referrer-policy': 'same-origin',
  }
  if (cachedEtag === etag) return void response.writeHead(304, headers).end()
  const encoding = (['br', 'gzip'] as const).find(name => accepted.split(/[ ,]+/).includes(name))
  const body = bodies[encoding ?? 'identity']
  if (encoding !== undefined) response.setHeader('content-encoding', encoding)
  const type = { 'content-type': 'text/html; charset=utf-8', 'content-length': body.length }
  response.writeHead(200, { ...headers, ...type }).end(body)
}

function sha256Base64(text = ''): string {
  return createHash('sha256').update(text).digest('base64')
}
