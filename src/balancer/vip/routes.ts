import * as z from 'zod'
import { type InternalRoutes, KIB, params } from '../../cluster/api/server.ts'

/**
 * Validates only two fields of a report. The poller validates the rest, because a response that failed
 * validation here would pause polling for minutes.
 */
const AnyReport = z.looseObject({ node: z.string(), version: z.int() })

export const VIP_ROUTES = {
  /**
   * Returns this load balancer's report. If `since` is given, waits up to 250 ms for a report with a
   * different `version`.
   */
  'GET /internal/address-report': {
    rights: ['balancer'],
    query: z.object({ since: params.wholeNumber().optional() }),
    response: async () => AnyReport,
    responseBytesMax: 64 * KIB,
    isForBalancers: true,
    showsSecrets: true,
  },
  /**
   * Receives a report that is pushed by a load balancer that this one cannot poll. As a result, a
   * connection failure in only one direction doesn't count as a network partition.
   */
  'POST /internal/address-report': {
    rights: ['balancer'],
    body: AnyReport,
    response: async () => z.object({}),
    isIdempotent: true,
    isForBalancers: true,
  },
} as const satisfies InternalRoutes
