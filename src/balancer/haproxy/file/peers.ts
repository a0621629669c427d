/**
 * The section `peers` of HAProxy's file. It names no other balancer, and opens no port. It has numbered
 * links instead, and the agent connects each link with a balancer (docs/decisions/0032).
 */
import { type BalancerConfig, socketPaths } from '../config/config.ts'
import type { Structure } from './config-structure.ts'

/**
 * The name of the section, and of the local peer. At a reload, the old worker sends its stick tables to
 * the new worker through the local peer.
 */
export const PEERS = 'muster'
/** The maximum number of other balancers with which a balancer shares its stick tables. */
export const LINKS_MAX = 15

/** @param number 1 to `LINKS_MAX` */
export function linkName(number: number): string {
  return `link${number}`
}

/**
 * Returns the lines of the section `peers`. HAProxy needs an address for each peer, so the links get the
 * dummy address `/dev/null`, on which nobody can listen.
 */
export function peersLines(config: BalancerConfig): string[] {
  const owner = config.workerUser === undefined ? '' : ' user haproxy'
  return [
    `    localpeer ${PEERS}`,
    `peers ${PEERS}`,
    `    bind unix@${socketPaths(config).peers} mode 600${owner}`,
    `    server ${PEERS}`,
    ...Array.from({ length: LINKS_MAX }, (_, i) => `    server ${linkName(i + 1)} unix@/dev/null`),
  ]
}

/** Tells whether the file has `peersLines`, and a table that uses them. */
export function hasSharedTables(structure: Structure): boolean {
  const section = structure.find(({ title }) => title === `peers ${PEERS}`)
  if (section?.lines.some(line => line.startsWith(`server ${linkName(1)} `)) !== true) return false
  const isShared = (line: string) =>
    line.startsWith('stick-table ') && `${line} `.includes(` peers ${PEERS} `)
  return structure.some(({ lines }) => lines.some(isShared))
}
