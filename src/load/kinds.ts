/**
 * The kinds of requests. Each has its own rate and its own counts.
 * - `close`: a GET over a new connection.
 * - `keep-alive`: a GET over a kept connection.
 * - `post`: a POST with an id. Every second one uses a kept connection.
 * - `browser`: a POST over a kept connection. If that closes without a response, the client sends
 *   the POST again, as browsers and curl do.
 * - `websocket`: a message whose echo must come back once and in order.
 */
export const KINDS = ['close', 'keep-alive', 'post', 'browser', 'websocket'] as const
export type Kind = (typeof KINDS)[number]

export function isPost(kind: Kind): kind is 'post' | 'browser' {
  return kind === 'post' || kind === 'browser'
}
