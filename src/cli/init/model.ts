/** Asks an existing balancer (the "model") for its settings, so that a new balancer can copy them. */
import { toRawRequest } from '../../cluster/api/index.ts'
import { askPeer } from '../../cluster/api/server.ts'
import { formatAddress, messageOf, parseHostPort } from '../../base/tools/index.ts'
import { leftOutOf, readSharedSettings } from '../../config/index.ts'
import { decodeBase64 } from '../../gossip/serf/index.ts'
import type { Copy, InitOptions } from './options.ts'
import type { JoinFacts, RingMember } from './ring.ts'

export type ModelFacts =
  | (Copy & { readonly state: 'copied' })
  | { readonly state: 'failed'; readonly problem: ModelProblem }

type ModelProblem = { readonly balancer: string } & (
  | { readonly code: 'model-key' }
  | { readonly code: 'model-invalid' }
  | { readonly code: 'model-silent'; readonly address: string; readonly detail: string }
)

/**
 * The most balancers that are asked. Each balancer that does not answer costs 9 s, and any member can
 * claim to be a balancer.
 */
const BALANCERS_ASKED_MAX = 4

/**
 * Asks one balancer after another for its settings, until one sends them. Starts with the balancers in
 * `--join`.
 * @returns the settings, or the first failure if all balancers fail. Undefined if no balancer was
 * asked, for example because the balancer key is missing
 */
export async function askForSettings(
  { balancer, balancerKey, ownSettings, join }: InitOptions,
  ring: JoinFacts | undefined,
  ownIp: string | undefined,
): Promise<ModelFacts | undefined> {
  if (!balancer || ownSettings || balancerKey === undefined) return undefined
  const named = join.map(peer => parseHostPort(peer, 0)?.host)
  const isNamed = ({ name, ip }: RingMember) => Number(named.includes(ip) || named.includes(name))
  const balancers = (ring?.members ?? [])
    .filter(({ isBalancer, ip }) => isBalancer && ip !== ownIp)
    .sort((a, b) => isNamed(b) - isNamed(a) || a.name.localeCompare(b.name))
  let firstFailure: ModelFacts | undefined
  for (const member of balancers.slice(0, BALANCERS_ASKED_MAX)) {
    const facts = await ask(member, balancerKey)
    if (facts.state === 'copied') return facts
    firstFailure ??= facts
  }
  return firstFailure
}

async function ask({ name: balancer, ip, port }: RingMember, key: string): Promise<ModelFacts> {
  const address = { ip, port: port + 1 }
  const failed = (problem: ModelProblem) => ({ state: 'failed', problem }) as const
  try {
    const request = toRawRequest('GET /v1/balancer-settings')
    const { body } = await askPeer(balancer, address, { keys: [decodeBase64(key)] }, request)
    const settings = readSharedSettings(body)
    if (settings === undefined) return failed({ code: 'model-invalid', balancer })
    return { state: 'copied', balancer, settings, leftOut: leftOutOf(settings) }
  } catch (failure) {
    const { cause } = failure as { readonly cause?: { readonly code?: unknown } }
    // Without a cause, the key is no base64.
    if (cause === undefined || /^(EPROTO|ERR_SSL)/.test(String(cause.code)))
      return failed({ code: 'model-key', balancer })
    const detail = messageOf(cause)
    return failed({ code: 'model-silent', balancer, address: formatAddress(address), detail })
  }
}
