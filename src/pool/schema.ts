/** The setting `balancer.pools.NAME.from`. It has one key for each provider. */
import type * as z from 'zod'
import { conflict, flag, path, settings } from '../base/schema.ts'

export const from = settings({
  file: path
    .refine(
      name => !name.includes('*'),
      'must be one file; patterns with * are not supported. To join files: jq -s add *.json',
    )
    // Half of a YAML file is valid YAML, so a file that is being written would lose servers.
    .refine(name => !/\.ya?ml$/.test(name), 'must be JSON; YAML is not supported')
    .optional()
    .describe("A JSON file with targets, in the format of Prometheus's `file_sd`."),
  ring: flag
    .default(false)
    .describe('Members can join the pool, too. Without `from`, only members can.'),
}).transform((given, context) => {
  if (Object.values(given).every(value => value === false))
    context.issues.push(
      conflict([], 'names no source of servers; without "from", members join the pool'),
    )
  return given
})

export type From = z.output<typeof from>

/** Returns the keys of `from` whose engine runs the servers, and can change their number. */
export function enginesIn(given: From | null | undefined): string[] {
  return Object.keys(given ?? {}).filter(key => ['swarm', 'nomad', 'kubernetes'].includes(key))
}
