import * as z from 'zod'
import { type Infer, integer, text } from './common.ts'

export const MemberReport = z.object({
  name: text,
  address: text,
  status: text.describe("Serf's status: `alive`, `leaving`, `left` or `failed`."),
  tags: z.record(text, text),
})
export type MemberReport = Infer<typeof MemberReport>

export const MemberList = z.object({ members: z.array(MemberReport) })

export const HostRow = z.object({
  name: text,
  address: text.describe('Its IP address in the cluster.'),
  status: MemberReport.shape.status,
  role: z
    .enum(['balancer', 'server', 'member'])
    .describe('`server`: it has servers in a pool, or wants to. `member`: neither.'),
  version: text
    .optional()
    .describe("Muster's version. Absent if it is not known; `note` then says why."),
  servers: integer.describe('The number of its servers in all pools of this balancer.'),
  ready: integer.describe('The number of those that take traffic.'),
  note: text.describe('A few words, such as `plain Serf, without Muster`. Can be empty.'),
})
export type HostRow = Infer<typeof HostRow>

export const HostList = z.object({
  hosts: z.array(HostRow).describe('Balancers are first. Then by name.'),
})
export type HostList = Infer<typeof HostList>
