import * as z from 'zod'
import { boolean, type Infer, integer, isoTime, number, text, texts, Why } from './common.ts'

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

const AddressUse = z.object({
  held: integer.describe('The number of shared addresses that it holds, or takes over.'),
  connections: integer.optional().describe('Its connections to the others. Absent: not counted yet.'),
  oldestMs: number.optional(),
})

const poolName = text.regex(/^[\w-]{1,48}$/)

export const OwnDrain = z
  .object({
    servers: integer.describe('The number of servers that the name means.'),
    sessions: integer.describe("Open requests and tunnels, also those of HAProxy's old workers."),
    oldestMs: number.optional().describe('Age of the oldest open request.'),
    getsNewClients: boolean,
    hasStickyClients: boolean.describe(
      'True if clients of a sticky pool have used the server in the last seconds.',
    ),
    drainedAtMs: integer.optional().describe('The beginning of the drain. Absent: it has no drain.'),
    suspendedIn: poolName
      .optional()
      .describe('A pool in which the drain is suspended, because the pool has no other live server.'),
    poolBelowMinimum: z
      .object({ pool: poolName, has: integer, drained: integer, min: integer })
      .optional()
      .describe('A pool that would have too few servers without this one.'),
    addresses: AddressUse.optional().describe(
      'Only if the server is a balancer that shares addresses.',
    ),
    moveRefusal: Why.optional().describe(
      'Why that balancer cannot hand over its addresses. Only the balancer itself tells it.',
    ),
  })
  .describe("One balancer's answer about a server that an operator drains.")
export type OwnDrain = Infer<typeof OwnDrain>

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

export const LeaveAllowed = z.object({
  leave: z.literal('this node may leave'),
  replacing: texts.optional().describe('The services whose replicas other hosts will start first.'),
  waitMs: number
    .optional()
    .describe('Only on a balancer that shares addresses: how long it waits for its connections.'),
  held: texts.optional().describe('The shared addresses that it will hand over first.'),
})
