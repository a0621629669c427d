import * as z from 'zod'
import { boolean, type Infer, integer, number, text } from './common.ts'

export const HostReport = z.object({
  cpu: number.describe('Recent CPU usage as a fraction of all cores, from 0 to 1.'),
  memory: z.object({ usedBytes: number, totalBytes: number }),
  disk: z
    .object({ freeBytes: number, totalBytes: number })
    .describe("The disk that contains the agent's state directory."),
  services: z.array(
    z.object({
      name: text,
      pool: text.optional(),
      port: integer.optional(),
      version: text
        .optional()
        .describe(
          'For a container, the image and its tag. For a process, the version in `VERSION` or `package.json`, and the commit in `REVISION` or `.git`. Absent if these files are missing, or are newer than the process.',
        ),
      directory: text.optional().describe('The directory from which the process runs.'),
      startedAtMs: number
        .optional()
        .describe(
          "When the service started, according to its host's clock. This field and the next three are absent while the service isn't running.",
        ),
      cpu: number.optional().describe('CPU usage, where 1 is one full core.'),
      memoryBytes: number.optional(),
      diskFreeBytes: number
        .optional()
        .describe("The free space on the disk that contains the service's directory."),
      isDiscovered: boolean
        .optional()
        .describe(
          "True for a container that Muster didn't start. Muster doesn't have its log, and can't restart it.",
        ),
    }),
  ),
})
export type HostReport = Infer<typeof HostReport>
