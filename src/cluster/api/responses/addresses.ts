import * as z from 'zod'
import { boolean, type Infer, integer, number, text, texts } from './common.ts'

export const AddressBalancer = z
  .object({
    name: text,
    role: text.describe(
      "The load balancer's role for this address: `active`, `taking`, `standby`, `listening` or `fault`.",
    ),
    health: text.describe(
      "The load balancer's health. From best to worst: `ready`, `alone`, `some-pools-empty`, `all-pools-empty`, `unresponsive`, `unreachable`, `drained`, `leaving`, `down`.",
    ),
    isSilent: boolean.describe(
      "True if the load balancer's agent doesn't answer, in which case the other fields may be out of date.",
    ),
    isDraining: boolean.describe(
      'True if the load balancer was active before, and may still have open connections.',
    ),
    connections: integer
      .optional()
      .describe(
        "The number of connections that were opened while the load balancer was active and are still open. Absent if they haven't been counted yet.",
      ),
    oldestMs: number
      .optional()
      .describe('The age of the oldest remaining connection, in milliseconds.'),
    obstacle: text
      .optional()
      .describe('The reason why a switchover would break connections, for example `no-nft`.'),
  })
  .describe("One load balancer's state for a virtual IP.")
export type AddressBalancer = Infer<typeof AddressBalancer>

export const AddressReport = z
  .object({
    ip: text,
    active: texts.describe(
      'The load balancers that currently hold the virtual IP. Normally there is exactly one.',
    ),
    movingTo: text
      .optional()
      .describe('The load balancer to which the virtual IP is currently being handed over.'),
    balancers: z.array(AddressBalancer),
  })
  .describe('A virtual IP that moves between load balancers.')
export type AddressReport = Infer<typeof AddressReport>

export const AddressList = z.object({ addresses: z.array(AddressReport) })
export type AddressList = Infer<typeof AddressList>

export const AddressMoved = z.object({
  ip: text,
  from: text,
  to: text.describe(
    'The load balancer to which the virtual IP moves. It equals `from` if the requested load balancer is already active.',
  ),
  left: texts
    .optional()
    .describe(
      "The domains that were not moved, because the load balancer can't serve them. Only present if the load balancer ran its failover hook.",
    ),
  waitsFor: text
    .optional()
    .describe(
      'The previously active load balancer, whose remaining connections must close before the virtual IP can move again. Only present in a dry run.',
    ),
})
export type AddressMoved = Infer<typeof AddressMoved>
