import * as z from 'zod'
import { boolean, type Infer, integer, isoTime, number, text, texts } from './common.ts'

export const BalancerDrain = z
  .object({
    name: text,
    sessions: integer,
    oldestMs: number.optional(),
    bound: boolean.describe(
      'True if clients with sticky sessions on this server are still sending it requests.',
    ),
    open: boolean.describe('True if requests from new clients are still sent to the server.'),
    confirmed: boolean.describe('True if the load balancer has stored the drain.'),
  })
  .describe('The state of a drain on one load balancer.')
export type BalancerDrain = Infer<typeof BalancerDrain>

export const AddressUse = z.object({
  held: integer.describe('The number of virtual IPs that the load balancer holds or is taking over.'),
  connections: integer
    .optional()
    .describe(
      "The number of connections that the load balancer still has on virtual IPs that it no longer holds. Absent if they haven't been counted yet.",
    ),
  oldestMs: number.optional(),
})

export const DrainReport = z
  .object({
    server: text.describe('The name of a member or a server, or an address.'),
    pool: text
      .optional()
      .describe('The pool in which the server is drained. Absent if it is drained in all pools.'),
    by: text.describe('The operator who started the drain, for example `root@lb-1`.'),
    since: isoTime,
    reason: text.optional(),
    until: isoTime
      .optional()
      .describe("When the operator's command will stop waiting for the drain to finish."),
    forced: boolean.describe(
      'True if the drain was started with `--force`, which keeps the server drained even if too few servers are left.',
    ),
    takenBack: boolean.describe('True if the drain was undone.'),
    sessions: integer.describe(
      'The number of open requests and tunnels, across all load balancers that answered.',
    ),
    oldestMs: number.optional().describe('The age of the oldest open request, in milliseconds.'),
    done: boolean.describe(
      'True if every load balancer has confirmed the drain, and none has an open request to the server.',
    ),
    replicas: z
      .array(z.object({ service: text, pool: text.optional(), count: integer, hasOtherPlace: boolean }))
      .optional()
      .describe('The replicas of services with `scale` that still have to be replaced on other hosts.'),
    stopping: integer
      .optional()
      .describe("The number of replicas that have been replaced, but haven't exited yet."),
    heldBack: text
      .optional()
      .describe('A pool in which the drain is suspended, because the pool has no other live server.'),
    addresses: AddressUse.optional().describe(
      'Only present for a load balancer with virtual IPs. The drain is not `done` while the load balancer holds a virtual IP or has connections on one.',
    ),
    balancers: z.array(BalancerDrain),
    silent: texts.describe("The load balancers that are alive but didn't answer."),
  })
  .describe('A server that an operator is draining on all load balancers.')
export type DrainReport = Infer<typeof DrainReport>

export const UndoneDrains = z.object({
  drains: z.array(DrainReport),
  silent: texts.describe("The load balancers that are alive but didn't answer."),
})
export type UndoneDrains = Infer<typeof UndoneDrains>

export const DrainList = UndoneDrains.extend({
  more: z
    .literal(true)
    .optional()
    .describe(
      'True if the list is incomplete. To look up a drain that is not listed, pass the `server` parameter.',
    ),
  answered: texts.describe('The load balancers that listed their drains.'),
})
export type DrainList = Infer<typeof DrainList>
