import type { LoadOptions } from '../../../../src/cli/prove/options.ts'
import type { Format } from '../../../../src/cli/output/output.ts'

/** The things that `muster prove address --faults` does to the active balancer of the address, several times each. */
export const FAULTS = [
  'power-loss',
  'haproxy',
  'agent',
  'keepalived',
  'keepalived-parent',
  'keepalived-child',
  'servers',
] as const
/** The things that it does once, in the end. They cause two active balancers. */
export const SPLITS = ['freeze', 'vrrp-cut', 'split'] as const
export type Fault = (typeof FAULTS)[number]
export type Split = (typeof SPLITS)[number]

/** Options of `muster prove address`, which starts balancers of its own. */
export interface AddressOptions extends LoadOptions {
  readonly rounds: number
}

/** Options of `muster prove address --faults`. */
export interface FaultOptions {
  readonly faults: readonly (Fault | Split)[]
  /** How often each of `FAULTS` happens. */
  readonly times: number
  /** Undefined: a random seed. */
  readonly seed: number | undefined
  readonly output: Format
}
