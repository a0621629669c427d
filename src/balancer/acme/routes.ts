import * as z from 'zod'
import { type InternalRoutes, MIB, params } from '../../cluster/api/server.ts'

/** The maximum number of certificate IDs that fit into the body of a request. */
export const KNOWN_CERTIFICATES_MAX = 3_000

export const ACME_ROUTES = {
  /**
   * Returns this load balancer's ACME state, including the PEM contents of each certificate whose ID is
   * not in `known`.
   */
  'POST /internal/certificates': {
    rights: ['balancer'],
    isCommand: false,
    body: z.object({
      known: z.array(z.unknown()).max(KNOWN_CERTIFICATES_MAX).pipe(z.array(z.string())),
    }),
    response: async () => (await import('./shared-state.ts')).SharedCertificates,
    responseBytesMax: 16 * MIB, // enough for more than 2,000 certificates with their private keys
    showsSecrets: true,
  },
  /** Makes this load balancer order a new certificate for a domain. Doesn't wait for the order. */
  'POST /internal/renew': {
    rights: ['socket'],
    query: z.object({ domain: params.text, user: params.text }),
    response: async () => z.object({}),
    isForBalancers: true,
  },
} as const satisfies InternalRoutes
