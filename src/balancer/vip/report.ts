/** The report of a balancer to the other balancers. Only an agent with the balancer key can read or send it. */
import * as z from 'zod'
import { canonicalIp } from '../../base/tools/index.ts'
import { compareHealth, HEALTH } from './health.ts'
import { ADDRESSES_MAX } from './schema.ts'
import { MOVE_CAUSES, OBSTACLES, ROLES } from './status.ts'

/** Maximum number of other balancers. */
export const OTHERS_MAX = 15

/**
 * The time after which a balancer is forgotten. Without an agent, it can still run keepalived, which takes
 * the address if it gets no VRRP packets.
 */
export const FORGET_AFTER_MS = 24 * 3_600_000

const name = z.string().max(128)
const number = z.number().min(0)
/** An address is checked strictly, because it gets into keepalived's file and into nft's commands. */
const ip = z.string().refine(text => canonicalIp(text) === text)
const cause = z.enum(MOVE_CAUSES)

/** The active balancer asks `to` to take the address. With `isForced`, `to` takes it even if connections break. */
export const offer = z.object({ to: name, cause, isForced: z.boolean() })
export type Offer = z.output<typeof offer>

const addressReport = z.object({
  ip,
  /** The balancer's own address on that interface. Without one, the balancer takes no part in VRRP. */
  source: ip.optional(),
  /** The sources of all balancers that this one knows of, and how long each has been silent. */
  peers: z.array(z.object({ source: ip, silentMs: number })).max(OTHERS_MAX + 1),
  role: z.enum(ROLES),
  /** The balancer's priority in VRRP. */
  priority: z.int().min(0).max(255),
  /** True if the address is no longer in the balancer's configuration. */
  isRemoved: z.boolean(),
  /** True if the balancer listens, and gets no VRRP packet from the active one. */
  isDeaf: z.boolean(),
  /** True if the balancer was active, and may still have connections. */
  isDraining: z.boolean(),
  connections: number.optional(),
  oldestMs: number.optional(),
  /** How long the balancer has been active, and why. */
  active: z.object({ forMs: number, cause }).optional(),
  offer: offer.optional(),
  /** The balancer to which this one forwards the packets of unknown connections. */
  forwardsTo: name.optional(),
  /** The last time with several active balancers. */
  conflict: z.object({ active: z.array(name).max(OTHERS_MAX + 1), agoMs: number }).optional(),
})
export type VipReport = z.output<typeof addressReport>

export const report = z.object({
  node: name,
  /** The version changes with each other field, except durations. */
  version: z.int(),
  health: z.enum(HEALTH),
  /** The number of pools that the balancer can serve. */
  livePools: z.int().min(0),
  obstacle: z.enum(OBSTACLES).optional(),
  addresses: z.array(addressReport).max(2 * ADDRESSES_MAX),
})
export type Report = z.output<typeof report>

/** The part of a report that is the same for all addresses. */
export type Standing = Omit<Report, 'version' | 'addresses'>

/** Another balancer's last report, for one address. */
export interface Other extends Standing, VipReport {
  readonly heardAtMs: number
  /** True if the balancer has answered in the last second. */
  readonly isFresh: boolean
  /** True if the report is fresh, or the ring does not call the balancer failed yet. Its agent may just restart. */
  readonly isPresent: boolean
}

/** Orders balancers by who should get an address first. All balancers find the same order. */
export function bestFirst(a: Standing, b: Standing): number {
  return compareHealth(a.health, b.health) || b.livePools - a.livePools || (a.node < b.node ? -1 : 1)
}

/** True if the balancer could take the address now. */
export function isCandidate({ isFresh, isRemoved, role }: Other): boolean {
  return isFresh && !isRemoved && role !== 'fault' && role !== 'active'
}
