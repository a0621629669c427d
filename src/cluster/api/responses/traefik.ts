import * as z from 'zod'
import { type Infer, text } from './common.ts'

export const TraefikDocument = z.object({
  http: z.object({
    services: z
      .record(
        text,
        z.object({
          loadBalancer: z.object({
            servers: z.array(z.object({ url: text, weight: z.number() })),
            healthCheck: z.object({ path: text, interval: text, timeout: text }).optional(),
          }),
        }),
      )
      .describe("One service for each pool. Traefik's routers refer to it as `POOL@http`."),
  }),
})
export type TraefikDocument = Infer<typeof TraefikDocument>
