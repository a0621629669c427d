import * as z from 'zod'
import { boolean, integer, text, texts } from '../../cluster/api/responses/common.ts'
import { ReportContainer } from '../../cluster/api/responses/report.ts'

/** The requests that the containers of one pool ask for by their labels. */
const LabeledRoutes = z.object({
  container: text, // the oldest of the containers
  pool: text.optional(), // absent: the container cannot take these requests, and no other may get them
  routes: z.array(z.object({ host: text, path: text.optional(), except: texts.optional() })),
  hasWeights: boolean.optional(), // true if a container has another weight than 1
  settings: z.record(text, z.unknown()), // settings of the pool, written as in `muster.yaml`
})

export const LabeledRouteList = z.object({
  routes: z.array(LabeledRoutes).optional(), // absent, like all other fields: not known yet
  version: text.optional(), // the value of the host's tag `routes`
  /** All containers with labels, as the balancers of other hosts see them. */
  containers: z
    .array(
      ReportContainer.omit({ host: true }).extend({
        ports: z.array(
          z.object({
            pool: text.optional(),
            routes: texts,
            address: text.optional(),
            /** Why it gets no requests. Absent: it is ready. */
            reason: z.looseObject({ code: text }).optional(),
          }),
        ),
      }),
    )
    .optional(),
  /** Ready servers for which the host's tags have no room. */
  unannounced: z.array(z.object({ pool: text, port: integer, weight: integer })).optional(),
})
