import * as z from 'zod'
import { type InternalRoutes, KIB, params } from '../../cluster/api/server.ts'

/**
 * Validates only two fields of a report, and leaves the rest to `report-poller.ts`. If a response fails
 * this schema, `RequestBackoff` pauses the polling of that load balancer for up to 5 minutes.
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
   * Receives another load balancer's report. A load balancer pushes its report this way if this one
   * cannot poll it, so that a connection failure in only one direction isn't mistaken for a network
   * partition.
   */
  'POST /internal/address-report': {
    rights: ['balancer'],
    body: AnyReport,
    response: async () => z.object({}),
    isIdempotent: true,
    isForBalancers: true,
  },
} as const satisfies InternalRoutes
