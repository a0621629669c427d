import { type InternalRoutes, MIB } from '../../cluster/api/server.ts'

export const ACME_ROUTES = {
  'GET /internal/certificates': {
    rights: ['balancer'],
    response: async () => (await import('./shared-state.ts')).SharedCertificates,
    responseBytesMax: 8 * MIB, // 1000 certificates with their private keys
    showsSecrets: true,
  },
} as const satisfies InternalRoutes
