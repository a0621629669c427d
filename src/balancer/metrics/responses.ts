import * as z from 'zod'

/** `Counts` in their short form. The exchange checks the fields. */
export const PeerCounts = z.looseObject({})
