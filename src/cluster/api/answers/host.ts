import * as z from 'zod'
import { boolean, type Infer, integer, number, text, texts } from './common.ts'
import { ReportContainer } from './report.ts'

export const HostReport = z.object({
  cpu: number.describe('The share of all cores that was used lately, from 0 to 1.'),
  memory: z.object({ usedBytes: number, totalBytes: number }),
  disk: z
    .object({ freeBytes: number, totalBytes: number })
    .describe("The disk of the agent's state directory."),
  services: z.array(
    z.object({
      name: text,
      pool: text.optional(),
      port: integer.optional(),
      version: text
        .optional()
        .describe(
          'The image with its tag. For a process: the number in `VERSION` or `package.json`, and the commit in `REVISION` or `.git`. Absent if its folder has none that is older than the process.',
        ),
      directory: text.optional().describe('The folder from which the process runs.'),
      startedAtMs: number
        .optional()
        .describe(
          'By the clock of that host. This field and the next three are absent while the service does not run.',
        ),
      cpu: number.optional().describe('1 is one whole core.'),
      memoryBytes: number.optional(),
      diskFreeBytes: number.optional().describe('Free space on the disk of its directory.'),
      isDiscovered: boolean
        .optional()
        .describe(
          'True for a container that others have started. Muster has no log of it, and cannot restart it.',
        ),
    }),
  ),
})
export type HostReport = Infer<typeof HostReport>

export const LabeledRoutes = z
  .object({
    container: text.describe('The oldest of the containers.'),
    pool: text
      .optional()
      .describe('Absent: the container cannot take these requests, and no other may get them.'),
    routes: z.array(z.object({ host: text, path: text.optional(), except: texts.optional() })),
    hasWeights: boolean.optional().describe('True if a container has another weight than 1.'),
    settings: z
      .record(text, z.unknown())
      .describe('Settings of the pool, written as in `muster.yaml`.'),
  })
  .describe('The requests that the containers of one pool ask for by their labels.')

export const LabeledRouteList = z.object({
  routes: z.array(LabeledRoutes).optional().describe('Absent, like all other fields: not known yet.'),
  version: text.optional().describe("The value of the host's tag `routes`."),
  containers: z
    .array(
      ReportContainer.omit({ host: true }).extend({
        ports: z.array(
          z.object({
            pool: text.optional(),
            routes: texts,
            address: text.optional(),
            reason: z
              .looseObject({ code: text })
              .optional()
              .describe('Why it gets no requests. Absent: it is ready.'),
          }),
        ),
      }),
    )
    .optional()
    .describe('All containers with labels, as the balancers of other hosts see them.'),
  unannounced: z
    .array(z.object({ pool: text, port: integer, weight: integer }))
    .optional()
    .describe("Ready servers for which the host's tags have no room."),
})
