/** Sends requests to the HTTP endpoints of an agent that require a key. */
import { once } from 'node:events'
import { type IncomingMessage, request } from 'node:http'
import { text } from 'node:stream/consumers'
import { apiRequest, type Role } from '../../src/cluster/api/index.ts'
import type { SiteResponse } from '../../src/sandbox/drivers/get.ts'
import type { TierAgent } from './tier.ts'

interface Sending {
  readonly method?: string
  readonly key?: string
  readonly headers?: Readonly<Record<string, string>>
}

/** Sends a request, and resolves as soon as the response headers arrive. */
export async function open(
  url: string,
  { method, key, headers }: Sending = {},
): Promise<IncomingMessage> {
  const all = { ...(key && { authorization: `Bearer ${key}` }), ...headers }
  const outgoing = request(url, { method, headers: all, agent: false }).end()
  return (await once(outgoing, 'response'))[0] as IncomingMessage
}

/** Sends a request to the API, and reads the whole response. */
export async function send(url: string, sending: Sending = {}): Promise<SiteResponse> {
  const response = await open(url, sending)
  return { status: response.statusCode, headers: response.headers, body: await text(response) }
}

/**
 * Obtains a key in the same way as the dashboard does.
 * @param origin The agent's origin, such as `http://127.0.0.1:737`.
 */
export async function keyFor(
  agent: TierAgent,
  origin: string,
  role: Role = 'operator',
  user = 'anna',
): Promise<string> {
  const { secret } = await apiRequest(agent.socket, 'POST /v1/keys', { role, user })
  if (role === 'metrics') return secret
  const { body } = await send(`${origin}/v1/login`, { method: 'POST', key: secret })
  return (JSON.parse(body) as { key: string }).key
}
