import * as z from 'zod'
import { boolean, type Infer, integer, isoTime, number, text, texts } from './common.ts'

export const BalancerDrain = z
  .object({
    name: text,
    sessions: integer,
    oldestMs: number.optional(),
    bound: boolean.describe(
      'True if clients that are bound to the server, for example by a cookie, still send requests.',
    ),
    open: boolean.describe('True if new clients are still sent to the server.'),
    confirmed: boolean.describe('True if the balancer has stored the drain.'),
  })
  .describe('A drain on one balancer.')
export type BalancerDrain = Infer<typeof BalancerDrain>

export const AddressUse = z.object({
  held: integer.describe('The number of shared addresses that it holds, or takes over.'),
  connections: integer.optional().describe('Its connections to the others. Absent: not counted yet.'),
  oldestMs: number.optional(),
})

export const DrainReport = z
  .object({
    server: text.describe('The name of a member or a server, or an address.'),
    pool: text.optional().describe('Absent: the server is drained in all pools.'),
    by: text.describe('The operator, for example `root@lb-1`.'),
    since: isoTime,
    reason: text.optional(),
    until: isoTime.optional().describe("The time until which the operator's command waits."),
    forced: boolean.describe(
      'True with `--force`: the server stays drained even if too few servers are left.',
    ),
    takenBack: boolean.describe('True if the drain was undone.'),
    sessions: integer.describe(
      'Number of open requests and tunnels, on all balancers that have answered.',
    ),
    oldestMs: number.optional().describe('Age of the oldest of these requests.'),
    done: boolean.describe(
      'True if every balancer has confirmed the drain and none has a request for the server.',
    ),
    replicas: z
      .array(z.object({ service: text, pool: text.optional(), count: integer, hasOtherPlace: boolean }))
      .optional()
      .describe('The replicas of services with `scale` that other hosts must still replace.'),
    stopping: integer
      .optional()
      .describe('The number of replicas that are replaced, but have not ended yet.'),
    heldBack: text
      .optional()
      .describe('A pool in which the drain is suspended, because the pool has no other live server.'),
    addresses: AddressUse.optional().describe(
      'Only for a balancer that shares addresses. It is not `done` while it has any of this.',
    ),
    balancers: z.array(BalancerDrain),
    silent: texts.describe('Balancers that are alive but have not answered.'),
  })
  .describe('A server that an operator drains on all balancers.')
export type DrainReport = Infer<typeof DrainReport>

export const UndoneDrains = z.object({
  drains: z.array(DrainReport),
  silent: texts.describe('Balancers that are alive but have not answered.'),
})
export type UndoneDrains = Infer<typeof UndoneDrains>

export const DrainList = UndoneDrains.extend({
  more: z
    .literal(true)
    .optional()
    .describe('The list is not complete. To find the others, ask for one `server`.'),
  answered: texts.describe('Balancers that have listed their drains.'),
})
export type DrainList = Infer<typeof DrainList>
