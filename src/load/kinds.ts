/**
 * The kinds of requests. Each kind has its own rate and statistics.
 * - `close`: a GET over a new connection.
 * - `keep-alive`: a GET over a keep-alive connection.
 * - `post`: a POST with an ID. Every other one uses a keep-alive connection.
 * - `browser`: a POST over a keep-alive connection. If the connection closes without a response, the
 *   client retries the POST, as browsers and curl do.
 * - `upload`: like `browser`, but with a large body, over a connection that is often idle for seconds.
 * - `http2`: a POST over such a connection in HTTP/2. Every other one has a large body.
 * - `websocket`: a message that must be echoed exactly once, and in order.
 */
export const KINDS = ['close', 'keep-alive', 'post', 'browser', 'upload', 'http2', 'websocket'] as const
export type RequestKind = (typeof KINDS)[number]

export function isPost(kind: RequestKind): boolean {
  return kind === 'post' || kind === 'browser' || kind === 'upload' || kind === 'http2'
}
