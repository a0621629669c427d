import { Resolver } from 'node:dns/promises'
import { type Clock, messageOf, probe } from '../../../base/tools/index.ts'
import { makeProblem, type SelfCheck } from '../problem.ts'

const TIMEOUT_MS = 3_000
const ADDRESSES_MAX = 16
const TOKEN = 'muster-self-check'

/**
 * Tests the HTTP-01 challenge the way the certificate authority will, by requesting a test challenge
 * from port 80 on each of the addresses of `host`. Never throws.
 * @returns A result without a problem if at least one address responds correctly and none responds
 *   incorrectly. Addresses that don't respond are then only listed in `silent`, because this load
 *   balancer may be the only one that can't reach them.
 */
export async function testHttpChallenge(
  host: string,
  thumbprint: string,
  clock: Clock,
  signal: AbortSignal,
): Promise<SelfCheck> {
  const options = { timeoutMs: TIMEOUT_MS, clock, signal }
  const askAddress = async (ip: string) => {
    const path = `/.well-known/acme-challenge/${TOKEN}`
    const target = { kind: 'http', ip, port: 80, path, host } as const
    const { code, body, failure, problem = '' } = await probe(target, { ...options, bodyCharsMax: 200 })
    if (body === `${TOKEN}.${thumbprint}`) return undefined
    if (code !== undefined) return makeProblem('acme-wrong-response', `status ${code}`, ip)
    return makeProblem('acme-no-response', failure === 'refused' ? 'connection refused' : problem, ip)
  }
  try {
    const addresses = await resolveAddresses(host, options)
    const problems = await Promise.all(addresses.slice(0, ADDRESSES_MAX).map(askAddress))
    const otherServer = problems.find(problem => problem?.code === 'acme-wrong-response')
    const ip = addresses[problems.indexOf(undefined)]
    const silent = addresses.filter((_, index) => problems[index]?.code === 'acme-no-response')
    return { problem: otherServer ?? (ip === undefined ? problems[0] : undefined), ip, silent }
  } catch (failure) {
    return { problem: makeProblem('acme-no-address', messageOf(failure)) }
  }
}

/**
 * Resolves the host name with direct DNS queries, as the certificate authority does. This avoids
 * `dns.lookup`, which also reads /etc/hosts, and whose shared threads would be blocked for all other
 * lookups while a query goes unanswered.
 * @throws The resolver's error.
 */
async function resolveAddresses(
  host: string,
  { clock, signal }: { clock: Clock; signal: AbortSignal },
): Promise<string[]> {
  const resolver = new Resolver()
  const cancel = () => resolver.cancel()
  const timer = clock.after(TIMEOUT_MS, cancel)
  signal.addEventListener('abort', cancel)
  const [v4, v6] = await Promise.allSettled([resolver.resolve4(host), resolver.resolve6(host)])
  timer.cancel()
  signal.removeEventListener('abort', cancel)
  const addresses = [v4, v6].flatMap(result => (result.status === 'fulfilled' ? result.value : []))
  if (addresses.length > 0) return addresses
  const code = v4.status === 'rejected' ? (v4.reason as NodeJS.ErrnoException).code : undefined
  throw new Error(code === 'ECANCELLED' ? 'no response in time' : (code ?? 'no record'))
}
