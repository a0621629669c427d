/**
 * Generates the `peers` section of HAProxy's configuration. The section doesn't name other load
 * balancers or open a port. Instead, it has numbered links, and the agent connects each link to another
 * load balancer (docs/decisions/0032).
 */
import { type BalancerConfig, socketPaths } from '../config/config.ts'
import type { ConfigStructure } from './config-structure.ts'

/**
 * The name of both the `peers` section and the local peer. During a reload, the old worker sends its
 * stick tables to the new worker through the local peer.
 */
export const PEERS = 'muster'
/** The maximum number of other load balancers with which a load balancer can share its stick tables. */
export const LINKS_MAX = 15

/**
 * Returns the peer name of a link, such as `link1`.
 * @param number from 1 to `LINKS_MAX`
 */
export function linkPeerName(number: number): string {
  return `link${number}`
}

/**
 * Returns the lines of the `peers` section. The peers `link1`, `link2` and so on stand for other load
 * balancers, and the agent makes their connections. HAProxy still needs an address for each peer, so
 * they get the dummy address `/dev/null`, on which nothing can listen.
 */
export function peersLines(config: BalancerConfig): string[] {
  const owner = config.workerUser === undefined ? '' : ' user haproxy'
  return [
    `    localpeer ${PEERS}`,
    `peers ${PEERS}`,
    `    bind unix@${socketPaths(config).peers} mode 600${owner}`,
    `    server ${PEERS}`,
    ...Array.from({ length: LINKS_MAX }, (_, i) => `    server ${linkPeerName(i + 1)} unix@/dev/null`),
  ]
}

/** Returns true if the configuration contains `peersLines`, and a stick table that uses those peers. */
export function hasSharedTables(structure: ConfigStructure): boolean {
  const section = structure.find(({ title }) => title === `peers ${PEERS}`)
  if (section?.lines.some(line => line.startsWith(`server ${linkPeerName(1)} `)) !== true) return false
  const isShared = (line: string) =>
    line.startsWith('stick-table ') && `${line} `.includes(` peers ${PEERS} `)
  return structure.some(({ lines }) => lines.some(isShared))
}
