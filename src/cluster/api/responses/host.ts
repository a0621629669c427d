import * as z from 'zod'
import { boolean, type Infer, integer, number, text } from './common.ts'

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
