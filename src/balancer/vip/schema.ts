/** The settings `balancer.address` and `balancer.failover`. Durations are parsed to milliseconds. */
import * as z from 'zod'
import { canonicalIp } from '../../base/tools/index.ts'
import { command, duration, line, listOf, orNull, section, text } from '../../base/tools/schema.ts'

export const ADDRESSES_MAX = 16
export const ROUTER_ID_MAX = 255
/** Stands for the shared address if the hook moves the visitors by DNS. */
export const DNS = 'DNS'

const RULE = 'takes an IP address such as 10.0.0.50, without a port or a prefix length'
/** Unspecified, loopback, link-local, multicast and broadcast addresses. */
const UNUSABLE = /^(0\.|127\.|169\.254\.|2(2[4-9]|[3-5]\d)\.|::1?$|fe[89ab].:|ff..:)/

const ip = z
  .string(RULE)
  .refine(given => canonicalIp(given) !== undefined, { message: RULE, abort: true })
  .overwrite(given => canonicalIp(given) ?? given)
  .refine(given => !UNUSABLE.test(given), 'is not an address that visitors can reach')

export const sharedAddresses = listOf(RULE, ip)
  .refine(list => list.length <= ADDRESSES_MAX, `takes at most ${ADDRESSES_MAX} addresses`)
  .refine(list => new Set(list).size === list.length, 'has an address twice')
  .prefault([])
  .describe(
    'One or several IP addresses that the balancers share. One balancer is active for each, and the others are its backups ([second-balancer.md](../guides/high-availability.md)). ' +
      'Needs `cluster.encrypt` and `cluster.balancer_key`, and keepalived or `failover.hook`.',
  )

export const failover = section({
  interface: orNull(
    line
      .regex(/^[\w.@+-]{1,15}$/, 'takes the name of an interface, such as eth0')
      .refine(
        name => name !== 'lo',
        'cannot be lo; name the interface on which the balancers reach each other',
      ),
  ).describe(
    'The interface for the addresses. Default: the one whose subnet has the address; with `hook`, that of `public_ips`.',
  ),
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
      'How long a balancer that stops waits for its connections, after it has handed over its addresses. If the hook changes DNS, this must be at least the TTL.',
    ),
  hook: orNull(command).describe(
    "A command that sends the visitors to the active balancer: it moves a provider's floating `address`, or else changes DNS. Then no keepalived runs ([failover.md](../guides/high-availability.md)).",
  ),
  env: z
    .record(text.regex(/^[A-Za-z_]\w*$/, 'is not a variable name'), line, 'takes a map of variables')
    .default({})
    .describe('More variables for the hook, such as a token.'),
  public_ips: listOf(RULE, ip)
    .prefault([])
    .describe(
      'For the hook: the addresses at which visitors reach this balancer. `muster deploy` sets them. Default: its address in the cluster.',
    ),
}).describe('How the visitors move between the balancers.')

/** Returns the addresses for which the balancers choose an active one. */
export function electedAddressesOf(settings: AddressSettings): readonly string[] {
  return settings.address.length === 0 && settings.failover.hook !== null ? [DNS] : settings.address
}

export interface AddressSettings {
  readonly address: readonly string[]
  readonly failover: z.output<typeof failover>
}
