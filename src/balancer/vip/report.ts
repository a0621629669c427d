/** The report of a balancer to the other balancers. Only an agent with the balancer key can read or send it. */
import * as z from 'zod'
import { canonicalIp } from '../../base/tools/index.ts'
import { compareHealth, HEALTH } from './health.ts'
import { ADDRESSES_MAX, DNS } from './schema.ts'
import { MOVE_CAUSES, OBSTACLES, ROLES } from './status.ts'

/** Maximum number of other balancers. */
export const OTHERS_MAX = 15

/**
 * A silent balancer is forgotten after this time. The time is long, because its keepalived can still run
 * without an agent. That keepalived would take the address if it got no more VRRP packets.
 */
export const FORGET_AFTER_MS = 24 * 3_600_000

export const NAME_CHARS_MAX = 128

const name = z.string().max(NAME_CHARS_MAX)
const number = z.number().min(0)
/**
 * An IP address in canonical form. The check is strict, because the text is written into keepalived's
 * configuration and into nft commands.
 */
const ip = z.string().refine(text => canonicalIp(text) === text)
const cause = z.enum(MOVE_CAUSES)

/** The active balancer asks `to` to take the address. With `isForced`, `to` takes it even if connections break. */
export const transfer = z.object({ to: name, cause, isForced: z.boolean() })
export type Transfer = z.output<typeof transfer>

const addressReport = z.object({
  ip: ip.or(z.literal(DNS)),
  /**
   * The balancer's own IP address on the interface for the shared address. Undefined if the balancer
   * takes no part in VRRP. With `failover.hook`, it is the balancer's public address.
   */
  source: ip.optional(),
  /**
   * The `source` addresses of all balancers that the sender knows, and how long each has been silent.
   */
  peers: z.array(z.object({ source: ip, silentMs: number })).max(OTHERS_MAX + 1),
  role: z.enum(ROLES),
  /** The balancer's priority in VRRP. */
  priority: z.int().min(0).max(255),
  /** True if the address is no longer in the balancer's configuration. */
  isRemoved: z.boolean(),
  /**
   * True if the balancer has the role `listening`, but receives no VRRP packets from the active
   * balancer.
   */
  isDeaf: z.boolean(),
  /** True if the balancer was active, and may still have connections. */
  isDraining: z.boolean(),
  connections: number.optional(),
  oldestMs: number.optional(),
  /** How long the balancer has been active, and why; and how long ago its hook has sent the visitors there. */
  active: z.object({ forMs: number, cause, routedForMs: number.optional() }).optional(),
  offer: transfer.optional(), // it keeps this name, because an upgrade mixes versions
  /**
   * The sender forwards packets of connections that it does not know. They go to this balancer,
   * which had the address before, or is handing it over now.
   */
  forwardsTo: name.optional(),
  /** The last conflict: which balancers were active at the same time, and how long ago. */
  conflict: z.object({ active: z.array(name).max(OTHERS_MAX + 1), agoMs: number }).optional(),
})
export type VipReport = z.output<typeof addressReport>

const port = z.int().min(1).max(65_535)
const portReport = z.object({
  httpPort: port.optional(),
  httpsPort: port.optional(),
  /** The public ports of the other balancers, as the sender has found them. */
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
  /** The number of pools that the balancer can serve. */
  livePools: z.int().min(0),
  obstacle: z.enum(OBSTACLES).optional(),
  addresses: z.array(addressReport).max(2 * ADDRESSES_MAX),
  ports: portReport.optional(),
  /** The balancers that answer the sender's requests. The others send it their reports unasked. */
  reached: z.array(name).max(OTHERS_MAX).optional(),
})
export type Report = z.output<typeof report>

/** The part of a report that is the same for all addresses. */
export type Standing = Omit<Report, 'version' | 'addresses' | 'ports' | 'reached'>

/** Another balancer's last report, for one address. */
export interface Other extends Standing, VipReport {
  readonly heardAtMs: number
  /** True if the balancer has answered in the last second. */
  readonly isFresh: boolean
  /**
   * True if the report is fresh, or the cluster has not marked the balancer as failed yet. A silent agent
   * may only be restarting.
   */
  readonly isPresent: boolean
}

/**
 * Compares two balancers, so that the best candidate for an address sorts first. All balancers compute
 * the same order.
 */
export function bestFirst(a: Standing, b: Standing): number {
  return compareHealth(a.health, b.health) || b.livePools - a.livePools || (a.node < b.node ? -1 : 1)
}

/** True if the balancer could take the address now. */
export function isCandidate({ isFresh, isRemoved, role }: Other): boolean {
  return isFresh && !isRemoved && role !== 'fault' && role !== 'active'
}
