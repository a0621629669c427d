import * as z from 'zod'
import { boolean, type Infer, integer, number, text, texts } from './common.ts'

export const AddressBalancer = z
  .object({
    name: text,
    role: text.describe('`active`, `taking`, `standby`, `listening` or `fault`.'),
    health: text.describe(
      'The best first: `ready`, `alone`, `some-pools-empty`, `all-pools-empty`, `unresponsive`, `unreachable`, `drained`, `leaving`, `down`.',
    ),
    isSilent: boolean.describe('True if its agent does not answer. The other fields may be outdated.'),
    isDraining: boolean.describe('True if it was active, and may still have connections.'),
    connections: integer.optional().describe('The number of those. Absent: not counted yet.'),
    oldestMs: number.optional().describe('The age of the oldest of those connections.'),
    obstacle: text
      .optional()
      .describe('Why a planned move would break connections, for example `no-nft`.'),
  })
  .describe("One balancer's part in a shared address.")
export type AddressBalancer = Infer<typeof AddressBalancer>

export const AddressReport = z
  .object({
    ip: text,
    active: texts.describe('The balancers that have the address now. Normally one.'),
    movingTo: text
      .optional()
      .describe('The balancer to which the active balancer hands the address over now.'),
    balancers: z.array(AddressBalancer),
  })
  .describe('An address that balancers share.')
export type AddressReport = Infer<typeof AddressReport>

export const AddressList = z.object({ addresses: z.array(AddressReport) })
export type AddressList = Infer<typeof AddressList>

export const AddressMoved = z.object({
  ip: text,
  from: text,
  to: text.describe('The same as `from` if that balancer was asked for.'),
  left: texts
    .optional()
    .describe(
      'Only if that balancer has run its hook: the names that it cannot serve, and has left alone.',
    ),
  waitsFor: text
    .optional()
    .describe('Only in a dry run: the balancer whose connections from the last move must end first.'),
})
export type AddressMoved = Infer<typeof AddressMoved>
