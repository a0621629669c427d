/** The report of a balancer to the other balancers. Only a holder of the balancer key can read or send it. */
import * as z from 'zod'
import { canonicalIp } from '../base/index.ts'
import { ADDRESSES_MAX } from './schema.ts'
import { MOVE_CAUSES, OBSTACLES, ROLES, USEFULNESS, type Usefulness } from './status.ts'

/** Maximum number of other balancers. */
export const OTHERS_MAX = 15

/** A balancer without an agent can still run keepalived. If it got no more VRRP packets, it would take the address. */
export const FORGET_AFTER_MS = 24 * 3_600_000

const name = z.string().max(128)
const number = z.number().min(0)
/** It gets into keepalived's file and into nft's commands. */
const ip = z.string().refine(text => canonicalIp(text) === text)
const cause = z.enum(MOVE_CAUSES)

const addressReport = z.object({
  ip,
  /** The balancer's own address on that interface. Absent: it takes no part in VRRP. */
  source: ip.optional(),
  /** The sources of all balancers that it knows of, and how long each has been silent. */
  peers: z.array(z.object({ source: ip, silentMs: number })).max(OTHERS_MAX + 1),
  role: z.enum(ROLES),
  /** Orders the holders: each new holder takes a higher number than all others have. 0: it has never held the address. */
  term: z.int().min(0),
  /** Its priority in VRRP. */
  priority: z.int().min(0).max(255),
  /** The address is no longer in its configuration. */
  isRemoved: z.boolean(),
  /** It listens, and gets no VRRP packet from the holder. */
  isDeaf: z.boolean(),
  isDraining: z.boolean(),
  connections: number.optional(),
  oldestMs: number.optional(),
  /** Only on the holder. */
  held: z.object({ forMs: number, cause }).optional(),
  /** The holder asks `to` to take over. `isForced`: also if connections break. */
  offer: z.object({ to: name, cause, isForced: z.boolean() }).optional(),
  /** The last time with several holders. */
  conflict: z.object({ holders: z.array(name).max(OTHERS_MAX + 1), agoMs: number }).optional(),
})
export type AddressReport = z.output<typeof addressReport>

export const report = z.object({
  node: name,
  /** Changes when something else changes, except durations. */
  version: z.int(),
  usefulness: z.enum(USEFULNESS),
  /** It has not become more useful for ten seconds. */
  isSteady: z.boolean(),
  /** The number of pools with a live server. */
  livePools: z.int().min(0),
  /** An operator has moved an address away from it, so it gets none for the balance. */
  isSpare: z.boolean(),
  obstacle: z.enum(OBSTACLES).optional(),
  addresses: z.array(addressReport).max(2 * ADDRESSES_MAX),
})
export type Report = z.output<typeof report>

/** The part of a report that is the same for all addresses. */
export type Standing = Omit<Report, 'version' | 'addresses'>

/** Another balancer's last report, for one address. */
export interface Other extends Standing, AddressReport {
  readonly heardAtMs: number
  /** It has answered in the last second. */
  readonly isFresh: boolean
  /** It is fresh, or the ring does not call it failed yet. Its agent may just be restarting. */
  readonly isPresent: boolean
}

/** Negative if `a` is more useful than `b`. */
export function compareUsefulness(a: Usefulness, b: Usefulness): number {
  return USEFULNESS.indexOf(a) - USEFULNESS.indexOf(b)
}

/** Orders balancers by who should get an address first. All balancers find the same order. */
export function bestFirst(a: Standing, b: Standing): number {
  return (
    compareUsefulness(a.usefulness, b.usefulness) ||
    b.livePools - a.livePools ||
    Number(b.isSteady) - Number(a.isSteady) ||
    (a.node < b.node ? -1 : 1)
  )
}

/** True if the balancer could take the address now. */
export function isCandidate({ isFresh, isRemoved, role }: Other): boolean {
  return isFresh && !isRemoved && role !== 'fault' && role !== 'holder'
}
