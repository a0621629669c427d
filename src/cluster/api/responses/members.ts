import * as z from 'zod'
import { type Infer, integer, text } from './common.ts'

export const MemberReport = z.object({
  name: text,
  address: text,
  status: text.describe("The member's status, as in Serf: `alive`, `leaving`, `left` or `failed`."),
  tags: z.record(text, text),
})
export type MemberReport = Infer<typeof MemberReport>

export const MemberList = z.object({ members: z.array(MemberReport) })

export const HostRow = z.object({
  name: text,
  address: text.describe("The host's IP address in the cluster."),
  status: MemberReport.shape.status,
  role: z
    .enum(['balancer', 'server', 'member'])
    .describe(
      '`server` means that the host has servers in a pool, or is trying to add servers to one. `member` means that it is neither a server nor a load balancer.',
    ),
  version: text
    .optional()
    .describe(
      "The host's version of Muster. Absent if the version is unknown, in which case `note` explains why.",
    ),
  servers: integer.describe(
    'The number of servers on the host, across all pools on this load balancer.',
  ),
  ready: integer.describe("The number of the host's servers that are in rotation."),
  note: text.describe('A short note, such as `plain Serf, without Muster`. It may be empty.'),
})
export type HostRow = Infer<typeof HostRow>

export const HostList = z.object({
  hosts: z.array(HostRow).describe('The hosts, sorted by name, with the load balancers first.'),
})
export type HostList = Infer<typeof HostList>
