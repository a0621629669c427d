/** The settings `balancer.address` and `balancer.failover`. Durations are parsed to milliseconds. */
import * as z from 'zod'
import { canonicalIp } from '../../base/tools/index.ts'
import { command, duration, line, listOf, orNull, section, text } from '../../base/tools/schema.ts'

export const ADDRESSES_MAX = 16
export const ROUTER_ID_MAX = 255
/**
 * The placeholder that is used instead of a virtual IP when the hook moves the traffic by changing DNS
 * records.
 */
export const DNS = 'DNS'

const RULE = 'must be an IP address such as 10.0.0.50, without a port or a prefix length'
/** Unspecified, loopback, link-local, multicast and broadcast addresses. */
const UNUSABLE = /^(0\.|127\.|169\.254\.|2(2[4-9]|[3-5]\d)\.|::1?$|fe[89ab].:|ff..:)/

const ip = z
  .string(RULE)
  .refine(given => canonicalIp(given) !== undefined, { message: RULE, abort: true })
  .overwrite(given => canonicalIp(given) ?? given)
  .refine(given => !UNUSABLE.test(given), 'is not an address that clients can reach')

export const sharedAddresses = listOf(RULE, ip)
  .refine(list => list.length <= ADDRESSES_MAX, `must have at most ${ADDRESSES_MAX} addresses`)
  .refine(list => new Set(list).size === list.length, 'contains the same address twice')
  .prefault([])
  .describe(
    'One or more virtual IPs. For each address, one load balancer is active and the others are standbys (see [High availability](../guides/high-availability.md)). Requires `cluster.encrypt`, `cluster.balancer_key`, and either keepalived or `failover.hook`.',
  )

export const failover = section({
  interface: orNull(
    line
      .regex(/^[\w.@+-]{1,15}$/, 'must be the name of an interface, such as eth0')
      .refine(
        name => name !== 'lo',
        'cannot be lo; name the interface on which the load balancers reach each other',
      ),
  ).describe(
    'The network interface for the virtual IPs. Default: the interface whose subnet contains the address or, with `hook`, the interface that the `public_ips` are assigned to.',
  ),
  router_id: orNull(z.int('must be a whole number').min(1).max(ROUTER_ID_MAX)).describe(
    'The VRRP `virtual_router_id` of the lowest virtual IP. Each higher virtual IP gets the next ID. Default: the last byte of each address.',
  ),
  interval: duration
    .refine(
      ms => ms >= 50 && ms <= 10_000 && ms % 10 === 0,
      'must be between 50ms and 10s, in steps of 10ms',
    )
    .prefault('100ms')
    .describe(
      'The interval between VRRP advertisements. A standby takes over after about three missed advertisements.',
    ),
  drain: duration
    .prefault('60s')
    .describe(
      'How long a load balancer waits for its open connections to close when it stops. The wait begins after it hands over its virtual IPs. If the hook changes DNS records, this time must be at least their TTL.',
    ),
  hook: orNull(command).describe(
    "A command that directs clients to the active load balancer, either by moving your hosting provider's floating IP (set in `address`) or by changing DNS records. With a hook, Muster doesn't run keepalived (see [High availability](../guides/high-availability.md)).",
  ),
  env: z
    .record(
      text.regex(/^[A-Za-z_]\w*$/, 'is not a valid environment variable name'),
      line,
      'must be a map of environment variables',
    )
    .default({})
    .describe('Additional environment variables for the hook, such as an API token.'),
  public_ips: listOf(RULE, ip)
    .prefault([])
    .describe(
      "The IP addresses at which clients reach this load balancer. Muster passes these addresses to the hook. `muster deploy` sets them for you. Default: the host's address in the cluster.",
    ),
}).describe('How traffic moves from one load balancer to another.')

/**
 * Lists the addresses that each need an election to choose their active load balancer. These are the
 * configured virtual IPs, or the placeholder `DNS` if there is a failover hook but no virtual IP.
 */
export function listElectedAddresses(settings: AddressSettings): readonly string[] {
  return settings.address.length === 0 && settings.failover.hook !== null ? [DNS] : settings.address
}

export interface AddressSettings {
  readonly address: readonly string[]
  readonly failover: z.output<typeof failover>
}
