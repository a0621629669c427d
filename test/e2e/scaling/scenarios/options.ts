import type { LoadOptions } from '../../../../src/cli/prove/options.ts'

/** The things that `muster prove scale` does to hosts, replicas and balancers. */
export const DISRUPTIONS = [
  'power-loss',
  'freeze',
  'split',
  'drain',
  'shutdown',
  'hang',
  'overload',
  'agent',
] as const
export type Disruption = (typeof DISRUPTIONS)[number]

/** Options of `muster prove scale`, which starts hosts of its own. */
export interface ScaleOptions extends LoadOptions {
  readonly hosts: number
  readonly replicas: number
  readonly containers: boolean
  /** Each host is a balancer, too. */
  readonly hostsBalance: boolean
  readonly disruptions: readonly Disruption[]
  /** Only a power loss and a drain, instead of `disruptions`. */
  readonly isQuick: boolean
}
