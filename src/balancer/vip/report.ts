/**
 * The report that each load balancer sends to the other load balancers. Only an agent that has the
 * balancer key can read or send a report.
 */
import * as z from 'zod'
import { canonicalIp } from '../../base/tools/index.ts'
import { compareHealth, HEALTH } from './health.ts'
import { ADDRESSES_MAX, DNS } from './schema.ts'
import { MOVE_CAUSES, OBSTACLES, ROLES } from './status.ts'

/** The maximum number of other load balancers. */
export const OTHERS_MAX = 15

/**
 * How long a load balancer that sends no reports is remembered. The time is long because that load
 * balancer's keepalived may still be running without an agent. Forgetting it would stop the VRRP
 * packets that are sent to it, so it would take over the virtual IP.
 */
export const FORGET_AFTER_MS = 24 * 3_600_000

export const NAME_CHARS_MAX = 128

const name = z.string().max(NAME_CHARS_MAX)
const number = z.number().min(0)
/**
 * An IP address in canonical form. The check is strict because the value is written into keepalived's
 * configuration and into `nft` commands.
 */
const ip = z.string().refine(text => canonicalIp(text) === text)
const cause = z.enum(MOVE_CAUSES)

/**
 * The active load balancer's request that `to` take over the virtual IP. If `isForced` is true, `to`
 * takes over even if that breaks connections.
 */
export const transfer = z.object({ to: name, cause, isForced: z.boolean() })
export type Transfer = z.output<typeof transfer>

const addressReport = z.object({
  ip: ip.or(z.literal(DNS)),
  /**
   * The load balancer's own IP address on the virtual IP's interface, or its public address if
   * `failover.hook` is set. Undefined if the load balancer doesn't take part in VRRP.
   */
  source: ip.optional(),
  /**
   * The `source` address of every load balancer that the sender knows, and how long each has been
   * silent.
   */
  peers: z.array(z.object({ source: ip, silentMs: number })).max(OTHERS_MAX + 1),
  role: z.enum(ROLES),
  /** The load balancer's VRRP priority. */
  priority: z.int().min(0).max(255),
  /** True if the virtual IP was removed from the load balancer's configuration. */
  isRemoved: z.boolean(),
  /**
   * True if the load balancer has the role `listening`, but receives no VRRP packets from the active
   * load balancer.
   */
  isDeaf: z.boolean(),
  /** True if the load balancer was previously active, and may still have open connections. */
  isDraining: z.boolean(),
  connections: number.optional(),
  oldestMs: number.optional(),
  /**
   * Set while the load balancer is active. `forMs` is how long it has been active, and `cause` is why.
   * `routedForMs` is the time since `failover.hook` directed the traffic to it.
   */
  active: z.object({ forMs: number, cause, routedForMs: number.optional() }).optional(),
  // The transfer in progress; the field keeps its old name so that older agents can read it.
  offer: transfer.optional(),
  /**
   * The load balancer to which the sender forwards the packets of unknown connections. That load
   * balancer either held the virtual IP before, or is transferring it now.
   */
  forwardsTo: name.optional(),
  /** The most recent conflict: which load balancers were active at the same time, and how long ago. */
  conflict: z.object({ active: z.array(name).max(OTHERS_MAX + 1), agoMs: number }).optional(),
})
export type VipReport = z.output<typeof addressReport>

const port = z.int().min(1).max(65_535)
const portReport = z.object({
  httpPort: port.optional(),
  httpsPort: port.optional(),
  /** The results of the sender's probes of the other load balancers' public ports. */
  others: z
    .array(
      z.object({
        node: name,
        open: z.array(port).max(2),
        closed: z.array(port).max(2),
        lost: z.array(port).max(2).optional(),
      }),
    )
    .max(OTHERS_MAX),
})
export type PortReport = z.output<typeof portReport>

export const report = z.object({
  node: name,
  /** Changes whenever any other field of the report changes, except for durations. */
  version: z.int(),
  health: z.enum(HEALTH),
  /** The number of pools that the load balancer can serve. */
  livePools: z.int().min(0),
  obstacle: z.enum(OBSTACLES).optional(),
  addresses: z.array(addressReport).max(2 * ADDRESSES_MAX),
  ports: portReport.optional(),
  /**
   * The load balancers that respond to the sender's polls. Any load balancer that is missing from this
   * list pushes its report to the sender instead.
   */
  reached: z.array(name).max(OTHERS_MAX).optional(),
})
export type Report = z.output<typeof report>

/** The part of a report that describes the load balancer itself, rather than one of its virtual IPs. */
export type BalancerState = Omit<Report, 'version' | 'addresses' | 'ports' | 'reached'>

/** Another load balancer's last report, narrowed to one virtual IP. */
export interface OtherBalancer extends BalancerState, VipReport {
  readonly heardAtMs: number
  /** True if a report arrived from the load balancer in the last second. */
  readonly isFresh: boolean
  /**
   * True if the report is fresh, or if the cluster still considers the load balancer alive. An agent
   * that sends no reports may just be restarting.
   */
  readonly isPresent: boolean
}

/**
 * Compares two load balancers, so that the best candidate for a virtual IP sorts first. All load
 * balancers compute the same order.
 */
export function compareCandidates(a: BalancerState, b: BalancerState): number {
  return compareHealth(a.health, b.health) || b.livePools - a.livePools || (a.node < b.node ? -1 : 1)
}

/** Returns true if the load balancer could take over the virtual IP now. */
export function isCandidate({ isFresh, isRemoved, role }: OtherBalancer): boolean {
  return isFresh && !isRemoved && role !== 'fault' && role !== 'active'
}
