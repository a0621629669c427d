import * as z from 'zod'
import { type InternalRoutes, KIB, params } from '../../cluster/api/server.ts'

/** The poller checks the other fields, because an invalid response would pause the polling for minutes. */
const AnyReport = z.looseObject({ node: z.string(), version: z.int() })

export const VIP_ROUTES = {
  /** With `since`, waits up to 250 ms for a report with another `version`. */
  'GET /internal/address-report': {
    rights: ['balancer'],
    query: z.object({ since: params.wholeNumber().optional() }),
    response: async () => AnyReport,
    responseBytesMax: 64 * KIB,
    isForBalancers: true,
    showsSecrets: true,
  },
  /** Takes the report of a balancer that this one cannot ask. So a cut in one direction is no split. */
  'POST /internal/address-report': {
    rights: ['balancer'],
    body: AnyReport,
    response: async () => z.object({}),
    isIdempotent: true,
    isForBalancers: true,
  },
} as const satisfies InternalRoutes
