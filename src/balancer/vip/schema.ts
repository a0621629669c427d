/** The settings `balancer.address` and `balancer.failover`. Durations are parsed to milliseconds. */
import * as z from 'zod'
import { canonicalIp } from '../../base/tools/index.ts'
import { duration, line, listOf, orNull, section } from '../../base/tools/schema.ts'

export const ADDRESSES_MAX = 16
export const ROUTER_ID_MAX = 255

const RULE = 'takes an IP address such as 10.0.0.50, without a port or a prefix length'
/** Unspecified, loopback, link-local, multicast and broadcast addresses. */
const UNUSABLE = /^(0\.|127\.|169\.254\.|2(2[4-9]|[3-5]\d)\.|::1?$|fe[89ab].:|ff..:)/

const ip = z
  .string(RULE)
  .refine(text => canonicalIp(text) !== undefined, { message: RULE, abort: true })
  .overwrite(text => canonicalIp(text) ?? text)
  .refine(text => !UNUSABLE.test(text), 'is not an address that visitors can reach')

export const sharedAddresses = listOf(RULE, ip)
  .refine(list => list.length <= ADDRESSES_MAX, `takes at most ${ADDRESSES_MAX} addresses`)
  .refine(list => new Set(list).size === list.length, 'has an address twice')
  .prefault([])
  .describe(
    'One or several IP addresses that the balancers share. One balancer is active for each, and the others are its backups ([second-balancer.md](../guides/second-balancer.md)). ' +
      'Needs keepalived, `cluster.encrypt` and `cluster.balancer_key`.',
  )

export const failover = section({
  interface: orNull(
    line
      .regex(/^[\w.@+-]{1,15}$/, 'takes the name of an interface, such as eth0')
      .refine(
        name => name !== 'lo',
        'cannot be lo; name the interface on which the balancers reach each other',
      ),
  ).describe('The interface for the addresses. Default: the one whose subnet has the address.'),
  router_id: orNull(z.int('takes a whole number').min(1).max(ROUTER_ID_MAX)).describe(
    "VRRP's `virtual_router_id` of the lowest address. The other addresses get the next numbers. Default: the last byte of each address.",
  ),
  interval: duration
    .refine(ms => ms >= 50 && ms <= 10_000 && ms % 10 === 0, 'takes 50ms to 10s, in steps of 10ms')
    .prefault('100ms')
    .describe(
      "The pause between VRRP's advertisements. Another balancer takes over after about three.",
    ),
  drain: duration
    .prefault('60s')
    .describe(
      'How long a balancer that stops waits for its connections, after it has handed over its addresses.',
    ),
  hook: orNull(line.min(1, 'must not be empty')).describe(
    'A shell command that runs on each balancer when an address has a new active balancer, and every 10 s on the active one. For networks that ignore ARP, such as most clouds.',
  ),
}).describe('How `address` moves between the balancers.')

export interface AddressSettings {
  readonly address: readonly string[]
  readonly failover: z.output<typeof failover>
}
