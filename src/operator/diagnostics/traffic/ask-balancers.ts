/** Asks other balancers for their metrics. Their responses are not trusted, so they are validated. */
import * as z from 'zod'
import {
  InvalidResponseError,
  type MissingBalancer,
  NotFoundError,
  type RequestOf,
} from '../../../cluster/api/index.ts'
import type { Clock } from '../../../base/tools/index.ts'
import { isBalancer } from '../../../cluster/tags/index.ts'
import type { PeerRequests } from '../../../cluster/peers/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import { type Absence, absenceText } from './sentences.ts'
import type { AllMetrics } from './cluster-metrics.ts'
import { type MetricQuery, OwnMetrics } from './traffic-store.ts'

export interface AskDeps {
  readonly clock: Clock
  readonly serf: Pick<Serf, 'members' | 'local'>
  readonly peers: Pick<PeerRequests, 'ask' | 'canAsk'>
}

/**
 * The maximum number of balancers that are asked. A limit is needed, because any member can claim to be
 * a balancer.
 */
const BALANCERS_MAX = 16
/** The time limit for a response. It is short, because a person waits. */
export const RESPONSE_MS_MAX = 3_000

/** Lists the other balancers. Those with an `absence` cannot be asked. */
export function otherBalancersOf({ serf, peers }: AskDeps) {
  const self = serf.local().name
  const others = serf.members().filter(({ name, tags }) => name !== self && isBalancer(tags))
  const listed = others.map(({ name, status }) => {
    const ofCluster = ({ left: 'left', failed: 'silent' } as Record<string, Absence>)[status]
    return {
      name,
      absence: ofCluster ?? (peers.canAsk('GET /internal/own-metrics') ? undefined : 'no-key'),
    }
  })
  const rankOf = ({ absence }: (typeof listed)[number]) => (absence === undefined ? 0 : 1)
  // One that lives is always named, so that the metrics do not look complete without it.
  return listed
    .sort((a, b) => rankOf(a) - rankOf(b))
    .flatMap((balancer, index) => {
      if (index < BALANCERS_MAX) return [balancer]
      return balancer.absence === undefined ? [{ ...balancer, absence: 'too-many' as const }] : []
    })
}

/** Asks one balancer. Returns its validated response, or the reason why there is none. Never throws. */
export async function askBalancer<
  E extends 'GET /internal/own-traffic' | 'GET /internal/own-metrics',
  T extends object,
>(
  { peers }: AskDeps,
  name: string,
  endpoint: E,
  request: RequestOf<E>,
  schema: z.ZodType<T>,
): Promise<T | Absence> {
  try {
    const response = await peers.ask(name, endpoint, request, { timeoutMs: RESPONSE_MS_MAX })
    return z.validate(schema, response) ? schema.parse(response) : 'invalid'
  } catch (failure) {
    if (failure instanceof InvalidResponseError) return 'invalid'
    return failure instanceof NotFoundError ? 'unmeasured' : 'silent'
  }
}

/**
 * Collects the metrics of all balancers, and lists the balancers that gave none. Never throws.
 * @param own the metrics of this node, if it is a balancer
 */
export async function askForMetrics(
  deps: AskDeps,
  query: MetricQuery,
  own?: Promise<OwnMetrics>,
): Promise<AllMetrics> {
  const untilMs = Math.round(deps.clock.wallMs())
  const asked = otherBalancersOf(deps).map(
    ({ name, absence }) =>
      [
        name,
        absence ?? askBalancer(deps, name, 'GET /internal/own-metrics', query, OwnMetrics),
      ] as const,
  )
  const responses = new Map<string, OwnMetrics>(own && [[deps.serf.local().name, await own]])
  const missing: MissingBalancer[] = []
  for (const [name, pending] of asked) {
    const response = await pending
    if (typeof response === 'string') missing.push({ name, why: absenceText(response) })
    else responses.set(name, response)
  }
  return { query, untilMs, responses, missing }
}
