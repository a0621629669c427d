import * as z from 'zod'

/**
 * The serialized form of `Counts`. The schema accepts any object, because `exchange.ts` validates the
 * fields.
 */
export const PeerCounts = z.looseObject({})
